package topics

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/loop"
	"tidewater/internal/record"
)

// retryAfter is the pause before a failed cleanup of a deleted topic is tried again.
const retryAfter = 2 * time.Second

// tablesEvery is how long a series of cleanups may keep the tables from following a newer view.
const tablesEvery = time.Second

// Config is what a Follower needs of its broker.
type Config struct {
	Controller *cluster.Controller
	Groups     Groups
	Bucket     Bucket // nil without a bucket
	Tables     Tables // nil without tables
	// ReadOnly is set on a broker that writes nothing to the bucket.
	ReadOnly bool
	// Coordinators are the topics that are created with ForCoordinators.
	Coordinators []string
	Log          *slog.Logger
}

// Bucket is this broker's side of the bucket.
type Bucket interface {
	Connected() bool
	// Forget deletes what this broker knows of a deleted topic.
	Forget(topic record.TopicID)
	// MarkDeleted notes in the bucket that a topic was deleted, if it is tiered or has objects.
	MarkDeleted(ctx context.Context, topic string, id record.TopicID, tiered bool) error
}

// Tables are the Iceberg tables of topics.
type Tables interface {
	// Follow starts, configures and stops committers until they match the view.
	Follow(ctx context.Context, v *cluster.View)
	// Waits reports whether the tables of a deleted topic are to be removed, but not yet. Drop removes
	// them.
	Waits(d *cluster.Deletion) bool
	Drop(ctx context.Context, d *cluster.Deletion) error
	// Purge deletes the files of dropped tables.
	Purge(ctx context.Context) error
}

// Follower adapts tables, bucket and groups when topics are created, changed or deleted. It may
// wait for the bucket, so clients wait for nothing that it does.
type Follower struct {
	cfg  Config
	wake chan struct{} // holds one
	// waiting are deleted topics of which only the tables are left, for a grace period. done are those
	// that have nothing left. Only Run uses both. The id alone is no key: a read replica drops a topic
	// each time that its tiering is switched off.
	waiting, done map[cluster.Deletion]bool
	// refused are the internal topics that cannot be tiered.
	refused map[record.TopicID]bool
}

// NewFollower returns a Follower that does not run yet.
func NewFollower(cfg Config) *Follower {
	return &Follower{cfg: cfg, wake: make(chan struct{}, 1), waiting: map[cluster.Deletion]bool{}, done: map[cluster.Deletion]bool{},
		refused: map[record.TopicID]bool{}}
}

// Wake makes Run look at the newest view. It does not block.
func (f *Follower) Wake() { loop.Wake(f.wake) }

// Run follows the views until the context ends.
func (f *Follower) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-f.wake:
			f.follow(ctx, f.cfg.Controller.View())
		}
	}
}

// Purge deletes the files of dropped tables, and has Run look for deleted topics whose grace period
// is over. The controller's leader does it.
func (f *Follower) Purge(ctx context.Context) error {
	if len(f.cfg.Controller.View().Deletions()) > 0 {
		f.Wake()
	}
	if l := f.cfg.Controller.Leadership(); !l.Leading || !l.Ready || !f.cfg.Bucket.Connected() {
		return nil
	}
	return f.cfg.Tables.Purge(ctx)
}

// follow adapts tables, bucket and groups to a view of the cluster.
func (f *Follower) follow(ctx context.Context, v *cluster.View) {
	if f.cfg.Tables != nil {
		f.cfg.Tables.Follow(ctx, v)
	}
	if l := f.cfg.Controller.Leadership(); l.Leading && l.Ready && f.cfg.Bucket != nil && !f.cfg.ReadOnly {
		f.tierCoordinators(ctx, v)
	}
	failed, current, followed := false, map[cluster.Deletion]bool{}, time.Now()
	for _, d := range v.Deletions() {
		// Thousands of cleanups take minutes, and a new table must not wait for them.
		if f.cfg.Tables != nil && time.Since(followed) > tablesEvery && ctx.Err() == nil {
			f.cfg.Tables.Follow(ctx, f.cfg.Controller.View())
			followed = time.Now()
		}
		current[*d] = true
		if f.cfg.Bucket != nil {
			f.cfg.Bucket.Forget(d.Topic)
		}
		waits := f.cfg.Tables != nil && f.cfg.Tables.Waits(d)
		if l := f.cfg.Controller.Leadership(); f.done[*d] || waits && f.waiting[*d] || !l.Leading || !l.Ready {
			continue // the controller's leader does it
		}
		if err := f.cleanUp(ctx, d, waits); err != nil {
			// One cause usually fails all topics, so a round logs and retries once.
			if !failed && ctx.Err() == nil && !errors.Is(err, cluster.ErrNotReady) {
				f.cfg.Log.Warn("failed to clean up a deleted topic; retrying", "topic", d.Name, "error", err)
			}
			if !failed {
				time.AfterFunc(retryAfter, f.Wake)
			}
			failed = true
			continue
		}
		if f.waiting[*d] = true; !waits {
			f.done[*d] = true
			delete(f.waiting, *d)
		}
	}
	gone := func(d cluster.Deletion, _ bool) bool { return !current[d] }
	maps.DeleteFunc(f.waiting, gone)
	maps.DeleteFunc(f.done, gone)
}

// tierCoordinators tiers the topics of groups, transactions and schemas if they are older than the
// cluster's bucket. Otherwise a restore would bring back records without offsets and schemas. A
// topic on which an operator has set the property stays as it is.
func (f *Follower) tierCoordinators(ctx context.Context, v *cluster.View) {
	for _, name := range f.cfg.Coordinators {
		t := v.TopicByName(name)
		if t == nil || t.Configs[tieredProperty] != "" || f.refused[t.ID] {
			continue
		}
		err := f.cfg.Controller.AlterTopicConfigs(ctx, t.ID, []cluster.ConfigOp{{Name: tieredProperty, Value: "true"}}, false)
		var invalid *cluster.ConfigError
		switch {
		case err == nil:
			f.cfg.Log.Info("internal topic is tiered from now on, so that a restore brings it back", "topic", name)
		case errors.As(err, &invalid) || errors.Is(err, cluster.ErrPolicy):
			f.refused[t.ID] = true
			f.cfg.Log.Warn("cannot tier an internal topic; a restore would bring it back empty", "topic", name, "error", err)
		default:
			time.AfterFunc(retryAfter, f.Wake)
			return // one timer for all topics, or their number would multiply with each round
		}
	}
}

// cleanUp removes what is left of a deleted topic; its tables only when they do not wait,
// and until then the controller remembers it.
func (f *Follower) cleanUp(ctx context.Context, d *cluster.Deletion, tablesWait bool) error {
	// The newest view: while the bucket was waited for, the name may have been
	// given again, and the offsets be the new topic's.
	if f.cfg.Controller.View().TopicByName(d.Name) == nil {
		if err := f.cfg.Groups.ForgetOffsets(ctx, []string{d.Name}); err != nil {
			return err
		}
	}
	if f.cfg.Bucket != nil && !f.cfg.ReadOnly && !d.KeepObjects {
		if err := f.cfg.Bucket.MarkDeleted(ctx, d.Name, d.Topic, d.Tiered); err != nil {
			return err
		}
	}
	if tablesWait {
		return nil
	}
	if f.cfg.Tables != nil {
		if err := f.cfg.Tables.Drop(ctx, d); err != nil {
			return err
		}
	}
	return f.cfg.Controller.ForgetDeletions(ctx, []record.TopicID{d.Topic})
}
