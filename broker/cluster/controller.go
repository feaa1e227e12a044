package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
)

// TopicSpec is a topic to create.
type TopicSpec struct {
	Name string
	// ID is set by a restore. If it is zero, the controller chooses one.
	ID record.TopicID
	// Partitions and ReplicationFactor may be -1 for the cluster's defaults. With an Assignment they
	// are -1 or 0.
	Partitions        int32
	ReplicationFactor int16
	// Assignment lists the brokers of each partition, the most preferred first.
	Assignment [][]int32
	Configs    map[string]string
}

// ConfigOpKind is what a ConfigOp does, numbered as in IncrementalAlterConfigs.
type ConfigOpKind int8

// The operations of IncrementalAlterConfigs.
const (
	ConfigSet      ConfigOpKind = 0
	ConfigDelete   ConfigOpKind = 1
	ConfigAppend   ConfigOpKind = 2
	ConfigSubtract ConfigOpKind = 3
)

// ConfigOp changes one property.
type ConfigOp struct {
	Kind  ConfigOpKind
	Name  string
	Value string
}

// LeaderReport says that a broker leads a partition in an epoch.
type LeaderReport struct {
	Partition record.PartitionID `cbor:"1,keyasint"`
	Leader    int32              `cbor:"2,keyasint,omitempty"`
	Epoch     record.LeaderEpoch `cbor:"3,keyasint,omitempty"`
}

// Registration is what a broker reports about itself.
type Registration struct {
	ID        int32      `cbor:"1,keyasint,omitempty"`
	Boot      [16]byte   `cbor:"2,keyasint"`
	Rack      string     `cbor:"3,keyasint,omitempty"`
	Listeners []Listener `cbor:"4,keyasint,omitempty"`
	// Disk, RPCAddr, Session, FeatureMin, FeatureMax, Build and Defaults are as in Broker.
	Disk       [16]byte          `cbor:"5,keyasint"`
	RPCAddr    string            `cbor:"6,keyasint,omitempty"`
	Session    uint64            `cbor:"7,keyasint,omitempty"`
	FeatureMin uint32            `cbor:"8,keyasint,omitempty"`
	FeatureMax uint32            `cbor:"9,keyasint,omitempty"`
	Build      string            `cbor:"10,keyasint,omitempty"`
	Defaults   map[string]string `cbor:"11,keyasint,omitempty"`
}

// Controller is this broker's replica of the controller, with the methods that change the cluster.
// These methods wait until their command is committed and applied here, so that View shows the
// change. If another broker leads the group, the command is sent there. All methods are safe for
// concurrent use.
type Controller struct {
	cfg     Config
	machine *machine
	store   *store

	released record.Index // used by the caller of Checkpoint only

	idMu   sync.Mutex // held for the block below only
	nextID int64
	endID  int64

	caught  catchUpTimes // of the controller's replicas
	measure stateSize
	parsed  parsedSettings
	turns   userTurns
	// roomBytes is stateBytesMax, except in tests.
	roomBytes int64

	ownSecret []byte // of this process, while the cluster has none

	seq   atomic.Uint64 // of the last request
	slots chan struct{} // limits the current requests
	// out is closed when this broker learns that it was removed from the cluster.
	out chan struct{}
}

// Open opens the store and loads the state from it. Start the Raft group afterwards, with machine
// as its state machine.
func Open(cfg Config) (*Controller, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg.fill()
	own, err := drawSecret(cfg.Random)
	if err != nil {
		return nil, err
	}
	st, state, err := openStore(cfg.FS, cfg.Dir, cfg.Log)
	if err != nil {
		return nil, err
	}
	// Do not release what the store has at the start: the log may not know yet that these entries are
	// committed.
	c := &Controller{cfg: cfg, store: st, machine: newMachine(st, state), released: state.v.applied, roomBytes: stateBytesMax, ownSecret: own,
		slots: make(chan struct{}, requestsMax), out: make(chan struct{}), turns: newUserTurns()}
	c.followPeers()
	return c, nil
}

// Close syncs and closes the store. Stop the Raft group first.
func (c *Controller) Close() error {
	c.machine.background.Wait()
	return errors.Join(c.store.sync(), c.store.close())
}

// View returns the newest applied state, never nil.
func (c *Controller) View() *View { return c.machine.view.Load() }

// Leadership returns the leader of the controller's group, as far as this broker knows.
func (c *Controller) Leadership() Leadership { return *c.machine.lead.Load() }

// Subscribe calls fn after each change, in order, from the group's loop. fn must not block, and
// View is the only method of the Controller that it may call. fn may miss changes that happen
// during Subscribe, so look at View afterwards.
func (c *Controller) Subscribe(fn func(old, now *View)) (cancel func()) {
	return c.machine.subscribe(fn)
}

// WaitView returns the first view, from now on, for which ok returns true, or the context's error.
func (c *Controller) WaitView(ctx context.Context, ok func(*View) bool) (*View, error) {
	var v *View
	err := c.wait(ctx, func() bool { v = c.View(); return ok(v) })
	return v, err
}

