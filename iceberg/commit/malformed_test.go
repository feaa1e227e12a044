package commit

import (
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"tidewater/iceberg/snapshot"
	"tidewater/internal/guard"
	"tidewater/internal/objstore"
	"tidewater/internal/tablefile"
)

// A panic is planted in the code that reads a table's file, at one read after the other. The caller
// can recover from each, so none is in a goroutine of a library that would end the process.
func TestPanicOverAFileEndsNoProcess(t *testing.T) {
	full := newWorld(t, 1, false)
	full.real, full.clock = true, time.Now()
	full.parts[0].AppendValues("a", "b", "c", "d", "e")
	full.drain(full.committer())
	waysToDelete["copy on write"](full, 0)
	full.deleteByValue(1)
	for point := 1; ; point++ {
		w, reads := full.clone(), 0
		w.store.Before = func(call objstore.Call) {
			if !call.Write() && (strings.HasSuffix(call.Key, ".avro") || strings.HasSuffix(call.Key, ".parquet")) {
				if reads++; reads == point {
					panic("planted")
				}
			}
		}
		err := guard.Call(func() error { return w.truncate(snapshot.PartitionOffsets{0: 4}) })
		if reads < point {
			w.store.Before = nil
			w.equal("the table", w.rows(ident()), want(0, 2, 3))
			return
		}
		if err == nil || !strings.Contains(err.Error(), "planted") {
			t.Fatalf("read %d: %v", point, err)
		}
	}
}

// A manifest list claims billions of files. The broker allocates nothing by that number.
func TestClaimedFilesTakeNoMemory(t *testing.T) {
	w := newWorld(t, 1, false)
	w.parts[0].AppendValues("a", "b")
	w.drain(w.committer())
	list := w.load(ident()).CurrentSnapshot().ManifestList
	key, _ := w.fs().Key(list)
	body, errRead := w.fs().Read(t.Context(), list)
	changed := false
	body, err := tablefile.Edit(body, tablefile.Edits{Number: func(field string, value int64) (int64, error) {
		if strings.HasSuffix(field, "files_count") {
			value, changed = math.MaxInt32, true
		}
		return value, nil
	}})
	if err := errors.Join(errRead, err, w.mem.Put(t.Context(), key, body)); err != nil || !changed {
		t.Fatalf("the list was not changed: %v", err)
	}
	if err := w.truncate(snapshot.PartitionOffsets{0: 1}); err != nil {
		t.Fatal(err)
	}
	w.equal("the table", w.rows(ident()), want(0, 0))
}
