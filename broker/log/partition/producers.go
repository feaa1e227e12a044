package partition

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"math/bits"
	"slices"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

const (
	// recentMax is how many batches of a producer are remembered to recognize duplicates. A Kafka
	// producer has at most so many in flight.
	recentMax = 5
	// producersMax limits the producers that a partition remembers (about 300 bytes each). At the limit
	// the tenth that has been idle longest is forgotten, as after expiration. Producers with an open
	// transaction can exceed the limit.
	producersMax = 100_000
)

// producers is the state of the idempotent and transactional producers of a log. It is a pure
// value: it is advanced batch by batch, in the order of the log, and depends only on the batches
// and times that it gets. The zero value is empty.
type producers struct {
	byID map[int64]*producer
	txns transactions
}

// producer is the newest state of one producer id.
type producer struct {
	epoch            int16
	coordinatorEpoch int32 // of the newest marker, -1 before the first
	// ended is when the newest transaction that has ended in this epoch began, as its marker says; 0 if
	// none has. All transactions that began before it have ended here, too.
	ended int64
	// usedMs is when this broker last appended a batch of the producer. The timestamps in the batches
	// are the client's and may be years old. By these, a producer that writes historical data would
	// expire while it writes.
	usedMs int64
	recent []recentBatch // oldest first, at most recentMax
}

// recentBatch is a batch that the producer may send again.
type recentBatch struct {
	first, last int32 // sequences, inclusive; last is below first after a wrap
	base        record.Offset
	delta       int32 // last offset minus base
	timestamp   int64 // its max timestamp, in ms
	// index and term show whether the batch is committed. They are 0 if it was read from a snapshot or
	// segment, which have committed batches only.
	index record.Index
	term  uint64
}

// check decides whether b may be appended. It returns the original if b is a duplicate, and an
// error if b is refused. It changes nothing.
func (s *producers) check(b record.Batch) (*recentBatch, error) {
	id := b.ProducerID()
	if id < 0 {
		return nil, nil
	}
	if b.Control() {
		return nil, s.checkMarker(b)
	}
	p := s.byID[id]
	// Look for duplicates first. By the rules for new batches, their sequence numbers would be out of
	// order.
	if p != nil && b.ProducerEpoch() == p.epoch && b.BaseSequence() >= 0 {
		if dup := p.find(b.BaseSequence(), lastSequence(b)); dup != nil {
			return dup, nil
		}
	}
	if err := checkSequence(p, b); err != nil {
		return nil, err
	}
	// A batch outside the transaction would be committed or aborted with it.
	if s.txns.isOpen(id) && !b.Transactional() {
		return nil, fmt.Errorf("%w: producer %d has an open transaction and sent a batch outside it", logio.ErrInvalidTxnState, id)
	}
	return nil, nil
}

// checkSequence applies Kafka's rules (KIP-98, KIP-360). An unknown producer may begin with any
// sequence, since its state may have expired (first_sequences.go). A new epoch begins with 0, also
// if a marker has raised it. Within an epoch each batch continues where the last one ended.
func checkSequence(p *producer, b record.Batch) error {
	id, epoch, seq := b.ProducerID(), b.ProducerEpoch(), b.BaseSequence()
	switch {
	case p == nil:
		return nil
	case epoch < p.epoch:
		return fmt.Errorf("%w: producer %d sent epoch %d, newest is %d", logio.ErrInvalidProducerEpoch, id, epoch, p.epoch)
	case seq < 0:
		return nil // committed group offsets: their coordinator writes them once, in the producer's name
	case epoch > p.epoch || len(p.recent) == 0:
		if seq != 0 {
			return fmt.Errorf("%w: producer %d begins epoch %d with sequence %d", logio.ErrOutOfOrderSequence, id, epoch, seq)
		}
		return nil
	}
	if want := nextSequence(p.recent[len(p.recent)-1].last); seq != want {
		return fmt.Errorf("%w: producer %d epoch %d sent sequence %d, next is %d", logio.ErrOutOfOrderSequence, id, epoch, seq, want)
	}
	return nil
}

// checkMarker refuses markers of a producer epoch or coordinator epoch that is not the newest any
// more.
func (s *producers) checkMarker(b record.Batch) error {
	m, err := parseMarker(b)
	if err != nil {
		return fmt.Errorf("%w: %w", logio.ErrInvalidRecord, err)
	}
	p := s.byID[b.ProducerID()]
	switch {
	case p == nil:
		return nil
	case b.ProducerEpoch() < p.epoch:
		return fmt.Errorf("%w: marker of producer %d has epoch %d, newest is %d", logio.ErrInvalidProducerEpoch, b.ProducerID(), b.ProducerEpoch(), p.epoch)
	case m.coordinatorEpoch < p.coordinatorEpoch:
		return fmt.Errorf("%w: marker of producer %d is from coordinator epoch %d, newest is %d",
			logio.ErrCoordinatorFenced, b.ProducerID(), m.coordinatorEpoch, p.coordinatorEpoch)
	}
	return nil
}

