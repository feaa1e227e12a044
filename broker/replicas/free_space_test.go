package replicas

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"tidewater/broker/log/partition"
	"tidewater/internal/objstore"
)

// The disk of a broker with many partitions runs short of space while the bucket is away. The
// first partition finds that out, and the others do not ask.
func TestFreeingSpaceEndsWithoutTheBucket(t *testing.T) {
	spares := make([]evictableSegment, 1000)
	for i := range spares {
		spares[i].of = &Replica{}
	}
	asked := 0
	_, err := freeOldest(t.Context(), spares, 1, func(evictableSegment) (int64, error) {
		asked++
		return 0, fmt.Errorf("ask the bucket: %w", objstore.ErrUnavailable)
	})
	if asked != 1 || !errors.Is(err, objstore.ErrUnavailable) {
		t.Errorf("%d partitions asked the bucket: %v", asked, err)
	}
}

// The oldest segments are 1,500 tiny ones, with a huge one behind them. A producer writes 1 MiB
// during each request to the bucket. One round used to last until the disk was full.
func TestTinySegmentsDoNotKeepLargeOnesOnTheDisk(t *testing.T) {
	const total, tiny, large, huge = 2 << 30, 4 << 10, 50 << 20, 1 << 40
	var spares []evictableSegment
	for _, sizes := range [][]int64{append(slices.Repeat([]int64{tiny}, 1500), huge), {tiny, large, large, large}} {
		of := new(Replica)
		for _, bytes := range sizes {
			spares = append(spares, evictableSegment{of: of, EvictableSegment: partition.EvictableSegment{Bytes: bytes}})
		}
	}
	var space diskSpace
	free := TightBytes(total) - 1
	space.look(time.Now(), free, total, false)
	for round := 0; round < 10 && free < TightBytes(total); round++ {
		_, _ = space.freeInTime(t.Context(), slices.Clone(spares), space.lacks(), func(s evictableSegment, _ int) (int64, error) {
			if free += s.Bytes - 1<<20; producerLimit(free, total) > 0 {
				t.Fatalf("in round %d, the disk is nearly full", round)
			}
			space.look(time.Now(), free, total, false)
			return s.Bytes, nil
		})
	}
	if free < TightBytes(total) {
		t.Errorf("only %d MiB are free", free>>20)
	}
}
