package partition

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// guards prevent transactions that stay open forever (KIP-890). The first batch of a transaction in
// a partition is appended only after the coordinator has confirmed that the partition belongs to
// the transaction, and so will get its marker. But the marker may arrive before the coordinator's
// answer does. The batch would then open a transaction that nothing ends. So:
//
//	Guard, before the coordinator is asked     creates the producer's guard
//	every marker of the producer               removes the guard
//	append of the batch                        is refused unless the guard still exists
//
// A guard is valid for one leader in one term, since only that leader sees all markers.
type guards map[int64]guard // by producer id

type guard struct {
	id    uint64
	term  uint64
	began int64 // when the transaction began whose batch was appended with it, 0 for none
}

const (
	// guardOpen is the guard of a batch whose transaction was already open. It is never in guards, so
	// the batch is refused if the transaction ends before the append.
	guardOpen = 1
	// guardsMax limits the guards, since some batches never arrive. At the limit all guards are
	// removed. Batches in flight are then refused, and their producers send them again.
	guardsMax = 10_000
)

// Guard begins the verification of a transactional batch and returns the id for
// AppendRequest.Guard. If open is false, the caller asks the coordinator before the append. Errors
// are those of an append, since producers do not retry others. A leader that was replaced without
// knowing it may return a guard: what it appends is never committed.
func (p *Partition) Guard(producer int64, epoch int16, sequence int32) (id uint64, open bool, err error) {
	p.lockForClient()
	defer p.mu.Unlock()
	// If this batch is refused later on, the producer's next ones must not be accepted before it
	// (firsts).
	p.firstSequences.expect(&p.live.producers, producer, epoch, sequence)
	if err := p.readable(false); err != nil {
		return 0, false, err
	}
	if !p.lead.Ready {
		return 0, false, fmt.Errorf("%w: %s: term %d is not confirmed yet", logio.ErrNotLeader, p.Name(), p.lead.Term)
	}
	// An open transaction of the same epoch will get its marker: a batch in this partition was verified
	// before.
	if known := p.live.producers.byID[producer]; known != nil && known.epoch == epoch && p.live.producers.txns.isOpen(producer) {
		return guardOpen, true, nil
	}
	if g, ok := p.guards[producer]; ok && g.term == p.lead.Term {
		// Several batches of a producer may be verified at the same time. They share the guard.
		return g.id, false, nil
	}
	if p.guards == nil || len(p.guards) >= guardsMax {
		p.guards = guards{}
	}
	p.guardLast = max(p.guardLast, guardOpen) + 1 // 0 means no guard, and guardOpen is taken
	p.guards[producer] = guard{id: p.guardLast, term: p.lead.Term}
	return p.guardLast, false, nil
}

// checkGuard refuses a transactional batch whose transaction may have ended since Guard was called.
// It needs mu.
func (p *Partition) checkGuard(r *logio.AppendRequest, term uint64) error {
	id := r.Batch.ProducerID()
	if r.Guard.ID == 0 || !r.Batch.Transactional() || r.Batch.Control() || p.live.producers.txns.isOpen(id) {
		// Not to be verified, not part of a transaction, or the transaction is open, so its marker is still
		// to come.
		return nil
	}
	if g, ok := p.guards[id]; ok && g.id == r.Guard.ID && g.term == term {
		// No marker came since Guard. Keep when the transaction began: checkLate compares markers with it.
		g.began = r.Guard.Began
		p.guards[id] = g
		return nil
	}
	// A marker removed the guard, or another leader was in between.
	return fmt.Errorf("%w: the transaction of producer %d ended meanwhile", logio.ErrNotVerified, id)
}

// EndTransaction appends the marker that ends a producer's transaction in this partition, and calls
// done when the marker is committed. The coordinator may send a marker more than once.
func (p *Partition) EndTransaction(m logio.Marker, done func(error)) {
	// The open transaction may be an older one, which lost its own marker in a restore. It must not be
	// committed by the marker of another transaction, so it is aborted.
	m.Commit = m.Commit && !p.lacksMarker(&m)
	batch, err := EncodeMarker(m, p.nowMs())
	if err != nil {
		done(err)
		return
	}
	p.Append(logio.AppendRequest{Batch: batch, Acks: logio.AcksAll, Internal: true, Epoch: m.LeaderEpoch, Raised: m.Raised, Began: m.Began,
		Done: func(r logio.AppendResult) { done(r.Err) }})
}

