package tablefs_test

import (
	"bytes"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/catalog/tablefs"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/limit/turns"
	"tidewater/internal/objstore"
)

func countingFS() (tablefs.FS, *atomic.Int32) {
	requests := new(atomic.Int32)
	store := &objstore.Fault{Store: objstore.NewMem(time.Now), Before: func(objstore.Call) { requests.Add(1) }}
	return tablefs.FS{Store: store, Root: "s3://b", Concurrent: parallel.AtMost(tablefs.RequestsMax)}, requests
}

func numbered(i int) string { return fmt.Sprint("s3://b/", i) }

// A batch keeps a bounded number of files and bytes, and uploads each file once.
func TestBatchIsBounded(t *testing.T) {
	for size, waitingMax := range map[int]int{1: 64, 1 << 20: 4, 1<<20 + 1: 0} {
		fs, requests := countingFS()
		batch, files := fs.NewBatch(), 2*waitingMax+1
		for i := range files {
			if err := fs.Write(batch.Context(t.Context()), numbered(i), make([]byte, size)); err != nil || i+1-int(requests.Load()) > waitingMax {
				t.Fatalf("%d of %d files with %d bytes are uploaded: %v", requests.Load(), i+1, size, err)
			}
		}
		if err := batch.Flush(t.Context()); err != nil || int(requests.Load()) != files {
			t.Errorf("%d requests for %d files: %v", requests.Load(), files, err)
		}
	}
}

// Reading ahead changes no result, whatever the sizes and the order of the files are. A missing
// file fails only its own read.
func TestReadAheadReturnsWhatTheStoreHas(t *testing.T) {
	const files, missing = 41, 5
	fs, requests := countingFS()
	body := func(i int) []byte { return bytes.Repeat([]byte{byte(i)}, i*8<<10) }
	for i := range files {
		if i == missing {
			continue
		}
		if err := fs.Write(t.Context(), numbered(i), body(i)); err != nil {
			t.Fatal(err)
		}
	}
	for _, step := range []int{1, 17, files - 1} {
		requests.Store(0)
		ahead := fs.ReadAhead()
		ahead.Expect(files, numbered)
		for n := range files {
			i := n * step % files
			got, err := ahead.Store.Get(t.Context(), fmt.Sprint(i), 0, 1<<20)
			if i == missing && !errors.Is(err, objstore.ErrNotFound) || i != missing && (err != nil || !bytes.Equal(got, body(i))) {
				t.Errorf("file %d has %d bytes: %v", i, len(got), err)
			}
		}
		if requests.Load() > 2*files {
			t.Errorf("%d requests in steps of %d", requests.Load(), step)
		}
	}
}

// A quarter of this pool has room for one full window.
func TestFewJobsReadAFullWindowAhead(t *testing.T) {
	pool := turns.NewPool(32 << 20)
	for _, want := range []int32{tablefs.RequestsMax, 8} {
		fs, requests := countingFS()
		ctx, ahead := pool.WithJob(t.Context(), func() string { return "" }), fs.ReadAhead()
		t.Cleanup(turns.JobOf(ctx).Step())
		ahead.Expect(100, numbered)
		if _, err := ahead.Read(ctx, numbered(0)); !errors.Is(err, objstore.ErrNotFound) || requests.Load() != want || pool.Used() != 8<<20 {
			t.Errorf("%d requests instead of %d reserve %d bytes: %v", requests.Load(), want, pool.Used(), err)
		}
	}
}