// append advances the state by a batch that is in the log. index and term are 0 for a batch that is
// known to be committed. An error means that a marker cannot be read; no leader appends such a
// marker.
func (s *producers) append(b record.Batch, index record.Index, term uint64, nowMs int64) error {
	id := b.ProducerID()
	if id < 0 {
		return nil
	}
	p := s.producer(id, nowMs)
	p.usedMs = nowMs
	if b.ProducerEpoch() > p.epoch {
		// Sequences begin again in a new epoch, so the old ones identify no duplicates.
		p.epoch, p.recent, p.ended = b.ProducerEpoch(), nil, 0
	}
	if b.Control() {
		m, err := parseMarker(b)
		if err != nil {
			return err
		}
		p.coordinatorEpoch, p.ended = max(p.coordinatorEpoch, m.coordinatorEpoch), max(p.ended, m.began)
		s.txns.end(id, b.LastOffset(), !m.commit)
		return nil
	}
	if b.BaseSequence() >= 0 {
		p.remember(recentBatch{
			first: b.BaseSequence(), last: lastSequence(b), base: b.BaseOffset(), delta: b.LastOffsetDelta(),
			timestamp: b.MaxTimestamp(), index: index, term: term,
		})
	}
	if b.Transactional() {
		s.txns.begin(id, b.BaseOffset())
	}
	return nil
}

func (p *producer) remember(r recentBatch) {
	if len(p.recent) == recentMax {
		p.recent = slices.Delete(p.recent, 0, 1)
	}
	p.recent = append(p.recent, r)
}

// producer returns the state of id, and creates it if there is none.
func (s *producers) producer(id int64, nowMs int64) *producer {
	if p := s.byID[id]; p != nil {
		return p
	}
	if s.byID == nil {
		s.byID = map[int64]*producer{}
	}
	// Open transactions stay. Wait until a whole tenth can go, or each new producer would sort all.
	if tenth := producersMax / 10; len(s.byID) >= producersMax && len(s.byID)-len(s.txns.open) >= tenth {
		s.forgetIdlest(tenth)
	}
	p := &producer{epoch: -1, coordinatorEpoch: -1, usedMs: nowMs}
	s.byID[id] = p
	return p
}

// expire forgets producers that were not used since beforeMs, unless they have an open transaction.
func (s *producers) expire(beforeMs int64) {
	had := uint(len(s.byID))
	maps.DeleteFunc(s.byID, func(id int64, p *producer) bool {
		return p.usedMs < beforeMs && !s.txns.isOpen(id)
	})
	// A map never frees its memory. So copy it whenever it falls below a power of two.
	if bits.Len(uint(len(s.byID))) < bits.Len(had) {
		s.byID = maps.Collect(maps.All(s.byID))
	}
}

func (s *producers) forgetIdlest(n int) {
	ids := s.ids()
	slices.SortStableFunc(ids, func(a, b int64) int { return cmp.Compare(s.byID[a].usedMs, s.byID[b].usedMs) })
	for _, id := range ids {
		if n == 0 {
			return
		}
		if !s.txns.isOpen(id) {
			delete(s.byID, id)
			n--
		}
	}
}

// ids returns the known producer ids in order.
func (s *producers) ids() []int64 { return slices.Sorted(maps.Keys(s.byID)) }

// clone returns a copy that can be advanced independently.
func (s *producers) clone() producers {
	c := producers{byID: make(map[int64]*producer, len(s.byID)), txns: s.txns.clone()}
	for id, p := range s.byID {
		q := *p
		q.recent = slices.Clone(p.recent)
		c.byID[id] = &q
	}
	return c
}

func (p *producer) find(first, last int32) *recentBatch {
	for i := range p.recent {
		if r := &p.recent[i]; r.first == first && r.last == last {
			return r
		}
	}
	return nil
}

// lastSequence is the sequence of b's last record. After the largest int32, sequences continue with
// 0.
func lastSequence(b record.Batch) int32 {
	return int32((int64(b.BaseSequence()) + int64(b.LastOffsetDelta())) % (math.MaxInt32 + 1))
}

func nextSequence(last int32) int32 {
	if last == math.MaxInt32 {
		return 0
	}
	return last + 1
}
