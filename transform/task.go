package transform

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/transform/guest"
)

const (
	// commitEvery is the shortest time between two transactions of a partition that keeps up. A
	// transaction costs several writes, and readers see its output only after its end.
	commitEvery = 100 * time.Millisecond
	// A transaction has the output of at most workMax of the code's time, and about outputBytesMax.
	workMax        = 250 * time.Millisecond
	outputBytesMax = 4 << 20
	// A commit makes several copies of its output. So the outputs of a user get one part in
	// outputsShare of the pool's size. Those up to outputBytesFew do not count.
	outputsShare, outputBytesFew = 16, 256 << 10
	// The pause after an error doubles up to retryMax.
	retryMin, retryMax = 50 * time.Millisecond, 5 * time.Second
	// loggedFailure is the failure in a row that is logged. The first ones are part of any
	// election.
	loggedFailure = 8
)

// task transforms one partition of the input.
type task struct {
	r         *runner
	partition int32

	// Other goroutines use these.
	ready       atomic.Bool
	behindSince atomic.Int64           // in ns since the Unix epoch; 0 while it has read everything
	next        atomic.Int64           // the position, as far as the task knows it
	retrying    atomic.Pointer[string] // the last error; nil after a success
	watch       atomic.Pointer[func()] // cancels the wait for input

	// Only the runner and its current round use these.
	session   *session // nil at the start and after an error
	hasInput  bool     // the result of prepare
	notBefore time.Time
	failures  int               // in a row
	output    *fair.Reservation // from transform until the end of the step
}

func (k *task) id() record.PartitionID {
	return record.PartitionID{Topic: k.r.t.Input.ID, Partition: k.partition}
}

// prepare opens the session, and finds out whether there is input. If not, the task waits for some.
func (k *task) prepare(ctx context.Context) error {
	k.hasInput = false
	log, err := k.r.s.cfg.Partition(k.id())
	if err != nil {
		return err
	}
	// The offsets need no lease. If another broker leads by now, transactions fence one of the two.
	offsets, err := log.Offsets()
	if err != nil && !errors.Is(err, logio.ErrLeaseEnded) {
		return err
	}
	// Another broker may have led the partition meanwhile, and moved the position. Only a new
	// session proves that retention has passed it.
	if k.session == nil || k.session.at.next < offsets.LogStart {
		if k.session, err = openSession(ctx, k.r.client, k.r.t, k.partition); err != nil {
			return err
		}
	}
	next := k.session.at.next
	k.next.Store(int64(next))
	if next < offsets.LogStart {
		return stopf("offsets %d to %d of %s-%d were deleted before it read them: to go on without them, run 'tidewater transform resume %s --from %d:%d'",
			next, offsets.LogStart-1, k.r.t.Input.Name, k.partition, k.r.t.Name, k.partition, offsets.LogStart)
	}
	if k.hasInput = next < offsets.LastStable; k.hasInput {
		return nil
	}
	k.succeeded()
	k.behindSince.Store(0)
	k.ready.Store(false)
	k.unwatch()
	k.watch.Store(new(log.Notify(logio.ReadCommitted, next, k.signal)))
	return nil
}

func (k *task) unwatch() {
	if cancel := k.watch.Swap(nil); cancel != nil {
		(*cancel)()
	}
}

