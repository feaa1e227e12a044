package commit

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/record"
)

// The catalog takes no commit for longer than orphans may stay: the files that wait
// for it are no orphans.
func TestWaitingFilesAreNoOrphans(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	w.parts[0].AppendValues("a")
	w.drain(c)
	w.parts[0].AppendValues("b")
	w.catalog.Before = func(method string) error {
		if method == "commit" {
			return fmt.Errorf("commit: %w", catalog.ErrUnknown)
		}
		return nil
	}
	if _, err := c.RunOnce(context.Background()); err == nil {
		t.Fatal("committed without a catalog")
	}
	w.clock = w.clock.Add(48 * time.Hour)
	if _, err := c.Maintain(t.Context(), maintain.Job{Kind: maintain.JobClean, Now: true}); !errors.Is(err, ErrNotReady) {
		t.Fatalf("cleaning during a pending round got %v, want %v", err, ErrNotReady)
	}
	w.catalog.Before = nil
	w.drain(c)
	w.equal("table", w.rows(ident()), want(0, 0, 1))
}

// tear has the process die between the commit of dead letters and that of the table.
func (w *world) tear() {
	w.t.Helper()
	commits := 0
	w.catalog.Before = func(method string) error {
		if method == "commit" {
			if commits++; commits == 2 {
				panic(crash{})
			}
		}
		return nil
	}
	if !until(func() { w.drain(w.committer()) }) {
		w.t.Fatal("no crash")
	}
	w.catalog.Before = nil
}

// The broker ends between the commit of dead letters and that of the table, and the
// topic's properties are others when it is back, by which the same records have rows:
// each is in one of the two tables.
func TestDeadLettersOutliveTheirSettings(t *testing.T) {
	wider, err := columns.Compile(`{"type": "object", "properties": {"carrier": {"type": "string"}}}`)
	if err != nil {
		t.Fatal(err)
	}
	for name, topic := range map[string]Topic{"key_value": {Mode: mode.KeyValue{}}, "drop": {Mode: mode.JSON{Value: wider}, Invalid: translate.Drop}} {
		w := newWorld(t, 1, true)
		w.parts[0].AppendValues(`{"carrier": "UA"}`, `{}`)
		w.tear()
		w.topic = topic
		w.parts[0].AppendValues(`{"carrier": "AA"}`)
		w.drain(w.committer())
		w.equal("dead letters, then "+name, w.rows(w.deadIdent()), want(0, 1))
		w.equal("table, then "+name, w.rows(ident()), want(0, 0, 2))
	}
}

// The column that a table is partitioned by leaves the topic's schema, or the whole mode
// is another: the column stays, is null from now on, and the table goes on.
func TestPartitionColumnLeavesTheSchema(t *testing.T) {
	flight, err := columns.Compile(`{"type": "object", "properties": {"flight": {"type": "integer"}}}`)
	if err != nil {
		t.Fatal(err)
	}
	for _, next := range []mode.Mode{mode.JSON{Value: flight}, mode.KeyValue{}} {
		w := newWorld(t, 1, true)
		w.topic.PartitionSpec = "carrier"
		c := w.committer()
		w.parts[0].AppendValues(`{"carrier": "UA"}`, `{"carrier": "AA"}`)
		w.drain(c)
		w.topic.Mode = next
		c.Configure(w.topic)
		w.parts[0].AppendValues(`{"flight": 3}`)
		w.drain(c)
		w.equal("table", w.rows(ident()), want(0, upTo(3)...))
	}
}

