package worker

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"tidewater/internal/confine"
)

// All workers share Config.MemoryBytes. Fixed parts would be too small, because one batch can
// decompress to 200 MiB. Three things keep the workers within that figure:
//
//  1. Each reply tells a worker how much room the others leave. The worker collects garbage and
//     ends rounds early to stay within its room.
//  2. The broker measures the workers during their tasks, and kills one when the sum nears the
//     limit. It kills the isolated worker last, so a task that needs all memory gets it there.
//  3. The kernel refuses a worker addressSpaceFactor times the figure, in case the broker is late.

const (
	// MemoryBytesMin is enough for the largest batch. With less, such a batch stops its table.
	MemoryBytesMin = 256 << 20
	// Go reserves address space in steps of 64 MiB, and never returns any.
	addressSpaceFactor = 2
	// The broker measures again before workers that grow by growthBytesPerMs can reach the limit. The
	// last 1/reserveShare of the memory is for the shortest pause.
	growthBytesPerMs                 = 3 << 20
	measurePauseMin, measurePauseMax = 5 * time.Millisecond, 250 * time.Millisecond
	reserveShare                     = 16
	// A merged file may take 1/mergeShare of the memory.
	mergeShare = 4
	// The batches that a worker decodes share 1/batchesShare of the memory. Larger ones take turns.
	batchesShare = 4
	// roundBytesMin is how much a round may always hold, so that each one makes progress.
	roundBytesMin = 1 << 20
)

// heapBytes returns the size below which the garbage collector keeps a worker while it can.
func heapBytes(roomBytes int64) int64 { return roomBytes / 4 * 3 }

// heldBytesMax returns the size of all rows and files in a worker at which its rounds end early.
func heldBytesMax(roomBytes int64) int64 { return heapBytes(roomBytes) / 2 }

// rowGroupBytes returns translate.Config.RowGroupBytes. A merge holds about ten times as much.
func rowGroupBytes(memoryBytes int64) int { return int(min(memoryBytes/64, 16<<20)) }

// MergeBytesMax returns the size of the largest file that a merge should write. A worker holds the
// whole file until its upload has ended.
func (p *Pool) MergeBytesMax() int64 { return p.memory.bytesMax / mergeShare }

// memoryWatch measures the workers while any of them has a task.
type memoryWatch struct {
	bytesMax int64
	lanes    []*lane

	mu        sync.Mutex
	tasks     int
	scheduled bool
}

// begin counts a task, until the call of end.
func (m *memoryWatch) begin() (end func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.tasks++; !m.scheduled {
		m.scheduled = true
		time.AfterFunc(0, m.step)
	}
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.tasks--
	}
}

func (m *memoryWatch) step() {
	pause := time.Duration(m.enforce()/growthBytesPerMs) * time.Millisecond
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.scheduled = m.tasks > 0; m.scheduled {
		time.AfterFunc(min(max(pause, measurePauseMin), measurePauseMax), m.step)
	}
}

// usage is the resident memory of a worker.
type usage struct {
	lane   *lane
	worker *process
	idle   bool
	bytes  int64
}

// enforce measures the workers, kills those that do not fit, and returns the bytes that were free.
func (m *memoryWatch) enforce() (freeBytes int64) {
	var all []usage
	freeBytes = m.bytesMax - m.bytesMax/reserveShare
	for _, l := range m.lanes {
		if w := l.running(); w != nil {
			u := usage{l, w, l.isIdle(w), confine.PrivateBytes(w.pid()) / confine.MemoryFactor}
			all, freeBytes = append(all, u), freeBytes-u.bytes
		}
	}
	for _, u := range all {
		// A worker may claim half. The other one then gets less room, and shrinks.
		u.worker.roomBytes.Store(max(u.bytes+freeBytes, m.bytesMax/2))
	}
	for _, u := range victims(all, -freeBytes) {
		u.worker.evicted.Store(true)
		u.lane.end(u.worker)
	}
	return freeBytes
}

// victims returns the workers whose end frees excessBytes at the lowest cost.
func victims(all []usage, excessBytes int64) []usage {
	cost := func(u usage) int {
		switch {
		case u.idle:
			return 0
		case u.lane.name != isolatedName:
			return 1
		}
		return 2
	}
	slices.SortFunc(all, func(a, b usage) int { return cmp.Or(cmp.Compare(cost(a), cost(b)), cmp.Compare(b.bytes, a.bytes)) })
	n := 0
	for ; excessBytes > 0 && n < len(all); n++ {
		excessBytes -= all[n].bytes
	}
	return all[:n]
}
