package sim

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// producer is a non-transactional client that writes to one partition. Like a Kafka producer, it
// keeps several batches in flight. After a failure, an idempotent producer resends all unanswered
// batches in order. Other producers send each batch only once.
type producer struct {
	w          *world
	part       *model
	idempotent bool
	pid        int64
	seq        int32
	begun      bool // a batch with this pid was acked
	acks       logio.Acks
	cluster    *cluster // the cluster to write to; nil means the active one
	at         *node    // the broker that the producer believes to be the leader
	arrived    time.Time
	queue      []*queuedBatch
}

// queuedBatch is a batch in a producer's queue.
type queuedBatch struct {
	batch    record.Batch
	answered bool
	base     record.Offset   // acked base offset, or -1
	at       int             // model.cuts at the first send or the last ack
	after    record.Offset   // the partition's acked end before the first send
	try      *produceAttempt // the request in flight; nil if the batch must be (re)sent
}

// produceAttempt is one produce request for a batch.
type produceAttempt struct {
	process  *process
	deadline time.Time
	replied  bool // the response is in transit
}

const (
	inFlightMax    = 5
	requestTimeout = 1500 * time.Millisecond
)

func (w *world) newProducer(part int, idempotent bool) *producer {
	p := &producer{w: w, part: w.parts[part], idempotent: idempotent, pid: -1, acks: logio.AcksAll}
	if idempotent {
		p.renew()
	} else if w.rng.IntN(3) == 0 {
		p.acks = logio.AcksLeader
	}
	w.producers = append(w.producers, p)
	w.tick(p)
	return p
}

// renew switches to a new producer id and drops the queued batches.
func (p *producer) renew() {
	p.pid, p.seq, p.begun = p.w.nextPID, 0, false
	p.w.nextPID++
	p.queue = nil
}

func (w *world) tick(p *producer) {
	w.add(w.jitter(w.shape.ProduceEvery), event{front: true, run: func() {
		p.turn()
		w.tick(p)
	}})
}

// turn expires requests that timed out. Then it either retries failed batches or sends a new one.
func (p *producer) turn() {
	for len(p.queue) > 0 && p.queue[0].answered {
		p.queue = p.queue[1:]
	}
	waiting, again := 0, false
	for _, s := range p.queue {
		if s.answered {
			continue
		}
		if t := s.try; t != nil && !t.replied && (t.process.dead || p.w.now.After(t.deadline)) {
			s.try = nil // the broker died, or the request timed out
			p.at = nil
		}
		if s.try == nil {
			again = true
		} else {
			waiting++
		}
	}
	switch {
	case again && !p.idempotent:
		p.queue = slices.DeleteFunc(p.queue, func(s *queuedBatch) bool { return s.try == nil })
	case again && waiting == 0:
		// Retry only when nothing is in flight, so that the batches arrive in sequence order.
		for _, s := range slices.Clone(p.queue) {
			if !s.answered {
				p.w.stats.Retries++
				p.send(s)
			}
		}
	case !again && len(p.queue) < p.window() && !p.w.closing:
		s := &queuedBatch{batch: p.make(), base: -1, after: p.part.ackedEnd, at: p.part.cuts(p.w)}
		p.queue = append(p.queue, s)
		p.send(s)
	}
}

// window returns how many batches may be in flight. A log accepts any sequence from an unknown
// producer. So the first batch travels alone: otherwise the broker could reject the first batch and
// accept the second.
func (p *producer) window() int {
	if p.idempotent && !p.begun {
		return 1
	}
	return inFlightMax
}

// make builds the producer's next batch.
func (p *producer) make() record.Batch {
	b := record.Builder{}
	if p.idempotent {
		b.Producer = &record.Producer{ID: p.pid, Sequence: p.seq}
	}
	batch := p.w.makeBatch(p.part, b, p.cluster != nil)
	if p.idempotent {
		p.seq += batch.RecordCount()
	}
	return batch
}

