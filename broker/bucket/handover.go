package bucket

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"tidewater/internal/record"
	"tidewater/tiering/restore"
)

const (
	// handoverEvery is the pause between two answers to a promote that waits for this broker.
	// Otherwise the broker looks for a promote every rootEvery.
	handoverEvery = 100 * time.Millisecond
	// confirmWorkers is how many partitions confirm their leader at a time.
	confirmWorkers = 32
)

// ErrPromoting reports that a promote has passed the step up to which it can be canceled.
var ErrPromoting = errors.New("the promote cannot be canceled any more; if it was interrupted, finish it with 'tidewater replica promote' on any read replica, " +
	"or run 'tidewater restore --take-over' into an empty data directory")

// handover is this broker's side of a promote (restore.Handover).
type handover struct {
	b     *Bucket
	steps restore.Handover
	// newest is the newest step that this broker has read, never nil.
	newest atomic.Pointer[seenStep]

	// The handover loop owns the rest.
	looked         time.Time
	promised       uint64                                    // the stop that the data directory has, 0 for none
	stop           uint64                                    // the step that the next fields are about
	confirmed      map[record.PartitionID]record.LeaderEpoch // terms that a majority confirmed since the stop
	changed, saved record.Index                              // see restore.Answer
	answered       *restore.Answer
}

// seenStep is a step, and when this broker read it.
type seenStep struct {
	restore.Step
	at time.Time
}

func newHandover(b *Bucket) *handover {
	h := &handover{b: b, steps: restore.Handover{Store: b.cfg.Store, Layout: b.cfg.Layout}}
	h.newest.Store(&seenStep{b.cfg.Stop, b.cfg.Now()})
	h.promised = b.cfg.Stop.Number
	return h
}

// Stopped reports whether a promote has stopped the writes of this cluster.
func (b *Bucket) Stopped() bool { return b.handover.newest.Load().Stopped() }

// Resume cancels a promote that has stopped this cluster's writes, and reports whether there was
// one. The other brokers follow within a second. It fails with ErrPromoting if it is too late.
func (b *Bucket) Resume(ctx context.Context) (resumed bool, err error) {
	h := b.handover
	if err := h.read(ctx); err != nil {
		return false, err
	}
	step := h.newest.Load().Step
	if resumed = step.Action == restore.Stop; resumed {
		if step, err = h.resume(ctx, step); err != nil {
			return false, err
		}
	}
	if step.Action == restore.Promote {
		return false, ErrPromoting
	}
	return resumed, nil
}

// resume tries to end a stop, and returns the step that has ended it.
func (h *handover) resume(ctx context.Context, stop restore.Step) (restore.Step, error) {
	next, err := h.steps.Follow(ctx, stop, restore.Step{Action: restore.Resume, Writer: h.b.claim.Writer()})
	h.apply(next)
	return next, err
}

// read reads new steps.
func (h *handover) read(ctx context.Context) error {
	step, err := h.steps.Newest(ctx, h.newest.Load().Step)
	h.apply(step)
	return err
}

// apply makes a step the newest one, unless a concurrent caller has applied it or a later one.
func (h *handover) apply(step restore.Step) {
	old := h.newest.Load()
	for ; old.Number < step.Number; old = h.newest.Load() {
		if h.newest.CompareAndSwap(old, &seenStep{step, h.b.cfg.Now()}) {
			break
		}
	}
	switch {
	case old.Number >= step.Number || old.Stopped() == step.Stopped():
	case step.Stopped():
		h.b.cfg.Log.Warn("a read replica is being promoted; tiered topics reject new records")
	default:
		h.b.cfg.Log.Warn("the promote was canceled; tiered topics accept records again")
	}
}

