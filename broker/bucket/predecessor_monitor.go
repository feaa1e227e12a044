package bucket

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
	"tidewater/internal/observe/problem"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// predecessorMonitor is what a cluster does about those that used the bucket before it: its own
// earlier incarnations, and a lost cluster in whose place it was founded by mistake.
type predecessorMonitor struct {
	cfg     *Config
	cleaner restore.IncarnationCleaner
	// began is when this incarnation was taken, by the store's clock; nil until it was read.
	began atomic.Pointer[time.Time]
	// lost is the problem about a cluster that this one seems to replace, nil if there is none.
	lost atomic.Pointer[problem.Problem]
	// lookedAt is when findLost last ran. It belongs to the caller of step.
	lookedAt time.Time
}

const (
	// lostFor is for how long after its founding a cluster reports a lost one, and how long before the
	// founding that one may have stopped. Several clusters may share a bucket for good.
	lostFor = 24 * time.Hour
	// lostAfter is how long a cluster must have written nothing to count as lost, and lostEvery the
	// pause between two looks.
	lostAfter, lostEvery = time.Minute, 30 * time.Second
	// lostAmongMax bounds the other clusters that are looked at.
	lostAmongMax = 20
)

func newPredecessorMonitor(cfg *Config) *predecessorMonitor {
	return &predecessorMonitor{cfg: cfg, cleaner: restore.IncarnationCleaner{Store: cfg.Store, Layout: cfg.Layout, Topics: ReadTopics,
		AtOnce: parallel.AtMost(saveRequests), ScratchDir: cfg.ScratchDir}}
}

// step does what is due. The bucket is connected.
func (e *predecessorMonitor) step(ctx context.Context) error {
	if e.began.Load() == nil {
		root, err := manifest.ReadRoot(ctx, e.cfg.Store, e.cfg.Layout)
		if err != nil {
			return err
		}
		e.began.Store(new(time.UnixMilli(root.Created)))
	}
	if l := e.cfg.Controller().Leadership(); !l.Leading || !l.Ready {
		e.lost.Store(nil)
		return nil
	}
	if e.cfg.Layout.Incarnation == 1 {
		return e.findLost(ctx)
	}
	p := e.cfg.periods()
	return e.cleaner.RunOnce(ctx, p.Grace, p.Window)
}

// inWindow reports whether a restore can still go back to a time before this incarnation.
func (e *predecessorMonitor) inWindow() bool {
	if e.cfg.Layout.Incarnation == 1 {
		return false
	}
	began := e.began.Load()
	return began == nil || e.cfg.Now().Sub(*began) < e.cfg.periods().Window
}

// findLost looks for a cluster that stopped shortly before this one was founded. That happens when
// all disks are lost, and a service manager starts the brokers before an operator has restored
// them.
func (e *predecessorMonitor) findLost(ctx context.Context) error {
	now := e.cfg.Now()
	age := now.Sub(*e.began.Load())
	if age > lostFor {
		e.lost.Store(nil)
		return nil
	}
	if now.Sub(e.lookedAt) < lostEvery {
		return nil
	}
	others, err := otherClusters(ctx, e.cfg.Store, e.cfg.Layout)
	if err != nil {
		return err
	}
	var lost *problem.Problem
	for _, id := range others[:min(len(others), lostAmongMax)] {
		l, err := restore.Find(ctx, e.cfg.Store, e.cfg.Layout.Tenant, id, ReadTopics)
		quiet := restore.Never
		if err == nil {
			quiet, err = restore.Quiet(ctx, e.cfg.Store, l)
		}
		// The keys of this cluster need not allow it to read others.
		if err != nil && !errors.Is(err, restore.ErrNothing) && !errors.Is(err, objstore.ErrDenied) {
			return err
		}
		// The store's clock counts whole seconds.
		if err == nil && quiet >= max(lostAfter, age-2*time.Second) && quiet < age+lostFor {
			name := manifest.ClusterName(id)
			lost = &problem.Problem{Cause: fmt.Sprintf("this cluster is new, and the bucket has cluster %s, "+
				"which stopped shortly before this one was founded", name),
				Remedy: fmt.Sprintf("if that cluster has lost its disks, "+
					"stop these brokers and run 'tidewater restore --replica-of %s' on an empty data directory; "+
					"if you want a new cluster, this message ends a day after its founding", name)}
		}
	}
	e.lookedAt = now
	e.lost.Store(lost)
	return nil
}

// otherClusters returns the clusters in a bucket, except that of own.
func otherClusters(ctx context.Context, store objstore.Store, own manifest.Layout) (others [][16]byte, _ error) {
	all, err := restore.Clusters(ctx, store, own.Tenant)
	if errors.Is(err, objstore.ErrDenied) {
		return nil, nil
	}
	for _, id := range all {
		if id != own.ClusterID {
			others = append(others, id)
		}
	}
	return others, err
}

// warnOfOthers logs that a cluster which is new to the bucket is not alone in it.
func (e *predecessorMonitor) warnOfOthers(ctx context.Context) {
	if others, _ := otherClusters(ctx, e.cfg.Store, e.cfg.Layout); len(others) > 0 { // findLost reports errors
		e.cfg.Log.Warn("this cluster is new, and the bucket has other clusters; "+
			"to continue a lost one, stop this broker and run 'tidewater restore --replica-of ID'",
			"clusters", len(others), "first", manifest.ClusterName(others[0]))
	}
}

// periods returns the grace period and the restore window that apply now.
func (c *Config) periods() archive.Periods {
	return archive.Periods{Grace: c.DeleteGrace, Window: c.window()}.AtLeast(c.clusterPeriods)
}

// clusterPeriods returns the periods that are set for the whole cluster.
func (c *Config) clusterPeriods() archive.Periods {
	s := c.Controller().View().Settings()
	return archive.Periods{Grace: s.DeleteGrace, Window: max(s.RestoreWindow, s.DeleteGrace)}
}
