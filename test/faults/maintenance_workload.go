package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/internal/loop"
)

const (
	// A rewrite replaces 2 to rewriteFilesMax files, on average every rewriteEvery. That is under
	// half of the files that the brokers add, so they still collect enough for their own merges.
	rewriteEvery    = 15 * time.Second
	rewriteFilesMax = 3
	// rewriteBytesMax is the size of the largest file that is rewritten. It bounds memory and CPU.
	rewriteBytesMax = 16 << 20
	// A rewrite has rewriteAttemptsMax attempts, which may take rewriteTimeout together.
	rewriteAttemptsMax = 5
	rewriteTimeout     = 30 * time.Second
	// headStartMax bounds how long a rewrite waits with its commit after it started an optimization.
	// It is about the duration of a merge, so that each side wins some of the races.
	headStartMax = 200 * time.Millisecond
	// A run of longRun or more must commit rewritesMin rewrites and one merge on each table.
	// Otherwise it says nothing about them. Shorter runs have no minimum.
	longRun     = 20 * time.Minute
	rewritesMin = 5
	// maintenanceMark is the property of a snapshot's summary that marks an outside rewrite.
	maintenanceMark = "harness.outside"
	// adminToken opens the brokers' admin API, which is only reachable in the harness's namespaces.
	adminToken = "admin-token-of-the-tidewater-harness"
)

var (
	errFewFiles = errors.New("the table has too few small files")
	errReplaced = errors.New("a broker has replaced the files")
)

// maintenanceWorkload is the workload of an engine that maintains the tables of other workloads. It
// changes no rows, so their comparison of log and table is its check.
type maintenanceWorkload struct {
	*clients
	cluster   *cluster
	length    time.Duration // of the faults
	rewriters []*rewriter
}

// rewriter rewrites data files of one table. It is not safe for concurrent use.
type rewriter struct {
	name string // of the table
	// open returns a client for one rewrite, which can access files until ctx ends.
	open   func(ctx context.Context) *restTable
	random *rand.Rand
	// beforeCommit runs when a rewrite is ready for its first commit.
	beforeCommit func(context.Context)

	written map[string]bool // paths of the data files that the rewriter wrote
	// merges and rewrites are the ids of the brokers' snapshots, and the rewriter's, that replaced
	// files. They come from the table, so they include commits whose response was lost.
	merges, rewrites map[int64]bool
	// Attempts that lost against a commit or against a merge of their files, and other failures.
	conflicts, replaced, failed int
	// postdated counts the commits that needed a timestamp in the future; see restTable.load.
	postdated     int
	optimizations int  // that a broker accepted
	optimized     bool // whether the operator acted before the last rewrite
}

func newRewriter(name string, open func(context.Context) *restTable, random *rand.Rand) *rewriter {
	return &rewriter{name: name, open: open, random: random, beforeCommit: func(context.Context) {},
		written: map[string]bool{}, merges: map[int64]bool{}, rewrites: map[int64]bool{}}
}

// create creates no topics, only the clients.
func (w *maintenanceWorkload) create(context.Context, int16) error {
	store, err := openStore(at(storeHost, storePort))
	if err != nil {
		return err
	}
	for i, topic := range []string{queueTopic, listsTopic} {
		random := rand.New(rand.NewPCG(w.seed, uint64(300+i)))
		r := newRewriter(topic, func(ctx context.Context) *restTable {
			return openTable(ctx, w.anyBroker(random, catalogPort), topic, store)
		}, random)
		// An optimization leaves no small files. The queue's table gets none, so that the brokers
		// also start merges by themselves.
		if topic == listsTopic {
			r.beforeCommit = func(ctx context.Context) { w.optimize(ctx, r) }
		}
		w.rewriters = append(w.rewriters, r)
	}
	return nil
}

// anyBroker returns the URL of a port of a random broker.
func (w *maintenanceWorkload) anyBroker(random *rand.Rand, port int) string {
	return "http://" + at(brokerHost(1+random.IntN(len(w.cluster.brokers))), port)
}

func (w *maintenanceWorkload) start(s *stages) {
	for _, r := range w.rewriters {
		s.send.Go(func() error {
			for r.pause(s.sending, 2*rewriteEvery) {
				// Errors are expected under faults. None is an anomaly.
				if err := r.rewrite(s.sending); err != nil && s.sending.Err() == nil {
					fmt.Printf("          outside writer: table %s: %v\n", r.name, err)
				}
			}
			return nil
		})
	}
}

// tokenFile returns the path of the file from which brokers read adminToken.
func (c *cluster) tokenFile() string { return filepath.Join(c.dir, "admin-token") }

// optimize acts as an operator: before every second rewrite, it asks a broker to merge all
// small files. The merge and the rewrite then race for the same files.
func (w *maintenanceWorkload) optimize(ctx context.Context, r *rewriter) {
	if r.optimized = !r.optimized; !r.optimized {
		return
	}
	url := w.anyBroker(r.random, adminPort) + "/v1/tables/" + tableNamespace + "." + r.name + "/job"
	if _, err := callJSON(ctx, http.MethodPut, url, adminToken, []byte(`{"kind":"optimize"}`)); err != nil {
		fmt.Printf("          operator: %v\n", err)
		return
	}
	r.optimizations++
	r.pause(ctx, headStartMax)
}

