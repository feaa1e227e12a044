package offline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
	"tidewater/internal/observe/progress"
	"tidewater/internal/record"
	"tidewater/recovery/restored"
	"tidewater/security/keyring"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
	"tidewater/tiering/restore"
)

// requestsAtOnce is how many partitions or tail objects a restore works on at the same time. A
// partition needs about eight requests in a row, and the S3 client keeps this many connections.
const requestsAtOnce = 64

// RestoreReport says what a restore brought back.
type RestoreReport struct {
	ClusterID   string
	Incarnation uint32 // the new one
	Source      uint32 // the one that was continued
	// The totals count the topics of users, not those of groups, transactions and schemas.
	Topics      int
	Partitions  int
	Records     int64 // offsets from the logs' starts to their ends
	TailRecords int64 // of them, in tail objects only
	TailBytes   int64
	// NewestTail is when the source last wrote to the bucket, by its clock;
	// what it acked later is lost. Zero if it never wrote a tail object.
	NewestTail time.Time
	// Unlisted are partitions with data whose topic the metadata lacks.
	Unlisted []string
	// Empty are the topics whose records were not in the bucket.
	Empty []string
	// NewPasswords are users whose passwords are not in the bucket, or cannot be decrypted.
	NewPasswords []string
	// LeftOut are partitions that end at a gap in the bucket.
	LeftOut []OmittedRange
	// NotUploaded are records that the old cluster had acked, and that the bucket lacks.
	NotUploaded []MissingRecords `json:",omitempty"`
	// Damaged are topics that are set aside.
	Damaged []DamagedTopic `json:",omitempty"`
	// Inherited are the cluster-wide properties that keep the defaults of the old cluster's brokers.
	Inherited map[string]string `json:",omitempty"`
	// Aborted are committed transactions that the restore has aborted, so that none is there in part.
	Aborted []restore.Aborted
	// Cut are parts of transactions that stay committed, and of which the newest records may be lost.
	Cut []CutTransaction
	// HeldTransforms has the cause for each transform that stays stopped, by name.
	HeldTransforms map[string]string `json:",omitempty"`
	// Late are brokers that had not reached the bucket for long. What they accepted since is lost.
	Late []LateBroker
	// Forgotten is up to when committed transactions may lack records that Cut does not name; zero for
	// none.
	Forgotten time.Time

	// Logs are the partitions that the totals count.
	Logs []LogReport
	// At is the time of the restore point, zero unless Scope.At is set. Missing is what the logs had
	// then and lack now. SetAside are the new names of tables that have later rows.
	At       time.Time
	Missing  []MissingRecords
	SetAside []string
	// Omitted are topics that the old cluster had last, and that the restored one does not have.
	// Replaced are further ones, whose names belong to earlier topics again.
	Omitted  []string
	Replaced []string `json:",omitempty"`
	// OlderPolicies are topics whose policy has changed since the restore point.
	OlderPolicies []string `json:",omitempty"`
	// Renamed has "A to B" for each table that was renamed for such an earlier topic.
	Renamed []string `json:",omitempty"`
	// TableFaults has "TABLE: cause" for each table that may still have later or aborted rows.
	TableFaults []string `json:",omitempty"`
	// Unmounted are topics that the cluster had at that time, and has unmounted since.
	Unmounted []string
	// CopyBack are further ones, which the cluster has mounted again. The restored cluster copies
	// them.
	CopyBack []string `json:",omitempty"`
}

// LateBroker is a broker that had not reached the bucket for long before the loss.
type LateBroker struct {
	Node  int32
	Wrote time.Time // when it last did
	// Partitions are those that it led last, as far as the bucket shows that.
	Partitions []string
}

// OmittedRange says that the bucket has records of a partition from behind End up to Behind, and
// not those that begin at End.
type OmittedRange struct {
	Topic       string
	Partition   int32
	End, Behind record.Offset
}

// CutTransaction is what a committed transaction wrote to one partition, whose log
// ended in the bucket before the transaction did. It has the records from First up to
// Missing; whatever it wrote there after them is lost.
type CutTransaction struct {
	Topic          string
	Partition      int32
	ProducerID     int64
	First, Missing record.Offset
}

