package readreplica_test

import (
	"testing"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/testalloc"
	"tidewater/tiering/archive/archivetest"
)

// A tail of many tiny batches lies partly in the spool. A search finds each record, and allocates
// nothing for the pieces that cannot have it. Dozens of searches can run at once.
func TestSearchTakesALongTailInPieces(t *testing.T) {
	const batches, newestAt = 40_000, 31_234
	c := archivetest.NewCluster(t, 1)
	r := followWithSpool(t, c, c.Mem, 4<<20)
	for n := range int64(batches) {
		var b record.Builder
		if n == newestAt || n == batches-1 { // of two equal timestamps, the first counts
			b.Add(1_000_000, nil, nil)
		} else {
			b.Add(1+n, nil, nil)
		}
		batch, err := b.Build(0)
		must(t, err)
		c.Logs[0].AppendBatch(batch)
	}
	for range 3 {
		c.Step()
		must(t, r.RunOnce(t.Context()))
	}
	p := r.Partition(c.Dir(0).ID)
	find := func(ts int64, want record.Offset) {
		if found, err := p.Find(t.Context(), ts, logio.ReadUncommitted); err != nil || found.Offset != want {
			t.Errorf("time %d: got %+v, %v; want offset %d", ts, found, err, want)
		}
	}
	for n := int64(0); n < newestAt; n += 1000 {
		find(1+n, record.Offset(n))
	}
	find(logio.TimeMaxTimestamp, newestAt)
	find(1_000_001, -1)
	if bytes := testalloc.Allocated(func() { find(1_000_001, -1) }); bytes > 100_000 {
		t.Errorf("a search without a match allocates %d bytes", bytes)
	}
	if r.MemoryBytes() > 4<<20 {
		t.Errorf("the tail has %d bytes in memory", r.MemoryBytes())
	}
}
