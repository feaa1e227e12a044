package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidewater/internal/limit/parallel"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// ErrNothing: the bucket holds no complete cluster to restore.
var ErrNothing = errors.New("bucket holds nothing to restore")

// ErrOtherSource reports that Config.Source is not the newest incarnation, or that another restore
// has won the race for its place.
var ErrOtherSource = errors.New("another promote or restore came first")

// Topic is one topic of the cluster metadata that is tiered.
type Topic struct {
	Name       string
	ID         record.TopicID
	Partitions int32
	// NotCopied says that its newer records stay on the brokers. Missing does not wait for them.
	NotCopied bool
}

// Config of a restore.
type Config struct {
	Store objstore.Store
	// Tenant and ClusterID say whose log; a zero ClusterID takes the only
	// cluster that the tenant has in the bucket.
	Tenant    string
	ClusterID [16]byte
	// Topics reads the tiered topics out of the metadata blob, whose format
	// belongs to broker/cluster.
	Topics func(blob []byte) ([]Topic, error)
	// Discarded, if not nil, is Topics for those that are not tiered, and whose objects are to be
	// deleted (remote.log.delete.on.disable).
	Discarded func(blob []byte) ([]Topic, error)
	// Deleted, if not nil, returns the deleted topics of the metadata blob. The bucket may not have
	// their marks yet.
	Deleted func(blob []byte) ([]record.TopicID, error)
	// Brokers, if not nil, returns the registered brokers of the metadata blob.
	Brokers func(blob []byte) ([]int32, error)
	// Writer is unique to this restore.
	Writer string
	// Source, if not 0, is the incarnation to continue. Run fails with ErrOtherSource if the
	// newest complete one is another.
	Source uint32
	// Replaces, if not 0, is the result of Standing for Source. Run then fences no later incarnation
	// whose restore has succeeded or still can: it fails with ErrOtherSource instead (exclusive.go).
	Replaces uint32
	// Reason is manifest.ReasonRestore if zero.
	Reason manifest.Reason
	// Fence, if not nil, is called when the incarnation l is taken and before
	// anything is read of how far the bucket holds the logs. What else may
	// depend on the old cluster's logs (tables) is taken from it there: a
	// broker that still runs must not move it past what is restored. blob is
	// the cluster's metadata.
	Fence func(ctx context.Context, l manifest.Layout, blob []byte) error
	// Markers, if not nil, returns for each partition the control batches that its log
	// lacks; they are appended to it. It is called when all logs can be read in the new
	// incarnation, and before that is complete: what is restored later has them. lost are parts of
	// committed transactions that may lack records.
	Markers func(ctx context.Context, plan *Plan) (markers map[record.PartitionID][][]byte, lost []manifest.LostPart, err error)
	// At, if not nil, is the past state to restore instead of the newest one.
	At *PointInTime
	// Edit, if not nil, changes the metadata blob before anything goes by it, for example to leave out
	// topics.
	Edit func(blob []byte) ([]byte, error)
	// Extend, if not nil, is called in a restore to a past time, when the logs can be read beyond their
	// ends. It may move these ends up (Partition.EndAt).
	Extend func(ctx context.Context, plan *Plan) error
	// EndAtDamage has a log end before what is damaged of it in a tail object, if nothing
	// else has that. Without it this is an error, since it is for a person to decide: the next
	// restore does not look there again.
	EndAtDamage bool
	// ForgetLosses is a fault that the simulation's checkers must catch: the losses of a restore that
	// died are not reported.
	ForgetLosses bool
	// Progress, if not nil, is called after each tail object or partition of a step, one call at a
	// time.
	Progress func(step string, done, all int)
	// Work is used for this restore only. If it is nil, Run uses the system's temporary directory.
	Work *Workspace
	Now  func() time.Time
	// AtOnce may be nil. Partitions and tail objects are then read one after the other, and the
	// latencies of their requests add up.
	AtOnce parallel.Func
}

const (
	// termGap is kept above every epoch seen: the old leaders may have won
	// terms of which nothing reached the bucket.
	termGap = 64
	// idGap is the same for producer and schema ids.
	idGap = 1 << 20
	// unsavedIDsMax is far more producer ids than a cluster assigns after its last saved metadata.
	unsavedIDsMax = 1 << 41
)

