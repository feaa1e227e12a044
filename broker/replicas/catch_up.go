package replicas

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/loop"
	"tidewater/internal/record"
)

const (
	// behindEvery is how often a broker that has just started asks whether its replicas keep up.
	// behindTimeout limits one such call.
	behindEvery   = 200 * time.Millisecond
	behindTimeout = 2 * time.Second
	// behindAtOnce is how many partitions one call names.
	behindAtOnce = 1000
	// leaderlessFor is how long the broker waits for partitions whose leader is unknown or does not
	// answer, once no other is behind.
	leaderlessFor = 10 * time.Second
	// refusedCopiesFor is how long it waits for copies of refused users that its disk has no room for.
	refusedCopiesFor = 45 * time.Second
)

// catchUp finds out when a broker that has started is of use to its partitions again. Until then
// it is not ready: during a rolling restart the next broker must not stop while the replicas here
// cannot be part of a majority.
//
//	replica here                                         counts as behind
//	its leader says that it lacks records                until it has them
//	was lost with a disk                                 until it is rebuilt
//	of the controller's group, lost with a disk          until it votes again
//	its leader is unknown or does not answer             for leaderlessFor: a restart may be what repairs it
//	has no room for the records of a refused user        for refusedCopiesFor: one user must not halt a rolling restart
type catchUp struct {
	done    atomic.Bool
	resumed atomic.Bool  // see resume
	behind  atomic.Int64 // replicas that were behind at the last look
}

// CaughtUp returns an error until all replicas have caught up with their leaders since the start.
func (ps *Set) CaughtUp() error {
	if ps.catchUp.done.Load() {
		return nil
	}
	return fmt.Errorf("catching up: %d replicas of this broker are behind their leaders", ps.catchUp.behind.Load())
}

// CatchUp waits until all replicas have caught up with their leaders, and leadership has returned.
func (ps *Set) CatchUp(ctx context.Context) error {
	if ps.cfg.Network == nil {
		return nil // New has set done
	}
	open := ps.Lost()
	for _, h := range ps.All() {
		open = append(open, h.ID())
	}
	for behindAt := time.Now(); ; {
		behind, unknown := ps.Behind(ctx, open)
		if behind = ps.withoutRefusedCopies(behind); len(behind) > 0 {
			behindAt = time.Now() // one late answer must not turn these into partitions without a leader
		}
		lacks, settled := ps.lacksVote(ctx)
		waits := len(behind) + len(unknown)
		if !settled {
			waits++
		}
		ps.catchUp.behind.Store(int64(waits))
		if len(behind) == 0 && !lacks && (len(unknown) == 0 && settled || time.Since(behindAt) > cmp.Or(ps.cfg.LeaderlessFor, leaderlessFor)) {
			ps.catchUp.done.Store(true)
			ps.cfg.Log.Info("this broker's replicas have caught up", "after", time.Since(ps.cfg.Started).Round(time.Millisecond), "unknown", len(unknown))
			ps.resume(ctx)
			return nil
		}
		open = append(behind, unknown...)
		if loop.Sleep(ctx, behindEvery) != nil {
			return nil
		}
	}
}

// withoutRefusedCopies removes the partitions that no longer delay readiness, although they are
// behind. The status still reports that their copies pause.
func (ps *Set) withoutRefusedCopies(behind []record.PartitionID) []record.PartitionID {
	if time.Since(ps.cfg.Started) < refusedCopiesFor {
		return behind
	}
	return slices.DeleteFunc(behind, func(id record.PartitionID) bool {
		h, err := ps.Get(id)
		return err == nil && h.refusedCopy.Load() && time.Since(time.Unix(h.on.space.copyPausedAt.Load(), 0)) < pauseShownFor
	})
}

// lacksVote reports whether this broker should wait until it votes in the controller's group: a
// lost disk still has a vote there, and this broker may get it. settled reports that no lost disk
// has a vote. Until then, the group may lose its majority if another broker stops. If a broker is
// lost for long, it never becomes settled.
func (ps *Set) lacksVote(ctx context.Context) (lacks, settled bool) {
	ctx, stop := context.WithTimeout(ctx, behindTimeout)
	defer stop()
	q, err := ps.cfg.Controller.Quorum(ctx)
	if err != nil {
		ps.cfg.Log.Debug("the controller does not tell who votes", "error", err)
		return false, false
	}
	has := func(node int32) bool {
		return slices.ContainsFunc(q.Voters, func(r cluster.QuorumReplica) bool { return r.Node == node })
	}
	lost := has(cluster.NoLeader)
	me := ps.view().Broker(ps.cfg.Node)
	return lost && !has(ps.cfg.Node) && me != nil && !me.Draining, !lost
}

