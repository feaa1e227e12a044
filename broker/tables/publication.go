package tables

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/external"
	"tidewater/catalog/glue"
	"tidewater/iceberg/publish"
	"tidewater/internal/guard"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// The broker that writes a table also publishes it: after each commit, and once in each target lag
// for the changes of engines. A publication mostly waits for Glue, so it takes no worker of the
// scheduler.

const (
	// publishingMax bounds the publications of a broker to one catalog that run at once.
	publishingMax = 16
	// A quarter of the target lag lies between the publications of two commits, within these bounds.
	// Each keeps a snapshot for an hour, and each commit writes all snapshots again.
	publishPauseMin, publishPauseMax = 10 * time.Second, time.Minute
	// publishRetry is the pause after a failure, and publishGrace how long failures are no problem.
	publishRetry, publishGrace = 15 * time.Second, 10 * time.Second
	// skippedRetry is the pause of a table that has made no request, because Glue was away. With
	// publishRetry, it could meet the pause after each retry of one broken table, for ever.
	skippedRetry = time.Second
	// unlistWait bounds how long the removal of a deleted topic's table waits for Glue.
	unlistWait = 30 * time.Second
)

// publication is the state of a table's publication.
type publication struct {
	done sync.WaitGroup

	mu  sync.Mutex // guards what follows
	to  string     // the topic's tidewater.iceberg.publish
	lag time.Duration
	// cancel ends the run, and is nil between runs. stopped prevents further ones.
	cancel  context.CancelFunc
	stopped bool
	// last describes the last run; its began is zero before the first. err is that run's error.
	last publishRun
	err  error
	// publishedAt is when the last run began that has published the table, or zero.
	publishedAt time.Time
	// movedAt is when the last run began that followed a commit.
	movedAt time.Time
	// failingSince is when the first of the runs began that have failed in a row.
	failingSince time.Time
}

// publishRun is what a run began with.
type publishRun struct {
	to      string
	began   time.Time
	commits int64
	// loaded: the committer has its table. Before that, a restore may still be replacing it.
	loaded bool
	// skipped: the run did not start, because Glue was away.
	skipped bool
}

func (p *publication) configure(s *topicconfig.Iceberg) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.to, p.lag = s.Publish, s.TargetLag
}

// stop ends the run and waits for it.
func (p *publication) stop() {
	p.mu.Lock()
	if p.stopped = true; p.cancel != nil {
		p.cancel()
	}
	p.mu.Unlock()
	p.done.Wait()
}

// due reports whether next should run. It needs mu. The first run is due also if the topic is not
// published, because it may have been.
func (p *publication) due(next publishRun, pauseMin time.Duration) bool {
	since, pause := next.began.Sub(p.last.began), min(max(p.lag/4, pauseMin), publishPauseMax)
	switch {
	case p.stopped || p.cancel != nil:
		return false
	case p.last.began.IsZero() || next.to != p.last.to || next.loaded != p.last.loaded:
		return true
	case p.last.skipped:
		return since >= min(skippedRetry, pause)
	case errors.Is(p.err, catalog.ErrNoTable):
		return next.to != "" && (next.commits != p.last.commits || since >= min(publishRetry, pause))
	case p.err != nil:
		return since >= min(publishRetry, pause)
	case next.commits != p.last.commits:
		return next.to != "" && next.began.Sub(p.movedAt) >= pause
	}
	return next.to != "" && since >= max(p.lag, pause)
}

// publishIfDue starts a table's publication if it is due and the broker has room for it.
func (o *externalCatalogs) publishIfDue(one *tableWriter, now time.Time) {
	if o.t.cfg.Fenced() {
		return
	}
	status, _ := one.loop.Status() // a table that fails is published as it is
	p := &one.publication
	p.mu.Lock()
	defer p.mu.Unlock()
	next := publishRun{to: p.to, began: now, commits: status.Commits, loaded: status.Offsets.Loaded()}
	if next.to == "" && !o.catalogs.Has(external.Glue) || !p.due(next, cmp.Or(o.t.cfg.PublishPause, publishPauseMin)) {
		return
	}
	key := ""
	if client, err := o.catalogs.Glue(next.to, one.ident.Namespace); err == nil { // else the run reports that
		if err := client.Away(); err != nil {
			next.skipped = true
			p.record(next, fmt.Errorf("catalog %s is away; its last answer was: %w", next.to, err))
			return
		}
		key = next.to
	}
	room, publisher := o.publishing[key], o.publisher(one.warehouse, one.id, one.ident)
	publisher.Large, publisher.Memory = o.large[key], o.t.cfg.Memory
	if !room.TryAcquire(1) {
		return
	}
	var ctx context.Context
	ctx, p.cancel = context.WithCancel(o.t.cfg.Running)
	p.done.Go(func() {
		defer room.Release(1)
		// Users write the metadata of tables.
		err := guard.Call(func() error { return publisher.Run(ctx, next.to) })
		if p.end(next, err) && o.t.cfg.Running.Err() == nil {
			o.t.cfg.Log.Warn("failed to publish a table; retrying", "table", one.ident.String(), "err", err)
		}
	})
}

