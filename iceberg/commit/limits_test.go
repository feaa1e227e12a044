package commit

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/history"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
	"tidewater/internal/tablefile"
)

// claimRows makes the footer of the table's file with this content say that it has so many rows. It
// returns the file's location.
func (w *world) claimRows(content ice.ManifestEntryContent, rows int64) string {
	w.t.Helper()
	ctx := w.t.Context()
	manifests, err := w.load(ident()).CurrentSnapshot().Manifests(w.fs().IO(ctx))
	for _, m := range manifests {
		for e, err := range m.Entries(w.fs().IO(ctx), true) {
			if err != nil || e.DataFile().ContentType() != content {
				continue
			}
			key, _ := w.fs().Key(e.DataFile().FilePath())
			body, _ := w.mem.Get(ctx, key, 0, -1)
			start := len(body) - 8 - int(binary.LittleEndian.Uint32(body[len(body)-8:]))
			meta, err := metadata.NewFileMetaData(body[start:len(body)-8], nil)
			if err != nil {
				w.t.Fatal(err)
			}
			meta.RowGroups[0].NumRows = rows
			footer, err := meta.Serialize(ctx)
			body = slices.Concat(body[:start], footer, binary.LittleEndian.AppendUint32(nil, uint32(len(footer))), []byte("PAR1"))
			if err := errors.Join(err, w.mem.Put(ctx, key, body)); err != nil {
				w.t.Fatal(err)
			}
			return e.DataFile().FilePath()
		}
	}
	w.t.Fatalf("the table has no file of content %s: %v", content, err)
	return ""
}

// filesAboveLimits has the ways in which a writer puts such a file into a table. Each returns its
// location, and the limit.
var filesAboveLimits = map[string]func(w *world) (location, why string){
	"rows": func(w *world) (string, string) {
		waysToDelete["copy on write"](w, 0)
		return w.claimRows(ice.EntryContentData, 3e9), "more than 500000000 rows"
	},
	"position deletes": func(w *world) (string, string) {
		w.delete(offsetIs(0))
		return w.claimRows(ice.EntryContentPosDeletes, 20e6), "deletes for one data file"
	},
	"equality deletes": func(w *world) (string, string) {
		w.deleteByValue(0)
		return w.claimRows(ice.EntryContentEqDeletes, 6e6), "deletes for one data file"
	},
}

// The copy of a history stops at a file above the limits, names it, and does not read it again. An
// operator gets a table without its rows.
func TestHistoryStopsAtAFileAboveTheLimits(t *testing.T) {
	for name, add := range filesAboveLimits {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 1, false)
			w.real, w.clock = true, time.Now()
			w.parts[0].AppendValues("a", "b", "c")
			w.drain(w.committer())
			location, why := add(w)
			w.restoreTo(time.Now().Add(time.Second), 2)
			c := w.committer()
			w.wantStop(c, location)
			key, _ := w.fs().Key(location)
			_ = w.mem.Delete(t.Context(), key) // a second read would report that
			w.wantStop(c, why)
			w.parts[0].AppendValues("x")
			w.accept(c)
			w.drain(c)
			w.equal("the table", w.rows(ident()), want(0, 2))
		})
	}
}

// A restore has aborted a transaction of such a table. Its committer reports the file, and makes a
// new table once an operator has renamed this one.
func TestFileAboveTheLimitsFailsNoRestore(t *testing.T) {
	for name, add := range filesAboveLimits {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 1, false)
			w.real, w.clock = true, time.Now()
			w.parts[0].AppendValues("a", "b", "c")
			w.drain(w.committer())
			location, _ := add(w)
			w.parts[0] = icebergtest.NewPartition(w.owner.Topic, 0)
			w.parts[0].AppendValues("a", "b")
			w.parts[0].AppendTxn(7, icebergtest.Rec{Value: []byte("c")})
			w.restore(3)
			w.parts[0].EndTxn(7, false)
			w.forks[0] = history.Fork{End: 3, Uncommitted: []record.Offset{2}}
			c := w.committer()
			_, err := c.RunOnce(t.Context())
			if !needsOperator(err) || !strings.Contains(err.Error(), "drop") {
				t.Fatalf("the round names no remedy: %v", err)
			}
			if !errors.Is(err, tablefile.ErrRefused) || !strings.Contains(err.Error(), location) {
				t.Fatalf("the error does not name the file: %v", err)
			}
			if err := w.tables().RenameTable(t.Context(), ident(), named("aside"), w.load(ident()).TableUUID()); err != nil {
				t.Fatal(err)
			}
			w.drain(c)
			w.equal("the table", w.rows(ident()), want(0, 0, 1))
		})
	}
}

// Large records do not fit into a batch of the usual size. They are read in smaller batches, each
// once, although the scan had returned rows before it met them.
func TestLargeRowsAreReadInSmallBatches(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	c.cfg.Translate.RowGroupBytes = 1 << 20
	for range 1100 {
		w.parts[0].AppendValues(strings.Repeat("s", 1000))
	}
	for range 70 {
		w.parts[0].AppendValues(strings.Repeat("l", 1<<20))
	}
	w.drain(c)
	var offsets []int
	err := scan.At(w.fs(), ident(), w.load(ident())).Batches(t.Context(), nil, nil, func(_ string, b arrow.RecordBatch) error {
		large := 0
		return scan.EachOffset(b, func(_ int32, offset int64) error {
			offsets = append(offsets, int(offset))
			if large += int(min(offset/1100, 1)); large > 64 {
				return errors.New("a batch has more than 64 MiB")
			}
			return nil
		})
	})
	if slices.Sort(offsets); err != nil || !slices.Equal(offsets, upTo(1170)) {
		t.Errorf("the scan returns %d rows: %v", len(offsets), err)
	}
}

// The library opens a file for each partition. An engine's file keeps its partition, also if its
// rows are in many partitions of the table's newer spec.
func TestRewrittenFileKeepsItsPartition(t *testing.T) {
	w := newWorld(t, 1, true)
	w.real, w.clock = true, time.Now()
	for i := range 100 {
		w.parts[0].AppendValues(fmt.Sprintf(`{"carrier": "%d"}`, i))
	}
	w.drain(w.committer())
	waysToDelete["copy on write"](w, 0)
	w.update(icetable.NewAddPartitionSpecUpdate(new(ice.NewPartitionSpecID(1,
		ice.PartitionField{SourceIDs: []int{2}, FieldID: 1000, Name: "offset", Transform: ice.IdentityTransform{}})), false),
		icetable.NewSetDefaultSpecUpdate(-1))
	if err := w.truncate(snapshot.PartitionOffsets{0: 90}); err != nil {
		t.Fatal(err)
	}
	w.equal("the table", w.rows(ident()), want(0, upTo(90)[1:]...))
	if n := len(w.files()); n != 1 {
		t.Errorf("the table has %d files", n)
	}
}
