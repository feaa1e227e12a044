package bucket

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"tidewater/broker/log/partition"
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
var ErrPromoting = errors.New("the promote cannot be canceled any more; " +
	"if it was interrupted, finish it with 'tidewater replica promote' on any read replica, " +
	"or run 'tidewater restore --take-over' into an empty data directory")

// HandoverConfig is what a Handover needs of its broker. The simulation passes its own.
type HandoverConfig struct {
	Steps restore.Handover
	Node  int32
	// Stop and SaveStop: see Config. Writer: see Claim.
	Stop     restore.Step
	SaveStop func(restore.Step) error
	Writer   func() string
	Fenced   func() bool
	// Replicas returns the tiered replicas of this broker, sorted. Up returns the other brokers that
	// answer heartbeats.
	Replicas func() []Tiered
	Up       func() []int32
	// UploadTail uploads the newest records. Ends says how far the bucket holds the logs.
	UploadTail func(context.Context) error
	Ends       *EndOffsets
	// Applied returns the Index of the controller's view.
	Applied func() record.Index
	// Workers is how many partitions confirm their leader at a time. With 0, no goroutine is started.
	Workers int
	Now     func() time.Time
	Log     *slog.Logger
	Fault   Fault
}

// Tiered is a replica of a tiered partition.
type Tiered struct {
	Topic     string
	Partition *partition.Partition
}

// Handover is this broker's side of a promote (restore.Handover).
type Handover struct {
	cfg   HandoverConfig
	steps restore.Handover
	// newest is the newest step that this broker has read, never nil.
	newest atomic.Pointer[observedStep]

	// The handover loop owns the rest.
	looked         time.Time
	promised       uint64                                    // the stop that the data directory has, 0 for none
	stop           uint64                                    // the step that the next fields are about
	confirmed      map[record.PartitionID]record.LeaderEpoch // terms that a majority confirmed since the stop
	changed, saved record.Index                              // see restore.Answer
	answered       *restore.Answer
}

// observedStep is a step, and when this broker read it.
type observedStep struct {
	restore.Step
	at time.Time
}

// NewHandover returns a Handover that has not read the bucket yet.
func NewHandover(cfg HandoverConfig) *Handover {
	if cfg.Fault.ForgetStop {
		cfg.Stop = restore.Step{}
	}
	h := &Handover{cfg: cfg, steps: cfg.Steps, promised: cfg.Stop.Number}
	h.newest.Store(&observedStep{cfg.Stop, cfg.Now()})
	return h
}

func newHandover(b *Bucket) *Handover {
	return NewHandover(HandoverConfig{
		Steps: restore.Handover{Store: b.cfg.Store, Layout: b.cfg.Layout}, Node: b.cfg.Node, Stop: b.cfg.Stop, SaveStop: b.cfg.SaveStop,
		Writer: b.claim.Writer, Fenced: b.Fenced, Ends: b.EndOffsets, Workers: confirmWorkers, Now: b.cfg.Now, Log: b.cfg.Log,
		UploadTail: b.UploadTail,
		Applied:    func() record.Index { return b.cfg.Controller().View().Applied() },
		Up: func() []int32 {
			return slices.DeleteFunc(b.cfg.Others(), func(node int32) bool { _, up := b.cfg.Network.Up(node); return !up })
		},
		Replicas: func() (all []Tiered) {
			b.mu.Lock()
			defer b.mu.Unlock()
			for _, id := range slices.SortedFunc(maps.Keys(b.parts), record.PartitionID.Compare) {
				all = append(all, Tiered{b.parts[id].topic, b.parts[id].p})
			}
			return all
		},
	})
}

// Stopped reports whether tiered partitions must refuse records.
func (h *Handover) Stopped() bool { return h.newest.Load().Stopped() }

// Stopped reports whether a promote has stopped the writes of this cluster.
func (b *Bucket) Stopped() bool { return b.handover.Stopped() }

// Replaced reports whether a promote or restore has taken this cluster's place for good.
func (b *Bucket) Replaced() bool {
	return b.Fenced() || b.handover.newest.Load().Action == restore.Promote
}

