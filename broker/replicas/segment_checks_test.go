package replicas

import (
	"context"
	"errors"
	"testing"
	"time"

	"tidewater/broker/log/partition"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// bucketUpTo has the records below end.
type bucketUpTo struct {
	partition.Remote
	end record.Offset
}

func (b bucketUpTo) Holds(_ context.Context, from, to record.Offset) (record.Offset, error) {
	return max(from, min(to, b.end)), nil
}

// A check is renewed after recheckAfter and no earlier. It then finds what the bucket has lost.
func TestCheckOfSegmentsIsRepeated(t *testing.T) {
	h, settings, start := newScrubbedDisk(t).set.All()[0], topicconfig.Defaults(), time.Unix(1_000_000, 0)
	o, _ := h.Marks()
	settings.Tiered = true
	h.Configure(settings)
	h.bucket.Store(true)
	h.SetRemote(bucketUpTo{end: o.HighWatermark})
	h.on.checks.load(t.TempDir(), 1)
	if err := h.SetArchived(t.Context(), o.HighWatermark, 1); err != nil {
		t.Fatal(err)
	}
	const due = recheckAfter + time.Second
	for _, c := range []struct{ now, checked time.Duration }{{0, 0}, {recheckAfter, 0}, {due, due}, {due + recheckAfter, due}} {
		err := h.checkSegments(t.Context(), start.Add(c.now), 0)
		if got, want := h.on.checks.of(h.ID()), (segmentCheck{o.HighWatermark, start.Add(c.checked).UnixMilli()}); err != nil || got != want {
			t.Fatalf("after %v the check is %+v, want %+v: %v", c.now, got, want, err)
		}
	}
	h.SetRemote(bucketUpTo{end: 1})
	if err := h.checkSegments(t.Context(), start.Add(2*due), 0); !errors.Is(err, logio.ErrStorage) {
		t.Errorf("the check of a bucket that has lost records returns %v", err)
	}
}
