package archive_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/manifest"
)

func TestOnlyErrorsOfTheWholeBucketAreOutages(t *testing.T) {
	for err, want := range map[error]bool{objstore.ErrUnavailable: true, manifest.ErrFenced: true, manifest.ErrCorrupt: false} {
		if got := archive.Outage(fmt.Errorf("step: %w", err)); got != want {
			t.Errorf("%v: got %t, want %t", err, got, want)
		}
	}
}

func TestLongBacklogDoesNotKeepAPassRunning(t *testing.T) {
	const segments = 100
	w := newWorld(t)
	for range segments {
		w.fill(w.log, 1)
		w.log.Roll()
	}
	var set archive.Set
	set.Add(archive.HostedPartition{Source: w.log, Archive: w.partition(w.log)})
	w.must(set.RunWith(t.Context(), 1))
	if end := set.ManifestEnd(w.dir.ID); end == 0 || end == 3*segments {
		t.Fatalf("the first pass ends at offset %d", end)
	}
	w.must(set.RunWith(t.Context(), 1))
	w.wantCold(w.log, 3*segments)
}

// reportingLog calls archived when its archived end moves, and knows the sizes of its segments.
type reportingLog struct {
	*archivetest.Log
	archived func()
}

func (l reportingLog) SetArchived(ctx context.Context, end record.Offset, number uint64) error {
	l.archived()
	return l.Log.SetArchived(ctx, end, number)
}

func (l reportingLog) Sealed(from record.Offset) []archive.Segment {
	all := l.Log.Sealed(from)
	for i, s := range all {
		all[i].Bytes = l.BytesFrom(s.Base) - l.BytesFrom(s.Next)
	}
	return all
}

func TestLargeBacklogOvertakesInALongPass(t *testing.T) {
	const large = 9
	w := newWorld(t)
	var set archive.Set
	var seconds atomic.Int64
	var order []int32
	for i := range int32(large + 1) {
		log := reportingLog{archivetest.New(5), func() { seconds.Add(1); order = append(order, i) }}
		if w.fill(log.Log, 1); i == large {
			w.fill(log.Log, 10)
		}
		log.Roll()
		set.Add(archive.HostedPartition{Source: log, Archive: w.partition(log, func(c *archive.Config) {
			c.Dir.ID.Partition, c.Now = i, func() time.Time { return time.Unix(seconds.Load(), 0) }
		})})
	}
	w.must(set.RunWith(t.Context(), 1))
	if order = slices.Compact(order); len(order) != large+1 || slices.Index(order, large) > 2 {
		t.Errorf("the partitions were uploaded in the order %v", order)
	}
}