// end records the result of a run, and reports whether the run is the first of a row of failures.
func (p *publication) end(run publishRun, err error) (firstFailure bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cancel()
	return p.record(run, err)
}

// record is end for a run that has not started. It needs mu.
func (p *publication) record(run publishRun, err error) (firstFailure bool) {
	if run.commits != p.last.commits {
		p.movedAt = run.began
	}
	if run.to != p.last.to {
		p.publishedAt = time.Time{}
	}
	if p.cancel, p.last, p.err = nil, run, err; run.to != "" && err == nil {
		p.publishedAt = run.began
	}
	// A table may not exist yet. That is a failure only after a publication: Glue then points at a
	// table that was dropped.
	if err == nil || errors.Is(err, catalog.ErrNoTable) && p.publishedAt.IsZero() {
		p.failingSince = time.Time{}
		return false
	}
	firstFailure = p.failingSince.IsZero() && !p.stopped
	if firstFailure {
		p.failingSince = run.began
	}
	return firstFailure
}

func (o *externalCatalogs) publisher(p *openedWarehouse, topic record.TopicID, ident catalog.Ident) publish.Publisher {
	return publish.Publisher{Catalog: p.catalog, FS: p.files, Ident: ident, Owner: o.owner(topic), Now: time.Now,
		Glue: func(name string) (*glue.Client, error) { return o.catalogs.Glue(name, ident.Namespace) }}
}

// unlist removes a deleted topic's table from Glue, before its files go. A failure does not hold up
// the deletion.
func (o *externalCatalogs) unlist(ctx context.Context, topic record.TopicID, ident catalog.Ident, meta icetable.Metadata) {
	from := meta.Properties()[publish.Property]
	if from == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, unlistWait)
	defer cancel()
	if err := o.publisher(o.t.warehouse(), topic, ident).Unlist(ctx, from); err != nil {
		o.t.cfg.Log.Warn("failed to remove the table of a deleted topic from Glue; delete it there", "table", ident.String(), "err", err)
	}
}

// failing returns for how long a table's publication to a catalog has failed, and why. The error is
// nil if it works. to is empty for the end of a publication.
func (p *publication) failing(now time.Time) (since time.Duration, to string, _ error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.failingSince.IsZero() {
		return 0, "", nil
	}
	return now.Sub(p.failingSince), p.last.to, p.err
}

func publicationFaults(tables []*tableWriter, now time.Time) (out []tableProblem) {
	for _, one := range tables {
		since, to, err := one.publication.failing(now)
		if err == nil || since < publishGrace && !errors.Is(err, publish.ErrForeign) && !errors.Is(err, external.ErrNotAllowed) {
			continue
		}
		remedy := "fix the cause; the broker retries automatically. Until then, Glue shows the table as it was last published"
		if errors.Is(err, catalog.ErrNoTable) {
			remedy = "somebody has dropped or renamed the table. The broker makes and publishes a new one with the topic's next record"
		} else if errors.Is(err, external.ErrNotAllowed) {
			remedy = "correct the setting external-catalogs and restart the broker. If the topic is no longer published, " +
				"delete the table in Glue, and remove the table property " + publish.Property
		}
		f := tableProblem{table: one.ident.String()}
		f.Cause, f.Remedy = fmt.Sprintf("publishing table %s has failed: %v", one.ident, err), remedy
		switch {
		case errors.Is(err, publish.ErrForeign), errors.Is(err, catalog.ErrNoTable):
		case to == "":
			f.shared = "the removal from Glue fails"
		default:
			f.shared = "publications to catalog " + to + " fail"
		}
		out = append(out, f)
	}
	return out
}

func publicationDelays(tables []*tableWriter, now time.Time) (out []metrics.Sample) {
	for _, one := range tables {
		if since, _, err := one.publication.failing(now); err != nil {
			out = append(out, metrics.Of(since.Seconds(), one.name))
		}
	}
	return out
}
