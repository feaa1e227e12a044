package partition

import (
	"errors"
	"fmt"
	"maps"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// firstSequences has the first batch of each producer that the log does not know. The batch is
// noted when Guard is called for it or when it is refused, and stays until a batch of the producer
// is in the log.
//
// The log cannot say which sequence such a producer must begin with, so it accepts any. But a
// producer sends several batches without waiting for answers. If the first is refused with a
// retriable error and the second is accepted, the first is out of order whenever it is sent again.
// So the batches after a known first one are refused until that one is in the log.
type firstSequences map[int64]firstSequence

type firstSequence struct {
	epoch    int16
	sequence int32
	// refused is set once a policy has refused a batch of the producer. Java then begins a new epoch,
	// and can send its second batch first. So a new epoch must begin with 0, as for a known producer.
	refused bool
	idle    bool // no batch was noted since the last call of withoutIdle
}

// firstSequencesMax limits the producers in firsts, since some never send again. At the limit all
// are forgotten.
const firstSequencesMax = 10_000

// expect notes a batch of a producer that the log does not know, unless an earlier one is
// noted.
func (fs *firstSequences) expect(known *producers, id int64, epoch int16, sequence int32) {
	if id < 0 || sequence < 0 || known.byID[id] != nil {
		return
	}
	f, ok := (*fs)[id]
	if ok && (f.epoch > epoch || f.epoch == epoch && f.sequence <= sequence) {
		f.idle = false
		(*fs)[id] = f
		return
	}
	if *fs == nil || len(*fs) >= firstSequencesMax {
		*fs = firstSequences{}
	}
	if f.refused && epoch > f.epoch {
		sequence = 0
	}
	(*fs)[id] = firstSequence{epoch: epoch, sequence: sequence, refused: f.refused}
}

// expectInstead notes a batch that a policy has refused. Its producer uses its sequence numbers
// again, or begins a new epoch. The batches that it has in flight must not become its first ones.
func (fs *firstSequences) expectInstead(known *producers, b record.Batch) {
	fs.expect(known, b.ProducerID(), b.ProducerEpoch(), b.BaseSequence())
	if f, ok := (*fs)[b.ProducerID()]; ok {
		f.refused = true
		(*fs)[b.ProducerID()] = f
	}
}

// check refuses a batch if its producer must begin with an earlier one.
func (fs firstSequences) check(known *producers, b record.Batch) error {
	id := b.ProducerID()
	f, ok := fs[id]
	switch {
	case !ok:
		return nil
	case known.byID[id] != nil:
		delete(fs, id)
		return nil
	case f.epoch == b.ProducerEpoch() && f.sequence < b.BaseSequence():
		return fmt.Errorf("%w: producer %d epoch %d sent sequence %d, and is to begin with %d",
			logio.ErrOutOfOrderSequence, id, f.epoch, b.BaseSequence(), f.sequence)
	case f.refused && f.epoch < b.ProducerEpoch() && b.BaseSequence() > 0:
		return fmt.Errorf("%w: producer %d begins epoch %d with sequence %d", logio.ErrOutOfOrderSequence, id, b.ProducerEpoch(), b.BaseSequence())
	}
	return nil
}

// forget removes the producers that the log knows. Call it before the log forgets producers
// that were idle for long: these may continue with any sequence.
func (fs firstSequences) forget(known *producers) {
	maps.DeleteFunc(fs, func(id int64, _ firstSequence) bool { return known.byID[id] != nil })
}

// withoutIdle returns a copy without the producers that have sent nothing since the last call. The
// others may still have batches in flight behind their first one.
func (fs firstSequences) withoutIdle() firstSequences {
	active := firstSequences{}
	for id, f := range fs { // each by itself
		if !f.idle {
			f.idle = true
			active[id] = f
		}
	}
	return active
}

// retried reports whether a producer sends a batch again after the error err.
func retried(err error) bool {
	for _, e := range []error{logio.ErrNotLeader, logio.ErrNotEnoughReplicas, logio.ErrNotVerified, logio.ErrNotChecked, logio.ErrBusy, logio.ErrStorage,
		logio.ErrTooManyProducers, logio.ErrTooManyAborts} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}
