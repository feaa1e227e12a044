package check

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
	"tidewater/internal/observe/progress"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// Problem is what is wrong with an object.
type Problem string

// The problems. Missing and damaged objects can mean lost records. Orphans only cost money.
const (
	Missing  Problem = "missing"
	Damaged  Problem = "damaged"
	Orphaned Problem = "orphaned"
)

// Finding is one problem in the bucket.
type Finding struct {
	Problem Problem `json:"problem"`
	// Key is the object, or a prefix that ends in a slash if the finding is about several objects.
	Key string `json:"key,omitempty"`
	// Partition is TOPIC-NUMBER, or empty for an object of the whole cluster.
	Partition string `json:"partition,omitempty"`
	Detail    string `json:"detail"`
	// Deleted is true for an orphan that Check has deleted.
	Deleted bool `json:"deleted,omitempty"`
}

// FindingOf describes a defect of a partition.
func FindingOf(dir manifest.Dir, d *archive.Defect) Finding {
	f := Finding{Problem: Damaged, Key: d.Key, Partition: PartitionName(dir), Detail: d.Err.Error()}
	if d.Missing {
		f.Problem, f.Detail = Missing, "the newest manifest names it"
	}
	if d.Next > d.Base {
		f.Detail = fmt.Sprintf("offsets %d to %d: %s", d.Base, d.Next-1, f.Detail)
	}
	return f
}

// PartitionName returns TOPIC-NUMBER.
func PartitionName(dir manifest.Dir) string { return fmt.Sprintf("%s-%d", dir.Topic, dir.ID.Partition) }

// CheckOptions say how thoroughly Check works, and where its findings go.
type CheckOptions struct {
	// ReadAll and OrphanGrace: see archive.CheckConfig.
	ReadAll     bool
	OrphanGrace time.Duration
	// SkipRetiredTails leaves out the tail objects that manifests cover. A bucket that refuses deletes
	// keeps all of them.
	SkipRetiredTails bool
	// DeleteFrom is the bucket with the right to delete. If it is set, Check deletes the orphans that
	// archive.CheckReport.DeleteOrphan accepts, in partitions without other findings.
	DeleteFrom objstore.Store
	// AtOnce reads several tail objects or partitions at a time. It may be nil.
	AtOnce parallel.Func
	// Found is called for each finding. An error ends the check.
	Found func(Finding) error
}

// Summary is the result of Check.
type Summary struct {
	Cluster     string `json:"cluster"`
	Incarnation uint32 `json:"incarnation"`
	Partitions  int    `json:"partitions"`
	// Objects were checked. Missing and Damaged count findings, and Orphaned counts objects.
	Objects       int64 `json:"objects"`
	Missing       int64 `json:"missing"`
	Damaged       int64 `json:"damaged"`
	Orphaned      int64 `json:"orphaned"`
	OrphanedBytes int64 `json:"orphaned_bytes"`
	// Deleted is how many of the orphans were deleted.
	Deleted int64 `json:"deleted"`
	// NotUploaded is how many records the brokers had acked, by their tail objects, beyond what they
	// had uploaded.
	NotUploaded int64 `json:"not_uploaded"`
}

// ErrRestored means that a restore completed during the check. The restored cluster may delete
// objects that the checked incarnation names.
var ErrRestored = errors.New("the cluster was restored during the check: run the command again")

// checker is one run of Check.
type checker struct {
	Config
	CheckOptions
	layout  manifest.Layout
	began   time.Time                       // by the store's clock
	tails   map[record.PartitionID]*tailLog // looked up by key only
	summary Summary
}

// Check examines the logs of the newest complete incarnation, and the objects of earlier ones that
// they use. It does not examine tables. An error means that the check is incomplete; findings are
// no errors.
func Check(ctx context.Context, cfg Config, opts CheckOptions) (Summary, error) {
	c := &checker{Config: cfg, CheckOptions: opts, tails: map[record.PartitionID]*tailLog{}}
	err := c.run(ctx)
	return c.summary, err
}

func (c *checker) run(ctx context.Context) (err error) {
	if c.began, err = c.Store.Now(ctx); err != nil {
		return err
	}
	if c.layout, err = c.Source(ctx); err != nil {
		return err
	}
	c.ClusterID = c.layout.ClusterID
	c.summary.Cluster, c.summary.Incarnation = manifest.ClusterName(c.ClusterID), c.layout.Incarnation
	topics, _, err := c.topics(ctx, c.layout)
	if errors.Is(err, manifest.ErrCorrupt) {
		return c.report(ctx, Finding{Problem: Damaged, Key: c.layout.MetadataPrefix(),
			Detail: err.Error() + "; the topics are not known, so nothing else was checked"})
	}
	if err != nil {
		return err
	}
	// The cut comes before the tail objects, and those before the manifests: see the package comment.
	promised, err := c.promised(ctx)
	if err != nil {
		return err
	}
	progress.Report(ctx, progress.Step{What: "checking tail objects"})
	if err := c.checkTails(ctx); err != nil {
		return err
	}
	if err := c.checkPartitions(ctx, topics, promised); err != nil {
		return err
	}
	if c.OrphanGrace == 0 {
		return nil
	}
	progress.Report(ctx, progress.Step{What: "looking for orphans"})
	return c.checkFolders(ctx, topics)
}

