package tables

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/broker/cluster"
	"tidewater/catalog"
	"tidewater/iceberg/history"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// What becomes of the tables of a deleted topic:
//
//	tidewater.iceberg.delete=false   they stay; if a later topic needs their names, they get others
//	tidewater.iceberg.delete=true    the same for the time of --delete-grace; then the controller's
//	                                 leader removes them, and the catalog deletes their files

// mayHave implements snapshot.Config.MayHave. It asks the controller's leader, since this broker
// may be cut off and the topic deleted.
func (t *Tables) mayHave(ctx context.Context, topic record.TopicID, name catalog.Ident, other record.TopicID) error {
	v, err := t.cfg.Fresh(ctx)
	if err != nil {
		return fmt.Errorf("ask the controller whether topic %s exists: %w", topic, err)
	}
	if v.Topic(topic) == nil {
		return fmt.Errorf("%w: topic %s was deleted", cluster.ErrUnknownTopic, topic)
	}
	owner := v.Topic(other)
	if owner == nil {
		return nil
	}
	s := t.cfg.Settings(owner)
	if s.Iceberg.On() && Ident(owner.Name, s.Iceberg.Namespace).String() == name.String() {
		return fmt.Errorf("topic %s has it", owner.Name)
	}
	return nil // it was renamed by an engine, or is of dead letters, which may have any name
}

// whyDetached implements server.Config.Detached.
func (t *Tables) whyDetached(table catalog.Ident, topicName string) string {
	topic := t.cfg.View().TopicByName(topicName)
	if topic == nil {
		return "its topic was deleted or unmounted"
	}
	ident := t.tableOf(topic)
	names := append(snapshot.Names(ident, topic.ID), history.CopyNames(ident, topic.ID)...)
	switch s := t.cfg.Settings(topic).Iceberg; {
	case !s.On():
		return "its topic writes no table"
	case s.Catalog != "":
		return "its topic has left it here, and writes to catalog " + s.Catalog
	case slices.ContainsFunc(names, func(name catalog.Ident) bool { return name.String() == table.String() }):
		return ""
	}
	if filled, _ := snapshot.OfRebuild(table); filled {
		return "it is from a rebuild that has not switched"
	}
	return "its topic writes " + ident.String()
}

// Waits reports whether the tables of a deleted topic are to be removed, but not yet.
func (t *Tables) Waits(d *cluster.Deletion) bool {
	return d.Namespace != "" && !d.KeepTable && time.Since(time.UnixMilli(d.DeletedMs)) < t.deleteGrace()
}

// Drop removes a deleted topic's table and its dead letters, whatever they are called by now,
// unless the topic keeps them. Tables of a later topic of that name stay. The error is
// cluster.ErrNotReady while a restored topic needs the tables for its history.
func (t *Tables) Drop(ctx context.Context, d *cluster.Deletion) error {
	if d.Namespace == "" || d.KeepTable {
		return nil
	}
	// A committer that ends later cannot make the table again: mayHave refuses.
	select {
	case <-t.stop(d.Topic):
	case <-time.After(endWait):
	}
	heir, err := originReader{t.warehouse(), t.cfg.Layout}.heirOf(ctx, d.Topic, func(id record.TopicID) bool {
		topic := t.cfg.View().Topic(id)
		return topic != nil && t.cfg.Settings(topic).Iceberg.On()
	})
	if err != nil {
		return err
	}
	if !heir.IsZero() {
		return fmt.Errorf("%w: the restored topic %s is still copying the table", cluster.ErrNotReady, heir)
	}
	ident := Ident(d.Name, d.Namespace)
	for _, name := range append(snapshot.Names(ident, d.Topic), history.CopyNames(ident, d.Topic)...) {
		// The order matters: a later topic may move the table from its first name to a further one.
		table, err := loadOwned(ctx, t.Catalog(), name, d.Topic)
		if err != nil {
			return err
		}
		if table == nil {
			continue
		}
		if err := t.dropRebuilds(ctx, d.Topic, table); err != nil {
			return err
		}
		t.external.unlist(ctx, d.Topic, ident, table.Metadata)
		if err := t.Catalog().RemoveTable(ctx, name, table.Metadata.TableUUID()); err != nil && !errors.Is(err, catalog.ErrNoTable) {
			return err
		}
	}
	return nil
}

// Purge deletes the files of dropped tables after their time of grace. The controller's leader
// calls it.
func (t *Tables) Purge(ctx context.Context) error {
	if time.Since(time.Unix(t.purgeRefused.Load(), 0)) < objstore.RefusedPause {
		return nil
	}
	// A restored cluster may have taken the bucket over, and its tables with it.
	if err := manifest.CheckRoot(ctx, t.warehouse().Store, t.cfg.Layout); err != nil {
		return err
	}
	_, err := t.Catalog().Purge(t.work.WithJob(ctx, func() string { return "" }), t.deleteGrace())
	if errors.Is(err, objstore.ErrDeleteRefused) {
		t.purgeRefused.Store(time.Now().Unix())
		return nil
	}
	return err
}

// deleteGrace returns the grace period of this broker, or the cluster's if that is longer.
func (t *Tables) deleteGrace() time.Duration {
	return max(t.cfg.DeleteGrace, t.cfg.View().Settings().DeleteGrace)
}
