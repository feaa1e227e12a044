package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tidewater/internal/loop"
	"tidewater/internal/record"
)

// Reassignment requests that the target brokers have the partition's replicas, the most preferred
// first; nil cancels the current move.
type Reassignment struct {
	Partition record.PartitionID
	Target    []int32
}

// moveOpsMax keeps a command far below CommandBytesMax.
const moveOpsMax = 2_000

// AlterReassignments starts and cancels moves. Each has an error of its own, in the order of rs. It
// returns when the moves have started. If the partition is moving already, it first cancels that
// move, and waits for that until ctx ends.
func (c *Controller) AlterReassignments(ctx context.Context, rs []Reassignment) ([]error, error) {
	if err := c.catchUp(ctx); err != nil {
		return nil, err
	}
	for ended := range slices.Chunk(endedGoals(c.View(), rs), goalsMax) {
		if _, err := c.do(ctx, &SetGoals{ended}); err != nil {
			return nil, err
		}
	}
	errs := make([]error, len(rs))
	open := make([]int, len(rs))
	for i := range rs {
		open[i] = i
	}
	ctx, stop := withDeadline(ctx)
	defer stop()
	for {
		again, err := c.alterOnce(ctx, rs, open, errs)
		if err != nil || len(again) == 0 {
			return errs, err
		}
		if open = again; ctx.Err() != nil {
			return errs, nil // errs says why they wait
		}
		if loop.Sleep(ctx, retryEvery) != nil {
			return errs, nil
		}
	}
}

// alterOnce tries the reassignments with the numbers in open. It returns those that have to be
// tried again.
func (c *Controller) alterOnce(ctx context.Context, rs []Reassignment, open []int, errs []error) (again []int, err error) {
	var ops []MoveOp
	var at []int
	for _, i := range open {
		op, later, err := planReassignment(c.View(), rs[i])
		if errs[i] = err; later {
			again = append(again, i)
		}
		if op.Expected != nil {
			ops, at = append(ops, op), append(at, i)
		}
	}
	for chunk := range slices.Chunk(ops, moveOpsMax) {
		result, err := c.do(ctx, &MovePartitions{NowMs: c.cfg.Now().UnixMilli(), Ops: chunk})
		if err != nil {
			return nil, err
		}
		for k, err := range result.([]error) {
			i := at[k]
			switch {
			case errors.Is(err, ErrConflict), errors.Is(err, ErrNotReady), errors.Is(err, ErrMoving) && rs[i].Target != nil:
				errs[i] = err
				again = append(again, i)
			case err != nil || !slices.Contains(again, i):
				errs[i] = err
			}
		}
		at = at[len(chunk):]
	}
	slices.Sort(again)
	return slices.Compact(again), nil
}

// planReassignment returns the next op. later reports that more ops have to follow, after this one
// or after the current move.
func planReassignment(v *View, r Reassignment) (op MoveOp, later bool, err error) {
	p := v.PartitionOf(r.Partition)
	if p == nil {
		return op, false, fmt.Errorf("%w: partition %s", ErrUnknownTopic, r.Partition)
	}
	if t := v.Topic(r.Partition.Topic); t.Followed() {
		return op, false, fmt.Errorf("%w: every broker of a read replica can serve topic %s, so it has no replicas to move", ErrPolicy, t.Name)
	}
	op = MoveOp{Partition: r.Partition, Expected: idsOf(p.Replicas), Target: r.Target}
	if r.Target == nil {
		if p.Move == nil {
			return MoveOp{}, false, ErrNotMoving
		}
		return op, false, nil
	}
	if err := checkNodes(v, int(r.Partition.Partition), r.Target); err != nil {
		return MoveOp{}, false, err
	}
	switch {
	case p.Move == nil:
		return op, false, nil
	case slices.Equal(nodesOf(p.Target()), r.Target):
		return MoveOp{}, false, nil // it moves there already
	case p.Move.Joining:
		return MoveOp{}, true, fmt.Errorf("%w: to nodes %v; the next move can begin when it is done", ErrMoving, nodesOf(p.Target()))
	}
	op.Target = nil
	return op, true, fmt.Errorf("%w: the move to nodes %v is being taken back", ErrMoving, nodesOf(p.Target()))
}

// SetMaintenance moves leadership off a broker, wherever another replica can lead, and keeps it
// away until maintenance ends, also through restarts. It returns an error if majorities need the
// broker, unless force is set.
func (c *Controller) SetMaintenance(ctx context.Context, node int32, on, force bool) error {
	return c.setMode(ctx, node, on && !force, func(b *Broker) bool { return b.Maintenance }, maintained(on))
}

