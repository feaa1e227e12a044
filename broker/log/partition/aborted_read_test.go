package partition

import (
	"context"
	"errors"
	"testing"

	"tidewater/internal/logio"
)

// slowBucket has something happen while it is read.
type slowBucket struct {
	bucket
	meanwhile func()
}

func (b *slowBucket) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	res, err := b.bucket.Read(ctx, r)
	if b.meanwhile != nil {
		b.meanwhile()
	}
	return res, err
}

// The log start moves past an aborted transaction while a consumer of committed data
// reads it, and the log forgets that it was aborted. Shows that the consumer is not
// given its records as if they counted.
func TestAbortedIsKnownWhileItIsRead(t *testing.T) {
	w := newWorld(t)
	b := &slowBucket{}
	w.remote = b
	w.settings.Tiered, w.settings.LocalRetentionBytes = true, 0
	w.open()
	guard, _ := w.guard(0)
	if err := w.guarded(w.txn(0, 0), guard); err != nil {
		t.Fatal(err)
	}
	if err := w.end(logio.Marker{ProducerID: 7, CoordinatorEpoch: 1}); err != nil {
		t.Fatal(err)
	}
	w.append(w.batch(1, 5, nil))
	w.write(true)
	b.archive(t, w.p)
	w.write(true)
	w.retain()
	read := func() (logio.ReadResult, error) {
		return w.p.Read(t.Context(), logio.ReadRequest{Isolation: logio.ReadCommitted, BytesMax: 1 << 20, CurrentEpoch: -1})
	}
	if res, err := read(); err != nil || len(res.Batches) != 3 || len(res.Aborted) != 1 || res.Bytes[logio.FromCache] == 0 {
		t.Fatalf("before: %d batches, aborted %v, %v", len(res.Batches), res.Aborted, err)
	}
	b.meanwhile = func() {
		if _, err := w.p.Trim(t.Context(), 3); err != nil {
			t.Fatal(err)
		}
	}
	if res, err := read(); !errors.Is(err, logio.ErrOffsetOutOfRange) && len(res.Aborted) != 1 {
		t.Errorf("%d batches from offset 0 on, aborted %v, %v", len(res.Batches), res.Aborted, err)
	}
}
