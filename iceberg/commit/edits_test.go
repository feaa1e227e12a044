package commit

import (
	"context"
	"errors"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog/rest"
	"tidewater/catalog/server"
	"tidewater/iceberg/deviation"
	"tidewater/iceberg/maintain"
)

// withDeletedKey returns a table in which a tombstone has removed a row, and the snapshot before.
func withDeletedKey(t *testing.T) (*keyed, *icetable.Snapshot) {
	w := newKeyed(t, 1, 2)
	w.real, w.clock = true, time.Now().Add(-time.Second)
	w.put(0, "a", "AA", "b", "AA")
	w.drain(w.committer())
	before := w.load(ident()).CurrentSnapshot()
	w.put(0, "a", "")
	w.drain(w.committer())
	return w, before
}

func (w *keyed) updateOverHTTP(u icetable.Update) {
	w.t.Helper()
	s := httptest.NewServer(w.tables().(*server.Server))
	defer s.Close()
	client, err := rest.Open(w.t.Context(), rest.Config{URI: s.URL, Timeout: time.Hour})
	if err == nil {
		_, _, err = client.CommitTable(w.t.Context(), ident(), nil, []icetable.Update{u})
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

// stageLike adds a child of main with the files of another snapshot. It poses as a merge of the
// broker. The result makes it main's head.
func (w *keyed) stageLike(other *icetable.Snapshot) icetable.Update {
	meta := w.load(ident())
	s := *meta.CurrentSnapshot()
	s.ParentSnapshotID, s.SequenceNumber, s.ManifestList = new(s.SnapshotID), meta.LastSequenceNumber()+1, other.ManifestList
	s.SnapshotID, s.Summary = s.SequenceNumber, &icetable.Summary{Operation: icetable.OpReplace, Properties: s.Summary.Properties}
	w.updateOverHTTP(icetable.NewAddSnapshotUpdate(&s))
	return icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, s.SnapshotID, icetable.BranchRef, 0, 0, 0)
}

func hasOneEdit(s Status) bool {
	return len(s.Deviations) == 1 && s.Deviations[0].Kind == deviation.EditedRows && s.Deviations[0].Count == 1
}

// An engine brings a deleted row back, with the broker's own files and summary.
func TestEngineCannotHideAnEdit(t *testing.T) {
	for name, edit := range map[string]func(*keyed, *icetable.Snapshot){
		"no new file": func(w *keyed, old *icetable.Snapshot) { w.updateOverHTTP(w.stageLike(old)) },
		"a file with a name of the broker": func(w *keyed, old *icetable.Snapshot) {
			c := w.committer()
			w.drain(c)
			if _, err := c.Maintain(w.t.Context(), maintain.Job{Kind: maintain.JobOptimize}); err != nil {
				w.t.Fatal(err)
			}
			if n, err := c.MergeSmallFiles(w.t.Context()); n != 1 || err != nil {
				w.t.Fatal(n, err)
			}
			w.updateOverHTTP(w.stageLike(old))
		},
		"staged before a checked commit": func(w *keyed, old *icetable.Snapshot) {
			publish := w.stageLike(old)
			w.updateOverHTTP(w.stageLike(w.load(ident()).CurrentSnapshot()))
			c := w.committer()
			if w.drain(c); len(c.Status().Deviations) > 0 {
				w.t.Errorf("a true rewrite has caused %v", c.Status().Deviations)
			}
			w.updateOverHTTP(publish)
		},
		"copied by a restore": func(w *keyed, old *icetable.Snapshot) {
			w.updateOverHTTP(w.stageLike(old))
			w.restoreTo(w.moment(), 3)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w, old := withDeletedKey(t)
			edit(w, old)
			for range 2 { // a restart counts nothing again
				c := w.committer()
				if w.drain(c); !hasOneEdit(c.Status()) {
					t.Errorf("the deviations are %v", c.Status().Deviations)
				}
			}
		})
	}
}

func TestRecordReplacesARowThatARewriteHasAdded(t *testing.T) {
	w, old := withDeletedKey(t)
	c := w.committer()
	w.put(0, "a", "")
	w.drain(c) // builds the key index
	w.updateOverHTTP(w.stageLike(old))
	c.ready = false
	w.drain(c)
	w.put(0, "a", "UA")
	w.drain(c)
	w.equal("the table", w.rows(ident()), want(0, 1, 4))
}

func TestEditShowsOnAQuietTopic(t *testing.T) {
	for _, unloaded := range []bool{false, true} {
		w, old := withDeletedKey(t)
		l := newLoop(t, w.committer(), LoopConfig{TargetLag: time.Hour})
		if l.runRound(); unloaded {
			l.c.unload()
		}
		w.changed = func(ctx context.Context, _ icetable.Metadata) { _ = l.Freshen(ctx, Demand{Changed: true}) }
		w.updateOverHTTP(w.stageLike(old))
		if unloaded {
			l.runRound() // does nothing unless a round is due
		} else if err := l.Freshen(t.Context(), Demand{}); err != nil {
			t.Fatal(err)
		}
		if s, err := l.Status(); !hasOneEdit(s) {
			t.Errorf("unloaded %t: the deviations are %v: %v", unloaded, s.Deviations, err)
		}
	}
}

func TestAnotherColumnWithTheNameOfTheOffsetsStopsTheTable(t *testing.T) {
	w, _ := withDeletedKey(t)
	meta := w.load(ident())
	fields := meta.CurrentSchema().Fields()
	fields = append(fields, ice.NestedField{ID: meta.LastColumnID() + 1, Name: fields[1].Name, Type: fields[1].Type})
	fields[1].Name, fields[1].Required = "mine", false
	w.update(icetable.NewAddSchemaUpdate(ice.NewSchema(meta.CurrentSchema().ID+1, fields...)), icetable.NewSetCurrentSchemaUpdate(-1))
	if _, err := w.committer().RunOnce(t.Context()); !errors.Is(err, ErrStopped) || !strings.Contains(err.Error(), "its column kafka_offset") {
		t.Errorf("the round returns %v", err)
	}
}
