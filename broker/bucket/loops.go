package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"tidewater/internal/limit/parallel"
	"tidewater/internal/limit/scheduler"
	"tidewater/internal/loop"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
)

const (
	// archiveEvery is the pause between two looks for sealed segments, unless UploadSealed ends it.
	archiveEvery = 200 * time.Millisecond
	rootEvery    = time.Second
	keepEvery    = time.Second
	// cleanupEvery is the pause between two looks for dead tail series and deleted topics; shorter if
	// the grace period is.
	cleanupEvery = 30 * time.Second

	// openRequests is how many partitions of a new leader read their manifests at a time, and
	// retiredRequests how many objects one partition deletes at a time.
	openRequests, retiredRequests = 64, 8
	// The first read of a partition's manifests counts as openSteps in Raft's throttle. Each creator
	// of topics has its own rate. Without one, these reads would delay the elections after a restart.
	openSteps = 16
)

// CleanupEvery is the pause between two cleanups of what is deleted after a grace period.
func CleanupEvery(grace time.Duration) time.Duration { return min(cleanupEvery, max(grace, keepEvery)) }

// step is work on the bucket that is done again and again.
type step struct {
	what string // that it means when the work fails

	mu    sync.Mutex // guards what follows
	err   error      // of the last time
	since time.Time  // of the first failure since the last success
}

