package readreplica

import (
	"errors"
	"runtime"
	"testing"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// A user can have thousands of Fetches wait for one partition after the other.
func TestPartitionKeepsNothingOfWaitersOrAfterItsClose(t *testing.T) {
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	p, before := newPartition(nil, [16]byte{}, time.Time{}), heap()
	var cancels []func()
	for range 100_000 {
		cancels = append(cancels, p.Notify(logio.ReadUncommitted, 0, func() {}))
	}
	for _, cancel := range cancels {
		cancel()
	}
	p.run = []cachedBatch{{next: 1, batch: make([]byte, 4<<20)}}
	p.close()
	if kept := heap() - before; kept > 1<<20 {
		t.Errorf("the partition keeps %d bytes", kept)
	}
	runtime.KeepAlive(p)
}

// A close drops the tail. A running search must fail then, or it would miss the records there.
func TestSearchFailsIfItsPartitionCloses(t *testing.T) {
	p := newPartition(nil, [16]byte{}, time.Time{})
	p.close()
	if err := p.eachTail(t.Context(), 1, func(int64) bool { return true }, func([]record.Batch) error { return nil }); !errors.Is(err, logio.ErrClosed) {
		t.Errorf("got %v", err)
	}
}