// finish reports what was committed.
func (w *maintenanceWorkload) finish(ctx context.Context) string {
	var said []string
	for _, r := range w.rewriters {
		// Count the merges since the last rewrite. After an error the count is a little too low.
		if t, err := r.open(ctx).load(ctx); err == nil {
			r.count(t.Metadata())
		}
		text := fmt.Sprintf("Table %s: %d merges of the brokers and %d outside rewrites committed, %d optimizations started; "+
			"outside attempts: %d conflicts, %d lost to a merge, %d failed, %d postdated.",
			r.name, len(r.merges), len(r.rewrites), r.optimizations, r.conflicts, r.replaced, r.failed, r.postdated)
		if w.length >= longRun && (len(r.rewrites) < rewritesMin || len(r.merges) == 0) {
			w.report(stuck, "a run of %s needs a merge and %d outside rewrites. %s", w.length, rewritesMin, text)
		}
		said = append(said, text)
	}
	return strings.Join(said, " ")
}

// pause waits for a random time below limit, and reports whether ctx is still live.
func (r *rewriter) pause(ctx context.Context, limit time.Duration) bool {
	_ = loop.Sleep(ctx, time.Duration(r.random.Int64N(int64(limit))))
	return ctx.Err() == nil
}

// rewrite replaces a few small files by one. It counts the outcome, and returns only the errors
// that are not caused by a race or by a lack of files.
func (r *rewriter) rewrite(ctx context.Context) error {
	limit, stop := context.WithTimeout(ctx, rewriteTimeout)
	defer stop()
	switch err := r.writeAndCommit(limit, r.open(limit)); {
	case err == nil, errors.Is(err, errFewFiles), errors.Is(err, icetable.ErrCommitFailed), ctx.Err() != nil:
	case errors.Is(err, errReplaced):
		r.replaced++
	default:
		// The commit may have happened. The next rewrite starts from the table's state.
		r.failed++
		return err
	}
	return nil
}

// writeAndCommit does the two steps of the library's RewriteDataFiles separately. Like Spark, it
// writes the new file once and repeats only the commit, since brokers commit every few seconds.
func (r *rewriter) writeAndCommit(ctx context.Context, table *restTable) error {
	t, live, err := r.load(ctx, table)
	if err != nil {
		return err
	}
	tasks := r.choose(live)
	if len(tasks) < 2 {
		return errFewFiles
	}
	group, err := icetable.ExecuteCompactionGroup(ctx, t, icetable.CompactionTaskGroup{Tasks: tasks})
	if err != nil {
		return err
	}
	// The library does not compare these counts. A read that ends early must not lose rows.
	if before, after := rowsOf(group.OldDataFiles), rowsOf(group.NewDataFiles); before != after {
		return fmt.Errorf("the rewrite would replace %d rows by %d", before, after)
	}
	for _, f := range group.NewDataFiles {
		r.written[f.FilePath()] = true
	}
	// A rewrite that loses a race must not commit, or rows would be in two files. Each attempt finds
	// the old files in a snapshot, and commits on the condition that main is still at that snapshot.
	// The library cannot move the commit to a newer one; see restTable.LoadTable.
	for attempt := 1; ; attempt++ {
		for _, old := range group.OldDataFiles {
			if !slices.ContainsFunc(live, func(f icetable.FileScanTask) bool { return f.File.FilePath() == old.FilePath() }) {
				return errReplaced
			}
		}
		tx := t.NewTransaction()
		if err := tx.NewRewrite(ice.Properties{maintenanceMark: "true"}).ApplyResult(group).Commit(ctx); err != nil {
			return fmt.Errorf("stage rewrite: %w", err)
		}
		if attempt == 1 {
			r.beforeCommit(ctx)
		}
		if t, err = tx.Commit(ctx); err == nil {
			break
		}
		if !errors.Is(err, icetable.ErrCommitFailed) {
			return err
		}
		if r.conflicts++; attempt == rewriteAttemptsMax {
			return err
		}
		if t, live, err = r.load(ctx, table); err != nil {
			return err
		}
	}
	if table.notBefore > 0 {
		r.postdated++
	}
	r.count(t.Metadata())
	return nil
}

// load returns the table's current state and its data files.
func (r *rewriter) load(ctx context.Context, table *restTable) (*icetable.Table, []icetable.FileScanTask, error) {
	t, err := table.load(ctx)
	if err != nil {
		return nil, nil, err
	}
	r.count(t.Metadata())
	live, err := t.Scan().PlanFiles(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("list data files: %w", err)
	}
	return t, live, nil
}

// choose returns a few random small files of the brokers, since those merge only their own files.
// The tables are unpartitioned, so any files can be combined.
func (r *rewriter) choose(live []icetable.FileScanTask) []icetable.FileScanTask {
	small := slices.DeleteFunc(slices.Clone(live), func(f icetable.FileScanTask) bool {
		return r.written[f.File.FilePath()] || f.File.FileSizeBytes() > rewriteBytesMax
	})
	r.random.Shuffle(len(small), func(i, j int) { small[i], small[j] = small[j], small[i] })
	return small[:min(len(small), 2+r.random.IntN(rewriteFilesMax-1))]
}

func rowsOf(files []ice.DataFile) (rows int64) {
	for _, f := range files {
		rows += f.Count()
	}
	return rows
}

// count records the snapshots that replaced data files. A snapshot that expires between two loads
// is missed, so the counts are lower bounds.
func (r *rewriter) count(meta icetable.Metadata) {
	for _, s := range meta.Snapshots() {
		switch {
		case s.Summary == nil || s.Summary.Operation != icetable.OpReplace:
		case s.Summary.Properties[maintenanceMark] != "":
			r.rewrites[s.SnapshotID] = true
		case s.Summary.Properties.GetInt("deleted-data-files", 0) > 0:
			r.merges[s.SnapshotID] = true
		}
	}
}