// step looks for a promote, and answers one that waits. saveMetadata reports whether this broker
// leads the controller and has saved its state.
func (h *handover) step(ctx context.Context, saveMetadata func(context.Context) bool) error {
	now := h.b.cfg.Now()
	if h.newest.Load().Action != restore.Stop && now.Sub(h.looked) < rootEvery {
		return nil
	}
	h.looked = now
	if err := h.read(ctx); err != nil {
		return err
	}
	stop := h.newest.Load()
	if err := h.promise(stop.Step); err != nil {
		return err
	}
	if stop.Action != restore.Stop || h.b.Fenced() {
		return nil
	}
	if now.Sub(stop.at).Milliseconds() >= stop.ExpiresMs {
		// The replica may have crashed. If it only is slow, it loses the race for the next step.
		_, err := h.resume(ctx, stop.Step)
		return err
	}
	if h.stop != stop.Number {
		h.stop, h.confirmed, h.saved, h.answered = stop.Number, map[record.PartitionID]record.LeaderEpoch{}, 0, nil
		h.changed = h.b.cfg.Controller().View().Applied()
	}
	// A failed upload shows in the answer, and the tail loop reports it.
	_ = h.b.UploadTail(ctx, 0)
	// Brokers that have not stopped yet may still change the metadata.
	if applied := h.b.cfg.Controller().View().Applied(); applied > h.saved && saveMetadata(ctx) {
		h.saved = applied
	}
	a, err := h.answer(ctx)
	if err != nil || reflect.DeepEqual(a, h.answered) {
		return err
	}
	if err := h.steps.Answer(ctx, stop.Step, a); err != nil {
		return fmt.Errorf("answer the promote: %w", err)
	}
	h.answered = a
	return nil
}

// promise stores a stop in the data directory before it is answered, and removes it after a resume.
// Otherwise a broker that restarts without its bucket would ack again, behind its own answer.
func (h *handover) promise(step restore.Step) error {
	if step.Action == restore.Resume {
		step = restore.Step{}
	}
	if step.Action == restore.Promote || step.Number == h.promised {
		return nil
	}
	if err := h.b.cfg.SaveStop(step); err != nil {
		return fmt.Errorf("answer the promote: %w", err)
	}
	h.promised = step.Number
	return nil
}

// answer describes the tiered replicas of this broker, which refuse new records.
func (h *handover) answer(ctx context.Context) (*restore.Answer, error) {
	b := h.b
	b.mu.Lock()
	parts := slices.SortedFunc(maps.Values(b.parts), func(x, y archived) int { return x.p.ID().Compare(y.p.ID()) })
	b.mu.Unlock()
	if err := h.confirm(ctx, parts); err != nil {
		return nil, err
	}
	a := &restore.Answer{Node: b.cfg.Node, Metadata: h.saved > 0, Changed: h.changed, Saved: h.saved}
	for _, node := range b.cfg.Others() {
		if _, up := b.cfg.Network.Up(node); up {
			a.Up = append(a.Up, node)
		}
	}
	for _, part := range parts {
		id := part.p.ID()
		o, leading := part.p.Marks()
		// A follower acks nothing more. A leader still acks what is in its log.
		p := restore.AnswerPartition{Topic: part.topic, TopicID: id.Topic.String(), Partition: id.Partition, Acked: o.HighWatermark, Stored: -1}
		if leading {
			p.Acked = o.LogEnd
		}
		if epoch, ok := h.confirmed[id]; ok && leading && epoch == o.Epoch {
			p.Stored = max(b.ownEnd(id), o.Archived, o.LogStart)
		}
		a.Partitions = append(a.Partitions, p)
	}
	return a, nil
}

// confirm has a majority confirm each partition that this broker leads, once per term. That runs on
// the partition's shard loop, after every append that began before the stop. So the end of a
// confirmed log moves no more.
func (h *handover) confirm(ctx context.Context, parts []archived) error {
	ask, stop := context.WithTimeout(ctx, askTimeout)
	defer stop()
	var asking errgroup.Group
	asking.SetLimit(confirmWorkers)
	var mu sync.Mutex // guards terms
	terms := map[record.PartitionID]record.LeaderEpoch{}
	for _, part := range parts {
		o, leading := part.p.Marks()
		if epoch, ok := h.confirmed[part.p.ID()]; !leading || ok && epoch == o.Epoch {
			continue
		}
		asking.Go(func() error {
			// After an error the answer names no leader, and the next step asks again.
			if part.p.Confirm(ask) == nil {
				mu.Lock()
				defer mu.Unlock()
				terms[part.p.ID()] = o.Epoch
			}
			return nil
		})
	}
	_ = asking.Wait() // they return no errors
	maps.Copy(h.confirmed, terms)
	return ctx.Err()
}
