package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/featurelevel"
	"tidewater/internal/record"
)

// leaderTasks are the periodic tasks of the controller's leader: it compares the view with what the
// brokers report, and proposes the commands that follow:
//
//	bootstrap   gives a new cluster its identity
//	secret      creates the secret that the brokers share (secret.go)
//	space       asks for the brokers' disk space (space.go)
//	liveness    marks brokers as offline or online
//	voters      chooses the voters of the controller's own group (voters.go)
//	moves       continues the moves of partitions (drive.go)
//	balance     begins moves that replace lost replicas or balance the brokers (balance.go)
//	leaders     moves leadership to preferred replicas (leaders.go)
//	succession  ends what a restore has left open (goals.go)
//
// A new leader needs nothing from the old one except the view. The fields below are measurements
// that it makes again.
type leaderTasks struct {
	c *Controller
	// term is the Raft term in which the fields below were measured. A new leader starts without them.
	// So it waits the full timeout before it marks a broker as offline.
	term     uint64
	heard    map[int32]time.Time // when each broker last answered
	leadless time.Time           // since when no leader is known

	spacedAt  time.Time                        // when spaces was measured
	spaces    spaceReports                     // the brokers' disk space
	ledAt     time.Time                        // when leaders last ran
	refused   map[record.PartitionID]time.Time // until when leaders ignores a partition
	plannedAt time.Time                        // when balance last ran
	uneven    time.Time                        // since when the load is uneven, zero while it is not
	sizedAt   time.Time                        // when bytes was measured
	bytes     map[record.PartitionID]int64     // the size of each partition, from its leader
}

// lookAfter runs the duties every DutyEvery until ctx ends or this broker is fenced.
func (c *Controller) lookAfter(ctx context.Context) error {
	d := &leaderTasks{c: c}
	t := time.NewTicker(c.cfg.DutyEvery)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
			err := d.step(ctx)
			if errors.Is(err, ErrFenced) {
				return err
			}
			if err != nil && ctx.Err() == nil {
				c.cfg.Log.Warn("controller task failed; retrying", "error", err)
			}
		}
	}
}

