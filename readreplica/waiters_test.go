package readreplica

import (
	"runtime"
	"testing"
	"time"

	"tidewater/internal/logio"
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
