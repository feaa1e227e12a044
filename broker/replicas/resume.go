package replicas

import (
	"context"
	"errors"
	"slices"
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
	for ps.awaitsLeaders() && loop.Sleep(ctx, behindEvery) == nil {
	}
	if ps.cfg.Bucket != nil {
		ps.cfg.Bucket.AwaitUploads(ctx)
	}
}

// Resumed returns an error from the start until the broker has stopped waiting for its leaders.
func (ps *Set) Resumed() error {
	if ps.cfg.Network == nil || ps.catchUp.resumed.Load() {
		return nil
	}
	return errors.New("catching up: this broker takes its leaders back")
}

// awaitsLeaders reports whether the leadership of a partition has yet to return to this broker.
// Partitions without a leader do not count: they may lack a majority.
func (ps *Set) awaitsLeaders() bool {
	v := ps.cfg.Controller.View()
	if b := v.Broker(ps.cfg.Node); b == nil || b.Maintenance || b.Draining || ps.dirs.Space().Most != cluster.SpaceEnough {
		return false
	}
	return slices.ContainsFunc(ps.All(), func(h *Replica) bool {
		p := v.PartitionOf(h.ID())
		leader, _ := ps.Leader(h.ID())
		return p != nil && p.Move == nil && p.Replicas[0].Node == ps.cfg.Node && leader >= 0 && !h.Leadership().Ready
	})
}