// Plan is what package server applies.
type Plan struct {
	Layout manifest.Layout // of the new incarnation
	Source manifest.Layout // of the one it continues
	// Blob is the controller's state to import.
	Blob []byte
	// Metadata is what the restore went by. Cut is the newest one in the bucket, nil if there is none;
	// no log ends by it.
	Metadata *manifest.Metadata
	Cut      *manifest.Cut
	// NextProducerID and NextSchemaID are safe to hand out from.
	NextProducerID, NextSchemaID int64
	// Partitions are sorted as the topics came, then by number.
	Partitions []Partition
	// Unlisted are partitions with tail data whose topic the metadata does not
	// know: made in the last second, or deleted without its objects.
	Unlisted []record.PartitionID
	// UnlistedNames has the names of their topics, unless an earlier restore has reported them.
	UnlistedNames map[record.TopicID]string
	// Partial says that the restore leaves out a part of the bucket on purpose.
	Partial bool
	// NewestTail is when the newest tail object was made, by its writer's
	// clock, milliseconds since the Unix epoch: what was acked later is lost.
	NewestTail int64
	// Lost are parts of committed transactions that may lack records.
	Lost []manifest.LostPart
	// Aborted are committed transactions that the restore has aborted. Config.Markers adds them.
	Aborted []Aborted
	// JudgedProducerEnd is above all producer ids whose transactions an earlier restore has decided.
	// Config.Markers must abort none of these. It sets EndsProducers if no producer of the source can
	// continue a transaction, so that its own decisions are final, too.
	JudgedProducerEnd int64
	EndsProducers     bool
	// WholeBefore has, by producer id, the newest transaction that was committed when a promote made
	// the source with all records. Config.Markers must abort neither it nor earlier ones. It sets Whole
	// if this is such a promote.
	WholeBefore, Whole map[int64]logio.TxnPosition
	// Settled says that a restore made the source, and that no broker has written to it since.
	Settled bool
	// Late are brokers that had not reached the bucket for long: what they accepted since is lost, and
	// nothing in the bucket names it.
	Late []manifest.LateBroker
}

// TransactionStart names a transaction by its producer and where it begins in a log.
type TransactionStart struct {
	ProducerID  int64
	FirstOffset record.Offset
}

// Partition is how one partition goes on. Its local log starts empty at End;
// everything below is read through Dir by tiering/remote.
type Partition struct {
	Dir      manifest.Dir // in the new incarnation
	LogStart record.Offset
	End      record.Offset
	// Manifest covers everything below End.
	Manifest uint64
	// FloorTerm: the group's first term must be greater.
	FloorTerm record.LeaderEpoch
	Epochs    []logio.EpochStart
	// Snapshot is the producer state before SnapshotAt; the batches from there
	// to End are to be replayed (remote.Partition.Scan). Empty: none, replay
	// from SnapshotAt, which is then the log's start in the bucket.
	Snapshot   []byte
	SnapshotAt record.Offset
	// Began is when transactions began that may be open at End, by their coordinators' clocks,
	// in ms since the Unix epoch.
	Began     map[TransactionStart]int64
	openUntil map[TransactionStart]record.Offset // see extentDecoder
	// Fork is End before the restore has appended markers.
	Fork record.Offset
	// Behind is the end of what tail objects have behind End and a gap, and what is therefore
	// left out; 0: there is none.
	Behind record.Offset
	// Acked is the end of the records that the source is known to have acked, if that is above Fork;
	// otherwise 0. The bucket lacks the records in between.
	Acked record.Offset
	// Copies are the keys of the segments and indexes that were made from tail objects.
	Copies []string
	// TailBytes of TailRecords offsets were in tail objects only.
	TailBytes, TailRecords int64
	// Until is up to when the bucket is known to have all records of the log, by a broker's clock, in
	// ms since the Unix epoch; 0 if that is not known.
	Until     int64
	Compacted CompactionHorizon

	// The rest is set by a restore to a past time only. Missing are the offsets that the log had then
	// and that the bucket no longer has. Later is how many offsets the bucket has after that time.
	Missing []manifest.Span
	Later   int64
	// whole has the later records too, until the log is truncated. shortened says that records were
	// deleted since that time.
	whole     *manifest.Manifest
	shortened bool
	newest    record.Offset // where the later records end
	writers   int
}