// Somebody drops the table, or its dead letters, while the broker runs: the next record
// creates it again, with all of the log, as the advice to drop it promises.
func TestTableIsDroppedWhileRunning(t *testing.T) {
	for _, dropped := range []string{"", snapshot.DeadSuffix} {
		w := newWorld(t, 1, true)
		c := w.committer()
		w.parts[0].AppendValues(`{"carrier": "UA"}`, `bad`, `{"carrier": "AA"}`)
		w.drain(c)
		id := ident()
		id.Name += dropped
		if err := w.catalog.DropTable(context.Background(), id, true); err != nil {
			t.Fatal(err)
		}
		w.parts[0].AppendValues(`{"carrier": "B6"}`, `bad`)
		for range 4 {
			_, _ = c.RunOnce(context.Background()) // the first find no table
		}
		w.drain(c)
		w.equal("table", w.rows(ident()), want(0, 0, 2, 3))
		if dropped == "" {
			w.equal("dead letters", w.rows(w.deadIdent()), want(0, 1, 4))
		} else {
			w.equal("dead letters", w.rows(w.deadIdent()), want(0, 4))
		}
	}
}

// Somebody drops the table with purge when its first commit went in and the reply was lost. The
// table that is made next has files of its own: a purge deletes those of the old one.
func TestTableIsDroppedWhileACommitIsUndecided(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	w.parts[0].AppendValues("a", "b")
	w.catalog.After = func(method string) error {
		if method == "commit" {
			w.catalog.Before = func(string) error { return catalog.ErrUnavailable }
			return catalog.ErrUnknown
		}
		return nil
	}
	if _, err := c.RunOnce(t.Context()); !errors.Is(err, catalog.ErrUnavailable) {
		t.Fatalf("error is %v, want %v", err, catalog.ErrUnavailable)
	}
	w.catalog.Before, w.catalog.After = nil, nil
	w.equal("old table", w.rows(ident()), want(0, 0, 1))
	if err := w.catalog.DropTable(t.Context(), ident(), true); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		_, _ = c.RunOnce(t.Context()) // the first finds another table than it wrote for
	}
	w.drain(c)
	w.equal("table", w.rows(ident()), want(0, 0, 1))
	made, err := scan.Open(t.Context(), w.tables(), w.fs(), ident())
	if err != nil {
		t.Fatal(err)
	}
	files, _, err := made.Files(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		if !strings.HasPrefix(f.FilePath(), made.Metadata.Location()+"/") {
			t.Errorf("the new table in %s lists %s", made.Metadata.Location(), f.FilePath())
		}
	}
}

// Somebody drops or renames a column in an engine while the broker runs: the column that
// the topic's schema asks for is added again, without a restart.
func TestColumnIsDroppedWhileRunning(t *testing.T) {
	w := newWorld(t, 1, true)
	c := w.committer()
	w.parts[0].AppendValues(`{"carrier": "UA", "delay": 1}`)
	w.drain(c)
	var fields []ice.NestedField
	for _, f := range c.tables.Main.Meta.CurrentSchema().Fields() {
		if f.Name != "delay" {
			fields = append(fields, f)
		}
	}
	_, _, err := w.catalog.CommitTable(context.Background(), ident(), nil, []icetable.Update{
		icetable.NewAddSchemaUpdate(ice.NewSchema(7, fields...)), icetable.NewSetCurrentSchemaUpdate(-1)})
	if err != nil {
		t.Fatal(err)
	}
	for range 4 {
		w.parts[0].AppendValues(`{"carrier": "AA", "delay": 2}`)
		_, _ = c.RunOnce(context.Background()) // the first find another schema
	}
	w.drain(c)
	w.equal("table", w.rows(ident()), want(0, upTo(5)...))
}

// A topic that got little for a week has its table partitioned by the hour from now on:
// more table partitions than one round writes, in some rounds. No partition of the topic
// waits for the others.
func TestOldTopicGetsPartitionsByTheHour(t *testing.T) {
	w := newWorld(t, 3, false)
	w.topic.PartitionSpec = "hour(kafka_timestamp)"
	for hour := range int64(7 * 24) {
		for _, p := range w.parts {
			p.Append(icebergtest.Rec{Time: w.clock.UnixMilli() + hour*3_600_000, Value: []byte("v")})
		}
	}
	c := w.committer()
	for range len(w.parts) {
		if _, err := c.RunOnce(context.Background()); err != nil {
			t.Fatal(err)
		}
	}
	if got := ends(c); len(got) != len(w.parts) {
		t.Fatalf("after a round for each partition the table is at %v", got)
	}
	w.drain(c)
	all := upTo(7 * 24)
	w.equal("table", w.rows(ident()), want(0, all...), want(1, all...), want(2, all...))
}