// watch returns do, and notes its failures for Failing.
func (b *Bucket) watch(what string, do func(context.Context) error) func(context.Context) error {
	s := &step{what: what}
	b.steps = append(b.steps, s)
	return func(ctx context.Context) error {
		err := do(ctx)
		if ctx.Err() != nil {
			return err // it says nothing about the bucket
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.err == nil && err != nil {
			s.since = time.Now()
		}
		s.err = err
		return err
	}
}

// failing returns work that has failed without a success for a time: what that means, since when,
// and the last error. The error is nil if there is none.
func (b *Bucket) failing(now time.Time, atLeast time.Duration) (what string, since time.Time, err error) {
	for _, s := range b.steps {
		s.mu.Lock()
		since, err := s.since, s.err
		s.mu.Unlock()
		if err != nil && now.Sub(since) >= atLeast {
			return s.what, since, err
		}
	}
	return "", time.Time{}, nil
}

// MetadataFailing returns for how long saving the cluster's metadata has failed on this broker, 0
// if it has not, and why.
func (b *Bucket) MetadataFailing(now time.Time) (time.Duration, error) {
	return b.metadata.failing(now)
}

// Metrics returns this package's metrics.
func (b *Bucket) Metrics() metrics.Collector {
	c := metrics.Collector{
		metrics.Gauge("cache_bytes", "Bytes of bucket data in the disk cache.", func() float64 { return float64(b.cache.Used()) }),
		metrics.Counter("bucket_merged_segments_total", "Segments that this broker has made of small ones in the bucket.",
			func() float64 { return float64(b.merges.Load()) }),
		metrics.Gauge("bucket_fenced", "1 if this cluster is fenced because a newer incarnation owns the bucket.", func() float64 {
			if b.Fenced() {
				return 1
			}
			return 0
		}),
	}
	return slices.Concat(c, b.lag.metrics(b.ledHere), b.metadata.metrics(), b.sizeMetrics(), b.limitMetrics(), b.compaction.metrics())
}

// Loops returns what has to run while the broker uploads to the bucket. Each loop ends with its
// context.
func (b *Bucket) Loops() []func(context.Context) error {
	root := &archive.RootWatch{Store: b.cfg.Store, Layout: b.cfg.Layout, Passed: func(err error) {
		if !b.passed.Swap(true) {
			b.cfg.Log.Error("fenced: a newer incarnation of this cluster owns the bucket; tiered topics reject new records", "error", err)
		}
	}}
	loops := []func(context.Context) error{
		b.loop("root", rootEvery, b.watch("the bucket has been unreachable", func(ctx context.Context) error {
			if err := b.rootSilence.measure(b.cfg.Now(), func() error { return root.RunOnce(ctx) }); !errors.Is(err, manifest.ErrFenced) {
				return err
			}
			return nil
		})).Run,
		b.loop("tail", min(b.cfg.TailEvery, tailLookEvery), b.watch("uploading the newest records to the bucket has failed", func(ctx context.Context) error {
			if !b.Connected() {
				return b.Connect(ctx)
			}
			return b.uploader.failure(b.Tails())
		})).Run,
		func(ctx context.Context) error { return b.uploader.run(ctx, b.Tails) },
	}
	segments := b.loop("archive", archiveEvery, b.watch("uploading segments to the bucket has failed", func(ctx context.Context) error {
		ctx, work := b.cfg.Tracer.Begin(ctx, "upload segments")
		err := errors.Join(b.archives.RunWith(ctx, archiveWorkers(b.limits())), b.discard(ctx))
		work.End(err)
		b.passFailed.Store(err != nil)
		b.passes.Add(1)
		return err
	}))
	segments.Wake = b.sealed
	loops = append(loops, segments.Run,
		b.loop("merge", CleanupEvery(b.cfg.DeleteGrace), func(ctx context.Context) (err error) {
			late := b.cfg.Scheduler.Do(ctx, scheduler.Compact, "", func() { err = b.mergeSegments(ctx) })
			return cmp.Or(late, err)
		}).Run,
		b.loop("trim", keepEvery, b.watch("deleting old tail objects from the bucket has failed", b.trimTails)).Run,
		b.loop("housekeeper", keepEvery, b.keepHouse).Run,
		b.loop("cleanup", keepEvery, b.housekeeper.CleanUp).Run,
		b.loop("handover", handoverEvery, func(ctx context.Context) error { return b.handover.Step(ctx, b.SavedAsLeader) }).Run,
		b.loop("open", archiveEvery/2, func(ctx context.Context) error { return b.archives.OpenNew(ctx, parallel.AtMost(openRequests)) }).Run,
		b.loop("reaper", CleanupEvery(b.cfg.DeleteGrace), b.watch("deleting the objects of deleted topics has failed", b.reap)).Run,
		b.loop("deleted topics", keepEvery, b.saveDeleted).Run,
		b.loop("earlier incarnations", CleanupEvery(b.cfg.DeleteGrace), func(ctx context.Context) error {
			if !b.Connected() || b.Fenced() {
				return nil
			}
			return b.predecessorMonitor.step(ctx)
		}).Run,
		scrubber{&b.cfg, &b.archives}.run,
		b.watchLag,
	)
	if b.cfg.Network != nil {
		var tried time.Time
		loops = append(loops, func(ctx context.Context) error {
			return loop.Every(ctx, keepEvery, func() { tried = b.watchMetadata(ctx, time.Now(), tried) })
		})
	}
	return loops
}

// loop returns a loop that does a step again and again.
func (b *Bucket) loop(name string, every time.Duration, step func(context.Context) error) loop.Retry {
	return loop.Retry{Every: every, Step: step, Outage: archive.Outage, Failed: func(err error, pause time.Duration) {
		b.cfg.Log.Warn("tiering step failed; retrying", "loop", name, "wait", pause, "error", err)
	}}
}

// trimTails deletes tail objects that segments cover. It has its own loop, so no upload waits for
// it.
func (b *Bucket) trimTails(ctx context.Context) error {
	if tails := b.Tails(); tails != nil {
		return tails.Trim(ctx)
	}
	return nil
}

// UploadSealed implements replicas.Bucket.
func (b *Bucket) UploadSealed() { loop.Wake(b.sealed) }

// keepHouse saves the cluster's metadata once, and a cut when it is due, if this broker leads the
// controller.
func (b *Bucket) keepHouse(ctx context.Context) error {
	select {
	case b.keeping <- struct{}{}:
		defer func() { <-b.keeping }()
	case <-ctx.Done():
		return ctx.Err()
	}
	leading := b.cfg.Controller().Leadership().Leading
	return b.metadata.step(leading, func() error {
		if b.Connected() {
			return b.housekeeper.Save(ctx)
		}
		if leading {
			return errNotConnected
		}
		return nil
	})
}

// confirmTimeout limits the wait for a majority of the controller, which delays the answer to a
// promote.
const confirmTimeout = 2 * time.Second

// SavedAsLeader saves the cluster's metadata, and reports whether this broker led the controller
// all the while.
func (b *Bucket) SavedAsLeader(ctx context.Context) bool {
	before := b.cfg.Controller().Leadership()
	if !before.Leading || !before.Ready || b.keepHouse(ctx) != nil {
		return false
	}
	// A leader that was replaced stays Ready for a while. Fresh asks a majority.
	ctx, stop := context.WithTimeout(ctx, confirmTimeout)
	defer stop()
	_, err := b.cfg.Controller().Fresh(ctx)
	return err == nil && b.cfg.Controller().Leadership() == before
}

// Flush uploads at once what would reach the bucket within the next second: the newest records of
// the partitions that this broker leads and, if it leads the controller, the cluster's metadata.
// ctx must have a deadline.
func (b *Bucket) Flush(ctx context.Context) error {
	wanted := b.ledHere()
	err := errors.Join(b.UploadTail(ctx), b.keepHouse(ctx))
	// A tail object leaves out a partition until its manifest was read. That happens
	// soon after the partition was created, or this broker became its leader.
	for slices.ContainsFunc(b.archives.List(), awaitsManifest) {
		if late := loop.Sleep(ctx, archiveEvery/10); late != nil {
			return errors.Join(err, fmt.Errorf("wait for the manifests of new partitions: %w", late))
		}
	}
	// A round leaves out a backlog, and what exceeds the rate limit.
	for {
		failed := b.uploader.flush(ctx, b.Tails(), forExit, never)
		left := b.stillMissing(wanted)
		if failed != nil || left == 0 || b.limits().Paused {
			return errors.Join(err, failed)
		}
		if late := loop.Sleep(ctx, tailLookEvery); late != nil {
			return errors.Join(err, fmt.Errorf("the bucket still lacks %d acked records: %w", left, late))
		}
	}
}

// AwaitUploads waits until the bucket has the records that this broker's leaders have committed by
// now. It returns early if uploads fail or are paused. ctx must have a deadline.
func (b *Bucket) AwaitUploads(ctx context.Context) {
	tails := b.Tails()
	if tails == nil {
		return
	}
	wanted := b.ledHere()
	for b.stillMissing(wanted) > 0 && !b.limits().Paused && b.uploader.failure(tails) == nil && loop.Sleep(ctx, tailLookEvery) == nil {
	}
}

// awaitsManifest reports whether this broker leads a partition, and has not read its manifest yet.
func awaitsManifest(p archive.HostedPartition) bool {
	_, _, known := p.Archive.Manifest()
	return p.Source.Marks().Leading && !known
}

func (b *Bucket) housekeeperConfig() archive.HousekeeperConfig {
	return archive.HousekeeperConfig{
		Store: b.cfg.Store, Layout: b.cfg.Layout, Now: b.cfg.Now, TopicGrace: b.cfg.DeleteGrace, CleanupEvery: CleanupEvery(b.cfg.DeleteGrace),
		Leading: func() (record.LeaderEpoch, bool) {
			l := b.cfg.Controller().Leadership()
			return record.LeaderEpoch(l.Term), l.Leading && l.Ready
		},
		Window: b.cfg.window(), Least: b.cfg.clusterPeriods, Start: b.Start,
		State: b.cfg.State, Ends: b.cutEnds, Live: b.Live,
		Gone:     func(node int32) bool { return b.cfg.Controller().View().Broker(node) == nil },
		Untiered: b.untiered,
	}
}
