package sim

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	controller "tidewater/broker/cluster"
	"tidewater/broker/coordinator"
	"tidewater/broker/coordinator/group"
	"tidewater/broker/coordinator/txn"
	"tidewater/broker/coordinatorhost"
	"tidewater/broker/kafka"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// coordinatorDriver drives one coordinator of a process. The coordinator keeps its state in one
// partition of an internal topic.
type coordinatorDriver struct {
	steppedCoordinator
	process *process
	slot    int32              // slot of that partition
	led     record.LeaderEpoch // epoch passed to Lead; 0 while not leading
	stepAt  time.Time          // time of the next step
	stepped int                // number of the latest scheduled step; older ones are skipped
}

// steppedCoordinator is what the transaction coordinator and the group coordinator have in common.
type steppedCoordinator interface {
	Lead(partition int32, epoch record.LeaderEpoch, log coordinator.Log)
	Resign(partition int32)
	Woken() <-chan struct{}
	Step(ctx context.Context, now time.Time) time.Time
}

const (
	// markTimeout is how long a coordinator waits for the response to a marker. A marker that takes
	// longer is still delivered.
	markTimeout = 600 * time.Millisecond
	// verifyWait is how long a leader tries to verify that a partition is part of a transaction.
	verifyWait = time.Second
)

// logRecords is the number of records at which a coordinator shortens its log.
const logRecords = 60

func (proc *process) openCoordinators() (err error) {
	w := proc.w
	if w.shape.Transactions == 0 {
		return nil
	}
	proc.txns, err = txn.Open(txn.Config{
		Partitions: one,
		OffsetsPlace: func(string) (txn.TopicPartition, bool) {
			return txn.TopicPartition{Topic: offsetsName}, w.shape.groups()
		},
		ProducerID: func(context.Context) (int64, error) { return w.newProducerID(), nil },
		Past:       proc.past(w.decisions()),
		Mark:       proc.mark, Now: proc.node.clock, Log: w.log, LogRecords: logRecords, Fault: w.cfg.Txns,
	})
	if err != nil {
		return err
	}
	proc.coordinators = append(proc.coordinators, &coordinatorDriver{steppedCoordinator: proc.txns, process: proc, slot: w.decisions().slot})
	return proc.openGroups()
}

// one returns the number of partitions of each internal topic.
func one() int32 { return 1 }

// past returns a function that reports where the restored records end in a coordinator's log.
func (proc *process) past(t *model) func(int32) record.Offset {
	return func(int32) record.Offset {
		// A broker deletes the restore's plan then. Groups that load later would wait for leavePast.
		if proc.node.c.leftPast && t.topic.name == offsetsName {
			return 0
		}
		if r := proc.node.c.restored[t.id]; r != nil && !proc.node.c.keptOpen {
			return r.Next
		}
		return 0
	}
}

// newProducerID allocates a producer id, in place of the controller.
func (w *world) newProducerID() int64 {
	w.nextPID++
	return w.nextPID - 1
}

// decisions returns the only partition of __transaction_state.
func (w *world) decisions() *model { return w.model(record.PartitionID{Topic: w.ids.transactions}) }

// lead passes leadership changes to the coordinators, and schedules a step for each one that was
// woken.
func (proc *process) lead() {
	for _, c := range proc.coordinators {
		if proc.up {
			c.lead()
		}
	}
}

func (c *coordinatorDriver) lead() {
	proc := c.process
	p := proc.parts[c.slot]
	switch now := p.Leadership(); {
	case !now.Leading && c.led != 0:
		c.Resign(0)
		c.led = 0
	case now.Ready && c.led != record.LeaderEpoch(now.Term):
		c.led = record.LeaderEpoch(now.Term)
		c.Lead(0, c.led, p.Partition)
	}
	if len(c.Woken()) > 0 {
		<-c.Woken()
		c.stepWithin(proc.w.millis(0, 3))
	}
}

// stepWithin schedules a step of the coordinator after d, unless an earlier one is scheduled.
func (c *coordinatorDriver) stepWithin(d time.Duration) {
	proc, w := c.process, c.process.w
	at := w.now.Add(d)
	if c.stepAt.After(w.now) && !at.Before(c.stepAt) {
		return
	}
	c.stepAt = at
	c.stepped++
	this := c.stepped
	w.add(d, event{process: proc, run: func() {
		if this != c.stepped {
			return
		}
		next := c.Step(context.Background(), proc.node.clock())
		c.stepAt = time.Time{}
		c.stepWithin(min(max(next.Sub(proc.node.clock()), time.Millisecond), time.Second))
		proc.stepSoon()
	}})
}

// ask submits a request to the matching coordinator of this process.
func (proc *process) ask(req kmsg.Request, done func(kmsg.Response)) {
	switch r := req.(type) {
	case *kmsg.OffsetFetchRequest, *kmsg.ShareGroupHeartbeatRequest:
		proc.groups.Submit(group.Client{}, r, done)
	case *kmsg.TxnOffsetCommitRequest:
		proc.commitOffsets(r, done)
	default:
		if err := proc.txns.Submit(context.Background(), fair.Client{}, req, done); err != nil {
			proc.w.violate(sane, "submit %T: %v", req, err)
		}
	}
	proc.stepSoon()
	proc.lead()
}