// RestoreOptions are what the operator chooses for one restore.
type RestoreOptions struct {
	// Scope says which time and topics, and whether the restore only plans.
	Scope Scope
	// EndAtDamage ends a log before records that are damaged in the bucket, instead of failing.
	EndAtDamage bool
	// KeepPartial keeps the commits of transactions that may lack records.
	KeepPartial bool
	// TakeOver restores although the old cluster wrote to the bucket a moment ago.
	TakeOver bool
	// Replaces is the incarnation that the restore may fence. If it is 0, that is the newest one.
	Replaces uint32
	// WithoutPasswords goes on if the keys cannot decrypt the users' passwords.
	WithoutPasswords bool
	// WithoutHashKeys goes on if topics will refuse records: the key for their hashes is missing.
	WithoutHashKeys bool
	// Rehearse writes nothing to the bucket. What a restore would write there goes to
	// datadir.RehearsalDir, and a broker on the directory only serves reads.
	Rehearse bool
}

// RestoreConfig says what to restore, from where, and into which data directory.
type RestoreConfig struct {
	RestoreOptions
	Dirs   datadir.Config
	Store  objstore.Store // the bucket
	Bucket string         // its address, for errors
	// ClusterID is the cluster to restore; zero is the only one in the bucket.
	ClusterID [16]byte
	// Keys decrypt the users' passwords; nil if there are none. It may be called more than once.
	Keys func() *keyring.Ring
	// HashKeys returns the ids of the keys with which the broker can hash.
	HashKeys func() ([]string, error)
	// Topics reads from cluster metadata which topics have their records in the bucket.
	Topics func(metadata []byte) ([]restore.Topic, error)
	// Discarded and Deleted are those of restore.Config.
	Discarded func(metadata []byte) ([]restore.Topic, error)
	Deleted   func(metadata []byte) ([]record.TopicID, error)
	// Defaults are those of the broker that will start on the directory (cluster.Broker.Defaults).
	Defaults map[string]string
	// FenceTables stops the old cluster from committing to its tables.
	FenceTables func(ctx context.Context, store objstore.Store, l manifest.Layout, metadata []byte) error
	// Tables returns the tables of the restored topics.
	Tables func(store objstore.Store, plan *restore.Plan) (Tables, error)
	// CacheBytes bounds the disk cache of chunks that the restore reads.
	CacheBytes int64
	// Report gets the report before the data directory is complete; nil is allowed. A restore that is
	// killed before that can be repeated, and reports the same. Once the directory is complete, nobody
	// can ask again what the bucket lacked.
	Report func(*RestoreReport) error
	// Authorization says that the broker will enforce ACLs. Only a promote checks it.
	Authorization bool

	// promoted is the incarnation that a promote continues; 0 for a restore.
	promoted uint32
	// keepOpen lets open transactions continue (restored.Config.KeepOpen).
	keepOpen bool
}

// progressEvery is the time between two log lines about the progress of a restore.
const progressEvery = 10 * time.Second