// Run makes the plan and takes the new incarnation.
func Run(ctx context.Context, cfg Config) (*Plan, error) {
	if cfg.Reason == 0 {
		cfg.Reason = manifest.ReasonRestore
	}
	if cfg.Work == nil {
		cfg.Work = NewWorkspace("")
		defer cfg.Work.Close()
	}
	source, err := Find(ctx, cfg.Store, cfg.Tenant, cfg.ClusterID, cfg.Topics)
	if err != nil {
		return nil, err
	}
	if err := cfg.checkSource(ctx, source); err != nil {
		return nil, err
	}
	if err := cfg.checkPast(ctx, source); err != nil {
		return nil, err
	}
	parent := source
	if cfg.At != nil {
		parent = cfg.At.Source
	}
	layout, err := cfg.take(ctx, source, parent.Incarnation)
	if err != nil {
		return nil, err
	}
	// Another restore may have become complete meanwhile, and its cluster may have acked records. One
	// that becomes complete from now on is fenced before it starts.
	if err := cfg.checkSource(ctx, source); err != nil {
		return nil, err
	}
	plan := &Plan{Layout: layout, Source: source, Partial: cfg.partial()}
	if plan.Metadata, err = manifest.NewestMetadata(ctx, cfg.Store, source); err != nil {
		return nil, err
	}
	if err := plan.choose(&cfg); err != nil {
		return nil, err
	}
	if cfg.Fence != nil {
		if err := cfg.Fence(ctx, layout, plan.Blob); err != nil {
			return nil, fmt.Errorf("fence what depends on the old cluster: %w", err)
		}
	}
	if plan.Cut, err = manifest.NewestCut(ctx, cfg.Store, plan.Source); err != nil && !errors.Is(err, objstore.ErrNotFound) {
		return nil, err
	}
	return plan.logs(ctx, cfg)
}

// logs restores the logs, and completes the incarnation.
func (plan *Plan) logs(ctx context.Context, cfg Config) (*Plan, error) {
	topics, err := cfg.Topics(plan.Blob)
	if err != nil {
		return nil, fmt.Errorf("read topics of cluster metadata %d: %w", plan.Metadata.Number, err)
	}
	var only []Topic
	if cfg.partial() {
		only = append([]Topic{}, topics...)
	}
	tails := newTails(cfg, plan.Source, only)
	if err := tails.read(ctx); err != nil {
		return nil, err
	}
	plan.NewestTail, plan.Late = tails.newest, tails.late()
	plan.Settled = !tails.ran && plan.Source.Incarnation > 1
	if err := plan.partitions(ctx, cfg, topics, tails); err != nil {
		return nil, err
	}
	if err := plan.forgetUnregistered(cfg); err != nil {
		return nil, err
	}
	if cfg.point() != nil {
		plan.Late = nil
		if err := plan.rewind(ctx, cfg); err != nil {
			return nil, err
		}
	} else if !tails.ran && !cfg.ForgetLosses {
		if err := plan.inherit(ctx, cfg); err != nil {
			return nil, err
		}
	}
	if cfg.Markers != nil {
		if err := plan.end(ctx, cfg); err != nil {
			return nil, fmt.Errorf("end open transactions: %w", err)
		}
	}
	if err := plan.markTopics(ctx, cfg, topics); err != nil {
		return nil, err
	}
	return plan, plan.complete(ctx, cfg, tails)
}

// checkSource fails if Config.Source is set, and is not the newest complete incarnation.
func (cfg *Config) checkSource(ctx context.Context, l manifest.Layout) error {
	if cfg.Source == 0 {
		return nil
	}
	newest, err := newestComplete(ctx, cfg.Store, l)
	if err == nil && newest.Incarnation != cfg.Source {
		err = fmt.Errorf("%w: incarnation %d has replaced %d", ErrOtherSource, newest.Incarnation, cfg.Source)
	}
	return err
}

