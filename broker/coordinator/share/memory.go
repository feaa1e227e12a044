package share

import (
	"errors"
	"sync"

	"tidewater/internal/limit/fair"
)

// Share-partitions count against Config.BytesMax, for the client that opened the first session of
// their group. If that client has no memory left, the group opens no further share-partition, and
// its windows stop growing. They still deliver the records that they have, and so they shrink.

// ErrMemory means that the leader or the coordinator has no memory for more state. Retriable.
var ErrMemory = errors.New("share groups take all memory that they may: stop and delete groups that are not needed, or raise 'memory'")

const (
	// partitionBytes is about the memory of a share-partition without its runs and its group's id.
	partitionBytes = 512
	// runBytes is about the memory of a run, with the unused capacity of its list.
	runBytes = 128
	// runsReserved is how many runs always count, so that every open share-partition can deliver.
	runsReserved = 8
)

// charge is what a share-partition counts against the limit. It is safe for concurrent use.
type charge struct {
	limit      *fair.StorageLimit
	payer      fair.Client
	fixedBytes int64

	mu     sync.Mutex // taken after Shares.mu or Partition.mu
	bytes  int64
	closed bool
}

func (c *charge) growth(runs int) int64 {
	return c.fixedBytes + runBytes*int64(max(runs, runsReserved)) - c.bytes
}

// fits reports whether the window may have so many runs.
func (c *charge) fits(runs int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.limit.Admits(c.payer, c.growth(runs))
}

// set counts a window with so many runs, whether or not they fit.
func (c *charge) set(runs int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if more := c.growth(runs); more != 0 && !c.closed {
		c.limit.Add(c.payer, more)
		c.bytes += more
	}
}

// close frees the memory. Requests that still use the share-partition count nothing.
func (c *charge) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.limit.Add(c.payer, -c.bytes)
	c.bytes, c.closed = 0, true
}

// Bytes returns what counts against Config.BytesMax.
func (s *Shares) Bytes() int64 { return s.budget.Used() }

// paused reports whether the window cannot grow, and has to finish its acquired records and dead
// letters before it delivers more. The caller holds mu.
func (p *Partition) paused() bool {
	w := &p.window
	return !p.charge.fits(len(w.runs)+1) && (!w.due().IsZero() || w.archiving() > 0)
}

// allows reports whether there is memory for a window with so many runs.
func (l limits) allows(runs int) bool { return l.charge == nil || l.charge.fits(runs) }

// reserve reports whether a window with so many runs fits. If so, it counts their memory at once.
func (l limits) reserve(runs int) bool {
	fits := l.allows(runs)
	if fits && l.charge != nil {
		l.charge.set(runs)
	}
	return fits
}