// step runs all duties once. An error in one does not stop the others.
func (d *leaderTasks) step(ctx context.Context) error {
	c := d.c
	now := c.cfg.Now()
	l := c.Leadership()
	if !l.Leading {
		return d.seekLeader(ctx, l, now)
	}
	d.leadless = time.Time{}
	// A leader is ready when it has applied the entries of its predecessors. Before that, its view is
	// too old to decide.
	if !l.Ready {
		return nil
	}
	if d.term != l.Term {
		*d = leaderTasks{c: c, term: l.Term, heard: map[int32]time.Time{}, refused: map[record.PartitionID]time.Time{}}
	}
	var errs []error
	// Space comes first because leaders needs it. A duty that is outdated by another change
	// (ErrConflict), or by the loss of leadership (ErrNotController), plans again in the next step.
	for _, duty := range []func(context.Context, time.Time) error{d.bootstrap, d.secret, d.space,
		d.liveness, d.voters, d.moves, d.balance, d.leaders, d.succession} {
		if err := duty(ctx, now); err != nil && !errors.Is(err, ErrNotController) && !errors.Is(err, ErrConflict) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// bootstrap gives a new cluster the identity that its founders agreed on.
func (d *leaderTasks) bootstrap(ctx context.Context, _ time.Time) error {
	m := &d.c.cfg.Membership
	if d.c.View().identity != (Identity{}) || m.Identity == (Identity{}) || !m.Founder || d.c.cfg.Peers == nil {
		return nil
	}
	cmd := &Bootstrap{Identity: m.Identity, FeatureLevel: featurelevel.Max, Restoring: m.Restoring, Founders: m.Members}
	if err := d.propose(ctx, cmd); err != nil {
		return fmt.Errorf("bootstrap cluster: %w", err)
	}
	return nil
}

// propose proposes a command on this replica only. If another broker leads by now, the command
// fails instead of being forwarded: it follows from measurements of this leader.
func (d *leaderTasks) propose(ctx context.Context, cmd Command) error {
	_, err := d.c.doHere(ctx, EncodeCommand(nil, RequestID{}, cmd))
	return err
}

// liveness marks brokers as offline if they have not answered for OfflineAfter, and as online when
// they are back.
func (d *leaderTasks) liveness(ctx context.Context, now time.Time) error {
	c := d.c
	if c.cfg.Peers == nil {
		return nil
	}
	cmd := &SetLiveness{NowMs: now.UnixMilli()}
	for _, b := range c.View().Brokers() {
		_, up := c.cfg.Peers.Up(b.ID)
		// A broker that this leader checks for the first time counts as heard now: its timeout starts here.
		if last, known := d.heard[b.ID]; up || b.ID == c.cfg.Node || !known {
			d.heard[b.ID] = now
		} else if !b.Offline && now.Sub(last) > c.cfg.OfflineAfter {
			cmd.Offline = append(cmd.Offline, b.ID)
		}
		// A broker without listeners has joined the cluster but does not serve clients yet.
		if b.Offline && len(b.Listeners) > 0 && (up || b.ID == c.cfg.Node) {
			cmd.Online = append(cmd.Online, b.ID)
		}
		if b.Offline && b.OfflineSinceMs == 0 && !up && b.ID != c.cfg.Node {
			// A founder that has never been online. Record when its absence began, for the timeout of
			// repairs.
			cmd.Offline = append(cmd.Offline, b.ID)
		}
	}
	if len(cmd.Offline)+len(cmd.Online) == 0 {
		return nil
	}
	if err := d.propose(ctx, cmd); err != nil {
		return fmt.Errorf("mark brokers offline or online: %w", err)
	}
	for _, id := range cmd.Offline {
		level := slog.LevelWarn
		if b := c.View().Broker(id); b == nil || b.Draining || b.Maintenance {
			level = slog.LevelInfo // an operator stopped it
		}
		c.cfg.Log.Log(ctx, level, "broker does not answer and is marked offline", "broker", id)
	}
	for _, id := range cmd.Online {
		c.cfg.Log.Info("broker is reachable again", "broker", id)
	}
	return nil
}

// voters changes the members of the controller's group to those that planVoters returns. The task
// runs on the group's loop, so that members and leadership do not change in between.
func (d *leaderTasks) voters(_ context.Context, now time.Time) error {
	c := d.c
	if c.cfg.Peers == nil || c.View().identity == (Identity{}) {
		return nil
	}
	return c.cfg.Raft.Do(func(p Proposer) {
		term, ok := p.Leading()
		if !ok {
			return
		}
		m := p.Members()
		// Remember when each replica last had the whole log, for the quorum's description (quorum.go).
		c.caught.look(term, c.ownReplica(), m.Replicas, c.answers, now)
		plan := planVoters(c.View(), m, c.cfg.Membership.Replica, now, c.cfg.VoterAfter)
		if plan.transfer != 0 {
			p.Transfer(plan.transfer)
		}
		if len(plan.changes) > 0 {
			if err := p.Change(raftpb.ConfChangeV2{Changes: plan.changes}); err != nil {
				c.cfg.Log.Info("failed to change the controller's members", "changes", raftpb.ConfChangesToString(plan.changes), "error", err)
			} else {
				c.cfg.Log.Info("changing the controller's members", "changes", raftpb.ConfChangesToString(plan.changes))
			}
		}
	})
}

// balance begins the moves that the balancer plans.
func (d *leaderTasks) balance(ctx context.Context, now time.Time) error {
	c := d.c
	if c.cfg.Groups == nil || c.cfg.Peers == nil || now.Sub(d.plannedAt) < c.cfg.PlanEvery {
		return nil
	}
	d.plannedAt = now
	d.weigh(ctx, now)
	b := balancer{v: c.View(), now: now, repairAfter: c.cfg.RepairAfter, movesMax: plannedMovesMax, balanceMax: balanceMovesMax, bytes: d.bytes}
	ops, canWait := b.plan()
	// Repairs begin at once. Moves that only even out the load begin after it has been uneven for a
	// while. Moves that are under way count as uneven, or the wait would start again after each round.
	if canWait && !d.lasting(len(ops) > 0 || b.v.moves > 0, now) {
		return nil
	}
	if len(ops) == 0 {
		return nil
	}
	if err := d.propose(ctx, &MovePartitions{NowMs: now.UnixMilli(), Ops: ops}); err != nil {
		return fmt.Errorf("begin moves: %w", err)
	}
	c.cfg.Log.Info("moving partitions to restore replicas or balance brokers", "partitions", len(ops))
	return nil
}

// lasting reports whether the load has been uneven for EvenAfter. Partitions do not move for less:
// producers notice a move, and the next new topics may even out the load anyway.
func (d *leaderTasks) lasting(uneven bool, now time.Time) bool {
	switch {
	case !uneven:
		d.uneven = time.Time{}
	case d.uneven.IsZero():
		d.uneven = now
	}
	return uneven && now.Sub(d.uneven) >= d.c.cfg.EvenAfter
}

// weighEvery is how often weigh measures the partitions' sizes.
const weighEvery = time.Minute

// weigh asks every broker for the sizes of the partitions that it leads. If a broker does not
// answer, its last sizes stay.
func (d *leaderTasks) weigh(ctx context.Context, now time.Time) {
	if d.c.cfg.Sizes == nil || now.Sub(d.sizedAt) < weighEvery {
		return
	}
	d.sizedAt = now
	if d.bytes == nil {
		d.bytes = map[record.PartitionID]int64{}
	}
	for _, b := range d.c.View().Brokers() {
		if b.Offline {
			continue
		}
		sizes, err := d.c.sizes(ctx, b.ID)
		if err != nil {
			d.c.cfg.Log.Info("partition sizes are unavailable", "broker", b.ID, "error", err)
			continue
		}
		maps.Copy(d.bytes, sizes)
	}
	v := d.c.View()
	maps.DeleteFunc(d.bytes, func(id record.PartitionID, _ int64) bool { return v.PartitionOf(id) == nil })
}

// seekAfter is how long a broker waits for a leader before seekLeader looks for a reason.
const seekAfter = 5 * time.Second

// seekLeader handles two reasons why a broker finds no leader. Either the cluster has removed this
// broker, and no member speaks to it any more: then another broker says so, and this one stops
// (ErrFenced). Or all other brokers have new addresses: then the seeds may know them.
func (d *leaderTasks) seekLeader(ctx context.Context, l Leadership, now time.Time) error {
	c := d.c
	if l.Leader != NoLeader || c.cfg.Peers == nil {
		d.leadless = time.Time{}
		return nil
	}
	if d.leadless.IsZero() {
		d.leadless = now
	}
	if now.Sub(d.leadless) < seekAfter {
		return nil
	}
	d.leadless = now
	if fenced := c.askPlace(ctx, Registration{ID: c.cfg.Node, Disk: c.cfg.Membership.Disk}); fenced != nil {
		return fenced
	}
	if len(c.cfg.Seeds) == 0 {
		return nil
	}
	// Newer sources replace older ones: the addresses from the time of joining, those in the view,
	// those of the seeds. A seed counts only if it belongs to this cluster.
	addrs := c.cfg.Membership.addrs()
	maps.Copy(addrs, c.View().peerAddrs(c.cfg.Node))
	for _, a := range askSeeds(ctx, c.cfg.Peers, c.cfg.Seeds) {
		if a.err == nil && a.Member != nil && a.Member.ClusterID == c.cfg.Membership.ClusterID && a.Node != c.cfg.Node {
			addrs[a.Node] = a.addr
		}
	}
	c.cfg.Peers.SetPeers(addrs)
	return nil
}