// Restore makes an empty data directory continue a cluster that the bucket holds. It copies no
// segment. The restored cluster has a new incarnation, which fences the old cluster for good.
// Therefore Restore fails if the old cluster may still run, unless the caller knows better
// (TakeOver), and a rehearsal leaves the bucket as it is.
func Restore(ctx context.Context, cfg RestoreConfig) (*RestoreReport, error) {
	if cfg.Scope.DryRun {
		return dryRun(ctx, cfg)
	}
	if cfg.Scope.Partial() && !cfg.Scope.Confirmed && !cfg.Rehearse {
		return nil, ErrUnconfirmed
	}
	if err := datadir.CheckLevels(cfg.Dirs.All()...); err != nil {
		return nil, err
	}
	dir := cfg.Dirs.First
	local, err := disk.NewOS(dir, slog.Default())
	if err != nil {
		return nil, fmt.Errorf("open data directory %s: %w", dir, err)
	}
	// A broker that has only waited for its seeds leaves an identity without a cluster.
	id, hasID, err := datadir.LoadIdentity(dir)
	if err != nil || hasID && id.Known() {
		return nil, errors.Join(err, fmt.Errorf("data directory %s already belongs to a cluster: a restore needs an empty directory", dir))
	}
	locked, err := datadir.Lock(cfg.Dirs) // it fails if a further directory is not empty
	if err != nil {
		return nil, err
	}
	defer locked.Unlock()
	if err := onlyRestored(dir); err != nil {
		return nil, err
	}
	// By the directory's id, a repeated restore recognizes an incarnation as its own.
	if !hasID && cfg.Replaces != 0 {
		if err := (datadir.Identity{NodeID: cfg.Dirs.Node, Disk: locked.Identity.Disk}).Save(dir); err != nil {
			return nil, err
		}
	}
	r := restorer{cfg: cfg, fs: local, disk: locked.Identity.Disk, store: cfg.Store}
	// An interrupted rehearsal may have left objects. They must not look like the bucket's.
	if err := os.RemoveAll(filepath.Join(dir, datadir.RehearsalDir)); err != nil {
		return nil, fmt.Errorf("empty the data directory: %w", err)
	}
	if cfg.Rehearse {
		if r.overlay, err = objstore.NewOverlay(r.store, filepath.Join(dir, datadir.RehearsalDir)); err != nil {
			return nil, err
		}
		r.store = r.overlay
	}
	found, err := r.find(ctx)
	if err != nil {
		return nil, fmt.Errorf("restore from %s: %w", cfg.Bucket, err)
	}
	if err := r.rewindTables(ctx, found.Plan); err != nil {
		return nil, fmt.Errorf("restore from %s: %w", cfg.Bucket, err)
	}
	return r.save(ctx, found)
}

// onlyRestored fails if the directory has files that an interrupted restore cannot have left. It is
// probably the wrong directory then, and a restore cannot be undone: it fences the old cluster.
func onlyRestored(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("read data directory: %w", err)
	}
	for _, e := range entries {
		if e.IsDir() && strings.HasPrefix(e.Name(), "failback-") {
			continue // no broker uses these files
		}
		name, _, _ := strings.Cut(e.Name(), ".new-") // a file that datadir.WriteFile was writing
		if !slices.Contains([]string{disk.LockFile, datadir.CacheDir, datadir.KeysDir, datadir.CopyingDir, datadir.RehearsalDir, datadir.BehindFile,
			disk.ReserveFile, datadir.CheckedFile, datadir.WritersFile, datadir.FoldersFile, datadir.TransformsDir, RestoreFile,
			datadir.IdentityFile, "lost+found"}, name) {
			return fmt.Errorf("data directory %s is not empty (it contains %s): a restore needs an empty directory", dir, e.Name())
		}
	}
	return nil
}

// restorer is one restore under way.
type restorer struct {
	cfg   RestoreConfig
	fs    disk.FS
	disk  datadir.DiskID // names the new directory
	store objstore.Store
	empty []string // see RestoreReport.Empty
	// replaces is restore.Config.Replaces.
	replaces uint32
	// locked are RestoreReport.NewPasswords.
	locked []string
	// overlay is the store of a rehearsal, else nil.
	overlay *objstore.Overlay
	// These go into the RestoreReport.
	at                           time.Time
	setAside, omitted, unmounted []string
	replaced, renamed            []string
	olderPolicies                []string
	copyBack, tableFaults        []string
	damaged                      []DamagedTopic
}