// Somebody brings the table to format version 3 in an engine: it goes on, and each row
// has an id of its own.
func TestTableIsUpgraded(t *testing.T) {
	w := newWorld(t, 1, true)
	c := w.committer()
	w.parts[0].AppendValues(`{"carrier": "UA"}`, `{"carrier": "B6"}`)
	w.drain(c)
	_, _, err := w.catalog.CommitTable(context.Background(), ident(), nil, []icetable.Update{icetable.NewUpgradeFormatVersionUpdate(3)})
	if err != nil {
		t.Fatal(err)
	}
	for range 12 {
		w.parts[0].AppendValues(`{"carrier": "AA"}`)
		_, _ = c.RunOnce(context.Background()) // the first may find another version
	}
	w.drain(c)
	w.equal("table", w.rows(ident()), want(0, upTo(14)...))
	manifests, err := c.tables.Main.Meta.CurrentSnapshot().Manifests(w.fs().IO(context.Background()))
	if err != nil {
		t.Fatal(err)
	}
	owner := map[int64]string{}
	for _, m := range manifests {
		for e, err := range m.Entries(w.fs().IO(context.Background()), true) {
			if err != nil || e.DataFile().FirstRowID() == nil {
				t.Fatalf("%s has no row ids: %v", m.FilePath(), err)
			}
			for i := range e.DataFile().Count() {
				owner[*e.DataFile().FirstRowID()+i] = e.DataFile().FilePath()
			}
		}
	}
	if len(owner) != 14 {
		t.Fatalf("14 rows have %d ids", len(owner))
	}
}

// The topic's target lag is lowered while the next round is half an hour away: it holds
// from now on, without a restart.
func TestTargetLagIsChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, false)
		l := start(t, w, LoopConfig{TargetLag: time.Hour})
		synctest.Wait()
		l.SetTargetLag(4 * time.Second)
		synctest.Wait()
		for n := range record.Offset(3) {
			offset(w)
			time.Sleep(4 * time.Second)
			synctest.Wait()
			if s, err := l.Status(); err != nil || s.Offsets.Marks[0].End != 2*n+2 {
				t.Fatalf("after the new target lag: %+v, %v", s, err)
			}
		}
	})
}

// Somebody wants to see more of the past than the newest snapshots, or less, and says so in
// the properties that Spark and Trino know.
func TestSnapshotsAreKeptAsTheTableSays(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	const all = 30
	for range all {
		w.parts[0].AppendValues("a")
		w.drain(c)
	}
	c.cfg.Maintain.SnapshotsMin, c.cfg.Maintain.SnapshotsMax = 2, 4
	for _, said := range []struct {
		age, least string
		kept       int
	}{{"", "", 4}, {"3600000", "", all}, {"9223372036854775807", "1", all}, {"1", "6", 6}, {"", "12", 12}, {"no number", "0", 4}} {
		properties := icetable.NewSetPropertiesUpdate(ice.Properties{icetable.MaxSnapshotAgeMsKey: said.age, icetable.MinSnapshotsToKeepKey: said.least})
		if _, _, err := w.catalog.CommitTable(context.Background(), ident(), nil, []icetable.Update{properties}); err != nil {
			t.Fatal(err)
		}
		if err := c.tables.Main.Load(context.Background()); err != nil {
			t.Fatal(err)
		}
		// The library gives tables the true time.
		if kept := all - int(w.expiring(c, time.Now().Add(time.Minute)).Snapshots); kept != said.kept {
			t.Errorf("%+v: %d snapshots are kept", said, kept)
		}
	}
}

