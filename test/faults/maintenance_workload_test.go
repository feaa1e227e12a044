package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
)

// lake is a REST catalog with one table, and its bucket.
type lake struct {
	t      *testing.T
	server *httptest.Server

	mu      sync.Mutex
	meta    icetable.Metadata
	objects map[string][]byte
}

// newLake returns a table with the rows 0 and 1, each in its own file.
func newLake(t *testing.T, properties ice.Properties) *lake {
	schema := ice.NewSchema(0, ice.NestedField{ID: 1, Name: "n", Type: ice.PrimitiveTypes.Int64})
	meta, err := icetable.NewMetadata(schema, ice.UnpartitionedSpec, icetable.UnsortedSortOrder, "s3://"+bucketName+"/t", properties)
	l := &lake{t: t, meta: meta, objects: map[string][]byte{}}
	l.check(err)
	l.server = httptest.NewServer(l)
	t.Cleanup(l.server.Close)
	l.add(0)
	l.add(1)
	return l
}

func (l *lake) check(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *lake) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case r.Method == http.MethodPut:
		l.objects[r.URL.Path] = body
	case strings.HasPrefix(r.URL.Path, "/"+bucketName):
		http.ServeContent(w, r, "", time.Now(), bytes.NewReader(l.objects[r.URL.Path]))
	default:
		if r.Method == http.MethodPost {
			if err := l.commit(body); err != nil {
				http.Error(w, err.Error(), http.StatusConflict)
				return
			}
		}
		_ = json.NewEncoder(w).Encode(map[string]any{"metadata": l.meta})
	}
}

func (l *lake) commit(body []byte) error {
	var request struct {
		Requirements icetable.Requirements
		Updates      icetable.Updates
	}
	if err := json.Unmarshal(body, &request); err != nil {
		return err
	}
	for _, r := range request.Requirements {
		if err := r.Validate(l.meta); err != nil {
			return err
		}
	}
	meta, err := icetable.UpdateTableMetadata(l.meta, request.Updates, "")
	if err == nil {
		l.meta = meta
	}
	return err
}

func (l *lake) rewriter() *rewriter {
	store, err := openStore(l.server.Listener.Addr().String())
	l.check(err)
	open := func(ctx context.Context) *restTable { return openTable(ctx, l.server.URL, "t", store) }
	return newRewriter("t", open, rand.New(rand.NewPCG(1, 1)))
}

func (l *lake) load() *icetable.Table {
	t, err := l.rewriter().open(l.t.Context()).load(l.t.Context())
	l.check(err)
	return t
}

// add appends a file with one row.
func (l *lake) add(n int) {
	t := l.load()
	schema, err := icetable.SchemaToArrowSchema(t.Schema(), nil, false, false)
	l.check(err)
	rows, err := array.TableFromJSON(memory.DefaultAllocator, schema, []string{fmt.Sprintf(`[{"n":%d}]`, n)})
	l.check(err)
	_, err = t.AppendTable(l.t.Context(), rows, 1, nil)
	l.check(err)
}

// expect checks the table's rows, and the rewriter's counts of commits and lost races.
func (l *lake) expect(r *rewriter, rows []int64, conflicts, replaced int) {
	l.t.Helper()
	t := l.load()
	all, err := t.Scan().ToArrowTable(l.t.Context())
	l.check(err)
	var got []int64
	for _, chunk := range all.Column(0).Data().Chunks() {
		got = append(got, chunk.(*array.Int64).Int64Values()...)
	}
	if slices.Sort(got); !slices.Equal(got, rows) {
		l.t.Errorf("the table has the rows %v, want %v", got, rows)
	}
	if r.count(t.Metadata()); len(r.rewrites) != 1 || r.conflicts != conflicts || r.replaced != replaced {
		l.t.Errorf("%d rewrites, %d conflicts, %d replaced; want 1, %d, %d", len(r.rewrites), r.conflicts, r.replaced, conflicts, replaced)
	}
}

// A rewrite is repeated after an append, and dropped after a rewrite of the same files. That holds
// whether or not the table asks the library to retry.
func TestRewriteThatLosesARaceKeepsEachRowOnce(t *testing.T) {
	for _, retries := range []string{"0", "3"} {
		properties := ice.Properties{icetable.CommitNumRetriesKey: retries, icetable.CommitMinRetryWaitMsKey: "1"}
		t.Run("append, retries "+retries, func(t *testing.T) {
			l := newLake(t, properties)
			r := l.rewriter()
			r.beforeCommit = func(context.Context) { l.add(2) }
			l.check(r.rewrite(t.Context()))
			l.expect(r, []int64{0, 1, 2}, 1, 0)
		})
		t.Run("same files, retries "+retries, func(t *testing.T) {
			l := newLake(t, properties)
			r := l.rewriter()
			r.beforeCommit = func(ctx context.Context) { l.check(l.rewriter().rewrite(ctx)) }
			l.check(r.rewrite(t.Context()))
			l.expect(r, []int64{0, 1}, 1, 1)
		})
	}
}

// Rewrites continue after a writer whose clock was an hour ahead has changed the table.
func TestRewriteCommitsToATableFromTheFuture(t *testing.T) {
	l := newLake(t, nil)
	l.mu.Lock()
	raw, err := json.Marshal(l.meta)
	if err == nil {
		l.meta, err = icetable.ParseMetadataBytes(mapTimes(raw, func(ms int64) int64 { return ms + time.Hour.Milliseconds() }))
	}
	l.mu.Unlock()
	l.check(err)
	r := l.rewriter()
	l.check(r.rewrite(t.Context()))
	l.expect(r, []int64{0, 1}, 0, 0)
	if r.postdated != 1 {
		t.Errorf("%d commits were postdated, want 1", r.postdated)
	}
}
