package commit

import (
	"testing"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
)

// Engines may change rows while new ones come in. A table that was made without the settings for it
// gets them with its next rows. What a user has set stays.
func TestTablesLetEnginesChangeRowsWhileTheyAreWritten(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	w.parts[0].AppendValues("x")
	w.drain(c)
	liveTable := ice.Properties{}
	for _, statement := range []string{"delete", "update", "merge"} {
		liveTable["write."+statement+".isolation-level"], liveTable["write."+statement+".mode"] = "snapshot", "merge-on-read"
	}
	properties := func() ice.Properties {
		loaded, err := w.tables().LoadTable(t.Context(), ident())
		if err != nil {
			t.Fatal(err)
		}
		return loaded.Metadata.Properties()
	}
	for key, want := range liveTable {
		if got := properties()[key]; got != want {
			t.Errorf("new table: %s is %q, want %q", key, got, want)
		}
	}
	_, _, err := w.tables().CommitTable(t.Context(), ident(), nil, []icetable.Update{
		icetable.NewRemovePropertiesUpdate([]string{"write.delete.isolation-level", "write.delete.mode"}),
		icetable.NewSetPropertiesUpdate(ice.Properties{"write.update.isolation-level": "serializable"}),
	})
	if err != nil {
		t.Fatal(err)
	}
	c = w.committer()
	w.parts[0].AppendValues("y")
	w.drain(c)
	for key, want := range liveTable {
		if key == "write.update.isolation-level" {
			want = "serializable"
		}
		if got := properties()[key]; got != want {
			t.Errorf("older table: %s is %q, want %q", key, got, want)
		}
	}
}