// mark implements txn.Config.Mark with the broker's marker code (broker/coordinatorhost). Some
// markers are delayed, so that they arrive after newer ones of the same sender.
func (proc *process) mark(m logio.Marker, places []txn.TopicPartition, done func(left []txn.TopicPartition)) {
	w := proc.w
	leaders := map[int32]*process{}
	router := coordinatorhost.Router{Fault: w.cfg.Markers, Lead: func(p txn.TopicPartition) (int32, record.LeaderEpoch, bool) {
		to := leaderOf(proc.reach(), w.place(p).slot)
		if to == nil {
			return controller.NoLeader, 0, true
		}
		leaders[to.process.node.id] = to.process
		return to.process.node.id, record.LeaderEpoch(to.Leadership().Term), true
	}}
	to, left, _ := router.Route(places)
	// Call done once: when all leaders have responded, or after markTimeout. It receives the
	// partitions that still need a marker.
	answers, waiting, told := make([]*kmsg.WriteTxnMarkersResponse, len(to)), len(to), false
	tell := func() {
		if told {
			return
		}
		told = true
		for i := range to {
			left = append(left, to[i].Left(answers[i])...)
		}
		done(left)
		proc.lead()
	}
	for i := range to {
		leader := leaders[to[i].Leader]
		proc.send(leader, w.late(), func(answer func(func())) {
			marking := coordinatorhost.NewMarkerRequest(to[i].Request(m))
			marking.Start(leader.endHere, func() {
				answer(func() {
					answers[i] = marking.Response()
					if waiting--; waiting == 0 {
						tell()
					}
				})
			})
			leader.stepSoon()
		})
	}
	w.add(markTimeout, event{process: proc, front: true, run: tell})
}

// endHere writes a marker to a partition of this process.
func (proc *process) endHere(topic string, partition int32, m logio.Marker, done func(error)) {
	proc.parts[proc.w.place(txn.TopicPartition{Topic: topic, Partition: partition}).slot].endTransaction(m, done)
}

// late returns the delay of a request between brokers. One in 20 is very late, until the epilogue.
func (w *world) late() time.Duration {
	if !w.closing && w.rng.IntN(20) == 0 {
		w.stats.LateMarkers++
		return w.millis(100, 2500)
	}
	return w.millis(0, 4)
}

// send simulates an RPC. After the delay it runs do on the process to, which may be the sender. do
// passes a function to answer, and that function runs back on the sender. The request or the
// response is lost if the network is cut or its receiver dies.
func (proc *process) send(to *process, after time.Duration, do func(answer func(func()))) {
	w, net := proc.w, &proc.node.c.net
	w.add(after, event{process: to, front: true, run: func() {
		if net.cut(proc.node, to.node) {
			return
		}
		do(func(then func()) {
			if !net.cut(to.node, proc.node) {
				w.add(w.millis(0, 4), event{process: proc, front: true, run: then})
			}
		})
	}})
}

// place returns the model of a partition that is named by topic and number, or nil.
func (w *world) place(p txn.TopicPartition) *model {
	for _, t := range w.parts {
		if t.topic.name == p.Topic && t.id.Partition == p.Partition {
			return t
		}
	}
	return nil
}

// verify uses the broker's code to decide whether a transactional batch or offset commit may be
// appended to this partition (KIP-890). It retries the coordinator until it has a decision or the
// deadline passes.
func (p *hostedReplica) verify(c *kafka.TransactionCheck, until time.Time, done func(guard logio.Guard, err error)) {
	proc, w := p.process, p.process.w
	one := &c.Partitions[0]
	req := c.Request()
	if req != nil && w.now.After(until) {
		c.GiveUp(nil)
	}
	if one.Decided {
		done(one.Guard, one.Err)
		return
	}
	again := func() {
		w.add(w.millis(2, 30), event{process: proc, front: true, run: func() { p.verify(c, until, done) }})
	}
	to := leaderOf(proc.reach(), w.decisions().slot)
	if to == nil {
		again()
		return
	}
	answered := false
	w.add(verifyWait, event{process: proc, front: true, run: func() {
		if !answered {
			answered = true
			c.GiveUp(nil)
			done(one.Guard, one.Err)
		}
	}})
	proc.send(to.process, w.millis(0, 4), func(answer func(func())) {
		to.process.ask(req, func(r kmsg.Response) {
			answer(func() {
				if answered {
					return
				}
				answered = true
				if decided, _ := c.Answer(r.(*kmsg.AddPartitionsToTxnResponse)); !decided {
					again()
					return
				}
				done(one.Guard, one.Err)
			})
		})
	})
}

// check builds the input for verify. The sequence is -1 for an offset commit.
func (p *hostedReplica) check(id string, producer int64, epoch int16, sequence int32, add bool) *kafka.TransactionCheck {
	return &kafka.TransactionCheck{TransactionalID: id, Producer: producer, Epoch: epoch, Add: add, Partitions: []kafka.CheckedPartition{{
		Log: p, Topic: p.model.topic.name, Partition: p.model.id.Partition, Sequence: sequence,
	}}}
}

// retriableCode reports whether an error code means that the coordinator is moving, loading, or
// still ending the producer's previous transaction.
func retriableCode(code int16) bool {
	for _, e := range []*kerr.Error{kerr.ConcurrentTransactions, kerr.NotCoordinator, kerr.CoordinatorNotAvailable, kerr.CoordinatorLoadInProgress} {
		if e.Code == code {
			return true
		}
	}
	return false
}

// leavePast finishes a restore, as a restored broker does. It polls until the transaction
// coordinator has no ids from before the restore, and no group offset is above the end of its log.
func (c *cluster) leavePast() {
	w := c.w
	if c.restored == nil || w.shape.Transactions == 0 {
		return
	}
	w.add(w.millis(100, 300), event{front: true, run: func() {
		at := c.leader(w.decisions().slot)
		if c.lost || c.zombie || at != nil && at.process.txns.Loaded(0) && !at.process.txns.Past() && c.groupsLowered() {
			c.leftPast = true
			return
		}
		c.leavePast()
	}})
}