// SetDraining moves all replicas off a broker, which gets no new ones until draining ends. When its
// Load.Replicas is 0, the broker can be unregistered. It returns an error if the other brokers are
// too few for the replicas, or for the reasons of SetMaintenance.
func (c *Controller) SetDraining(ctx context.Context, node int32, on, force bool) error {
	if on {
		if err := c.catchUp(ctx); err != nil {
			return err
		}
		if err := c.View().drainable(node); err != nil {
			return err
		}
	}
	return c.setMode(ctx, node, on && !force, func(b *Broker) bool { return b.Draining }, drained(on))
}

// drainable returns why the replicas of a broker, and of those that drain already, cannot all move
// elsewhere.
func (v *View) drainable(node int32) error {
	left := 0
	for _, b := range v.Brokers() {
		if b.ID != node && !b.Draining {
			left++
		}
	}
	for _, t := range v.Topics() {
		for i := range t.Partitions {
			if n := len(t.Partitions[i].Target()); n > left {
				return fmt.Errorf("%w: topic %s has %d replicas, and %d brokers would be left to hold them: "+
					"add a broker first, or give the topic fewer replicas",
					ErrInvalidRequest, t.Name, n, left)
			}
		}
	}
	return nil
}

// setMode changes a broker's mode. With careful it is refused while others cannot do
// without the broker, unless it is in the mode already.
func (c *Controller) setMode(ctx context.Context, node int32, careful bool, is func(*Broker) bool, set func(*SetBrokerMode)) error {
	_, err := c.change(ctx, false, func(p planner) (Command, error) {
		cmd, err := p.setMode(node, set)
		if err != nil || !careful || is(p.v.Broker(node)) {
			return cmd, err
		}
		q, err := c.Quorum(ctx)
		if err != nil {
			return nil, err
		}
		return cmd, p.countOn(cmd, q.Voters, c.up)
	})
	return err
}

// countOn returns an error if majorities need the broker. Two people may each stop a broker that
// could be stopped alone. So the command also fails if a broker that is needed is in maintenance
// when it is applied.
func (p planner) countOn(cmd *SetBrokerMode, quorum []QuorumReplica, up func(node int32) bool) error {
	voters := make([]int32, len(quorum))
	for i := range quorum {
		voters[i] = quorum[i].Node
	}
	if err := p.v.missed(cmd.Node, voters, up); err != nil {
		return err
	}
	for _, b := range p.v.Brokers() {
		if b.ID != cmd.Node && !b.Maintenance {
			cmd.CountsOn = append(cmd.CountsOn, b.ID)
		}
	}
	return nil
}

// up reports whether a broker answers this one.
func (c *Controller) up(node int32) bool {
	if node == c.cfg.Node || c.cfg.Peers == nil {
		return node == c.cfg.Node
	}
	_, ok := c.cfg.Peers.Up(node)
	return ok
}

func maintained(on bool) func(*SetBrokerMode) {
	return func(cmd *SetBrokerMode) { cmd.Maintenance, cmd.KeepDraining = on, true }
}

func drained(on bool) func(*SetBrokerMode) {
	return func(cmd *SetBrokerMode) { cmd.Draining, cmd.KeepMaintenance = on, true }
}

func (p planner) setMode(node int32, set func(*SetBrokerMode)) (*SetBrokerMode, error) {
	b := p.v.Broker(node)
	if b == nil {
		return nil, fmt.Errorf("%w: %d", ErrUnknownBroker, node)
	}
	cmd := &SetBrokerMode{Node: node, Maintenance: b.Maintenance, Draining: b.Draining}
	set(cmd)
	return cmd, nil
}

// UnregisterBroker takes a broker out of the cluster for good. It must have no
// replicas; if it runs, it ends.
func (c *Controller) UnregisterBroker(ctx context.Context, node int32) error {
	if node == c.cfg.Node {
		// A broker that is out is sent nothing more, not even the outcome.
		ended, stop := context.WithCancel(ctx)
		defer stop()
		go func() {
			select {
			case <-c.out:
				stop()
			case <-ended.Done():
			}
		}()
		ctx = ended
	}
	err := c.unregister(ctx, node)
	select {
	case <-c.out:
		if node == c.cfg.Node {
			return nil
		}
	default:
	}
	return err
}

func (c *Controller) unregister(ctx context.Context, node int32) error {
	_, err := c.change(ctx, false, func(p planner) (Command, error) {
		if len(p.v.brokers) == 1 {
			return nil, fmt.Errorf("%w: broker %d is the only one", ErrInvalidRequest, node)
		}
		return &UnregisterBroker{Node: node}, nil
	})
	return err
}

// SetFeatureLevel raises the feature level. Every broker's build must support it, and older builds
// can no longer join. ErrFeatureLevel says why the cluster cannot get the level.
func (c *Controller) SetFeatureLevel(ctx context.Context, level uint32, validateOnly bool) error {
	_, err := c.change(ctx, validateOnly, func(p planner) (Command, error) {
		if err := p.v.canRaise(level); err != nil {
			return nil, err
		}
		return &SetFeatureLevel{Level: level}, nil
	})
	return err
}