// promised returns how far the bucket holds each partition according to the newest cut.
func (c *checker) promised(ctx context.Context) (map[record.PartitionID]record.Offset, error) {
	cut, err := manifest.NewestCut(ctx, c.Store, c.layout)
	switch {
	case errors.Is(err, objstore.ErrNotFound):
		return nil, nil // no broker of this incarnation has run yet
	case errors.Is(err, manifest.ErrCorrupt):
		return nil, c.report(ctx, Finding{Problem: Damaged, Key: c.layout.CutPrefix(), Detail: err.Error()})
	case err != nil:
		return nil, err
	}
	ends := make(map[record.PartitionID]record.Offset, len(cut.Ends))
	for _, e := range cut.Ends {
		ends[e.Partition] = e.End
	}
	return ends, nil
}

// PartitionsAtOnce bounds the partitions that CheckOptions.AtOnce gets at a time.
const PartitionsAtOnce = 16

// inGroups calls read for the numbers from 0 to n, exclusive, up to size at a time. It passes the
// results to use in order, in the caller's goroutine.
func inGroups[T any](ctx context.Context, atOnce parallel.Func, n, size int,
	read func(context.Context, int) (T, error), use func(int, T, error) error,
) error {
	if atOnce == nil {
		size = 1
	}
	for first := 0; first < n; first += size {
		results, errs := make([]T, min(size, n-first)), make([]error, size)
		if err := atOnce.Run(ctx, len(results), func(ctx context.Context, i int) error {
			results[i], errs[i] = read(ctx, first+i)
			return nil
		}); err != nil {
			return err
		}
		for i := range results {
			if err := use(first+i, results[i], errs[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkPartitions checks the objects of all partitions.
func (c *checker) checkPartitions(ctx context.Context, topics Topics, promised map[record.PartitionID]record.Offset) error {
	var dirs []manifest.Dir
	for _, t := range topics.Tiered {
		for n := range t.Partitions {
			dirs = append(dirs, manifest.Dir{Layout: c.layout, Topic: t.Name, ID: record.PartitionID{Topic: t.ID, Partition: n}})
		}
	}
	step := progress.Step{What: "checking partitions", Total: int64(len(dirs))}
	progress.Report(ctx, step)
	// A partition counts when it was read, so that a slow one does not hide the progress of its group.
	var counting sync.Mutex
	count := func() {
		counting.Lock()
		defer counting.Unlock()
		step.Done++
		progress.Report(ctx, step)
	}
	return inGroups(ctx, c.AtOnce, len(dirs), PartitionsAtOnce, func(ctx context.Context, i int) (archive.CheckReport, error) {
		defer count()
		return archive.Check(ctx, c.Store, dirs[i], archive.CheckConfig{ReadAll: c.ReadAll, OrphanGrace: c.OrphanGrace})
	}, func(i int, rep archive.CheckReport, err error) error {
		if err == nil {
			err = c.reportPartition(ctx, dirs[i], rep, promised[dirs[i].ID])
		}
		if err != nil {
			return fmt.Errorf("check %s: %w", PartitionName(dirs[i]), err)
		}
		return nil
	})
}

// reportPartition reports the findings in a partition, and checks that its objects reach the end
// that the cut promised. That finds lost manifests and tail objects, which no other object names.
func (c *checker) reportPartition(ctx context.Context, dir manifest.Dir, rep archive.CheckReport, promised record.Offset) (err error) {
	c.summary.Partitions++
	c.summary.Objects += int64(rep.Objects)
	for i := range rep.Defects {
		if err := c.report(ctx, FindingOf(dir, &rep.Defects[i])); err != nil {
			return err
		}
	}
	end := rep.End
	if t := c.tails[dir.ID]; t != nil {
		end = t.extend(end)
		c.summary.NotUploaded += int64(max(t.acked-max(end, promised), 0))
	}
	// Without a sound manifest the end is not known. With a lost one, what looks like an orphan may be
	// the only copy of its records.
	if end < promised && (rep.End > 0 || len(rep.Defects) == 0) {
		if stays, err := c.stays(ctx, dir); err != nil || !stays {
			return err
		}
		return c.report(ctx, Finding{Problem: Missing, Key: dir.ManifestPrefix(), Partition: PartitionName(dir),
			Detail: fmt.Sprintf("the bucket once had the offsets up to %d, but manifest and tail objects reach only offset %d: one of them is lost",
				promised, end)})
	}
	for _, o := range rep.Orphans {
		f := Finding{Problem: Orphaned, Key: o.Key, Partition: PartitionName(dir), Detail: fmt.Sprintf("no manifest names it; %d bytes", o.Size)}
		if c.DeleteFrom != nil {
			if f.Deleted, err = rep.DeleteOrphan(ctx, c.DeleteFrom, dir, o); errors.Is(err, objstore.ErrDeleteRefused) {
				f.Detail += "; not deleted: the store refuses deletes"
			} else if err != nil {
				return err
			}
		}
		if err := c.reportOrphans(f, 1, o.Size); err != nil {
			return err
		}
	}
	return nil
}

// stays reports whether a partition's topic is still tiered and not deleted.
func (c *checker) stays(ctx context.Context, dir manifest.Dir) (bool, error) {
	if deleted, err := archive.MarkedDeleted(ctx, c.Store, c.layout, dir.Topic, dir.ID.Topic); err != nil || deleted {
		return false, err
	}
	topics, _, err := c.topics(ctx, c.layout)
	return slices.ContainsFunc(topics.Tiered, func(t restore.Topic) bool { return t.ID == dir.ID.Topic }), err
}

// checkFolders finds the folders of topics that the cluster neither has nor is deleting. It makes
// one request for each other folder.
func (c *checker) checkFolders(ctx context.Context, topics Topics) error {
	known := map[record.TopicID]bool{}
	for _, t := range topics.Tiered {
		known[t.ID] = true
	}
	for _, id := range topics.Deleting {
		known[id] = true
	}
	// A higher incarnation belongs to a restore that may still run.
	for n := uint32(1); n <= c.layout.Incarnation; n++ {
		prefix := c.layout.At(n).Prefix()
		for after := ""; ; {
			page, err := c.Store.List(ctx, prefix, after, 1)
			if err != nil {
				return fmt.Errorf("list %s: %w", prefix, err)
			}
			if len(page.Objects) == 0 {
				break
			}
			after = page.Objects[0].Key
			folder, _, isFolder := strings.Cut(after[len(prefix):], "/")
			if !isFolder {
				continue
			}
			after = prefix + folder + "0" // '0' follows '/'
			if name, id, ok := parseTopicFolder(folder); ok && !known[id] {
				if err := c.checkFolder(ctx, prefix+folder+"/", name, id); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// checkFolder reports the objects of a topic that the metadata lacked.
func (c *checker) checkFolder(ctx context.Context, prefix, name string, id record.TopicID) error {
	// The cluster deletes the objects before their mark, so the mark is read before the list.
	if deleted, err := archive.MarkedDeleted(ctx, c.Store, c.layout, name, id); err != nil || deleted {
		return err
	}
	// The objects of an unmounted topic belong to the cluster that mounts it.
	if unmounted, err := c.exists(ctx, c.layout.Offer(name, id)); err != nil || unmounted {
		return err
	}
	var objects, bytes int64
	young := false
	err := each(ctx, c.Store, prefix, func(o objstore.Info) error {
		objects, bytes = objects+1, bytes+o.Size
		young = young || c.began.Sub(o.LastModified) < c.OrphanGrace
		return nil
	})
	// A topic with young objects may be newer than the metadata.
	if err != nil || objects == 0 || young {
		return err
	}
	return c.reportOrphans(Finding{Problem: Orphaned, Key: prefix,
		Detail: fmt.Sprintf("the cluster has no tiered topic with this id, but the objects may be kept on purpose (tidewater.remote.delete=false); "+
			"%d objects, %d bytes", objects, bytes)}, objects, bytes)
}

func (c *checker) reportOrphans(f Finding, objects, bytes int64) error {
	c.summary.Orphaned += objects
	c.summary.OrphanedBytes += bytes
	if f.Deleted {
		c.summary.Deleted += objects
	}
	return c.Found(f)
}

// report passes on a missing or damaged object, if the checked incarnation is still the newest.
func (c *checker) report(ctx context.Context, f Finding) error {
	if l, err := c.Source(ctx); err != nil {
		return err
	} else if l.Incarnation != c.layout.Incarnation {
		return ErrRestored
	}
	if f.Problem == Missing {
		c.summary.Missing++
	} else {
		c.summary.Damaged++
	}
	return c.Found(f)
}

func (c *checker) exists(ctx context.Context, key string) (bool, error) {
	_, err := c.Store.Head(ctx, key)
	if errors.Is(err, objstore.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}
