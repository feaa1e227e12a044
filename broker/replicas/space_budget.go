package replicas

import (
	"cmp"
	"fmt"
	"sync"
	"sync/atomic"

	"tidewater/internal/disk"
	"tidewater/internal/logio"
)

// spacePerByte is the disk space that a byte of a batch may need: once in a segment, and twice in
// the journal, which begins a file only if it has a second one of that size.
const spacePerByte = 3

// stepBytesMin is the lowest limit for a burst. A batch of the default size must fit.
const stepBytesMin = 2 << 20

var errSpaceReserved = fmt.Errorf("%w: earlier batches need the free space of the disk; see 'tidewater cluster status'", logio.ErrBusy)

// spaceBudget keeps the leaders on a disk from accepting more than it can store. A batch without
// space in a segment would stay in the journal, and once that is full, offset commits wait, too.
// There is no limit before the first update. It is safe for concurrent use.
type spaceBudget struct {
	logins atomic.Bool // a client with a login has produced to this disk, or there are several users

	mu        sync.Mutex
	measured  bool
	bytesMax  int64 // of batches that fit into the free space
	burstMax  int64 // limits recent and earlier by the available space; 0 is no limit
	unwritten int64 // bytes that were in no segment at the last update
	// uncommitted is a part of unwritten. It can stay for the whole outage of another broker.
	uncommitted int64
	// recent was reserved since the last update, and earlier in the interval before. That still
	// counts, because the update may have missed batches on their way into the log.
	recent, earlier     int64
	recentBy, earlierBy map[string]int64 // the same by user
	largest             string           // see cluster.UserLimit.Largest
}

// batchBytesFitting returns how many bytes of batches a disk can accept. They may cross the bound
// of a full disk, because only that moves the leaders to other brokers.
func batchBytesFitting(free, total int64) int64 {
	return max(free-(&diskSpace{total: total}).bound(fullShare, fullBytesMax)/2, 0) / spacePerByte
}

// fitting is batchBytesFitting, but with logins a burst must end above the middle of the last
// space. The rest fills in small steps, so that large users are stopped in time (large_users.go).
func (b *spaceBudget) fitting(free, total int64) int64 {
	bytes := batchBytesFitting(free, total)
	if !b.logins.Load() {
		return bytes
	}
	return min(bytes, burstBytes(free, total))
}

func burstBytes(free, total int64) int64 {
	const steps = 16
	s := diskSpace{total: total}
	from, full := s.bound(lastShare, lastBytesMax), s.bound(fullShare, fullBytesMax)
	return max((free-(from+full)/2)/spacePerByte, (from-full)/steps, stepBytesMin)
}

// limitBurst keeps new batches out of the owed space until their users are measured.
func (b *spaceBudget) limitBurst(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.burstMax = bytes
}

// update stores a measurement. Read unwritten first, so that no write is missing from both numbers.
func (b *spaceBudget) update(unwritten, bytesMax int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.measured, b.unwritten, b.bytesMax = true, unwritten, bytesMax
	b.earlier, b.recent = max(b.recent, 0), 0
	b.earlierBy, b.recentBy = b.recentBy, map[string]int64{}
}

func (b *spaceBudget) setUncommitted(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.uncommitted = min(bytes, b.unwritten)
}

func (b *spaceBudget) setLargest(user string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.largest = user
}

// isSmaller reports whether a user is known not to be the largest one on a disk.
func isSmaller(user, largest string) bool { return user != "" && largest != "" && user != largest }

// reserve counts a user's batch if it fits. Negative bytes release a batch.
func (b *spaceBudget) reserve(user string, bytes int64) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	burstMax := min(b.bytesMax, cmp.Or(b.burstMax, b.bytesMax))
	own, burst := b.earlierBy[user]+b.recentBy[user], b.earlier+b.recent+bytes
	most, inBurst := burstMax, burst <= burstMax
	if isSmaller(user, b.largest) { // owed space may slow this user, but refuses none of its batches
		most, inBurst = b.bytesMax, own < burstMax
	}
	switch {
	case !b.measured || bytes < 0:
	case bytes > most:
		return fmt.Errorf("%w: %w for batches above %d KiB: send smaller ones, delete topics or records, or enlarge the disk",
			logio.ErrStorage, disk.ErrFull, most>>10)
	case user != "" && own+bytes <= stepBytesMin && b.unwritten+burst <= b.bytesMax+min(b.bytesMax/2, stepBytesMin):
		// A user with many waiting batches takes the whole budget after each update. So users who have
		// sent little may exceed it by a step.
	case isSmaller(user, b.largest) && own+bytes <= stepBytesMin && b.unwritten-b.uncommitted+b.uncommitted/spacePerByte+burst <= b.bytesMax:
		// The journal has the stuck batches already. They only need their space in segments.
	case b.unwritten+burst > b.bytesMax || !inBurst:
		return errSpaceReserved
	}
	b.recent += bytes
	if b.measured && user != "" {
		b.recentBy[user] = max(b.recentBy[user]+bytes, 0)
	}
	return nil
}

// excess returns how many bytes should go to segments early, so that new batches need not wait.
func (b *spaceBudget) excess() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	// Uncommitted bytes cannot go. Without some room next to them, each tiny write would take a block.
	room := max(b.bytesMax-b.uncommitted, min(b.bytesMax, stepBytesMin))
	return max(b.unwritten-b.uncommitted-room/2, 0)
}

// unwrittenIn returns at least the bytes in d that are in no segment yet. It visits the replicas
// only if the sum of all directories would limit d.
func (ps *Set) unwrittenIn(d *Dir) (bytes int64) {
	if all, _ := ps.Budget.Use(); len(ps.dirs.all) == 1 || all <= d.budget.fitting(d.space.read())/2 {
		return all
	}
	for _, h := range ps.In(d) {
		bytes += h.Partition.Pending().Bytes
	}
	return bytes
}
