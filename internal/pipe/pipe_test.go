package pipe

import (
	"runtime"
	"testing"
	"time"
)

func liveBytes() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// With net.Pipe, each of these keeps more than a kilobyte for an hour.
func TestClosedPipeKeepsNoMemory(t *testing.T) {
	const pipes = 20_000
	before := liveBytes()
	for range pipes {
		near, far := New()
		_ = far.SetReadDeadline(time.Now().Add(time.Hour))
		near.Close()
		_ = far.SetWriteDeadline(time.Now().Add(time.Hour))
		far.Close()
	}
	if kept := liveBytes() - before; kept > 300*pipes {
		t.Errorf("each closed pipe keeps %d bytes", kept/pipes)
	}
}