// registerKeys is the number of distinct keys in a compacted partition. A fifth of its records are
// tombstones.
const registerKeys = 12

// makeBatch builds a batch for a partition. Each value starts with a number that is unique in the
// history. alien marks records that are sent to a zombie cluster.
func (w *world) makeBatch(t *model, b record.Builder, alien bool) record.Batch {
	b.Codec = []record.Codec{record.None, record.None, record.Snappy, record.Zstd}[w.rng.IntN(4)]
	for n := 1 + w.rng.IntN(6); n > 0; n-- {
		w.payload++
		w.alien[w.payload] = alien
		value := make([]byte, 8+w.rng.IntN(w.shape.ValueBytesMax))
		w.random(value)
		binary.BigEndian.PutUint64(value, w.payload)
		key := value[:4]
		if t.topic.compacted {
			if key = fmt.Appendf(nil, "key %d", w.rng.IntN(registerKeys)); w.rng.IntN(5) == 0 {
				value = nil
			}
		} else if w.shape.Upserts > 0 && t.id.Topic == w.ids.topic {
			key, value = w.upsertRecord(t, value)
		}
		b.Add(w.now.UnixMilli(), key, value)
	}
	batch, err := b.Build(0)
	if err != nil {
		w.violate(sane, "build batch: %v", err)
	}
	return batch
}

// broker returns the process that the client believes to be the partition's leader, or nil if it
// finds none.
func (p *producer) broker() *process {
	c := p.cluster
	if c == nil {
		c = p.w.active
	}
	if p.at == nil || p.at.c != c {
		p.at = c.bootstrap(p.part.slot)
	}
	if p.at == nil || p.at.process == nil || !p.at.process.up {
		p.at = nil
		return nil
	}
	return p.at.process
}

// bootstrap asks a random broker for the leader of a partition, like a Metadata request. It returns
// that broker itself if it knows no leader, and nil if no broker runs.
func (c *cluster) bootstrap(part int32) *node {
	proc := c.anyProcess()
	if proc == nil {
		return nil
	}
	if n := leadersView(proc, part); n != nil {
		return n
	}
	return proc.node
}

// send sends a batch to the presumed leader, if it runs. The requests of one producer arrive in
// order.
func (p *producer) send(s *queuedBatch) {
	proc := p.broker()
	if proc == nil {
		return
	}
	t := &produceAttempt{process: proc, deadline: p.w.now.Add(requestTimeout)}
	s.try = t
	if p.w.rng.IntN(50) == 0 {
		p.breakOff(p.w.now.Add(p.w.millis(1, 200)))
	}
	if p.arrived.Before(p.w.now) {
		p.arrived = p.w.now
	}
	p.arrived = p.arrived.Add(time.Duration(p.w.rng.IntN(1000)) * time.Microsecond)
	p.w.add(p.arrived.Sub(p.w.now), event{process: proc, front: true, run: func() { p.arrive(s, t, proc) }})
}

// breakOff breaks the connection at the given time: the producer stops waiting for the requests
// that are in flight.
func (p *producer) breakOff(at time.Time) {
	for _, s := range p.queue {
		if s.try != nil && at.Before(s.try.deadline) {
			s.try.deadline = at
		}
	}
}

// arrive handles a produce request on the broker.
func (p *producer) arrive(s *queuedBatch, t *produceAttempt, proc *process) {
	proc.parts[p.part.slot].Append(logio.AppendRequest{Batch: slices.Clone(s.batch), Acks: p.acks, Done: func(r logio.AppendResult) {
		if r.Err == nil && proc.tier.passed && p.part.topic.tiered {
			p.w.violate(fencing, "a broker that knows it is fenced acknowledged offset %d of %d", r.BaseOffset, p.part.slot)
		}
		if r.Err == nil && p.acks == logio.AcksAll {
			noteAck(proc, p.part, s.batch, r.BaseOffset)
		}
		if p.w.rng.IntN(50) == 0 {
			return // the connection breaks and the response is lost
		}
		t.replied = true
		p.w.add(p.w.millis(0, 5), event{front: true, run: func() { p.answer(s, t, r) }})
	}})
	proc.stepSoon()
}

