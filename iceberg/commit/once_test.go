package commit

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/record"
)

// After a crash the table of dead letters can be ahead of a round. Its offsets do not go back, or
// its letters would be written twice.
func TestOffsetsOfDeadLettersNeverGoBack(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	w.parts[0].AppendValues("a", "b", "c")
	w.drain(c)
	done := []translate.RangeResult{{Partition: w.parts[0].ID(), From: 0, To: 2, Epoch: 0}}
	if got := c.change(c.tables.Main, nil, done).To[0]; got != (snapshot.Mark{End: 3, Epoch: 1}) {
		t.Errorf("a round up to 2 moves a table from 3 to %+v", got)
	}
}

// Only the table of dead letters was changed, or none. The topic's table keeps its offsets when an
// operator chooses to translate again: its last records may be dead letters, which no row proves.
func TestTableThatDidNotStopKeepsItsOffsets(t *testing.T) {
	w := newWorld(t, 1, true)
	c := w.committer()
	w.parts[0].AppendValues(`{"carrier": "UA"}`, `bad`)
	w.drain(c)
	if err := c.Resolve(t.Context(), snapshot.Retranslate); err != nil {
		t.Fatal(err)
	}
	if got := ends(c)[0]; got != 2 {
		t.Errorf("the table went from offset 2 to %d", got)
	}
}

// A table is dropped and created again before it has a snapshot. A commit that was made for the old
// one must not go into the new one.
func TestCommitNamesItsTable(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	w.drain(c)
	if err := w.catalog.DropTable(t.Context(), ident(), true); err != nil {
		t.Fatal(err)
	}
	w.drain(w.committer())
	if err := c.tables.Main.Attempt(t.Context(), &snapshot.Change{ID: 1}); !errors.Is(err, catalog.ErrConflict) {
		t.Errorf("the commit for the old table got %v, want %v", err, catalog.ErrConflict)
	}
}

// While a topic checks whether it may rename an older topic's table, somebody else creates a table
// under that name. That one keeps its name.
func TestOnlyTheCheckedTableIsRenamed(t *testing.T) {
	w := newWorld(t, 1, false)
	w.parts[0].AppendValues("a")
	w.drain(w.committer())
	w.again()
	cfg := w.config()
	var other *catalog.Table
	cfg.MayHave = func(ctx context.Context, _ catalog.Ident, _ record.TopicID) (err error) {
		if other == nil {
			if err = w.catalog.DropTable(ctx, ident(), true); err == nil {
				other, err = w.catalog.CreateTable(ctx, catalog.CreateRequest{Ident: ident(), Schema: columns.TableSchema(columns.KeyValue())})
			}
		}
		return err
	}
	c, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	_, _ = c.RunOnce(t.Context())
	now, err := w.catalog.LoadTable(t.Context(), ident())
	if err != nil || other == nil || now.Metadata.TableUUID() != other.Metadata.TableUUID() {
		t.Errorf("the other table lost its name: %v", err)
	}
}

// An engine wrote rows above the table's offsets, and the offsets were changed. When an operator
// chooses to translate again, these rows do not move the table forward: it would pass over records.
func TestRowsOfOthersDoNotMoveATableForward(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	w.parts[0].AppendValues("a", "b")
	w.drain(c)
	w.parts[0].AppendValues("c", "d")
	if _, err := c.translate(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := c.tables.Main.Attempt(c.pending.files.Context(t.Context()), &snapshot.Change{ID: 1, Files: c.pending.main.Files}); err != nil {
		t.Fatal(err)
	}
	offsets := c.Offsets()
	offsets.Seq++
	_, _, err := w.catalog.CommitTable(t.Context(), ident(), nil, []icetable.Update{
		icetable.NewSetPropertiesUpdate(ice.Properties{snapshot.PropertyOffsets: offsets.String()})})
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Resolve(t.Context(), snapshot.Retranslate); err != nil {
		t.Fatal(err)
	}
	if got := ends(c)[0]; got != 2 {
		t.Errorf("the table went from offset 2 to %d", got)
	}
}

// A topic is created again while a third topic has the name of its dead letters. The old table
// makes room, and the third topic's table stays where it is and is not taken for dead letters.
func TestTableOfAThirdTopicStays(t *testing.T) {
	w := newWorld(t, 1, false)
	w.drain(w.committer())
	old, third := w.owner, snapshot.Owner{Topic: record.TopicID{9}, Incarnation: 1}
	cfg := w.config()
	cfg.Ident, cfg.Owner = snapshot.DeadIdent(ident()), third
	c, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	w.drain(c)
	w.again()
	w.live = map[record.TopicID]bool{w.owner.Topic: true, third.Topic: true}
	w.drain(w.committer())
	if found, err := snapshot.DeadLetters(t.Context(), w.catalog, ident(), third.Topic); err != nil {
		t.Errorf("the third topic's table: %+v, %v", found, err)
	}
	if found, err := snapshot.DeadLetters(t.Context(), w.catalog, ident(), old.Topic); !errors.Is(err, catalog.ErrNoTable) {
		t.Errorf("dead letters of a topic that has none: %+v, %v", found, err)
	}
}

// The dead letters of a dropped table can be ahead by the whole topic.
func TestManyDecidedOffsetsShortenTheRange(t *testing.T) {
	w := newWorld(t, 1, true)
	c := w.committer()
	w.parts[0].AppendValues(slices.Repeat([]string{`{"carrier": "UA"}`, `bad`}, 1000)...)
	w.drain(c)
	for from := record.Offset(0); from < 2000; {
		r := translate.Range{Source: w.parts[0], From: from, To: 2000}
		if err := c.findDecided(t.Context(), &r, 4); err != nil || len(r.Decided) > 4 || r.To <= from || r.To < 2000 && r.Marked < r.To {
			t.Fatalf("got %+v, %v", r, err)
		}
		for ; from < r.To; from++ {
			if r.Decided.Has(from) != (from%2 == 1) {
				t.Fatalf("offset %d is wrong in %+v", from, r)
			}
		}
	}
}

func TestTableKeepsNoLongError(t *testing.T) {
	long, stopped := errors.New(strings.Repeat("x", 1<<20)), &snapshot.StoppedError{}
	if got := keptError(long); len(got.Error()) > 5<<10 || errors.Is(got, long) {
		t.Errorf("%d bytes are kept", len(got.Error()))
	}
	if got := keptError(errors.Join(long, stopped)); !errors.Is(got, stopped) || errors.Is(got, long) {
		t.Errorf("a stop becomes %.100v", got)
	}
}