// step reads input, transforms it, and commits the output. The task stays ready, so that the next
// prepare looks for more.
func (k *task) step(ctx context.Context) error {
	began := time.Now()
	in, err := k.r.client.readInput(ctx, k.r.s.cfg.Node, k.r.t.Input, k.partition, k.session.at.next, k.r.usedAt.Add(roundMax))
	if errors.Is(err, errRoundOver) {
		return nil // a longer wait would keep the child's slot from other transforms
	}
	if err != nil {
		return err
	}
	defer in.release()
	defer func() { k.output.Release(); k.output = nil }()
	outputs, done, err := k.transform(ctx, in)
	if errors.Is(err, errRoundOver) {
		return nil // the task is among the first of the next round
	}
	k.notBefore = began
	// The records before one that stops the transform, or is too slow, are committed first. So the
	// position is at that record.
	if why := (*fatalError)(nil); err == nil || (errors.As(err, &why) || errors.Is(err, errYielded)) && done > 0 {
		if err := k.commit(ctx, in, 0, done, outputs); errors.Is(err, errRoundOver) {
			k.succeeded()
			return nil // the next round reads the rest again
		} else if err != nil {
			return err
		}
	}
	if err != nil {
		return err
	}
	k.succeeded()
	if done == len(in.records) && in.complete {
		k.behindSince.Store(began.UnixNano()) // any further input has arrived since
		k.notBefore = began.Add(commitEvery)
	}
	return nil
}

var errRoundOver = errors.New("the round is over")

// transform runs the code on in.records[:done], and returns their outputs and dead letters in
// order. It ends early if a transaction is full.
func (k *task) transform(ctx context.Context, in *input) (outputs []guest.Output, done int, _ error) {
	if in.damage != "" {
		letter, err := k.deadLetter(in, 0, "its batch cannot be decoded", in.damage)
		if err != nil {
			return nil, 0, err
		}
		return []guest.Output{letter}, 1, nil
	}
	k.r.guestMu.Lock()
	defer k.r.guestMu.Unlock()
	if k.r.preemptionState.yielded || time.Since(k.r.usedAt) > roundMax && k.r.served {
		return nil, 0, errRoundOver
	}
	k.r.served = true
	outputs, done, err := k.run(ctx, in)
	// The task keeps the child while it waits. So each child has one output without a reservation.
	// After an eviction, a failure need not be the code's fault, so no dead letter may be committed.
	if ctx.Err() != nil || !k.reserve(ctx, outputs) {
		return nil, 0, ctx.Err()
	}
	return outputs, done, err
}

// reserve waits until the user has room for outputs. It returns false if ctx ends first.
func (k *task) reserve(ctx context.Context, outputs []guest.Output) bool {
	const structBytes = 96 // about the memory of a record or a header, without its contents
	bytes := 0
	for i := range outputs {
		bytes += recordBytes(&outputs[i].Record) + structBytes*(1+len(outputs[i].Headers))
	}
	if bytes <= outputBytesFew {
		return true
	}
	k.output = k.r.s.outputs.Reserve(ctx, k.r.client.fairClient(), int64(bytes))
	return k.output != nil
}

// run is transform for a task that has the child.
func (k *task) run(ctx context.Context, in *input) (outputs []guest.Output, done int, _ error) {
	outputs = make([]guest.Output, 0, len(in.records))
	// A commit needs at least one record, even if the process was paused before the first one.
	for began, bytes := time.Now(), 0; done < len(in.records) && bytes < outputBytesMax && (done == 0 || time.Since(began) < workMax); {
		more, n, err := k.r.guest.Run(ctx, k.partition, in.records[done:], outputs)
		for i := len(outputs); i < len(more); i++ {
			more[i].From += done
			bytes += recordBytes(&more[i].Record)
		}
		outputs, done = more, done+n
		if failure := (*guest.Failure)(nil); errors.As(err, &failure) {
			var letter guest.Output
			if letter, err = k.deadLetter(in, done, "the code fails on it", failure.Reason); err == nil {
				outputs, done = append(outputs, letter), done+1
			}
		}
		if err != nil {
			return outputs, done, err
		}
	}
	return outputs, done, nil
}