// answer handles the response to one produce request.
func (p *producer) answer(s *queuedBatch, t *produceAttempt, r logio.AppendResult) {
	w := p.w
	t.replied = false
	switch {
	case s.try == t:
		s.try = nil
	case r.Err != nil:
		return // ignore an error for an abandoned request; a late ack still counts
	}
	w.trace.note("answer", errText(r.Err))
	switch {
	case r.Err == nil:
		p.acknowledged(s, t, r.BaseOffset)
	case errors.Is(r.Err, logio.ErrOutOfOrderSequence):
		p.outOfOrder(s, t, r.Err)
	case retriable(r.Err), errors.Is(r.Err, logio.ErrReadOnly) && t.process.view != nil: // during an unmount
		if errors.Is(r.Err, logio.ErrNotLeader) || p.w.rng.IntN(4) == 0 {
			p.at = nil
		}
		if !p.idempotent {
			s.answered = true
		}
	default:
		w.violate(working, "produce to %d: %v", p.part.slot, r.Err)
	}
}

func errText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

func retriable(err error) bool {
	for _, kind := range []error{logio.ErrNotLeader, logio.ErrStorage, logio.ErrBusy, logio.ErrNotAvailable, logio.ErrFenced, logio.ErrClosed} {
		if errors.Is(err, kind) {
			return true
		}
	}
	return false
}

// acknowledged checks an ack and records it in the model.
func (p *producer) acknowledged(s *queuedBatch, t *produceAttempt, base record.Offset) {
	w := p.w
	s.answered = true
	p.begun = p.begun || s.batch.ProducerID() == p.pid
	if p.acks != logio.AcksAll {
		return // only acks=all promises durability
	}
	w.stats.Acked++
	if t.process.node.c != w.active || t.process.node.c.zombie {
		// The ack comes from an old incarnation, so the restore may have lost the batch. model.cut
		// checks what the restore had to keep.
		p.part.lostPIDs[p.pid] = true
		return
	}
	if s.base < 0 && p.part.gone[lostBatch{base, s.batch.CRC()}] && p.part.knownBatches[base] == nil {
		return // write caching lost the batch before its ack arrived
	}
	// A retry must get the same offset, and a new batch must follow all that was acked before it
	// was sent. Both checks apply only if the model was not cut back in the meantime.
	if s.base >= 0 && s.base != base && s.at == p.part.cuts(w) {
		w.violate(once, "%d: one batch was acknowledged at %d and at %d", p.part.slot, s.base, base)
	}
	if s.base < 0 && s.at == p.part.cuts(w) && base < s.after {
		w.violate(ordered, "%d: a batch was acknowledged at %d, but offsets up to %d were acknowledged before it was sent", p.part.slot, base, s.after)
	}
	s.base, s.at = base, p.part.cuts(w)
	p.part.acknowledged(w, s.batch, base)
}

// outOfOrder handles OUT_OF_ORDER_SEQUENCE_NUMBER. The error is legitimate if an earlier batch
// still has to be resent. It is also legitimate if a restore or write caching lost an acked batch;
// the producer then starts over with a new producer id.
func (p *producer) outOfOrder(s *queuedBatch, t *produceAttempt, err error) {
	for _, q := range p.queue {
		if q == s {
			break
		}
		if !q.answered {
			return
		}
	}
	if s.answered || s.batch.ProducerID() != p.pid || t.process.node.c.zombie || t.process.dead {
		return
	}
	if !p.part.lostPIDs[p.pid] {
		p.w.violate(once, "%d: producer %d got an unexplained sequence error: %v", p.part.slot, p.pid, err)
		return
	}
	p.w.say("producer %d of %d starts again with a new id", p.pid, p.part.slot)
	p.renew()
}