// Resume cancels a promote that has stopped this cluster's writes, and reports whether there was
// one. The other brokers follow within a second. It fails with ErrPromoting if it is too late.
func (b *Bucket) Resume(ctx context.Context) (resumed bool, err error) {
	h := b.handover
	if err := h.Read(ctx); err != nil {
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
func (h *Handover) resume(ctx context.Context, stop restore.Step) (restore.Step, error) {
	next, err := h.steps.Follow(ctx, stop, restore.Step{Action: restore.Resume, Writer: h.cfg.Writer()})
	h.apply(next)
	return next, err
}

// Read reads new steps.
func (h *Handover) Read(ctx context.Context) error {
	step, err := h.steps.Newest(ctx, h.newest.Load().Step)
	h.apply(step)
	return err
}

// apply makes a step the newest one, unless a concurrent caller has applied it or a later one.
func (h *Handover) apply(step restore.Step) {
	old := h.newest.Load()
	for ; old.Number < step.Number; old = h.newest.Load() {
		if h.newest.CompareAndSwap(old, &observedStep{step, h.cfg.Now()}) {
			break
		}
	}
	switch {
	case old.Number >= step.Number || old.Stopped() == step.Stopped():
	case step.Stopped():
		h.cfg.Log.Warn("a read replica is being promoted; tiered topics reject new records")
	default:
		h.cfg.Log.Warn("the promote was canceled; tiered topics accept records again")
	}
}

// Step looks for a promote, and answers one that waits. saveMetadata reports whether this broker
// leads the controller and has saved its state.
func (h *Handover) Step(ctx context.Context, saveMetadata func(context.Context) bool) error {
	now := h.cfg.Now()
	if h.newest.Load().Action != restore.Stop && now.Sub(h.looked) < rootEvery {
		return nil
	}
	h.looked = now
	if err := h.Read(ctx); err != nil {
		return err
	}
	stop := h.newest.Load()
	if err := h.promise(stop.Step); err != nil {
		return err
	}
	if stop.Action != restore.Stop || h.cfg.Fenced() {
		return nil
	}
	if now.Sub(stop.at).Milliseconds() >= stop.ExpiresMs {
		// The replica may have crashed. If it only is slow, it loses the race for the next step.
		_, err := h.resume(ctx, stop.Step)
		return err
	}
	if h.stop != stop.Number {
		h.stop, h.confirmed, h.saved, h.answered = stop.Number, map[record.PartitionID]record.LeaderEpoch{}, 0, nil
		h.changed = h.cfg.Applied()
	}
	// A failed upload shows in the answer, and the tail loop reports it.
	_ = h.cfg.UploadTail(ctx)
	// Brokers that have not stopped yet may still change the metadata.
	if applied := h.cfg.Applied(); applied > h.saved && saveMetadata(ctx) {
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
func (h *Handover) promise(step restore.Step) error {
	if step.Action == restore.Resume {
		step = restore.Step{}
	}
	if step.Action == restore.Promote || step.Number == h.promised {
		return nil
	}
	if err := h.cfg.SaveStop(step); err != nil {
		return fmt.Errorf("answer the promote: %w", err)
	}
	h.promised = step.Number
	return nil
}

// answer describes the tiered replicas of this broker, which refuse new records.
func (h *Handover) answer(ctx context.Context) (*restore.Answer, error) {
	parts := h.cfg.Replicas()
	if err := h.confirm(ctx, parts); err != nil {
		return nil, err
	}
	a := &restore.Answer{Node: h.cfg.Node, Up: h.cfg.Up(), Metadata: h.saved > 0, Changed: h.changed, Saved: h.saved}
	for _, part := range parts {
		id := part.Partition.ID()
		o, leading := part.Partition.Marks()
		// A follower acks nothing more. A leader still acks what is in its log.
		p := restore.AnswerPartition{Topic: part.Topic, TopicID: id.Topic.String(), Partition: id.Partition, Acked: o.HighWatermark, Stored: -1}
		if leading {
			p.Acked = o.LogEnd
		}
		if epoch, ok := h.confirmed[id]; ok && leading && epoch == o.Epoch {
			p.Stored = max(h.cfg.Ends.ownEnd(id), o.Archived, o.LogStart)
		}
		a.Partitions = append(a.Partitions, p)
	}
	return a, nil
}

// confirm has a majority confirm each partition that this broker leads, once per term. That runs on
// the partition's shard loop, after every append that began before the stop. So the end of a
// confirmed log moves no more.
func (h *Handover) confirm(ctx context.Context, parts []Tiered) error {
	ask, stop := context.WithTimeout(ctx, askTimeout)
	defer stop()
	var asking errgroup.Group
	asking.SetLimit(max(h.cfg.Workers, 1))
	var mu sync.Mutex // guards terms
	terms := map[record.PartitionID]record.LeaderEpoch{}
	for _, part := range parts {
		o, leading := part.Partition.Marks()
		if epoch, ok := h.confirmed[part.Partition.ID()]; !leading || ok && epoch == o.Epoch {
			continue
		}
		confirm := func() error {
			// After an error the answer names no leader, and the next step asks again.
			if part.Partition.Confirm(ask) == nil {
				mu.Lock()
				defer mu.Unlock()
				terms[part.Partition.ID()] = o.Epoch
			}
			return nil
		}
		if h.cfg.Workers == 0 {
			_ = confirm() // it returns no error
		} else {
			asking.Go(confirm)
		}
	}
	_ = asking.Wait() // they return no errors
	maps.Copy(h.confirmed, terms)
	return ctx.Err()
}
