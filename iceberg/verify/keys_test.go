package verify

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/commit"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/record"
)

// keyedLog has a batch for each record.
//
//	offset  0  1  2  3  4          5        6       7
//	key     a  b  c  a  b deleted  c unfit  no key  d
func keyedLog() *icebergtest.Partition {
	p := icebergtest.NewPartition(topicID, 0)
	for i, key := range []string{"a", "b", "c", "a"} {
		p.Append(icebergtest.Rec{Key: []byte(key), Value: []byte(value(i))})
	}
	p.Append(icebergtest.Rec{Key: []byte("b")})
	p.Append(icebergtest.Rec{Key: []byte("c"), Value: []byte("bad")})
	p.AppendValues(value(6))
	p.Append(icebergtest.Rec{Key: []byte("d"), Value: []byte(value(7))})
	return p
}

func (w *world) verifyKeys(keysMax int, p translate.Source) *Report {
	w.t.Helper()
	cfg, err := Open(w.t.Context(), w.catalog, w.fs, ident(), commit.Topic{Mode: w.mode, Invalid: w.invalid, Upsert: mode.ByKey{}}, []translate.Source{p})
	if err != nil {
		w.t.Fatal(err)
	}
	cfg.KeysMax = keysMax
	r, err := Run(w.t.Context(), cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	return r
}

// A table with one row per key agrees with its log: in one pass and in several, and after
// compaction has removed records for ones that the table does not have yet.
func TestTableWithOneRowPerKeyAgrees(t *testing.T) {
	for _, version := range []int{2, 3} {
		w, p := newWorld(t, true), keyedLog()
		if _, err := w.committer(p, commit.Topic{Mode: w.mode, Upsert: mode.ByKey{}, FormatVersion: version}).RunOnce(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, keysMax := range []int{0, 1} {
			r := w.verifyKeys(keysMax, p)
			if want := (Partition{To: 8, Records: 8, Rows: 2, Dead: 2, Replaced: 4}); !r.OK() || r.Partitions[0] != want {
				t.Errorf("version %d: %s %v", version, r, r.Differences)
			}
		}
		for _, offset := range []record.Offset{0, 2, 3, 5} {
			p.Remove(offset)
		}
		if r := w.verifyKeys(0, p); len(r.Differences) != 1 || r.Differences[0].Kind != Extra {
			t.Errorf("nothing explains the row at offset 3, and the differences are %v", r.Differences)
		}
		p.Append(icebergtest.Rec{Key: []byte("a")})
		if r := w.verifyKeys(0, p); !r.OK() || r.Partitions[0].Unchecked != 2 {
			t.Errorf("after compaction: %s %v", r, r.Differences)
		}
	}
}

func TestWrongRowsOfKeysAreFound(t *testing.T) {
	for name, test := range map[string]struct {
		rows     []record.Offset
		logStart record.Offset
		want     []string
	}{
		"right":                    {[]record.Offset{3, 7}, 0, nil},
		"two rows":                 {[]record.Offset{0, 3, 7}, 0, []string{"extra 0", "doubled 3"}},
		"outdated row":             {[]record.Offset{0, 7}, 0, []string{"extra 0", "missing 3"}},
		"missed tombstone":         {[]record.Offset{1, 3, 7}, 0, []string{"extra 1"}},
		"row before a dead letter": {[]record.Offset{2, 3, 7}, 0, []string{"extra 2"}},
		"row below the log start":  {[]record.Offset{1, 3, 7}, 2, []string{"extra 1"}},
		"both below the log start": {[]record.Offset{0, 3, 7}, 6, []string{"doubled 3"}},
	} {
		w, p := newWorld(t, true), keyedLog()
		w.invalid = translate.Drop
		p.Skip(13)
		var ranges [][2]record.Offset
		for _, offset := range test.rows {
			ranges = append(ranges, [2]record.Offset{offset, offset + 1})
		}
		w.plant(p, ranges...)
		byKey := icetable.NewSetPropertiesUpdate(ice.Properties{snapshot.PropertyUpsert: "key"})
		if _, _, err := w.catalog.CommitTable(t.Context(), ident(), nil, []icetable.Update{byKey}); err != nil {
			t.Fatal(err)
		}
		p.Trim(test.logStart)
		var got []string
		for _, d := range w.verifyKeys(1, p).Differences {
			got = append(got, fmt.Sprint(d.Kind, " ", d.Offset))
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: the differences are %v, want %v", name, got, test.want)
		}
	}
}

// A table that agrees with its log may be stopped. The report says so, and how much is missing.
func TestStoppedTableIsReported(t *testing.T) {
	w, p := newWorld(t, true), keyedLog()
	if _, err := w.committer(p, commit.Topic{Mode: w.mode, Upsert: mode.ByKey{}}).RunOnce(t.Context()); err != nil {
		t.Fatal(err)
	}
	p.Append(icebergtest.Rec{Key: []byte("a")})
	if r := w.verifyKeys(0, p); r.Stopped != "" || !strings.Contains(r.String(), "later offsets that the table does not have yet: 1") {
		t.Errorf("with a new record, the report is: %s", r)
	}
	p.Trim(p.End())
	if r := w.verifyKeys(0, p); !r.OK() || !strings.Contains(r.String(), "is stopped") || !strings.Contains(r.Stopped, "tidewater table resolve") {
		t.Errorf("with a missed record, the report is: %s", r)
	}
}