// find reads the bucket and takes the new incarnation.
func (r *restorer) find(ctx context.Context) (*restored.Cluster, error) {
	source, err := r.source(ctx)
	if err != nil {
		return nil, err
	}
	cache, err := remote.OpenCache(remote.CacheConfig{FS: r.fs, Dir: datadir.CacheDir, BytesMax: r.cfg.CacheBytes})
	if err != nil {
		return nil, fmt.Errorf("open chunk cache: %w", err)
	}
	c := restore.Config{
		Store: r.store, ClusterID: source.ClusterID, Topics: r.cfg.Topics, Discarded: r.cfg.Discarded, Deleted: r.cfg.Deleted,
		Brokers: registeredBrokers, Writer: fmt.Sprintf("%s%016x", r.writerPrefix(), rand.Uint64()),
		Fence: func(ctx context.Context, l manifest.Layout, metadata []byte) error {
			return r.cfg.FenceTables(ctx, r.store, l, metadata)
		},
		EndAtDamage: r.cfg.EndAtDamage, Now: time.Now, AtOnce: parallel.AtMost(requestsAtOnce),
		// Another restore may have become complete since the checks in source.
		Source: source.Incarnation, Replaces: r.replaces,
	}
	if r.cfg.promoted != 0 {
		c.Source, c.Reason = r.cfg.promoted, manifest.ReasonPromote
	}
	if err := r.scope(ctx, source, &c); err != nil {
		return nil, err
	}
	last := time.Now()
	c.Progress = func(step string, done, all int) {
		bar := progress.Report(ctx, progress.Step{What: step, Done: int64(done), Total: int64(all)})
		if !bar && time.Since(last) >= progressEvery {
			last = time.Now()
			slog.Info("restore in progress", "step", step, "done", done, "all", all)
		}
	}
	// An interrupted restore may have left a large scratch file.
	scratch := filepath.Join(r.cfg.Dirs.First, datadir.CopyingDir)
	if err := os.RemoveAll(scratch); err != nil {
		return nil, fmt.Errorf("empty the data directory: %w", err)
	}
	// Each attempt takes an incarnation, and finds all topics that are damaged for one of its steps.
	for attempt := 1; ; attempt++ {
		found, err := restored.Run(ctx, restored.Config{Restore: r.withoutDamaged(c), Cache: cache, ScratchDir: scratch,
			KeepOpen:    r.cfg.keepOpen && len(r.damaged) == 0,
			KeepPartial: r.cfg.KeepPartial, Metadata: r.metadata})
		if attempt == attemptsMax || !r.setAsideDamaged(err) {
			return found, err
		}
	}
}

// attemptsMax is one more than the steps of a restore that read the objects of each topic.
const attemptsMax = 4

// metadata is restored.Config.Metadata.
func (r *restorer) metadata(blob []byte) (restored.Metadata, error) {
	v, err := cluster.DecodeView(blob)
	if err != nil {
		return restored.Metadata{}, err
	}
	return restored.Metadata{Has: func(topic string, number int32) bool {
		t := v.TopicByName(topic)
		// What a restore leaves in the bucket is not lost.
		return t != nil && int(number) < len(t.Partitions) || r.cfg.Scope.Partial() || slices.Contains(damagedNames(r.damaged), topic)
	}, NotCopied: func(topic string) bool {
		t := v.TopicByName(topic)
		return t != nil && t.OwnSettings().CopyDisabled
	}, HasTable: func(topic string) bool {
		t := v.TopicByName(topic)
		return t != nil && t.OwnSettings().Iceberg.On()
	}, Created: func(topic string) int64 {
		if t := v.TopicByName(topic); t != nil {
			return t.CreatedMs
		}
		return 0
	}}, nil
}

