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
	"tidewater/iceberg/history"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
	"tidewater/tiering/restore"
)

// tier holds the parts of a process that use the bucket.
type tier struct {
	cache     *remote.Cache
	passed    bool // the process knows that a newer incarnation owns the bucket
	set       archive.Set
	ends      *bucket.EndOffsets
	handover  *bucket.Handover // nil without Shape.PromoteEvery
	keeper    *archive.Housekeeper
	committer *commit.Committer
	tableIn   pinnedBucket     // the bucket of committer
	errs      map[string]error // result of each actor's last turn
}

// heartbeatEvery is how often an idle broker writes a tail object.
const heartbeatEvery = 4 * time.Second

// connect claims the bucket with the broker's own code, and sets up the archivers, the housekeeper,
// the table committer and the tail uploads.
func (proc *process) connect(ctx context.Context) error {
	w, t := proc.w, &proc.tier
	claim := bucket.Claim{
		Store: proc.bucket, Layout: proc.node.c.layout, Node: proc.node.id, Boot: 1, InUse: true,
		Probe:  func(context.Context, bool) error { return nil }, // probes are not deterministic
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
	if t.handover != nil {
		if err := t.handover.Read(ctx); err != nil {
			return err
		}
	}
	if w.cfg.Archive.ReuseTailSeries && proc.node.series != (manifest.Series{}) {
		series = proc.node.series
	}
	proc.node.series = series
	for _, p := range proc.parts {
		if !p.model.topic.tiered || proc.released {
			continue
		}
		proc.archive(p)
	}
	t.keeper = archive.NewHousekeeper(proc.keeperConfig())
	if err := openTable(proc); err != nil {
		return err
	}
	t.ends.Connect(series, archive.NewTails(archive.TailsConfig{
		Store: proc.bucket, Layout: proc.node.c.layout, Series: series, Partitions: t.set.List, Now: proc.node.clock, Faults: w.cfg.Archive,
		ObjectBytesMax: w.shape.TailBytesMax, Grace: 3 * time.Second, TrimEvery: 2 * time.Second, HeartbeatEvery: heartbeatEvery,
	}))
	return nil
}

// uploadTails is one turn of the loops that write and trim tail objects.
func (proc *process) uploadTails(ctx context.Context) error {
	w, tails := proc.w, proc.tier.ends.Tails()
	if tails == nil {
		return proc.connect(ctx)
	}
	if !w.shape.ConcurrentTails {
		err := tails.RunOnce(ctx)
		proc.checkBucketEnds()
		return err
	}
	// Each upload is an event of its own. So objects overtake each other, also those of the next
	// round, and a crash leaves a gap in their numbers.
	round, unread := tails.Round(ctx, false, func(u *archive.TailUpload) {
		delay := []time.Duration{10, 30, 100, 800}[w.rng.IntN(4)] * time.Millisecond
		w.add(w.jitter(delay), event{process: proc, run: func() {
			before := tails.Written()
			if tails.Send(ctx, u) == nil && tails.Written().Equal(before) {
				w.stats.OvertakingTails++
			}
			proc.checkBucketEnds()
		}})
	})
	_, _, failed := tails.Progress(round.Last)
	return errors.Join(unread, failed, tails.Trim(ctx))
}

// checkBucketEnds compares what this broker reports as stored with what the bucket holds.
func (proc *process) checkBucketEnds() {
	for _, p := range proc.parts {
		if p.Leadership().Ready {
			proc.bucketEnd(p.ID())
		}
	}
}

// mergeSegments prepares merges in the bucket. Its limits are far wider than a broker's, so that
// the few segments of a history are merged.
func mergeSegments(ctx context.Context, proc *process) error {
	limits := archive.MergeLimits{Bytes: 8 * proc.w.shape.SegmentBytes, Span: time.Hour, Segments: 2}
	for _, p := range proc.tier.set.List() {
		prepared, err := p.Archive.PrepareMerge(ctx, limits)
		if err != nil {
			return err
		}
		if prepared {
			proc.w.stats.SegmentMerges++
		}
	}
	return nil
}

// archive registers a partition for segment uploads.
func (proc *process) archive(p *hostedReplica) {
	s := bucket.Source{Partition: p.Partition}
	proc.tier.set.Add(archive.HostedPartition{Source: s, Archive: archive.NewPartition(archive.Config{
		Store: proc.bucket, Dir: proc.dir(p.ID()), Source: s, Name: proc.node.series.String(), Grace: 3 * time.Second, KeepManifests: 6,
		EntriesMax: 8, Now: proc.node.clock, Faults: proc.w.cfg.Archive,
	})})
}

func (proc *process) keeperConfig() archive.HousekeeperConfig {
	w := proc.w
	return archive.HousekeeperConfig{
		Store: proc.bucket, Layout: proc.node.c.layout, Now: proc.node.clock, TailGrace: 3 * time.Second, CleanupEvery: 5 * time.Second,
		Leading: proc.leads, Window: w.cfg.window(), Start: proc.tier.ends.Start,
		State: func() (archive.ClusterState, error) {
			blob := []byte(topicName)
			if c := proc.node.c.controller; c != nil {
				blob = c.View().EncodeWithSecrets()
			}
			return archive.ClusterState{Blob: blob, NextProducerID: w.nextPID}, nil
		},
		Ends: func(_ context.Context, class manifest.Class) ([]manifest.CutEnd, error) {
			proc.exchange()
			var parts []manifest.CutEnd
			for _, p := range proc.parts {
				if t := p.model; t.topic.tiered && !proc.released && manifest.ClassOf(t.topic.name) == class {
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

// exchange collects from the reachable brokers how far the bucket holds the partitions that they
// lead.
func (proc *process) exchange() {
	for _, o := range proc.reach() {
		if o != proc {
			a := o.tier.ends.Answer(record.TopicID{}, o.tier.set.List())
			proc.tier.ends.Add(o.node.id, &a)
		}
	}
}

// bucketEnd returns how far the bucket is known to hold a partition, or 0 if that is unknown. The
// model records the result, and a later restore must reach it.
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

// tableIdent returns the name of the only table.
func tableIdent() catalog.Ident {
	return catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: topicName}
}

// newCatalog opens Tidewater's built-in catalog on a store.
func (w *world) newCatalog(store pinnedBucket, l manifest.Layout) (*server.Server, error) {
	if w.shape.External {
		l.Incarnation = 1 // all clusters share its pointers, so it fences none
	}
	return server.New(server.Config{
		Store: store, Root: store.uri, Prefix: l.Warehouse(), ClusterID: manifest.ClusterName(l.ClusterID),
		Incarnation: uint64(l.Incarnation), Now: w.clock, UUID: w.uuid, Log: w.log,
	})
}

// table returns the table configuration of the table topic.
func (s *Shape) table() commit.Topic {
	t := commit.Topic{Mode: mode.KeyValue{}}
	if s.Upserts > 0 {
		t.Upsert, t.FormatVersion, t.Invalid = mode.ByKey{}, s.Upserts, translate.Fail
	}
	return t
}

// openTable creates the table committer, for the bucket in use.
func openTable(proc *process) (err error) {
	t := &proc.tier
	t.tableIn = proc.bucket.pin()
	t.committer, err = proc.newCommitter(t.tableIn, proc.sources)
	return err
}

func (proc *process) newCommitter(store pinnedBucket, sources func() []translate.Source) (*commit.Committer, error) {
	w := proc.w
	catalog, err := w.newCatalog(store, proc.node.c.layout)
	if err != nil {
		return nil, err
	}
	keys, err := w.openKeys()
	if err != nil {
		return nil, err
	}
	return commit.New(commit.Config{
		Config: snapshot.Config{
			Catalog: catalog, FS: store.files(), Ident: tableIdent(),
			Owner:    snapshot.Owner{Topic: proc.node.c.topic().id, Incarnation: uint64(proc.node.c.layout.Incarnation)},
			External: w.shape.External, Sources: sources, Now: proc.node.clock, Random: w.rng.Uint64, Log: w.log, Faults: w.cfg.Commit,
		},
		History:  history.Config{Forks: readForks(proc)},
		Maintain: maintain.Config{SnapshotsMin: 2, SnapshotsMax: 6, SnapshotAge: time.Second, MergeFiles: 2},
		Topic:    w.shape.table(), Keys: keys, BucketEnd: proc.bucketEnd, BucketStart: proc.bucketStart, Spread: spreadOf(proc),
	})
}

// readForks returns the process's history.Config.Forks.
func readForks(proc *process) func(context.Context, uint64) (map[int32]history.Fork, bool, error) {
	return func(ctx context.Context, incarnation uint64) (map[int32]history.Fork, bool, error) {
		shared, err := restore.SharedLogs(ctx, proc.w.backingStore.Mem, proc.node.c.layout, uint32(incarnation))
		forks := map[int32]history.Fork{}
		for n := range int32(proc.w.shape.Partitions) {
			s := shared[record.PartitionID{Topic: proc.w.ids.topic, Partition: n}]
			if proc.w.cfg.UntruncatedTable {
				s.Uncommitted = nil
			}
			forks[n] = history.Fork{End: s.End, Uncommitted: s.Uncommitted}
		}
		return forks, shared != nil, err
	}
}

// logs returns the broker's own logic for choosing which broker writes the table, and from which
// replicas.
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

// sources returns the partitions that the table committer reads.
func (proc *process) sources() []translate.Source {
	return proc.logs().Sources(proc.node.c.topic().id, int32(proc.w.shape.Partitions))
}

// commits reports whether this broker writes the table.
func (proc *process) commits() bool {
	return !proc.released && proc.logs().Writes(proc.node.c.topic().id)
}

// translated returns the table's end offset for a partition, according to the broker that writes
// the table. Retention must not delete records at or above it.
func (proc *process) translated(id record.PartitionID) record.Offset {
	p := leaderOf(proc.reach(), 0)
	if p == nil || p.process.tier.committer == nil {
		return 0
	}
	status := p.process.tier.committer.Status()
	return tables.EndsOf(&status.Offsets, id.Topic)[id.Partition].End
}

// passed records that a newer incarnation exists. The process must not ack writes to tiered topics
// afterwards.
func (proc *process) passed() {
	if !proc.tier.passed {
		proc.tier.passed = true
		proc.w.say("boot %d of incarnation %d knows that it is passed", proc.boot, proc.node.c.layout.Incarnation)
		if proc.node.c.zombie {
			proc.w.stats.FencedZombies++
		}
	}
}

// errUnreached means that connect has not succeeded yet.
var errUnreached = errors.New("the bucket has not been reached yet")
