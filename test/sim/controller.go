package sim

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	controller "tidewater/broker/cluster"
	"tidewater/broker/log/multiraft"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// realController is the controller of a cluster that unmounts or mounts a topic. It has a single
// replica, which commits each command at once and never crashes. The brokers learn its views late
// (followController), and its answers get lost (controllerClient).
type realController struct {
	*controller.Controller
	layout manifest.Layout
}

// instantRaft is the Raft group of a realController.
type instantRaft struct {
	controller.Proposer // nil: the commands of a mount use only the methods below
	machine             multiraft.StateMachine
	last                record.Index
}

// newController opens the controller of a cluster, with its brokers and without topics.
func newController(ctx context.Context, w *world, l manifest.Layout) (*realController, error) {
	c, raft := &realController{layout: l}, &instantRaft{}
	opened, err := controller.Open(controller.Config{Node: 1, Raft: raft, FS: vfs.NewMem(), Dir: "controller", Now: w.clock, Random: w, Log: w.log})
	if err != nil {
		return nil, err
	}
	w.mounts.controllers = append(w.mounts.controllers, c)
	c.Controller, raft.machine = opened, opened.GroupConfig().StateMachine
	raft.machine.Lead(multiraft.Leadership{Term: 1, Leader: 1, Leading: true, Ready: true})
	err = c.Bootstrap(ctx, controller.Identity{ClusterID: l.ClusterID, Incarnation: uint64(l.Incarnation)}, false)
	for id := int32(1); err == nil && int(id) <= w.shape.Brokers; id++ {
		_, err = c.RegisterBroker(ctx, controller.Registration{ID: id, Boot: [16]byte{byte(id)},
			Listeners: []controller.Listener{{Name: "kafka", Host: "broker", Port: 9092}}})
	}
	return c, err
}

// Do implements controller.Raft.
func (c *instantRaft) Do(task func(controller.Proposer)) error {
	task(c)
	c.machine.Commit(c.last)
	return nil
}

// Leading implements controller.Proposer.
func (c *instantRaft) Leading() (term uint64, ok bool) { return 1, true }

// Propose implements controller.Proposer.
func (c *instantRaft) Propose(data []byte) (record.Index, error) {
	c.last++
	return c.last, c.machine.Append(multiraft.Entry{Index: c.last, Term: 1, Data: data})
}

// followController gives a process the newest view of its cluster's controller, and later ones with
// a delay. A broker that does not reach the leader of the controller's group keeps its view.
func followController(proc *process) {
	w := proc.w
	if proc.node.c.controller == nil || proc.view != nil {
		return
	}
	catchUp(proc)
	var next func()
	next = func() {
		d := w.millis(10, 100)
		if !w.closing && !proc.node.c.alone() && w.rng.IntN(25) == 0 {
			d = w.millis(300, 3000) // this replica of the controller falls behind
		}
		w.add(d, event{process: proc, front: true, run: func() {
			if reachesController(proc) {
				catchUp(proc)
			}
			next()
		}})
	}
	next()
}

func reachesController(proc *process) bool {
	return slices.ContainsFunc(proc.reach(), func(o *process) bool { _, leading := o.leads(); return leading })
}

// catchUp gives a process the newest view. If that lacks the table topic, the process removes its
// replicas a little later, as replicas.Set.Sync does.
func catchUp(proc *process) {
	c := proc.node.c
	had := proc.view == nil || proc.view.Topic(c.topic().id) != nil
	if proc.view = c.controller.View(); !had || proc.view.Topic(c.topic().id) != nil {
		return
	}
	proc.after(proc.w.millis(0, 200), func() {
		proc.released = true
		for _, p := range proc.parts {
			proc.tier.set.Remove(p.ID())
		}
	})
}

// controllerClient implements mount.Controller for one job.
type controllerClient struct {
	*controller.Controller
	t *task
}

// View implements mount.Controller.
func (c controllerClient) View() *controller.View {
	if c.t.proc != nil {
		return c.t.proc.view
	}
	return c.Controller.View()
}

// call sends a request to the controller. The request or its answer may get lost.
func (c controllerClient) call(request func() error) error {
	w, proc := c.t.w, c.t.proc
	c.t.pass(w.millis(1, 30))
	if proc != nil && !reachesController(proc) {
		return controller.ErrNotController
	}
	err := request()
	c.t.pass(w.millis(1, 30))
	if !w.closing && w.rng.IntN(20) == 0 {
		return errors.Join(controller.ErrUnknownOutcome, err)
	}
	if proc != nil {
		catchUp(proc) // a broker answers when it has applied the command
	}
	return err
}

// Fresh implements mount.Controller.
func (c controllerClient) Fresh(context.Context) (*controller.View, error) {
	err := c.call(func() error { return nil })
	return c.View(), err
}

// WaitView implements mount.Controller. A job uses it to wait for leaders, which this controller
// does not record, so the wait expires.
func (c controllerClient) WaitView(context.Context, func(*controller.View) bool) (*controller.View, error) {
	c.t.pass(100 * time.Millisecond)
	return nil, context.DeadlineExceeded
}

// MountTopic implements mount.Controller.
func (c controllerClient) MountTopic(ctx context.Context, s controller.TopicSpec, validateOnly bool) error {
	return c.call(func() error { return c.Controller.MountTopic(ctx, s, validateOnly) })
}

// SetTopicClosed implements mount.Controller.
func (c controllerClient) SetTopicClosed(ctx context.Context, id record.TopicID, closed bool) error {
	return c.call(func() error { return c.Controller.SetTopicClosed(ctx, id, closed) })
}

// ReleaseTopic implements mount.Controller.
func (c controllerClient) ReleaseTopic(ctx context.Context, seen *controller.View, id record.TopicID) error {
	return c.call(func() error { return c.Controller.ReleaseTopic(ctx, seen, id) })
}

// ForgetMount implements mount.Controller.
func (c controllerClient) ForgetMount(ctx context.Context, id record.TopicID) error {
	return c.call(func() error { return c.Controller.ForgetMount(ctx, id) })
}