// commit writes the outputs of in.records[from:to], and moves the position behind them.
//
// A topic refuses a whole batch for one record, and need not say for which. So after a refusal,
// each half gets a transaction of its own, until the refused input is alone. That input then counts
// as one on which the code has failed.
func (k *task) commit(ctx context.Context, in *input, from, to int, outputs []guest.Output) error {
	err := k.session.commit(ctx, outputs, in.after(to))
	var refused *refusal
	switch {
	case err == nil:
		k.next.Store(int64(k.session.at.next))
		k.r.history.count(to-from, outputs, len(k.r.t.Outputs))
		return nil
	case !errors.As(err, &refused):
		return err
	case to-from > 1:
		middle := (from + to) / 2
		cut, _ := slices.BinarySearchFunc(outputs, middle, func(o guest.Output, middle int) int { return o.From - middle })
		if err := k.commit(ctx, in, from, middle, outputs[:cut]); err != nil {
			return err
		}
		if time.Since(k.r.usedAt) > roundMax {
			return errRoundOver
		}
		return k.commit(ctx, in, middle, to, outputs[cut:])
	case outputs[0].Topic == len(k.r.t.Outputs):
		return k.stopAt(in, from, "the dead-letter topic "+refused.topic+" refuses it", refused.reason)
	}
	letter, err := k.deadLetter(in, from, "topic "+refused.topic+" refuses its output", refused.reason)
	if err != nil {
		return err
	}
	if recordBytes(&letter.Record) > outputBytesFew {
		turn := k.r.s.letters.Reserve(ctx, k.r.client.fairClient(), 1)
		if turn == nil {
			return ctx.Err()
		}
		defer turn.Release()
	}
	return k.commit(ctx, in, from, to, []guest.Output{letter})
}

// A dead letter that exceeds a batch has at most one part in letterShare of the transforms' pool.
const letterShare = 20

// deadLetter returns the dead letter of an input record: the record as it was, with more headers.
// Its topic follows the outputs in cluster.Transform.Written. The error is a *fatalError if the
// transform has no dead-letter topic.
func (k *task) deadLetter(in *input, i int, what, detail string) (guest.Output, error) {
	t := k.r.t
	if t.DeadLetter.Name == "" {
		return guest.Output{}, k.stopAt(in, i, what, detail)
	}
	// Building and compressing the letter takes up to seven times its size.
	if int64(recordBytes(&in.records[i])) > max(batchBytesMax+batchBytes, k.r.s.slots.bytesMax/letterShare) {
		return guest.Output{}, k.stopAt(in, i, what+", and it is too large for a dead letter", detail)
	}
	letter := guest.Output{Record: in.records[i], Topic: len(t.Outputs), From: i}
	letter.Headers = slices.Clip(letter.Headers)
	for _, h := range [][2]string{
		{"name", t.Name}, {"topic", t.Input.Name}, {"partition", strconv.Itoa(int(k.partition))}, {"offset", strconv.FormatInt(letter.Offset, 10)},
		{"reason", what + ": " + printable(detail, detailBytesMax)},
	} {
		letter.Headers = append(letter.Headers, guest.Header{Key: []byte("tidewater.transform." + h[0]), Value: []byte(h[1])})
	}
	return letter, nil
}

func (k *task) stopAt(in *input, i int, what, detail string) *fatalError {
	t := k.r.t
	return &fatalError{detail: detail, cause: fmt.Sprintf("it cannot process offset %d of %s-%d, because %s: deploy a corrected version, "+
		"or skip the record with 'tidewater transform resume %s --from %d:%d'",
		in.records[i].Offset, t.Input.Name, k.partition, what, t.Name, k.partition, in.after(i+1).next)}
}

func (k *task) succeeded() {
	k.failures = 0
	k.retrying.Store(nil)
}

// failed forgets the session, and plans the next attempt.
func (k *task) failed(err error) {
	k.session, k.hasInput = nil, false
	k.notBefore = time.Now().Add(min(retryMin<<min(k.failures, loggedFailure), retryMax))
	k.retrying.Store(new(fmt.Sprintf("partition %d: %v", k.partition, err)))
	if k.failures++; k.failures == loggedFailure {
		k.r.s.cfg.Log.Warn("transform cannot go on in a partition; retrying", "transform", k.r.t.Name, "partition", k.partition, "error", err)
	}
}