func (c *Controller) wait(ctx context.Context, ok func() bool) error {
	for {
		changed := c.machine.change()
		if ok() {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// TopicProperties merges a topic's own properties with the defaults from the brokers' properties.
// Properties that neither has get Kafka's default.
func (c *Controller) TopicProperties(own map[string]string) map[string]string {
	return c.plan().props(own)
}

func (c *Controller) plan() planner { return planner{cfg: &c.cfg, v: c.View()} }

// submit proposes an encoded command. It calls done once, from the group's loop or before it
// returns. done must not block.
func (c *Controller) submit(data []byte, done func(result any, err error)) {
	if err := checkCommandSize(data); err != nil {
		done(nil, err)
		return
	}
	if err := c.cfg.Raft.Do(func(p Proposer) { c.machine.propose(p, data, done) }); err != nil {
		done(nil, fmt.Errorf("%w: %w", ErrNotController, err))
	}
}

// conflictsMax is how often a change is planned again because another change came first.
const conflictsMax = 32

// change plans a change and proposes it, again and again until the state has not changed between
// plan and apply.
func (c *Controller) change(ctx context.Context, validateOnly bool, plan func(planner) (Command, error)) (any, error) {
	by := requesterOf(ctx)
	turn, err := by.await(ctx, c.turns.planning)
	if err != nil {
		return nil, err
	}
	defer turn.Release()
	for range conflictsMax {
		if err := c.catchUp(ctx); err != nil {
			return nil, err
		}
		p := c.plan()
		p.by = by
		cmd, err := plan(p)
		if err != nil {
			return nil, err
		}
		if result, err := c.proposeWithinLimits(ctx, cmd, by, validateOnly); !errors.Is(err, ErrConflict) {
			return result, err
		}
	}
	return nil, fmt.Errorf("%w, %d times", ErrConflict, conflictsMax)
}

// proposeWithinLimits proposes a planned command, if the cluster has room for it.
func (c *Controller) proposeWithinLimits(ctx context.Context, cmd Command, by requester, validateOnly bool) (any, error) {
	if by.user && !validateOnly && c.cfg.Admit != nil {
		// This comes before the turn, for which all users wait.
		if err := c.admitReplicas(ctx, cmd, by.client); err != nil {
			return nil, err
		}
	}
	turn, err := by.await(ctx, c.turns.proposing)
	if err != nil {
		return nil, err
	}
	defer turn.Release()
	p := planner{cfg: &c.cfg, v: c.View(), by: by}
	if by.user {
		// Other changes may have used the room since the plan.
		err = p.checkPartitions(cmd)
		var stop context.CancelFunc
		ctx, stop = withGrace(ctx)
		defer stop()
	}
	var metadata fair.Growth
	if err == nil {
		metadata, err = c.checkRoom(cmd, by)
	}
	growths := p.growths(cmd, metadata)
	if err == nil {
		err = c.turns.last.check(by.client, growths)
	}
	if err == nil && c.cfg.stoppedFor(cmd) && (validateOnly || !revokes(cmd)) {
		err = c.cfg.refusal()
	}
	if err == nil {
		err = c.turns.large.admit(p, cmd, validateOnly)
	}
	if err != nil || validateOnly {
		return nil, err
	}
	result, err := c.do(ctx, cmd)
	if !errors.Is(err, ErrConflict) {
		c.turns.last.add(by.client, growths)
	}
	// This check comes after the view shows the change. So the view that a stopped broker names in its
	// answer to the promote has every change that the broker confirms.
	if err == nil && c.cfg.stoppedFor(cmd) {
		return nil, unconfirmed(cmd)
	}
	return result, err
}

// Run syncs the store every checkpointEvery, and runs the leader's duties while this broker leads
// the controller, until ctx ends. Call it once. ErrFenced: the cluster has removed this broker.
//
// If there are other brokers, Run also returns an error when this broker's replica has stopped,
// because its journal failed. The broker must then stop: while it answers heartbeats, the quiesced
// groups that it led do not elect other leaders.
func (c *Controller) Run(ctx context.Context) (err error) {
	defer func() {
		if errors.Is(err, ErrFenced) {
			close(c.out)
		}
	}()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return c.lookAfter(ctx) })
	g.Go(func() error { return c.checkpoints(ctx) })
	g.Go(func() error { return c.keepPlace(ctx) })
	err = g.Wait()
	select {
	case <-c.machine.stopped:
		if c.machine.removed {
			return fmt.Errorf("%w: node %d was taken out of the cluster", ErrFenced, c.cfg.Node)
		}
	default:
	}
	return err
}

func (c *Controller) checkpoints(ctx context.Context) error {
	t := time.NewTicker(checkpointEvery)
	defer t.Stop()
	var stopped <-chan struct{}
	if c.cfg.Peers != nil {
		stopped = c.machine.stopped
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-stopped:
			return fmt.Errorf("controller's replica stopped: %w", c.machine.failure)
		case <-t.C:
			if err := c.Checkpoint(); err != nil {
				return err
			}
		}
	}
}

// Checkpoint makes the applied state durable in the store, and then lets the Raft log drop its
// entries. It has one caller at a time.
func (c *Controller) Checkpoint() error {
	at := *c.machine.applied.Load()
	if at.index <= c.released {
		return nil
	}
	if err := c.store.sync(); err != nil {
		return err
	}
	err := c.cfg.Raft.Do(func(p Proposer) { p.Release(at.index, at.term) })
	if errors.Is(err, multiraft.ErrBusy) {
		return nil // the next checkpoint releases it
	}
	if err != nil {
		return fmt.Errorf("release controller log to Index %d: %w", at.index, err)
	}
	c.released = at.index
	return nil
}