// An engine tags an old snapshot while it is about to be expired: the tag and what it
// names stay.
func TestTagIsSetWhileSnapshotsExpire(t *testing.T) {
	w := newWorld(t, 1, false)
	w.real = true
	c := w.committer()
	for range 15 {
		w.parts[0].AppendValues("a")
		w.drain(c)
	}
	c.cfg.Maintain.SnapshotsMin, c.cfg.Maintain.SnapshotsMax = 1, 1
	old := c.tables.Main.Meta.Snapshots()[3].SnapshotID
	tag := icetable.NewSetSnapshotRefUpdate("audit", old, icetable.TagRef, 0, 0, 0)
	if _, _, err := w.tables().CommitTable(context.Background(), ident(), nil, []icetable.Update{tag}); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := c.maintainer.Expire(context.Background()); err != nil {
			t.Fatal(err)
		}
	}
	tagged := map[string]int64{}
	for name, ref := range c.tables.Main.Meta.Refs() {
		tagged[name] = ref.SnapshotID
	}
	if n := len(c.tables.Main.Meta.Snapshots()); tagged["audit"] != old || c.tables.Main.Meta.SnapshotByID(old) == nil || n == 15 {
		t.Fatalf("%v and %d snapshots are left, want %d among them", tagged, n, old)
	}
	for _, s := range c.tables.Main.Meta.Snapshots() {
		if _, err := c.tables.Main.Rows().AsOf(&s).Parts(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// Somebody drops columns that every table of a topic has, in both tables: they are added
// again. The two that say how far a table is are not, and the advice says what to do.
func TestMetadataColumnsAreDropped(t *testing.T) {
	for _, name := range []string{columns.ColumnTimestamp, columns.ColumnKey, columns.ColumnHeaders,
		columns.ColumnValue, columns.ColumnReason, columns.ColumnOffset} {
		w := newWorld(t, 1, true)
		c := w.committer()
		w.parts[0].Append(icebergtest.Rec{Value: []byte(`bad`), Headers: []record.Header{{Key: "h"}}})
		w.drain(c)
		for _, table := range []*snapshot.Table{c.tables.Main, c.tables.Dead} {
			var fields []ice.NestedField
			for _, f := range table.Meta.CurrentSchema().Fields() {
				if f.Name != name {
					fields = append(fields, f)
				}
			}
			_, _, err := w.catalog.CommitTable(context.Background(), table.Ident, nil, []icetable.Update{
				icetable.NewAddSchemaUpdate(ice.NewSchema(7, fields...)), icetable.NewSetCurrentSchemaUpdate(-1)})
			if err != nil {
				t.Fatal(err)
			}
		}
		var err error
		for range 4 {
			w.parts[0].Append(icebergtest.Rec{Value: []byte(`{"carrier": "AA"}`), Headers: []record.Header{{Key: "h"}, {Key: "i", Value: []byte("x")}}},
				icebergtest.Rec{Value: []byte(`bad`)})
			_, err = c.RunOnce(context.Background()) // the first find another schema
		}
		if name == columns.ColumnOffset {
			if err == nil || !strings.Contains(err.Error(), "rename the column back") {
				t.Fatalf("without %s: %v", name, err)
			}
			continue
		}
		w.drain(c)
		w.equal("table without "+name, w.rows(ident()), want(0, 1, 3, 5, 7))
		w.equal("dead letters without "+name, w.rows(w.deadIdent()), want(0, 0, 2, 4, 6, 8))
	}
}

// Somebody dropped the dead letters of a table that stopped: the choice for the table is
// carried out, and is no error.
func TestResolveWithoutDeadLetters(t *testing.T) {
	w := newWorld(t, 1, true)
	c := w.committer()
	w.parts[0].AppendValues(`{"carrier": "UA"}`)
	w.drain(c)
	if err := w.catalog.DropTable(context.Background(), w.deadIdent(), false); err != nil {
		t.Fatal(err)
	}
	if err := c.Resolve(context.Background(), snapshot.Accept); err != nil {
		t.Fatal(err)
	}
	w.drain(c)
	w.equal("table", w.rows(ident()), want(0, 0))
}

// Somebody drops or renames the dead letters' reason, which each row must have. The
// column is made again, the old one is null from now on, and the table is still told from
// another topic's rows when the topic is made again.
func TestReasonOfDeadLettersIsChanged(t *testing.T) {
	for _, to := range []string{"", "why"} {
		w := newWorld(t, 1, true)
		c := w.committer()
		w.parts[0].AppendValues(`bad`)
		w.drain(c)
		var fields []ice.NestedField
		for _, f := range c.tables.Dead.Meta.CurrentSchema().Fields() {
			if f.Name == columns.ColumnReason {
				f.Name = to
			}
			if f.Name != "" {
				fields = append(fields, f)
			}
		}
		_, _, err := w.catalog.CommitTable(context.Background(), w.deadIdent(), nil, []icetable.Update{
			icetable.NewAddSchemaUpdate(ice.NewSchema(7, fields...)), icetable.NewSetCurrentSchemaUpdate(-1)})
		if err != nil {
			t.Fatal(err)
		}
		w.parts[0].AppendValues(`bad`, `{"carrier": "UA"}`)
		_, _ = c.RunOnce(context.Background()) // finds another schema
		w.drain(c)
		w.equal("dead letters", w.rows(w.deadIdent()), want(0, 0, 1))
		w.again()
		w.parts[0].AppendValues(`bad`)
		w.drain(w.committer())
		w.equal("dead letters of the topic made again", w.rows(w.deadIdent()), want(0, 0))
	}
}

// Records that do not fit are dropped from now on, and the reason of the dead letters that
// were made before is, too: the table goes on.
func TestFormerDeadLettersLoseTheirReason(t *testing.T) {
	w := newWorld(t, 1, true)
	c := w.committer()
	w.parts[0].AppendValues(`bad`)
	w.drain(c)
	fields := c.tables.Dead.Meta.CurrentSchema().Fields()
	_, _, err := w.catalog.CommitTable(context.Background(), w.deadIdent(), nil, []icetable.Update{
		icetable.NewAddSchemaUpdate(ice.NewSchema(7, fields[:len(fields)-1]...)), icetable.NewSetCurrentSchemaUpdate(-1)})
	if err != nil {
		t.Fatal(err)
	}
	w.topic.Invalid = translate.Drop
	w.parts[0].AppendValues(`{"carrier": "UA"}`, `bad`)
	w.drain(w.committer())
	w.equal("table", w.rows(ident()), want(0, 1))
}

// Hadoop's clients write s3a:// where we write s3://. After one of them has set the location of a
// table that way, files in use are still no orphans.
func TestFilesUnderAnotherSchemeAreNoOrphans(t *testing.T) {
	w := newWorld(t, 1, false)
	w.parts[0].AppendValues("a")
	w.drain(w.committer())
	loaded, err := w.catalog.LoadTable(t.Context(), ident())
	if err != nil {
		t.Fatal(err)
	}
	location := strings.Replace(loaded.Metadata.Location(), "s3://", "s3a://", 1)
	if _, _, err := w.catalog.CommitTable(t.Context(), ident(), nil, []icetable.Update{icetable.NewSetLocationUpdate(location)}); err != nil {
		t.Fatal(err)
	}
	c := w.committer()
	w.parts[0].AppendValues("b")
	w.drain(c)
	w.clock = w.clock.Add(48 * time.Hour)
	if r := w.maintain(c, maintain.Job{Kind: maintain.JobClean, Now: true}); r.Files != 0 {
		t.Errorf("%d files were deleted", r.Files)
	}
	w.equal("table", w.rows(ident()), want(0, 0, 1))
}
