package tables

import (
	"context"
	"fmt"
	"time"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/deviation"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/loop"
)

// freshenLoad implements server.Config.Freshen. It finds the topic of the table that a client
// loads.
func (t *Tables) freshenLoad(ctx context.Context, on server.Load) (offsets string, _ error) {
	if err := t.confirmOwner(ctx, on); err != nil {
		t.loads.failed.Add(1)
		return "", err
	}
	v := t.cfg.View()
	topic := v.TopicByName(t.topicNamed(on.Ident()))
	if topic == nil {
		return "", nil
	}
	if on.Metadata != nil {
		id, ofTopic := snapshot.OwnerOf(on.Metadata)
		if !ofTopic {
			return "", nil
		}
		// Two topics may stand for one name (a.b and a_b), and the owner keeps it. The table of a deleted
		// topic gives way to that of a new one.
		if owner := v.Topic(id); owner != nil && t.cfg.Settings(owner).Iceberg.On() && t.tableOf(owner).String() == on.Ident().String() {
			topic = owner
			if deviation.Unchecked(on.Metadata) {
				t.reportChange(ctx, on.Metadata) // the commit's own report may have been lost
			}
		}
	}
	if t.cfg.Settings(topic).Iceberg.Catalog != "" {
		return "", nil // the topic has left this table
	}
	if on.Newest {
		return t.freshen(ctx, topic, commit.Demand{User: on.User})
	}
	return t.freshen(ctx, topic, commit.Demand{User: on.User, AgeMax: t.cfg.Settings(topic).Iceberg.LoadLag})
}

// reportWait is how long a client waits for reportChange.
const reportWait = time.Second

// reportChange implements server.Config.Changed. The table's writer then checks the change, and
// counts its deviations again, also if the topic is quiet.
func (t *Tables) reportChange(ctx context.Context, meta icetable.Metadata) {
	if id, ofTopic := snapshot.OwnerOf(meta); ofTopic && (snapshot.HasUpserts(meta) || deviation.Unchecked(meta)) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), reportWait)
		defer cancel()
		_, _ = t.catchUp(ctx, id, commit.Demand{Changed: true}) // a new writer loads the table anyway
	}
}

// whyUnwritten implements server.Config.Unwritten.
func (t *Tables) whyUnwritten(on server.Target) string {
	id, ofTopic := snapshot.OwnerOf(on.Metadata)
	topic := t.cfg.View().Topic(id)
	if !ofTopic {
		return ""
	} else if topic == nil {
		return t.whyDetached(on.Ident(), "")
	}
	why := t.whyDetached(on.Ident(), topic.Name)
	t.loads.mu.Lock()
	defer t.loads.mu.Unlock()
	if _, stale := t.loads.last[topic.Name]; stale && why == "" {
		return "it is stopped, paused or failing; see 'tidewater cluster status'"
	}
	return why
}

// confirmOwner updates this broker's view if that says that the topic of a table no longer writes
// it. The reader would get the table as it is. But after a start, and while the broker is cut off,
// the view may only be older than the topic.
func (t *Tables) confirmOwner(ctx context.Context, on server.Load) error {
	if on.Metadata == nil {
		return nil
	}
	id, ofTopic := snapshot.OwnerOf(on.Metadata)
	if owner := t.cfg.View().Topic(id); !ofTopic || owner != nil && t.cfg.Settings(owner).Iceberg.On() {
		return nil
	}
	for {
		_, err := t.cfg.Fresh(ctx)
		if err == nil {
			return nil
		}
		if loop.Sleep(ctx, writerPause) != nil {
			return fmt.Errorf("ask the controller whether the table's topic exists: %w", err)
		}
	}
}

// replay implements server.Config.Replay.
func (t *Tables) replay(ctx context.Context, r server.Replay) (catalog.ReplayResult, error) {
	// The client has its rights to the table that has the name now, so that must be the topic's.
	topic := t.topicOf(r.Ident())
	if r.Metadata == nil && (topic == nil || t.cfg.Settings(topic).Iceberg.Catalog == "") {
		return catalog.ReplayResult{}, fmt.Errorf("%w: %s", catalog.ErrNoTable, r.Ident())
	}
	if topic == nil || r.Metadata != nil && !ownedBy(r.Metadata, topic.ID) || !t.cfg.Settings(topic).Iceberg.On() {
		return catalog.ReplayResult{}, fmt.Errorf("%w: no topic writes this table; name the topic's table, not that of its dead letters", catalog.ErrInvalid)
	}
	report, err := t.Maintain(ctx, r.Ident(), maintain.Job{Kind: maintain.JobReplay, Continue: r.Continue, User: r.User})
	if err != nil {
		// The command repeats the request for a while, and then shows the error.
		return catalog.ReplayResult{}, fmt.Errorf("%w: %w", catalog.ErrUnavailable, err)
	}
	return catalog.ReplayResult{Moved: report.Letters, More: report.Running, Left: report.Left}, nil
}