// end has open transactions end.
func (plan *Plan) end(ctx context.Context, cfg Config) error {
	before, err := plan.readAborted(ctx, cfg)
	if err != nil {
		return err
	}
	plan.JudgedProducerEnd, plan.WholeBefore = before.JudgedProducerEnd, before.Whole
	markers, lost, err := cfg.Markers(ctx, plan)
	if err != nil {
		return err
	}
	plan.lose(lost)
	return cfg.Each(ctx, len(plan.Partitions), func(ctx context.Context, i int) error {
		p := &plan.Partitions[i]
		if list := markers[p.Dir.ID]; len(list) > 0 {
			r := &recovery{cfg: cfg, plan: plan}
			if err := r.end(ctx, p, list); err != nil {
				return fmt.Errorf("%s-%d: %w", p.Dir.Topic, p.Dir.ID.Partition, err)
			}
		}
		return nil
	})
}

// Find returns the newest complete incarnation of a cluster, or of the only
// cluster of the tenant. Where there are several the error says what they are; topics is
// Config.Topics.
func Find(ctx context.Context, store objstore.Store, tenant string, id [16]byte, topics func(blob []byte) ([]Topic, error)) (manifest.Layout, error) {
	l := manifest.Layout{Tenant: tenant, ClusterID: id}
	if id == ([16]byte{}) {
		ids, err := Clusters(ctx, store, tenant)
		switch {
		case err != nil:
			return l, err
		case len(ids) == 0:
			return l, ErrNothing
		case len(ids) > 1:
			var lines strings.Builder
			for _, l.ClusterID = range ids {
				text, err := describe(ctx, store, l, topics)
				if err != nil {
					text = err.Error()
				}
				fmt.Fprintf(&lines, "\n  %s: %s", manifest.ClusterName(l.ClusterID), text)
			}
			return l, fmt.Errorf("bucket holds %d clusters, name one with --replica-of:%s", len(ids), &lines)
		}
		l.ClusterID = ids[0]
	}
	return newestComplete(ctx, store, l)
}

// newestComplete returns the newest incarnation of a cluster that has metadata.
func newestComplete(ctx context.Context, store objstore.Store, l manifest.Layout) (manifest.Layout, error) {
	newest, err := manifest.NewestIncarnation(ctx, store, l)
	if err != nil {
		return l, err
	}
	for n := newest; n > 0; n-- {
		found, err := manifest.Newest(ctx, store, l.At(n).MetadataPrefix(), 0)
		if err != nil {
			return l, err
		}
		if found > 0 {
			return l.At(n), nil
		}
	}
	return l, fmt.Errorf("cluster %s: %w", manifest.ClusterName(l.ClusterID), ErrNothing)
}

// describedTopics is how many topics of a cluster are named where it is told from others.
const describedTopics = 5

// describe tells people which cluster it is: its topics, and when it last wrote.
func describe(ctx context.Context, store objstore.Store, l manifest.Layout, topics func(blob []byte) ([]Topic, error)) (string, error) {
	l, err := newestComplete(ctx, store, l)
	if err != nil {
		return "", err
	}
	m, err := manifest.NewestMetadata(ctx, store, l)
	if err != nil {
		return "", err
	}
	all, err := topics(m.Blob)
	if err != nil {
		return "", err
	}
	written := m.Created
	switch cut, err := manifest.NewestCut(ctx, store, l); {
	case err == nil:
		written = max(written, cut.Created)
	case !errors.Is(err, objstore.ErrNotFound):
		return "", err
	}
	var names []string
	for _, t := range all {
		if manifest.ClassOf(t.Name) == manifest.ClassData {
			names = append(names, t.Name)
		}
	}
	text := fmt.Sprintf("written last %s, topics (%d)", time.UnixMilli(written).UTC().Format(time.RFC3339), len(names))
	if n := len(names); n > describedTopics {
		names = append(names[:describedTopics], "...")
	}
	if len(names) > 0 {
		text += ": " + strings.Join(names, ", ")
	}
	return text, nil
}

