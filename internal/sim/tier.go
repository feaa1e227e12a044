package sim

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidewater/broker/bucket"
	"tidewater/broker/tables"
	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/tablefs"
	"tidewater/iceberg/translate"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
)

// tier is one life's side of the bucket.
type tier struct {
	cache     *remote.Cache
	passed    bool // a newer incarnation owns the bucket
	set       archive.Set
	ends      *bucket.Ends
	keeper    *archive.Housekeeper
	committer *commit.Committer
	errs      map[string]error // of each actor's last turn
}

// heartbeatEvery is how often a broker with nothing new writes a tail object.
const heartbeatEvery = 4 * time.Second

// connect takes the bucket into use, with the broker's own code.
func (proc *process) connect(ctx context.Context) error {
	w, t := proc.w, &proc.tier
	claim := bucket.Claim{
		Store: proc.bucket, Layout: proc.node.c.layout, Node: proc.node.id, Boot: 1, InUse: true,
		Probe:  func(context.Context, bool) error { return nil }, // the probe races, which no seed repeats
		Writer: func() string { return fmt.Sprintf("writer %016x", w.rng.Uint64()) },
	}
	series, err := claim.Take(ctx)
	if errors.Is(err, manifest.ErrFenced) {
		proc.passed()
		return nil
	}
	if err != nil {
		return err
	}
	if w.cfg.Archive.ReuseTailSeries && proc.node.series != (manifest.Series{}) {
		series = proc.node.series
	}
	proc.node.series = series
	for _, p := range proc.parts {
		if !p.model.topic.tiered {
			continue
		}
		proc.archive(p)
	}
	t.keeper = archive.NewHousekeeper(proc.keeperConfig())
	if t.committer, err = proc.newCommitter(); err != nil {
		return err
	}
	t.ends.Connect(series, archive.NewTails(archive.TailsConfig{
		Store: proc.bucket, Layout: proc.node.c.layout, Series: series, Partitions: t.set.List, Now: proc.node.clock, Faults: w.cfg.Archive,
		PartitionBytesMax: w.shape.TailBytesMax, Grace: 3 * time.Second, TrimEvery: 2 * time.Second, HeartbeatEvery: heartbeatEvery,
	}))
	return nil
}

// archive uploads a partition's segments from now on.
func (proc *process) archive(p *hosted) {
	s := bucket.Source{Partition: p.Partition}
	proc.tier.set.Add(archive.Hosted{Source: s, Archive: archive.NewPartition(archive.Config{
		Store: proc.bucket, Dir: proc.dir(p.ID()), Source: s, Name: proc.node.series.String(), Grace: 3 * time.Second, KeepManifests: 6,
		EntriesMax: 8, Now: proc.node.clock, Faults: proc.w.cfg.Archive,
	})})
}

func (proc *process) keeperConfig() archive.HousekeeperConfig {
	w := proc.w
	return archive.HousekeeperConfig{
		Store: proc.bucket, Layout: proc.node.c.layout, Now: proc.node.clock, TailGrace: 3 * time.Second, CleanupEvery: 5 * time.Second,
		Leading: proc.leads,
		State: func() (archive.ClusterState, error) {
			return archive.ClusterState{Blob: []byte(topicName), NextProducerID: w.nextPID}, nil
		},
		Ends: func(_ context.Context, class manifest.Class) ([]manifest.CutEnd, error) {
			proc.exchange()
			var parts []manifest.CutEnd
			for _, p := range proc.parts {
				if t := p.model; t.topic.tiered && manifest.ClassOf(t.topic.name) == class {
					parts = append(parts, manifest.CutEnd{Topic: t.topic.name, Partition: t.id})
				}
			}
			proc.tier.ends.Cut(parts)
			for _, p := range parts {
				w.model(p.Partition).confirm(proc, p.End)
			}
			return parts, nil
		},
		Live: proc.tier.ends.Live,
	}
}

