package commit

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/history"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/objstore"
)

// list adds files to the table's manifests.
func (w *world) list(files ...ice.DataFile) {
	cfg := w.config()
	t := cfg.Table(ident())
	if err := t.Load(w.t.Context()); err != nil {
		w.t.Fatal(err)
	}
	if err := t.Apply(w.t.Context(), &snapshot.Change{ID: 7, Files: files}); err != nil {
		w.t.Fatal(err)
	}
}

// listOthers lists n files without bounds, which may have any row.
func (w *world) listOthers(n int, bytes int64) {
	first, files := w.files()[0], make([]ice.DataFile, n)
	for i := range files {
		path := fmt.Sprintf("%s-%d.parquet", first.FilePath(), i)
		b, err := ice.NewDataFileBuilder(first.Spec, ice.EntryContentData, path, ice.ParquetFile, first.Partition(), nil, nil, 1, bytes)
		if err != nil {
			w.t.Fatal(err)
		}
		files[i] = b.Build()
	}
	w.list(files...)
}

// The manifests show that a removal in place is too much work, or cannot succeed. The restore
// renames the table without opening a data file.
func TestRestoreReadsNoRowsOfATableAboveItsBudget(t *testing.T) {
	for name, spoil := range map[string]func(*world){
		"a file is listed twice": func(w *world) { w.list(w.files()[0].DataFile) },
		"many files":             func(w *world) { w.listOthers(1024, 1) },
		"a large file":           func(w *world) { w.listOthers(1, 1<<30) },
		"the sizes overflow":     func(w *world) { w.listOthers(4, 1<<62) },
		"many pairs of files":    func(w *world) { w.listOthers(600, 1); w.deleteByValue(0) },
	} {
		t.Run(name, func(t *testing.T) {
			w, opened := withAbortedTransaction(t, spoil), 0
			w.listAborted()
			w.store.Before = func(call objstore.Call) {
				if strings.HasSuffix(call.Key, ".parquet") {
					opened++
				}
			}
			if replaced, err := w.match(); err != nil || len(replaced) != 1 || opened > 0 {
				t.Fatalf("the restore renames %v after %d requests for data files: %v", replaced, opened, err)
			}
		})
	}
}

// The time for a removal ends at each request in turn. The restore succeeds, and either the rows
// are gone or the renamed table is as it was. If the caller's context ends instead, the restore
// fails.
func TestRemovalMayRunOutOfTimeAtAnyRequest(t *testing.T) {
	before := withAbortedTransaction(t, func(*world) {})
	for _, caller := range []bool{false, true} {
		for at, inPlace := 1, false; !inPlace; at++ {
			w := before.clone()
			w.real, w.forks = true, before.forks
			w.listAborted()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			cfg, requests, ended := w.config(), 0, false
			cfg.History.RemovalTime = func(ctx context.Context) (context.Context, context.CancelFunc) {
				ctx, end := context.WithCancel(ctx)
				w.store.Before = func(objstore.Call) {
					if requests++; requests == at {
						// The commit follows the end of the removal's time, and must not depend on it.
						if ended = ctx.Err() == nil; ended && caller {
							cancel()
						}
						end()
					}
				}
				return ctx, end
			}
			if err := cfg.Validate(); err != nil {
				t.Fatal(err)
			}
			replaced, _, err := history.Match(ctx, &cfg.Config, &cfg.History, nil)
			if inPlace = !ended; caller && ended {
				if !snapshot.Outage(ctx, err) || err == nil || len(replaced) > 0 {
					t.Fatalf("request %d: a cancelled restore renames %v: %v", at, replaced, err)
				}
				continue
			}
			if err != nil || inPlace != (len(replaced) == 0) || inPlace && at == 1 {
				t.Fatalf("request %d: the restore renames %v: %v", at, replaced, err)
			}
			if !inPlace {
				w.equal("the renamed table", w.rows(named("flights__before_restore_2")), want(0, 0, 1, 2, 3, 4, 5, 7, 8))
				w.drain(w.committer())
			}
			w.equal("the table", w.rows(ident()), want(0, 0, 2, 4, 5, 7, 8))
		}
	}
}

// A user moves main back and forth after the restored time. The restore does not follow all these
// steps, and the copy has the rows of that time.
func TestRollbacksDoNotHoldUpARestore(t *testing.T) {
	w := inPast(t)
	var heads [2]int64
	for i := range heads {
		w.parts[0].AppendValues(goodValue)
		w.drain(w.committer())
		heads[i] = snapshot.Head(w.load(ident()))
	}
	at := w.moment()
	w.clock = time.Now()
	for i := range 200 {
		w.update(icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, heads[i%2], icetable.BranchRef, 0, 0, 0))
	}
	w.restoreTo(at, 2)
	var requests atomic.Int64
	w.store.Before = func(c objstore.Call) {
		if strings.HasSuffix(c.Key, ".avro") {
			requests.Add(1)
		}
	}
	if replaced, err := w.match(); err != nil || len(replaced) != 1 || requests.Load() > 50 {
		t.Fatalf("the restore renames %v after %d requests for manifest lists: %v", replaced, requests.Load(), err)
	}
	w.drain(w.committer())
	w.equal("the table", w.rows(ident()), want(0, 0, 1))
}