// Clusters lists the clusters of a tenant, one request per cluster.
func Clusters(ctx context.Context, store objstore.Store, tenant string) ([][16]byte, error) {
	if tenant == "" {
		tenant = manifest.DefaultTenant
	}
	prefix := tenant + "/"
	var ids [][16]byte
	for after := ""; ; {
		page, err := store.List(ctx, prefix, after, 1)
		if err != nil {
			return nil, fmt.Errorf("list clusters: %w", err)
		}
		if len(page.Objects) == 0 {
			return ids, nil
		}
		name, _, ok := strings.Cut(page.Objects[0].Key[len(prefix):], "/")
		if id, err := manifest.ParseClusterName(name); ok && err == nil {
			ids = append(ids, id)
		}
		// '0' follows '/': the first key after everything of this cluster.
		after = prefix + name + "0"
		if !ok {
			after = page.Objects[0].Key
		}
	}
}

// partitions recovers every partition of every topic.
func (plan *Plan) partitions(ctx context.Context, cfg Config, topics []Topic, tails *tails) error {
	var past map[record.PartitionID]manifest.Span
	var later *successors
	var err error
	if cfg.point() != nil {
		if past, err = plan.wanted(ctx, &cfg); err != nil {
			return err
		}
		if later, err = readSuccessors(ctx, cfg.Store, plan.Source, plan.Layout); err != nil {
			return err
		}
	}
	var all []*recovery
	for _, t := range topics {
		for n := range t.Partitions {
			r := &recovery{cfg: cfg, plan: plan, later: later,
				dir: manifest.Dir{Layout: plan.Source, Topic: t.Name, ID: record.PartitionID{Topic: t.ID, Partition: n}}}
			all = append(all, r)
		}
	}
	// Each call writes only the objects of its partition, and only its own element of the plan.
	plan.Partitions = make([]Partition, len(all))
	traces := make([]tailTrace, len(all))
	count := cfg.Counter("restoring partitions", len(all))
	if err := cfg.EachLog(ctx, len(all), func(i int) string { return all[i].dir.Topic }, func(ctx context.Context, i int) (err error) {
		r := all[i]
		if r.tail, err = tails.take(r.dir.ID); err != nil {
			return err
		}
		defer func() { r.tail = nil }() // the extents of all partitions do not fit into memory
		if past != nil {
			plan.Partitions[i], err = r.past(ctx, past[r.dir.ID])
		} else {
			plan.Partitions[i], err = r.run(ctx)
		}
		if err != nil {
			return fmt.Errorf("restore %s-%d: %w", r.dir.Topic, r.dir.ID.Partition, err)
		}
		traces[i] = r.tail.trace(&plan.Partitions[i])
		count()
		return nil
	}); err != nil {
		return err
	}
	// A client can put any producer id into a batch. Without a limit, one such id would leave the
	// restored cluster no ids to assign.
	plausible := max(plan.NextProducerID, plan.Metadata.NextProducerID) + unsavedIDsMax
	tails.maxProducer = min(tails.maxProducer, plausible)
	for i, r := range all {
		plan.addLate(&plan.Partitions[i], traces[i])
		plan.NextProducerID = max(plan.NextProducerID, min(r.maxProducer, plausible)+1)
	}
	plan.date(tails, traces)
	return plan.findUnlisted(ctx, cfg, tails)
}

// complete fixes the counters and makes the incarnation one that a later
// restore can start from.
func (plan *Plan) complete(ctx context.Context, cfg Config, tails *tails) error {
	plan.NextProducerID = max(plan.NextProducerID, plan.Metadata.NextProducerID, tails.maxProducer+1) + idGap
	plan.NextSchemaID = plan.Metadata.NextSchemaID
	// Once the incarnation is complete, the next restore continues from it.
	if err := plan.storeLosses(ctx, cfg); err != nil {
		return err
	}
	m := manifest.Metadata{
		Header: plan.Layout.Header(), Number: 1, Epoch: 0, Created: cfg.Now().UnixMilli(),
		NextProducerID: plan.NextProducerID, NextSchemaID: plan.NextSchemaID, Blob: plan.Blob,
	}
	if err := manifest.PutNew(ctx, cfg.Store, plan.Layout.Metadata(1), m.AppendTo(nil)); err != nil {
		return fmt.Errorf("complete incarnation %d: %w", plan.Layout.Incarnation, err)
	}
	return nil
}

// HasAll reports whether the restored logs have all records that the source has in the bucket.
func (plan *Plan) HasAll() bool {
	return !plan.Partial && !slices.ContainsFunc(plan.Partitions, func(p Partition) bool { return p.Behind > 0 })
}
