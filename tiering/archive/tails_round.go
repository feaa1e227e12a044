package archive

import (
	"context"
	"errors"
	"slices"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// backlogObjects is how many objects the waiting records may fill before they are a backlog, as
// after an outage. A backlog goes to the bucket in segments, which uploads its bytes once.
const backlogObjects = 32

// Holdup is why a round has left committed records behind.
type Holdup int

const (
	// NoHoldup: the round has taken all records that an operator does not hold back.
	NoHoldup Holdup = iota
	// WindowFull: too many uploads are in flight. The next round should begin when one has ended.
	WindowFull
	// Retrying: an upload has failed, and no object is built until the store has it.
	Retrying
	// Backlog: the records wait for their segments.
	Backlog
)

// RoundResult describes one round.
type RoundResult struct {
	// Last is the newest object of the series. Once that is confirmed, the bucket has all that was
	// committed before the round, unless there is a Holdup.
	Last   uint64
	Holdup Holdup
	// Started is the number of uploads that the round has started.
	Started int
}

// Round puts all new records and marks into objects, or builds a heartbeat if one is due. It calls
// start for each object, and the caller then calls Send once, in any goroutine. At most
// manifest.TailWindow Sends are outstanding. The final round before a broker stops also stores how
// far the logs are whose uploads are held back, which otherwise waits for the next heartbeat.
//
// Partitions that cannot be read are left out and named in the error; the others are uploaded.
func (t *Tails) Round(ctx context.Context, final bool, start func(*TailUpload)) (res RoundResult, _ error) {
	// An object whose reply was lost may exist, and a reader may have read it. So it is sent with the
	// same number and bytes until the outcome is known.
	failed, forgotten := t.beginRound()
	for _, u := range failed {
		res.Started++
		start(u)
	}
	b := &t.builder
	b.forget(forgotten...)
	var faults []error
	skipped := map[record.PartitionID]bool{}
	leftBehind := NoHoldup
	for built := 0; ; built++ {
		confirmed, holdup := t.window()
		if built == manifest.TailWindow {
			holdup = WindowFull
		}
		if holdup != NoHoldup {
			leftBehind, b.behind = holdup, true
			break
		}
		// The age of a heartbeat shows that the broker is alive, also if its clock was set back.
		heartbeat, admitted := t.cfg.Now().Sub(b.lastBuilt).Abs() >= t.cfg.HeartbeatEvery, t.cfg.Limiter.admitTail()
		tail, unread := b.collect(ctx, skipped, !admitted, heartbeat || final)
		faults = append(faults, unread...)
		if len(tail.Extents) > 0 || heartbeat {
			t.cfg.Limiter.chargeTail(len(tail.Data))
			res.Started++
			start(t.enqueue(b.encode(tail, confirmed)))
		}
		if len(tail.Data) < t.cfg.ObjectBytesMax && !b.late {
			b.behind = !admitted
			break // nothing was left for lack of room or time
		}
		// The first object is open to all partitions. So a partition whose segments are stuck still
		// advances.
		if built == 0 && b.leaveBacklog(skipped) {
			leftBehind = Backlog
		}
	}
	res.Last, res.Holdup = b.number, leftBehind
	return res, errors.Join(faults...)
}

// beginRound returns the uploads to start again, and the partitions that Trim has forgotten.
func (t *Tails) beginRound() (failed []*TailUpload, forgotten []record.PartitionID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, u := range t.pending {
		if u.err != nil && !u.sending {
			u.sending, failed = true, append(failed, u)
		}
	}
	forgotten, t.forgotten = t.forgotten, nil
	return failed, forgotten
}

// window returns the newest confirmed number, and what keeps the next object from being built.
func (t *Tails) window() (confirmed uint64, _ Holdup) {
	t.mu.Lock()
	defer t.mu.Unlock()
	bytes := 0
	for _, u := range t.pending {
		if u.err != nil {
			return t.confirmed, Retrying
		}
		bytes += len(u.body)
	}
	if len(t.pending) >= manifest.TailWindow || bytes >= t.cfg.FlightBytesMax {
		return t.confirmed, WindowFull
	}
	return t.confirmed, NoHoldup
}

// FlightBytes returns what counts against TailsConfig.FlightBytesMax.
func (t *Tails) FlightBytes() (bytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, u := range t.pending {
		bytes += int64(len(u.body))
	}
	return bytes
}

// enqueue makes a new object the last pending one.
func (t *Tails) enqueue(u *TailUpload) *TailUpload {
	t.mu.Lock()
	defer t.mu.Unlock()
	// Trim may have forgotten a partition while the object was built.
	u.sending, u.forgotten = true, slices.Clone(t.forgotten)
	t.pending = append(t.pending, u)
	return u
}

// leaveBacklog reports whether there is a backlog that segments can carry. It then adds to skipped
// the partitions that would fill an object alone, and seals them. Smaller backlogs stay in tail
// objects, because each segment costs about ten requests.
func (b *tailBuilder) leaveBacklog(skipped map[record.PartitionID]bool) bool {
	var large []HostedPartition
	var waiting int64
	for _, p := range b.cfg.Partitions() {
		if s, ok := b.sent[p.Archive.Dir().ID]; ok && s.next < s.hw && !p.Source.Marks().CopyDisabled {
			bytes := p.Source.BytesFrom(s.next)
			if waiting += bytes; bytes >= int64(b.cfg.ObjectBytesMax) {
				large = append(large, p)
			}
		}
	}
	if waiting <= backlogObjects*int64(b.cfg.ObjectBytesMax) {
		return false
	}
	for _, p := range large {
		id := p.Archive.Dir().ID
		skipped[id] = true
		sealThrough(p.Source, b.sent[id].next)
	}
	return len(large) > 0
}
