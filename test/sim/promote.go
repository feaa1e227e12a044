package sim

import (
	"context"
	"fmt"
	"slices"
	"time"

	"tidewater/broker/bucket"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// The brokers run their own side of a promote (bucket.Handover). The promoter below stands for
// offline.Promote: it writes the same steps, and decides with restore.Missing. The restore that
// follows is that of restore.go.

const (
	// promoteWait is how long a promote waits for the source, and stopExpires how long its stop lasts.
	// They are close, so that a slow promote races with a source that resumes.
	promoteWait = 2 * time.Second
	stopExpires = promoteWait + 500*time.Millisecond
)

// handover is what the checks of promote and failback remember of a cluster.
type handover struct {
	acks []ack // of tiered topics, in the order in which brokers sent them
	// complete says that a promote has decided that the bucket has everything. It relied on the answers
	// of the brokers in answered, to a stop that came after the first before acks.
	complete bool
	answered []int32
	before   int
	// ends are where the next incarnation has left the logs, nil until it runs.
	ends map[record.PartitionID]record.Offset
}

// ack is a batch that a broker has acked.
type ack struct {
	node       int32
	part       *model
	base, next record.Offset
	crc        uint32
}

// openHandover starts the actor that answers promotes.
func openHandover(proc *process) {
	w, n, t := proc.w, proc.node, &proc.tier
	if w.shape.PromoteEvery == 0 {
		return
	}
	t.handover = bucket.NewHandover(bucket.HandoverConfig{
		Steps: restore.Handover{Store: proc.bucket, Layout: n.c.layout}, Node: n.id, Ends: t.ends, Up: proc.others, Log: w.log, Fault: w.cfg.Bucket,
		Now:  w.clock, // a broker measures durations, which its wall clock does not affect
		Stop: n.stop, SaveStop: func(s restore.Step) error { n.stop = s; return nil },
		Writer:  func() string { return fmt.Sprintf("broker %d", n.id) },
		Fenced:  func() bool { return t.passed },
		Applied: func() record.Index { return 1 }, // the metadata never changes
		UploadTail: func(ctx context.Context) error {
			if t.ends.Tails() == nil {
				return errUnreached
			}
			return t.ends.Tails().RunOnce(ctx)
		},
		Replicas: func() (all []bucket.Tiered) {
			for _, p := range proc.parts {
				if p.model.topic.tiered {
					all = append(all, bucket.Tiered{Topic: p.model.topic.name, Partition: p.Partition})
				}
			}
			return all
		},
	})
	proc.every("handover", 200*time.Millisecond, func() error {
		return t.handover.Step(context.Background(), func(ctx context.Context) bool {
			_, leading := proc.leads()
			return leading && t.keeper != nil && t.keeper.RunOnce(ctx) == nil
		})
	})
}

// promoter is one promote.
type promoter struct {
	w      *world
	source *cluster
	steps  restore.Handover
	name   string
	stop   restore.Step
	// before is the number of the source's acks when the promote began.
	before   int
	deadline time.Time
}

// beginPromote starts a promote of the active cluster, unless one runs.
func (w *world) beginPromote() {
	numbers, err := manifest.Numbers(context.Background(), w.backingStore.Mem, w.active.layout.MetadataPrefix(), 1)
	if w.promoting || w.restoring || err != nil || len(numbers) == 0 {
		return
	}
	w.promoting = true
	store := w.bucketFor(bucketUser{pass: func(d time.Duration) { w.during(nil, w.now.Add(d), nil) }})
	p := &promoter{w: w, source: w.active, steps: restore.Handover{Store: store, Layout: w.active.layout},
		name: fmt.Sprintf("promote %016x", w.rng.Uint64()), before: len(w.active.handover.acks)}
	p.next(p.stopSource)
}

// next schedules a step. The promote ends if the source was lost meanwhile.
func (p *promoter) next(step func(context.Context)) {
	p.w.after(p.w.millis(20, 200), func() {
		if p.w.active != p.source || p.w.restoring {
			p.end("the source is being restored")
			return
		}
		step(context.Background())
	})
}

func (p *promoter) end(why string) {
	p.w.promoting = false
	p.w.say("the promote ends: %s", why)
}

func (p *promoter) stopSource(ctx context.Context) {
	last, err := p.steps.Newest(ctx, restore.Step{})
	if err == nil && last.Action == restore.Stop { // an earlier promote has died
		last, err = p.steps.Follow(ctx, last, restore.Step{Action: restore.Resume, Writer: p.name})
	}
	if err == nil {
		p.stop, err = p.steps.Follow(ctx, last, restore.Step{Action: restore.Stop, Writer: p.name, ExpiresMs: stopExpires.Milliseconds()})
	}
	if err != nil {
		p.end(err.Error())
		return
	}
	p.w.say("a promote stops incarnation %d", p.source.layout.Incarnation)
	p.deadline = p.w.now.Add(promoteWait)
	p.next(p.await)
}

// await reads the answers once.
func (p *promoter) await(ctx context.Context) {
	w := p.w
	if !w.closing && w.rng.IntN(40) == 0 {
		w.stats.Unconfirmed++
		p.end("it dies, and the source has to resume by itself")
		return
	}
	answers, err := p.steps.Answers(ctx, p.stop)
	switch {
	case err == nil && restore.Missing(answers, w.restoreTopics()) == nil:
		p.decide(ctx, restore.Step{Action: restore.Promote, Writer: p.name, Complete: true}, answers)
	case w.now.Before(p.deadline):
		p.next(p.await)
	case w.rng.IntN(3) > 0:
		p.decide(ctx, restore.Step{Action: restore.Promote, Writer: p.name}, nil)
	default:
		p.decide(ctx, restore.Step{Action: restore.Resume, Writer: p.name}, nil)
	}
}

// decide competes for the step after the stop, until it knows which step has won.
func (p *promoter) decide(ctx context.Context, want restore.Step, answers []restore.Answer) {
	w := p.w
	step, err := p.steps.Follow(ctx, p.stop, want)
	switch {
	case err != nil:
		p.next(func(ctx context.Context) { p.decide(ctx, want, answers) })
		return
	case step.Action != restore.Promote:
		w.stats.Unconfirmed++
		p.end("the source resumes")
		return
	case step.Complete:
		w.stats.Promotes++
		h := &p.source.handover
		h.complete, h.before = true, p.before
		for _, a := range answers {
			h.answered = append(h.answered, a.Node)
		}
	default:
		w.stats.Unconfirmed++
	}
	p.end(fmt.Sprintf("it restores, complete: %t", step.Complete))
	if w.active == p.source {
		w.lose(true)
	}
}

// promotePending is pendingWork for promotes.
func (w *world) promotePending() string {
	if w.shape.PromoteEvery == 0 {
		return ""
	}
	steps := restore.Handover{Store: w.backingStore.Mem, Layout: w.active.layout}
	if last, _ := steps.Newest(context.Background(), restore.Step{}); w.promoting || last.Stopped() {
		return "a promote has not ended"
	}
	return ""
}

// noteAck records an ack that a broker sends, whether or not it arrives.
func noteAck(proc *process, t *model, b record.Batch, base record.Offset) {
	if c, next := proc.node.c, base+record.Offset(b.RecordCount()); !c.zombie || c.unmounted {
		t.sentAckEnd = max(t.sentAckEnd, next)
		proc.w.checkMounted(t, next)
	}
	if proc.w.shape.PromoteEvery == 0 || !t.topic.tiered {
		return
	}
	c := proc.node.c
	c.handover.acks = append(c.handover.acks, ack{proc.node.id, t, base, base + record.Offset(b.RecordCount()), b.CRC()})
	checkHanded(c, len(c.handover.acks)-1)
}

// checkHanded checks that the new cluster has an acked batch, if a complete promote vouches for it.
// A promote cannot vouch for the later acks of a broker that was down or cut off during the stop.
func checkHanded(c *cluster, i int) {
	h := &c.handover
	a := h.acks[i]
	vouched := h.complete && (i < h.before || slices.Contains(h.answered, a.node))
	if end, known := h.ends[a.part.id]; vouched && known && a.next > end {
		c.w.violate(handed, "%d: broker %d acked [%d, %d), and the promoted log ends at %d", a.part.slot, a.node, a.base, a.next, end)
	}
}

// replaced runs when the next incarnation of a cluster starts. It checks the promote, and schedules
// the failback.
func replaced(ctx context.Context, old *cluster) {
	w, h := old.w, &old.handover
	if w.shape.PromoteEvery == 0 {
		return
	}
	fork, err := restore.FindFork(ctx, w.backingStore.Mem, old.layout)
	if fork == nil {
		w.violate(saved, "the bucket does not show where incarnation %d was left: %v", old.layout.Incarnation, err)
		return
	}
	h.ends = map[record.PartitionID]record.Offset{}
	for _, p := range fork.Partitions {
		if topic, err := record.ParseTopicID(p.TopicID); err == nil {
			h.ends[record.PartitionID{Topic: topic, Partition: p.Partition}] = p.End
		}
	}
	for i := range h.acks {
		checkHanded(old, i)
	}
	if !old.lost {
		w.after(w.millis(0, 2500), func() { failBack(old) })
	}
}
