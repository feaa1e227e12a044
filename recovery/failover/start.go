package failover

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"tidewater/broker/bucket"
	"tidewater/broker/membership"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/loop"
	"tidewater/internal/objstore"
	"tidewater/readreplica/follower"
	"tidewater/recovery/offline"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// awaitJoinEvery is how often a starting broker checks whether its read replica was promoted.
const awaitJoinEvery = 2 * time.Second

// Start has the settings that decide what a broker starts as.
type Start struct {
	follower.Settings
	RPC     membership.Settings
	DataDir string
	// Bucket is empty for none. OpenStore returns a client for it.
	Bucket    string
	OpenStore func() (objstore.Store, error)
	Log       *slog.Logger
}

// Origin is what promotes and failbacks have made of a data directory.
type Origin struct {
	// Replica says whether the broker is a read replica. After a promote it is none, whatever its
	// settings say: its command line stays valid.
	Replica bool
	// Promotion is the promote that made the broker's cluster, nil for none. Joins is set, too, if
	// that promote ran on another broker of the read replica.
	Promotion *offline.Promotion
	Joins     *membership.PromotedCluster
	// JoinOnly is why the broker must not found a cluster, nil if it may.
	JoinOnly error
	// CheckFounding, if not nil, may refuse a new cluster at the moment of its founding.
	CheckFounding func(ctx context.Context, cluster [16]byte) error
}

// Run finishes a promote in the data directory, and calls open to start the broker.
//
// If a read replica is promoted while one of its brokers is down or starts, the cluster of that
// broker has no majority, and its start would never end. So Run watches the bucket meanwhile. If it
// finds the promoted cluster, it cancels open, and calls it again to join that cluster.
func (s Start) Run(ctx context.Context, open func(context.Context, Origin) error) error {
	if !s.Replica || s.RPC.RPCAddr == "" {
		return s.once(ctx, open)
	}
	id, _, err := datadir.LoadIdentity(s.DataDir)
	if err != nil || !id.Known() || id.InBucket {
		return s.once(ctx, open)
	}
	store, err := s.OpenStore()
	if err != nil {
		return err
	}
	opening, stop := context.WithCancel(ctx)
	var join *offline.Join
	var watching sync.WaitGroup
	watching.Go(func() {
		if join = s.awaitJoin(opening, store, id.Cluster); join != nil {
			stop()
		}
	})
	err = s.once(opening, open)
	stop()
	watching.Wait()
	if err == nil || join == nil || ctx.Err() != nil {
		return err
	}
	if err := join.Stage(s.DataDir); err != nil {
		return err
	}
	return s.once(ctx, open)
}

// once is one attempt to start.
func (s Start) once(ctx context.Context, open func(context.Context, Origin) error) error {
	o, err := s.switchDirectory()
	if err != nil {
		return err
	}
	if !o.Replica && s.Bucket != "" {
		if s.RPC.RequireUnusedBucket {
			o.CheckFounding = s.checkBucketUnused
		}
		o.JoinOnly = offline.RefuseFounding(s.DataDir)
		if err := cmp.Or(s.checkFounding(o.JoinOnly), s.checkLeftBehind(ctx)); err != nil {
			return err
		}
	}
	return open(ctx, o)
}

// switchDirectory finishes a promote or a join that was staged in the data directory.
func (s Start) switchDirectory() (o Origin, err error) {
	if o.Promotion, err = offline.SwitchToPromoted(s.DataDir); o.Promotion == nil && err == nil {
		var join *offline.Join
		if join, err = offline.SwitchToJoin(s.DataDir); join != nil {
			o.Promotion = &offline.Promotion{Report: join.Report}
			o.Joins = &membership.PromotedCluster{Cluster: join.Report.Restore.ClusterID, Addr: join.Addr}
		}
	}
	switch {
	case o.Joins != nil && s.RPC.RPCAddr == "":
		return o, fmt.Errorf("data directory %s belongs to a promoted cluster of several brokers: set --rpc-addr", s.DataDir)
	case err != nil || !s.Replica:
		return o, err
	case o.Promotion != nil:
		s.Log.Info("this read replica was promoted; it runs as the writable cluster", "incarnation", o.Promotion.Report.Restore.Incarnation)
		return o, nil
	}
	o.Replica = true
	return o, s.checkReplicaDirectory()
}