// exchange asks the other brokers how far the bucket holds what they lead.
func (proc *process) exchange() {
	for _, o := range proc.reach() {
		if o != proc {
			a := o.tier.ends.Answer(record.TopicID{}, o.tier.set.List())
			proc.tier.ends.Add(o.node.id, &a)
		}
	}
}

// bucketEnd is how far the bucket is known to hold a partition; 0 when it is not known. What was
// once told must hold after a restore.
func (proc *process) bucketEnd(id record.PartitionID) record.Offset {
	proc.exchange()
	end := proc.tier.ends.End(id)
	proc.w.model(id).confirm(proc, end)
	return end
}

func (proc *process) bucketStart(id record.PartitionID) record.Offset {
	proc.exchange()
	return proc.tier.ends.Start(id)
}

// tableIdent names the one table.
func tableIdent() catalog.Ident {
	return catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: topicName}
}

// newCatalog is our own catalog over a store.
func (w *world) newCatalog(store objstore.Store, l manifest.Layout) (*server.Server, error) {
	return server.New(server.Config{
		Store: store, Root: bucketURI, Prefix: l.Warehouse(), ClusterID: manifest.ClusterName(l.ClusterID),
		Incarnation: uint64(l.Incarnation), Now: w.clock, UUID: w.uuid, Log: w.log,
	})
}

// tableSettings are those of the topic that has a table.
func tableSettings() commit.Topic { return commit.Topic{Mode: mode.KeyValue{}} }

func (proc *process) newCommitter() (*commit.Committer, error) {
	w := proc.w
	catalog, err := w.newCatalog(proc.bucket, proc.node.c.layout)
	if err != nil {
		return nil, err
	}
	return commit.New(commit.Config{
		Catalog: catalog, FS: tablefs.FS{Store: proc.bucket, Root: bucketURI}, Ident: tableIdent(),
		Owner:   commit.Owner{Topic: w.ids.topic, Incarnation: uint64(proc.node.c.layout.Incarnation)},
		Topic:   tableSettings(),
		Sources: proc.sources, BucketEnd: proc.bucketEnd, BucketStart: proc.bucketStart, Now: proc.node.clock, Random: w.rng.Uint64, Log: w.log,
		SnapshotsMin: 2, SnapshotsMax: 6, SnapshotAge: time.Second, Faults: w.cfg.Commit,
	})
}

// logs decides which broker writes the table, and from which logs, as in the product.
func (proc *process) logs() *tables.Logs {
	return &tables.Logs{
		Fault:   proc.w.cfg.Tables,
		Replica: func(id record.PartitionID) (tables.Replica, bool) { return proc.parts[proc.w.model(id).slot], true },
		BucketEnd: func(id record.PartitionID) (record.Offset, bool) {
			proc.exchange()
			return proc.tier.ends.EndOfLeader(id)
		},
	}
}

// sources are the partitions as the table's committer reads them.
func (proc *process) sources() []translate.Source {
	return proc.logs().Sources(proc.w.ids.topic, int32(proc.w.shape.Partitions))
}

// commits reports whether this broker writes the table.
func (proc *process) commits() bool { return proc.logs().Writes(proc.w.ids.topic) }

// translated is what the table is known to have, as the broker that commits
// tells; retention must not pass it.
func (proc *process) translated(id record.PartitionID) record.Offset {
	p := leaderOf(proc.reach(), 0)
	if p == nil || p.process.tier.committer == nil {
		return 0
	}
	status := p.process.tier.committer.Status()
	return tables.EndsOf(&status.Offsets, id.Topic)[id.Partition].End
}

// passed ends the acks of a broker whose incarnation is over.
func (proc *process) passed() {
	if !proc.tier.passed {
		proc.tier.passed = true
		proc.w.say("boot %d of incarnation %d knows that it is passed", proc.boot, proc.node.c.layout.Incarnation)
		if proc.node.c.zombie {
			proc.w.stats.FencedZombies++
		}
	}
}

// unreached: the bucket was not taken into use yet.
var errUnreached = errors.New("the bucket has not been reached yet")
