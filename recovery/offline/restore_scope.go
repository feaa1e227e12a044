package offline

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// Scope says which part of the bucket a restore brings back. The zero value is all of it.
type Scope struct {
	// At is the time to go back to; zero for the newest state.
	At time.Time
	// Topics are the only topics to restore, next to those of groups, transactions and schemas; nil
	// for all.
	Topics []string
	// DryRun only reports what the restore would do. It changes neither bucket nor data directory.
	DryRun bool
	// Confirmed says that the operator accepts that the restored cluster lacks the rest.
	Confirmed bool
}

// Partial reports whether the restored cluster will lack a part of what the bucket holds.
func (s *Scope) Partial() bool { return !s.At.IsZero() || s.Topics != nil }

// ErrUnconfirmed reports that a partial restore needs Scope.Confirmed.
var ErrUnconfirmed = errors.New("nothing was changed: this restore fences the cluster for good, and the restored cluster has only what the plan lists. " +
	"If you want that, add --confirm. To keep the cluster and get a copy of a topic, use 'tidewater topic restore'")

// LogReport is one restored partition of a topic of users.
type LogReport struct {
	Topic     string
	Partition int32
	// Start and End are the offsets of the restored log. Later is how many offsets the bucket has
	// after the time of the restore.
	Start, End record.Offset
	Later      int64
}

// MissingRecords are offsets that a log had at the time of the restore, and that the bucket no
// longer has.
type MissingRecords struct {
	Topic     string
	Partition int32
	manifest.Span
}

// systemTopic reports whether a topic holds the state of brokers, and not records of users.
func systemTopic(name string) bool { return cluster.InternalTopic(name) || name == schemasTopic }

// dryRun rehearses a restore in a temporary directory.
func dryRun(ctx context.Context, cfg RestoreConfig) (*RestoreReport, error) {
	dir, err := os.MkdirTemp("", "tidewater-dry-run-")
	if err != nil {
		return nil, fmt.Errorf("create a temporary directory: %w", err)
	}
	defer os.RemoveAll(dir)
	cfg.Dirs, cfg.Rehearse, cfg.Scope.DryRun = datadir.Config{First: dir, Node: cfg.Dirs.Node}, true, false
	return Restore(ctx, cfg)
}

// scope applies Scope to the configuration of a restore from an incarnation. It only reads, so a
// wrong time or name fences nothing.
func (r *restorer) scope(ctx context.Context, newest manifest.Layout, c *restore.Config) error {
	s := &r.cfg.Scope
	if !s.Partial() {
		return nil
	}
	now, err := manifest.NewestMetadata(ctx, r.store, newest)
	if err != nil {
		return err
	}
	then := now
	if !s.At.IsZero() {
		if c.At, err = restore.FindPointInTime(ctx, r.store, newest, s.At); err != nil {
			return err
		}
		then, r.at = c.At.Metadata, time.UnixMilli(c.At.Point.Created)
	}
	c.Edit = func(blob []byte) ([]byte, error) { return r.edit(ctx, newest, blob) }
	blob, err := c.Edit(then.Blob)
	if err != nil {
		return err
	}
	if _, err := r.openSecrets(blob); err != nil {
		return err
	}
	if err := r.checkHashKeys(blob); err != nil {
		return err
	}
	if r.empty, err = r.untieredTopics(blob); err != nil {
		return err
	}
	return r.compareTopics(now.Blob, blob)
}

// edit removes the topics that the restore leaves out from cluster metadata.
func (r *restorer) edit(ctx context.Context, l manifest.Layout, blob []byte) ([]byte, error) {
	v, err := cluster.DecodeView(blob)
	if err != nil {
		return nil, fmt.Errorf("read cluster metadata: %w", err)
	}
	chosen := r.cfg.Scope.Topics
	for _, name := range chosen {
		if v.TopicByName(name) == nil {
			return nil, fmt.Errorf("the cluster has no topic %s at that time; for a deleted topic, set --at to a time before its deletion", name)
		}
	}
	left := func(t *cluster.Topic) bool {
		return chosen != nil && !systemTopic(t.Name) && !slices.Contains(chosen, t.Name)
	}
	// The objects of a topic that was unmounted since belong to the topic that has mounted them.
	unmounted := map[record.TopicID]bool{}
	r.unmounted, r.copyBack = nil, nil
	for _, t := range v.Topics() {
		if _, err := r.store.Head(ctx, l.Offer(t.Name, t.ID)); errors.Is(err, objstore.ErrNotFound) {
			continue
		} else if err != nil {
			return nil, err
		}
		// If this cluster has mounted it again, the restore would lose it under both names.
		owner, err := manifest.ClaimedBy(ctx, r.store, l, t.Name, t.ID)
		if err != nil {
			return nil, err
		}
		// A topic that was not tiered at that time has no records to copy.
		if unmounted[t.ID] = true; owner == manifest.ClusterName(l.ClusterID) && !left(t) && !r.at.IsZero() && t.OwnSettings().Tiered {
			r.copyBack = append(r.copyBack, t.Name)
		} else {
			r.unmounted = append(r.unmounted, t.Name)
		}
	}
	if len(r.copyBack) > 0 {
		v = v.WithSetAside(r.copyBack)
	}
	return v.Without(func(t *cluster.Topic) bool { return unmounted[t.ID] || left(t) }).EncodeWithSecrets(), nil
}

// compareTopics notes the topics of the newest metadata that the restored ones lack, or have with
// an older policy. Those whose name another restored topic has are in replaced.
func (r *restorer) compareTopics(newest, restored []byte) error {
	now, err := cluster.DecodeView(newest)
	if err != nil {
		return fmt.Errorf("read cluster metadata: %w", err)
	}
	then, err := cluster.DecodeView(restored)
	if err != nil {
		return fmt.Errorf("read cluster metadata: %w", err)
	}
	r.omitted, r.replaced, r.olderPolicies = nil, nil, nil
	for _, t := range now.Topics() {
		earlier := then.TopicByName(t.Name)
		if earlier != nil && !t.PolicyHoldsIn(earlier.Configs) {
			r.olderPolicies = append(r.olderPolicies, t.Name)
		}
		switch {
		case then.Topic(t.ID) != nil || cluster.InternalTopic(t.Name):
		case earlier != nil:
			r.replaced = append(r.replaced, t.Name)
		default:
			r.omitted = append(r.omitted, t.Name)
		}
	}
	return nil
}

// addLog adds a restored log to the report. The totals count only the records of users.
func (out *RestoreReport) addLog(p *restore.Partition) {
	for _, span := range p.Missing {
		out.Missing = append(out.Missing, MissingRecords{p.Dir.Topic, p.Dir.ID.Partition, span})
	}
	if systemTopic(p.Dir.Topic) {
		return
	}
	if p.Dir.ID.Partition == 0 {
		out.Topics++
	}
	out.Partitions++
	out.Records += int64(p.End - p.LogStart)
	out.TailRecords += p.TailRecords
	out.TailBytes += p.TailBytes
	out.Logs = append(out.Logs, LogReport{p.Dir.Topic, p.Dir.ID.Partition, p.LogStart, p.End, p.Later})
}