// lacksMarker reports whether the open transaction is older than the marker's. After a restore, a
// partition may have the records of a transaction without its marker, and how it ended is not
// known. If the end of a transaction raises the producer's epoch (m.Raised), the marker's own
// transaction wrote in the epoch before the marker's. If the newest epoch here is older still, that
// transaction wrote nothing here, and what is open is an older one.
func (p *Partition) lacksMarker(m *logio.Marker) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := p.live.producers.byID[m.ProducerID]
	return m.Raised && known != nil && known.epoch < m.ProducerEpoch-1 && p.live.producers.txns.isOpen(m.ProducerID)
}

// checkLate refuses a marker that arrives again while a later transaction of the producer is open:
// it would end the wrong one. Such a marker is recognized by one of these:
//   - Every end of a transaction raises the producer's epoch (r.Raised), and the open transaction
//     already has the marker's epoch.
//   - By the start times that markers carry (Marker.Began), the log has the end of this transaction
//     or of a later one.
//   - The open transaction began in this leader's term, and at another time than the marker's.
//
// It needs mu.
func (p *Partition) checkLate(r *logio.AppendRequest, term uint64) error {
	id := r.Batch.ProducerID()
	if !r.Raised && r.Began == 0 || !p.live.producers.txns.isOpen(id) {
		// Nothing tells the marker's transaction from others, or none is open.
		return nil
	}
	known, g := p.live.producers.byID[id], p.guards[id]
	ended := known != nil && known.epoch == r.Batch.ProducerEpoch() && (r.Raised || r.Began <= known.ended)
	if ended || !r.Raised && g.term == term && g.began != 0 && g.began != r.Began {
		return fmt.Errorf("%w: producer %d has a later transaction open", logio.ErrInvalidProducerEpoch, id)
	}
	return nil
}

// EncodeMarker returns Kafka's control batch for the end of a transaction.
func EncodeMarker(m logio.Marker, nowMs int64) (record.Batch, error) {
	b := record.Builder{Control: true, Transactional: true, Producer: &record.Producer{ID: m.ProducerID, Epoch: m.ProducerEpoch, Sequence: -1}}
	kind := byte(0)
	if m.Commit {
		kind = 1
	}
	var headers []record.Header
	if m.Began > 0 {
		headers = []record.Header{{Key: beganHeader, Value: binary.BigEndian.AppendUint64(nil, uint64(m.Began))}}
	}
	if m.Places != "" {
		headers = append(headers, record.Header{Key: placesHeader, Value: []byte(m.Places)})
	}
	// Key: version 0, type 0 (abort) or 1 (commit). Value: version 0, coordinator epoch.
	b.Add(nowMs, []byte{0, 0, 0, kind}, binary.BigEndian.AppendUint32([]byte{0, 0}, uint32(m.CoordinatorEpoch)), headers...)
	return b.Build(0)
}

// Producers returns the producers that the partition knows, ordered by id.
func (p *Partition) Producers() ([]logio.ProducerState, error) {
	p.lockForClient()
	if err := p.readable(true); err != nil {
		p.mu.Unlock()
		return nil, err
	}
	states := p.live.producers.unsortedStates()
	p.mu.Unlock() // the shard loop must not wait for the sort
	return sortStates(states), nil
}

// states returns the state of all producers, ordered by id.
func (s *producers) states() []logio.ProducerState { return sortStates(s.unsortedStates()) }

func sortStates(states []logio.ProducerState) []logio.ProducerState {
	slices.SortFunc(states, func(a, b logio.ProducerState) int { return cmp.Compare(a.ID, b.ID) })
	return states
}

func (s *producers) unsortedStates() []logio.ProducerState {
	out := make([]logio.ProducerState, 0, len(s.byID))
	for id, known := range s.byID { // the callers sort
		one := logio.ProducerState{ID: id, Epoch: known.epoch, LastSequence: -1, LastTimestamp: -1,
			CoordinatorEpoch: known.coordinatorEpoch, TxnStart: -1, Ended: known.ended}
		if n := len(known.recent); n > 0 {
			one.LastSequence, one.LastTimestamp = known.recent[n-1].last, known.recent[n-1].timestamp
		}
		if first, ok := s.txns.open[id]; ok {
			one.TxnStart = first
		}
		out = append(out, one)
	}
	return out
}
