package partition

import (
	"bytes"
	"context"
	"testing"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// A read from the disk uses the buffer of a borrowed batch after its release, and not before.
func TestBorrowedBufferIsReusedAfterRelease(t *testing.T) {
	w := newWorld(t).open()
	want := w.batch(1, 100<<10, nil)
	w.append(want)
	w.write(true)
	// After a restart, the batch is only on the disk.
	w.close()
	w.open()
	borrow := func() (record.Batch, func()) {
		batches, release, err := w.p.Borrow(t.Context(), 0, 1, 1<<20, nil)
		if err != nil || len(batches) != 1 || !bytes.Equal(batches[0][record.HeaderBytes:], want[record.HeaderBytes:]) {
			t.Fatalf("borrowed %d batches, want the one that was appended: %v", len(batches), err)
		}
		return batches[0], release
	}
	first, release := borrow()
	if second, _ := borrow(); &second[0] == &first[0] {
		t.Fatal("two borrowed batches share a buffer")
	}
	release()
	if third, _ := borrow(); &third[0] != &first[0] {
		t.Fatal("a read did not use the released buffer")
	}
}

// lendingBucket counts the results that are not released.
type lendingBucket struct {
	bucket
	lent int
}

func (b *lendingBucket) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	res, err := b.bucket.Read(ctx, r)
	b.lent++
	res.Release = func() { b.lent-- }
	return res, err
}

// Batches from the bucket are released when the caller releases them, and not before.
func TestBatchesFromTheBucketAreReleasedByTheCaller(t *testing.T) {
	w := newWorld(t)
	b := &lendingBucket{}
	w.remote = b
	w.settings.Tiered, w.settings.LocalRetentionBytes = true, 0
	w.open()
	w.append(w.batch(1, 5, nil))
	w.write(true)
	b.archive(t, w.p)
	w.write(true)
	w.retain()
	for _, room := range []int{0, 1 << 20} {
		res, err := w.p.Read(t.Context(), logio.ReadRequest{BytesMax: room, CurrentEpoch: -1, Bucket: logio.SkipBucket})
		if err != nil || !res.Cold || b.lent > 0 {
			t.Fatalf("a read that skips the bucket has asked it %d times, and returned %+v, %v", b.lent, res, err)
		}
	}
	res, err := w.p.Read(t.Context(), logio.ReadRequest{BytesMax: 1 << 20, CurrentEpoch: -1})
	if err != nil {
		t.Fatal(err)
	}
	_, release, err := w.p.Borrow(t.Context(), 0, 1, 1<<20, nil)
	if err != nil || b.lent != 2 {
		t.Fatalf("%d results are in use, want 2: %v", b.lent, err)
	}
	res.Release()
	if release(); b.lent != 0 {
		t.Fatalf("%d results are in use after their release", b.lent)
	}
}