// Lost returns the partitions that count on a replica of this broker that was lost with a disk.
func (ps *Set) Lost() []record.PartitionID {
	var lost []record.PartitionID
	v := ps.view()
	for _, t := range v.Topics() {
		for i := range t.Partitions {
			if v.CountsOnLost(&t.Partitions[i], ps.cfg.Node) {
				lost = append(lost, record.PartitionID{Topic: t.ID, Partition: int32(i)})
			}
		}
	}
	return lost
}

// Behind asks the leaders of partitions about this broker's replicas. It returns the partitions
// whose replica here is behind, and those whose leader did not answer.
func (ps *Set) Behind(ctx context.Context, open []record.PartitionID) (behind, unknown []record.PartitionID) {
	v := ps.view()
	byLeader, unknown := ps.leadersOf(v, open)
	for leader, all := range byLeader {
		for part := range slices.Chunk(all, behindAtOnce) {
			step, err := ps.askBehind(ctx, leader, part)
			if err != nil {
				ps.cfg.Log.Debug("a leader does not tell whether replicas here keep up", "peer", leader, "error", err)
			}
			for _, id := range part {
				switch in, told := step[id]; {
				case !told:
					unknown = append(unknown, id)
				case !in || v.CountsOnLost(v.PartitionOf(id), ps.cfg.Node):
					behind = append(behind, id)
				}
			}
		}
	}
	return behind, unknown
}

// leadersOf groups partitions by the other brokers that lead them. unknown are those whose leader
// is unknown or does not answer heartbeats.
func (ps *Set) leadersOf(v *cluster.View, open []record.PartitionID) (byLeader map[int32][]record.PartitionID, unknown []record.PartitionID) {
	byLeader = map[int32][]record.PartitionID{}
	for _, id := range open {
		p := v.PartitionOf(id)
		if p == nil || len(p.Replicas) < 2 || !slices.Contains(p.Nodes(), ps.cfg.Node) {
			continue // deleted, alone, or moved away
		}
		leader := p.Leader
		if h, err := ps.Get(id); err == nil {
			l := h.Leadership()
			if l.Leading {
				continue // the one that others are measured by
			}
			leader = l.Leader
		}
		if leader != ps.cfg.Node && ps.up(leader) {
			byLeader[leader] = append(byLeader[leader], id)
		} else {
			unknown = append(unknown, id)
		}
	}
	return byLeader, unknown
}

// askBehind asks one leader. The answer leaves out partitions that it does not lead.
func (ps *Set) askBehind(ctx context.Context, leader int32, part []record.PartitionID) (map[record.PartitionID]bool, error) {
	ctx, stop := context.WithTimeout(ctx, behindTimeout)
	defer stop()
	return rpc.InStep.Ask(ctx, ps.cfg.Network, leader, part)
}

// InStep answers rpc.InStep: which of the partitions that this broker leads have a replica on
// broker from that keeps up.
func (ps *Set) InStep(ctx context.Context, from int32, ids []record.PartitionID) (map[record.PartitionID]bool, error) {
	v := ps.view()
	var mu sync.Mutex // guards steps
	steps := map[record.PartitionID]bool{}
	var asked sync.WaitGroup
	for _, id := range ids {
		p := v.PartitionOf(id)
		if p == nil {
			continue
		}
		asked.Add(1)
		err := ps.dirs.Do(id, func(g *multiraft.Group) {
			defer asked.Done()
			members := g.Members()
			if members == nil {
				return // others lead it
			}
			in := slices.ContainsFunc(members, func(m multiraft.Member) bool {
				node, ok := p.NodeOf(m.Replica)
				return ok && node == from && keepsUp(g, &m)
			})
			mu.Lock()
			defer mu.Unlock()
			steps[id] = in
		})
		if err != nil {
			asked.Done() // busy, or not here: it is asked about again
		}
	}
	done := make(chan struct{})
	go func() { asked.Wait(); close(done) }()
	select {
	case <-done:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	return steps, nil
}