// checkReplicaDirectory refuses a read replica on the data directory of a writable cluster.
func (s Start) checkReplicaDirectory() error {
	if offline.PromoteInterrupted(s.DataDir) {
		s.Log.Warn("a promote was interrupted, and the source accepts no more records; run 'tidewater replica promote' again")
	}
	id, _, err := datadir.LoadIdentity(s.DataDir)
	if err == nil && id.InBucket && !id.Rehearsal {
		return fmt.Errorf("data directory %s belongs to the writable cluster %s: choose another --data-dir, "+
			"or if that cluster was replaced, run 'tidewater replica failback' on the directory first", s.DataDir, id.Cluster)
	}
	return err
}

// checkFounding refuses a start that would put a new cluster into the bucket after a failback. It
// runs before the start changes the data directory. With seeds, the Joiner refuses instead.
func (s Start) checkFounding(refusal error) error {
	if refusal == nil {
		return nil
	}
	id, _, err := datadir.LoadIdentity(s.DataDir)
	if err != nil {
		return err
	}
	if !id.Known() && len(s.RPC.SeedAddrs()) == 0 {
		return refusal
	}
	// A read replica has founded a cluster of its own, which a writable broker would put into the
	// bucket. A restore and a promote make a later incarnation.
	if m := id.Membership(); m != nil && m.Founder && id.Incarnation == 1 && !id.InBucket && !id.Rehearsal {
		return fmt.Errorf("data directory %s has belonged to a read replica since its failback, so this broker does not found a new cluster: "+
			"run 'tidewater replica' on it; to join the running cluster through seeds, use an empty data directory; "+
			"if you do want a new, empty cluster, move the failback-N folders out of the directory", s.DataDir)
	}
	return nil
}

func (s Start) checkBucketUnused(ctx context.Context, cluster [16]byte) error {
	store, err := s.OpenStore()
	if err != nil {
		return err
	}
	return bucket.CheckUnused(ctx, store, cluster)
}

// checkLeftBehind refuses the start of a writable broker whose read replica was promoted while it
// was down. It would put the replica's own cluster into the bucket, and wait for ever for a
// majority. Errors are ignored: the start reads the same files and bucket, and reports them.
func (s Start) checkLeftBehind(ctx context.Context) error {
	if s.RPC.RPCAddr == "" {
		return nil
	}
	id, _, err := datadir.LoadIdentity(s.DataDir)
	if err != nil || !id.Known() || id.InBucket {
		return nil
	}
	store, err := s.OpenStore()
	if err != nil {
		return nil
	}
	ctx, stop := context.WithTimeout(ctx, bucket.StartTimeout)
	defer stop()
	sources, _ := restore.Clusters(ctx, store, "")
	for _, source := range sources {
		if join, _ := offline.FindJoin(ctx, store, manifest.Layout{ClusterID: source}, id.Cluster); join != nil {
			return fmt.Errorf("data directory %s belongs to a read replica that was promoted while this broker was down: "+
				"start it once with 'tidewater replica', which joins the promoted cluster", s.DataDir)
		}
	}
	return nil
}

// awaitJoin returns the Join for a read replica, or nil when the context ends. It ignores errors:
// the start reads the same bucket, and reports them.
func (s Start) awaitJoin(ctx context.Context, store objstore.Store, replica string) *offline.Join {
	for {
		if source, err := follower.Find(ctx, store, s.Bucket, s.ReplicaOf); err == nil {
			if join, _ := offline.FindJoin(ctx, store, source, replica); join != nil {
				return join
			}
		}
		if loop.Sleep(ctx, awaitJoinEvery) != nil {
			return nil
		}
	}
}

// SavedStop returns bucket.Config.Stop and SaveStop for a data directory: a broker that a promote
// has stopped stays stopped after a restart.
func SavedStop(dir string, id datadir.Identity) (stop restore.Step, save func(restore.Step) error, err error) {
	saved, err := datadir.LoadStop(dir, &id)
	if saved.Step > 0 {
		stop = restore.Step{Number: saved.Step, Action: restore.Stop, ExpiresMs: saved.ExpiresMs}
	}
	return stop, func(s restore.Step) error { return datadir.Stop{Step: s.Number, ExpiresMs: s.ExpiresMs}.Save(dir, &id) }, err
}