// save writes the plan, reports, and writes the identity. Without an identity the next start
// ignores the plan.
func (r *restorer) save(ctx context.Context, found *restored.Cluster) (*RestoreReport, error) {
	metadata, err := r.openSecrets(found.Plan.Blob)
	if err != nil {
		return nil, err
	}
	metadata, held, err := holdTransforms(metadata, found)
	if err != nil {
		return nil, err
	}
	plan := RestorePlan{Metadata: metadata, NextProducerID: found.Plan.NextProducerID, KeptOpen: r.cfg.keepOpen && len(r.damaged) == 0}
	if len(r.copyBack) > 0 {
		plan.CopyBack, plan.At = r.copyBack, r.cfg.Scope.At
	}
	if err := floors(ctx, r.store, found.Plan.Layout, &plan); err != nil {
		return nil, err
	}
	report, err := r.report(found)
	if err != nil {
		return nil, err
	}
	report.HeldTransforms = held
	for _, p := range found.Plan.Partitions {
		plan.Partitions = append(plan.Partitions, RestoredPartition{p.Dir.ID, *found.Partitions[p.Dir.ID]})
	}
	if err := plan.Save(r.cfg.Dirs.First); err != nil {
		return nil, err
	}
	// A restore that names no incarnation may have fenced this one. If it takes its root after this
	// check, it finds this incarnation complete, and fails. So at most one of the two succeeds.
	l := found.Plan.Layout
	if err := manifest.CheckRoot(ctx, r.store, l); errors.Is(err, manifest.ErrFenced) {
		return nil, fmt.Errorf("%w: %w", restore.ErrOtherSource, err)
	} else if err != nil {
		return nil, err
	}
	id := datadir.Identity{ClusterID: l.ClusterID, Cluster: cluster.FormatID(l.ClusterID),
		Incarnation: uint64(l.Incarnation), NodeID: r.cfg.Dirs.Node, Disk: r.disk, InBucket: true, Rehearsal: r.cfg.Rehearse}
	if r.overlay != nil {
		if err := r.overlay.Seal(); err != nil {
			return nil, err
		}
	}
	if r.cfg.Report != nil {
		if err := r.cfg.Report(report); err != nil {
			return nil, err
		}
	}
	return report, id.Save(r.cfg.Dirs.First)
}

func (r *restorer) report(c *restored.Cluster) (*RestoreReport, error) {
	found := c.Plan
	v, err := cluster.DecodeView(found.Blob)
	if err != nil {
		return nil, fmt.Errorf("read cluster metadata: %w", err)
	}
	out := &RestoreReport{ClusterID: cluster.FormatID(found.Layout.ClusterID), Incarnation: found.Layout.Incarnation,
		Source: found.Source.Incarnation, Empty: r.empty, NewPasswords: r.locked}
	out.At, out.SetAside, out.Omitted, out.Unmounted = r.at, r.setAside, r.omitted, r.unmounted
	out.Replaced, out.Renamed, out.TableFaults, out.OlderPolicies = r.replaced, r.renamed, r.tableFaults, r.olderPolicies
	out.CopyBack = r.copyBack
	out.Aborted, out.Damaged, out.Inherited = found.Aborted, r.damaged, v.Inherited(r.cfg.Defaults)
	for _, p := range found.Partitions {
		out.addLog(&p)
		if p.Behind > 0 {
			out.LeftOut = append(out.LeftOut, OmittedRange{p.Dir.Topic, p.Dir.ID.Partition, p.End, p.Behind})
		}
		if from := max(p.Fork, p.Behind); p.Acked > from {
			out.NotUploaded = append(out.NotUploaded, MissingRecords{p.Dir.Topic, p.Dir.ID.Partition, manifest.Span{Start: from, End: p.Acked}})
		}
	}
	if found.NewestTail > 0 {
		out.NewestTail = time.UnixMilli(found.NewestTail)
	}
	for _, id := range found.Unlisted {
		out.Unlisted = append(out.Unlisted, fmt.Sprintf("%s-%d", cmp.Or(found.UnlistedNames[id.Topic], id.Topic.String()), id.Partition))
	}
	if c.Forgotten > 0 {
		out.Forgotten = time.UnixMilli(c.Forgotten)
	}
	for _, x := range found.Late {
		b := LateBroker{Node: x.Node, Wrote: time.UnixMilli(x.Wrote)}
		for _, p := range x.Partitions {
			b.Partitions = append(b.Partitions, fmt.Sprintf("%s-%d", p.Topic, p.Partition))
		}
		out.Late = append(out.Late, b)
	}
	for _, x := range found.Lost {
		out.Cut = append(out.Cut, CutTransaction{Topic: x.Topic, Partition: x.Partition, ProducerID: x.ProducerID, First: x.First, Missing: x.Missing})
	}
	return out, nil
}
