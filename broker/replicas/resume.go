package replicas

import (
	"context"
	"errors"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/loop"
)

// resumeTimeout limits resume. The wait only spreads load, so it must not stop a rolling restart.
const resumeTimeout = 15 * time.Second

// resume waits until this broker has its leaders back, and they have uploaded their backlog.
//
// A new leader is busy for some seconds: clients connect, tables load, and it uploads again what
// no segment has. If the next broker stopped meanwhile, its leaders would add to that work, and
// many of them would move twice.
func (ps *Set) resume(ctx context.Context) {
	defer ps.catchUp.resumed.Store(true)
	ctx, stop := context.WithTimeout(ctx, resumeTimeout)
	defer stop()
	hadLeader := map[*Replica]bool{}
	for ps.awaitedLeaders(hadLeader) > 0 && loop.Sleep(ctx, behindEvery) == nil {
	}
	if ps.cfg.Bucket != nil {
		ps.cfg.Bucket.AwaitUploads(ctx)
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		ps.cfg.Log.Info("stopped waiting for this broker's leaders and their uploads", "after", resumeTimeout, "leaders_away", ps.awaitedLeaders(hadLeader))
	}
}

// Resumed returns an error from the start until the broker has stopped waiting for its leaders.
func (ps *Set) Resumed() error {
	if ps.cfg.Network == nil || ps.catchUp.resumed.Load() {
		return nil
	}
	return errors.New("catching up: this broker takes its leaders back")
}

// awaitedLeaders counts the partitions whose leadership has yet to return to this broker.
//
// A partition that has had no leader does not count: it may lack a majority. But each partition is
// without a leader for a moment of its transfer, so hadLeader remembers what earlier calls saw.
func (ps *Set) awaitedLeaders(hadLeader map[*Replica]bool) int {
	v := ps.cfg.Controller.View()
	if b := v.Broker(ps.cfg.Node); b == nil || b.Maintenance || b.Draining || ps.dirs.Space().Most != cluster.SpaceEnough {
		return 0
	}
	awaited := 0
	for _, h := range ps.All() {
		if p := v.PartitionOf(h.ID()); p == nil || p.Move != nil || p.Replicas[0].Node != ps.cfg.Node {
			continue
		}
		if leader, _ := ps.Leader(h.ID()); leader >= 0 {
			hadLeader[h] = true
		}
		if hadLeader[h] && !h.Leadership().Ready {
			awaited++
		}
	}
	return awaited
}
