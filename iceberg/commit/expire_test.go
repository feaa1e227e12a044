package commit

import (
	"context"
	"testing"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/iceberg/snapshot"
)

// A user who may write to a topic's table commits a snapshot that names files of another table.
// They stay when the snapshot expires: the committer deletes files with the broker's key, which
// opens the whole bucket.
func TestExpiryDeletesNothingOfOtherTables(t *testing.T) {
	w := newWorld(t, 1, false)
	w.real = true
	c := w.committer()
	w.parts[0].AppendValues("x")
	w.drain(c)
	m := c.tables.Main.Meta
	parent := m.CurrentSnapshot()
	key, err := w.fs().Key(parent.ManifestList)
	if err != nil {
		t.Fatal(err)
	}
	list, err := w.store.Get(t.Context(), key, 0, -1)
	if err != nil {
		t.Fatal(err)
	}
	const others = "warehouse/topics/theirs-1234/metadata/snap-1.avro"
	if err := w.store.PutIfAbsent(t.Context(), others, list); err != nil {
		t.Fatal(err)
	}
	if _, _, err := w.tables().CommitTable(t.Context(), ident(), nil, []icetable.Update{
		icetable.NewAddSnapshotUpdate(&icetable.Snapshot{SnapshotID: 7, ParentSnapshotID: &parent.SnapshotID, SequenceNumber: m.LastSequenceNumber() + 1,
			TimestampMs: parent.TimestampMs + 1, ManifestList: w.fs().Location(others), Summary: &icetable.Summary{Operation: icetable.OpReplace}}),
		icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, 7, icetable.BranchRef, 0, 0, 0),
	}); err != nil {
		t.Fatal(err)
	}
	for range 15 {
		w.parts[0].AppendValues("y")
		w.drain(c)
	}
	c.cfg.Maintain.SnapshotsMin, c.cfg.Maintain.SnapshotsMax = 1, 1
	if err := c.maintainer.Expire(t.Context()); err != nil {
		t.Fatal(err)
	}
	if c.tables.Main.Meta.SnapshotByID(7) != nil {
		t.Fatal("the snapshot did not expire")
	}
	if _, err := w.store.Head(t.Context(), others); err != nil {
		t.Errorf("a file of another table: %v", err)
	}
	if _, err := w.store.Head(t.Context(), key); err == nil {
		t.Error("the table's own manifest list is still there")
	}
}

// A second table has the same folder, as one has that a user registers with this table's metadata.
// Expiry deletes no file there.
func TestExpirySparesATableInTheSameFolder(t *testing.T) {
	w := newWorld(t, 1, false)
	w.real = true
	c := w.committer()
	c.cfg.Maintain.OtherFolders = w.tables().(*server.Server).OtherFolders
	for range expireBatch + 2 {
		w.parts[0].AppendValues("x")
		w.drain(c)
	}
	first := icetable.AncestorsOf(snapshot.Head(c.tables.Main.Meta), c.tables.Main.Meta.SnapshotByID)[expireBatch]
	other := catalog.CreateRequest{Ident: named("other"), Schema: c.tables.Main.Meta.CurrentSchema(), Location: c.tables.Main.Meta.Location()}
	if _, err := w.tables().CreateTable(t.Context(), other); err != nil {
		t.Fatal(err)
	}
	c.cfg.Maintain.SnapshotsMin, c.cfg.Maintain.SnapshotsMax = 1, 1
	if err := c.maintainer.Expire(t.Context()); err != nil || c.tables.Main.Meta.SnapshotByID(first.SnapshotID) != nil {
		t.Fatalf("the snapshot did not expire: %v", err)
	}
	if _, err := w.fs().Read(t.Context(), first.ManifestList); err != nil {
		t.Errorf("the manifest list: %v", err)
	}
}

// The catalog is still reading the folders of all tables. The round must not fail for that.
func TestExpiryLeavesFilesWhileOtherFoldersAreUnknown(t *testing.T) {
	w := newWorld(t, 1, false)
	w.real = true
	c := w.committer()
	c.cfg.Maintain.OtherFolders = func(context.Context, catalog.Ident) ([]string, error) { return nil, catalog.ErrUnavailable }
	for range expireBatch + 2 {
		w.parts[0].AppendValues("x")
		w.drain(c)
	}
	first := icetable.AncestorsOf(snapshot.Head(c.tables.Main.Meta), c.tables.Main.Meta.SnapshotByID)[expireBatch]
	c.cfg.Maintain.SnapshotsMin, c.cfg.Maintain.SnapshotsMax = 1, 1
	if err := c.maintainer.Expire(t.Context()); err != nil || c.tables.Main.Meta.SnapshotByID(first.SnapshotID) != nil {
		t.Fatalf("the snapshot did not expire: %v", err)
	}
	if _, err := w.fs().Read(t.Context(), first.ManifestList); err != nil {
		t.Errorf("the manifest list: %v", err)
	}
}
