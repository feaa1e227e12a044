package drill

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
	"tidewater/internal/observe/progress"
	"tidewater/recovery/offline"
	"tidewater/tiering/check"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// Options are what the operator chooses.
type Options struct {
	// Dir is where the drill creates its directory.
	Dir string
	// All reads every record. Otherwise Samples places of each partition are read, at least 2.
	All     bool
	Samples int
	Limits  Limits
	// These are the options of the same names in offline.RestoreOptions.
	EndAtDamage, KeepPartial, WithoutPasswords, WithoutHashKeys bool
}

// Rehearsal returns the options of the drill's restore.
func (o *Options) Rehearsal() offline.RestoreOptions {
	return offline.RestoreOptions{Rehearse: true, EndAtDamage: o.EndAtDamage, KeepPartial: o.KeepPartial,
		WithoutPasswords: o.WithoutPasswords, WithoutHashKeys: o.WithoutHashKeys}
}

// Config is what a drill needs.
type Config struct {
	Options
	// Bucket and Build name the bucket and this program in the report.
	Bucket, Build string
	// Audit has the bucket and the cluster.
	Audit check.Config
	// Restore rehearses a restore from store into the empty directory dir.
	Restore func(ctx context.Context, store objstore.Store, dir string) (*offline.RestoreReport, error)
	// Start starts a broker on that directory.
	Start func(ctx context.Context, store objstore.Store, dir string) (Broker, error)
}

// Broker is a running broker on a rehearsed restore.
type Broker struct {
	// Client are the options of a client that may read everything.
	Client []kgo.Opt
	Close  func() error
}

// Run runs one drill. It returns an error only if ctx ends or the drill's directory cannot be
// created. Everything else that goes wrong is a failure in the report.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	dir, remove, err := makeDir(cfg.Dir)
	if err != nil {
		return nil, err
	}
	store := objstore.NewReadOnly(cfg.Audit.Store, cfg.Limits.ReadBytes)
	cfg.Audit.Store = store
	d := &drill{Config: cfg, store: store, dir: filepath.Join(dir, "data"), report: newReport(&cfg, time.Now())}
	limited, w := watch(ctx, cfg.Limits, dir, store)
	err = d.run(limited)
	// A limit explains the error that it has caused.
	if limit := w.stop(); limit != nil {
		err = limit
	} else if errors.Is(err, objstore.ErrDenied) {
		err = fmt.Errorf("%w (check the bucket's name, --bucket-access-key and --bucket-secret-key)", err)
	}
	if err := errors.Join(err, remove()); err != nil {
		d.report.fail(check.Finding{Problem: Incomplete, Detail: err.Error()})
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	usage := store.Usage()
	if usage.Writes > 0 {
		d.report.fail(check.Finding{Problem: Incomplete,
			Detail: fmt.Sprintf("the drill tried %d writes to the bucket, which were refused; please report this as a bug", usage.Writes)})
	}
	d.report.Used = ResourceUsage{ReadBytes: usage.Bytes, Requests: usage.Requests, MemoryBytes: w.memoryBytes, DiskBytes: w.diskBytes}
	d.report.Finished = time.Now().UTC()
	d.report.Passed = d.report.FailureCount == 0
	return d.report, nil
}

// drill is one run.
type drill struct {
	Config
	store  *objstore.ReadOnly
	dir    string          // the data directory
	source manifest.Layout // the live cluster's incarnation
	// mu guards the report and its topics while several verifiers run.
	mu     sync.Mutex
	report *Report
}

func (d *drill) run(ctx context.Context) (err error) {
	if d.source, err = d.Audit.Source(ctx); err != nil {
		return err
	}
	d.report.Cluster, d.report.Incarnation = manifest.ClusterName(d.source.ClusterID), d.source.Incarnation
	// The drill pretends that the cluster is lost now. What the cluster uploads later is no part of the
	// age.
	age, err := restore.Quiet(ctx, d.store, d.source)
	if err != nil {
		return err
	}
	restoreErr := d.restoreAndRead(ctx, age)
	if ctx.Err() != nil {
		return errors.Join(restoreErr, ctx.Err())
	}
	// A sample reads few objects, so check that all others exist. After a failed restore, this names
	// the object at fault.
	summary, err := check.Check(ctx, d.Audit, check.CheckOptions{AtOnce: parallel.AtMost(check.PartitionsAtOnce), Found: func(f check.Finding) error {
		d.report.fail(f)
		return nil
	}})
	d.report.Verified.Objects, d.report.Loss.NotUploaded = summary.Objects, summary.NotUploaded
	if restoreErr != nil {
		return restoreErr
	}
	return err
}

// restoreAndRead restores the cluster, starts it, and verifies it through the Kafka API.
func (d *drill) restoreAndRead(ctx context.Context, age time.Duration) (err error) {
	began := time.Now()
	restored, err := d.Restore(ctx, d.store, d.dir)
	if err != nil {
		return err
	}
	restoreTook := time.Since(began)
	d.report.addRestore(restored, age)
	// The broker deletes the plan once it has started.
	logs, err := d.plannedLogs()
	if err != nil {
		return err
	}
	progress.Report(ctx, progress.Step{What: "starting the restored broker"})
	b, err := d.Start(ctx, d.store, d.dir)
	if err != nil {
		return fmt.Errorf("start the restored broker: %w", err)
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	client, err := kgo.NewClient(b.Client...)
	if err != nil {
		return err
	}
	defer client.Close()
	v := &verifier{drill: d, client: client}
	if err := v.waitForLogs(ctx, logs); err != nil {
		return err
	}
	if err := v.readGroups(ctx); err != nil {
		return err
	}
	d.report.Recovery = &Recovery{Seconds: seconds(time.Since(began)), RestoreSeconds: seconds(restoreTook)}
	return d.verifyAll(ctx, b.Client, logs)
}

// plannedLogs returns the partitions of the restore's plan, topic by topic.
func (d *drill) plannedLogs() ([]*log, error) {
	plan, err := offline.LoadRestorePlan(d.dir)
	if err != nil {
		return nil, err
	}
	if plan == nil {
		return nil, errors.New("the restore left no plan")
	}
	topics, err := d.Audit.Topics(plan.Metadata)
	if err != nil {
		return nil, err
	}
	var logs []*log
	for _, t := range topics.Tiered {
		row := &Topic{Name: t.Name, Partitions: t.Partitions}
		d.report.Topics = append(d.report.Topics, row)
		for n := range t.Partitions {
			l := &log{dir: manifest.Dir{Layout: d.source, Topic: t.Name}, topic: row}
			l.dir.ID.Topic, l.dir.ID.Partition = t.ID, n
			p := plan.Partition(l.dir.ID)
			if p == nil {
				return nil, fmt.Errorf("the restore left out %s", check.PartitionName(l.dir))
			}
			l.start, l.end = p.LogStart, p.Next
			row.Offsets += int64(l.end - l.start)
			logs = append(logs, l)
		}
	}
	return logs, nil
}
