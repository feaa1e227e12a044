package worker

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/gob"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table/dv"
	"github.com/google/uuid"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/translate"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/schema/serde"
)

func TestMain(m *testing.M) {
	Main()
	os.Exit(m.Run())
}

// shared is for the tests that leave their worker alone.
var shared = NewPool(Config{MemoryBytes: 1 << 30})

// world is a topic with one partition, and a bucket.
type world struct {
	*Table
	t       *testing.T
	log     *icebergtest.Partition
	cfg     translate.Config
	request translate.Request
	logged  strings.Builder
	// beforeRead may fail a read of the log.
	beforeRead func() error
}

func newWorld(t *testing.T, pool *Pool, name topicconfig.Mode) *world {
	w := &world{t: t, Table: &Table{Pool: pool, Topic: record.TopicID(uuid.New()), Urgent: func() bool { return true }},
		beforeRead: func() error { return nil }}
	w.Settings = topicconfig.Iceberg{Mode: name, Registry: true, JSONSchema: `{"type": "object", "properties": {"a": {"type": "string"}}}`}
	w.Schemas = func(_ context.Context, ref serde.Ref) (*serde.Schema, error) {
		switch ref.ID {
		case 1:
			return &serde.Schema{Language: "AVRO", Text: `{"type": "record", "name": "r", "fields": [{"name": "a", "type": "string"}]}`}, nil
		case 2:
			return &serde.Schema{TooLarge: errors.New("too large")}, nil
		case 3:
			return nil, serde.ErrNoSchema
		}
		return nil, context.DeadlineExceeded
	}
	m := must(mode.New(&w.Settings, w.Schemas))
	w.log = icebergtest.NewPartition(w.Topic, 3)
	w.cfg = translate.Config{FS: tablefs.FS{Store: objstore.NewMem(time.Now), Root: "s3://lake"}, Name: uuid.NewString,
		Log: slog.New(slog.NewTextHandler(&w.logged, nil))}
	w.request = translate.Request{Mode: m, Ranges: []translate.Range{{Source: watchedLog{w.log, w}, To: 1 << 20}},
		Table: translate.Target{Schema: columns.TableSchema(m.Columns()), Spec: *ice.UnpartitionedSpec, Location: "s3://lake/t"},
		Dead:  &translate.Target{Schema: columns.DeadLetterSchema(), Spec: *ice.UnpartitionedSpec, Location: "s3://lake/dead"}}
	return w
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

type watchedLog struct {
	translate.Source
	w *world
}

func (l watchedLog) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	if err := l.w.beforeRead(); err != nil {
		return logio.ReadResult{}, err
	}
	return l.Source.Read(ctx, r)
}

func (w *world) translate() (translate.Result, error) {
	return w.Translate(w.t.Context(), w.cfg, w.request, nil)
}

func (w *world) wantRows(n int64) translate.Result {
	w.t.Helper()
	got, err := w.translate()
	if err != nil || got.Rows() != n || len(got.DeadFiles) > 0 {
		w.t.Fatalf("got %+v, %v; want %d rows", got.Done, err, n)
	}
	return got
}

// describe returns the entries and contents of files, without their names.
func (w *world) describe(files ...ice.DataFile) (text string) {
	for _, f := range files {
		e := entriesOf(f)[0]
		e.Path, e.Partition = "", nil
		text += fmt.Sprintf("%v %d %#v %x\n", e, f.SpecID(), f.Partition(), crc32.ChecksumIEEE(must(w.cfg.FS.Read(w.t.Context(), f.FilePath()))))
	}
	return text
}

// A worker writes the same files as the broker's own process, and reports the same.
func TestWorkerTranslatesLikeItsBroker(t *testing.T) {
	w := newWorld(t, shared, topicconfig.ModeAuto)
	a, _ := w.request.Table.Schema.FindFieldByName("a")
	w.request.Table.Spec = ice.NewPartitionSpecID(2, ice.PartitionField{SourceIDs: []int{a.ID}, FieldID: 1000, Name: "a", Transform: ice.IdentityTransform{}},
		ice.PartitionField{SourceIDs: []int{3}, FieldID: 1001, Name: "day", Transform: ice.DayTransform{}})
	w.log.AppendValues("trimmed", "decided", `{"a": ""}`, `{}`, "no JSON", "\x00\x00\x00\x00\x01\x02x", "\x00\x00\x00\x00\x02", "\x00\x00\x00\x00\x03")
	w.log.Trim(1)
	w.request.Ranges[0].Decided = translate.OffsetSet{0: 1 << 1}
	for _, commit := range []bool{false, true} {
		w.log.AppendTxn(7, icebergtest.Rec{Value: []byte(`{"a": "x"}`)})
		w.log.EndTxn(7, commit)
	}
	w.log.Skip(20)
	w.log.AppendValues(`{"new": [{"b": 1}]}`, `{"later": true}`)

	got := must(w.translate())
	if !strings.Contains(w.logged.String(), "partition=3 from=0 to=1") {
		t.Errorf("the log lacks the worker's warning: %q", w.logged.String())
	}
	want := must(translate.New(w.cfg).Translate(t.Context(), w.request))
	if !reflect.DeepEqual(got.Done, want.Done) || !reflect.DeepEqual(got.Wanted, want.Wanted) || got.Rows() != 4 || len(got.Wanted) == 0 {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got, want := w.describe(append(got.Files, got.DeadFiles...)...), w.describe(append(want.Files, want.DeadFiles...)...); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	var first string
	if !must(w.Sample(t.Context(), w.cfg, w.request, func(types []*columns.Type) bool { first += types[0].Fields[0].Name; return true })) || first != "new" {
		t.Errorf("the sample finds %q", first)
	}
}

// A worker decodes the records of a replay like the broker's own process. Empty is not null.
func TestWorkerReplaysLikeItsBroker(t *testing.T) {
	w := newWorld(t, shared, topicconfig.ModeAuto)
	w.Settings.Upsert = topicconfig.UpsertDebezium
	u := mode.NewUpsert(&w.Settings, w.Schemas)
	w.request.Mode, w.request.Ranges, w.request.RangeBytesMax = mode.UpsertFilter{Mode: w.request.Mode, Upsert: u}, nil, 1<<20
	var records []translate.Packed
	for i, row := range []string{`{"a": "x"}`, `no JSON`, `{"new": 1}`} {
		records = append(records, translate.Pack(3, &record.Record{Offset: record.Offset(i), Key: []byte{}, Headers: []record.Header{{Key: "h"}},
			Value: []byte(`{"op": "c", "source": {"table": "t", "lsn": 7, "ts_ms": 9}, "after": ` + row + `}`)}))
	}
	for i := range records { // one at a time, because a slow worker ends its task early
		one := records[i : i+1]
		got, gotRetried, err := w.Retry(t.Context(), w.cfg, w.request, one)
		want, wantRetried, errWant := translate.New(w.cfg).Retry(t.Context(), w.request, one)
		if err != nil || errWant != nil || !reflect.DeepEqual(gotRetried, wantRetried) || !reflect.DeepEqual(got.Wanted, want.Wanted) ||
			w.describe(got.Files...) != w.describe(want.Files...) || (len(got.Files) == 1) != (i == 0) {
			t.Errorf("got %+v, %+v, %v; want %+v, %+v, %v", got, gotRetried, err, want, wantRetried, errWant)
		}
		if got, want := must(w.Changes(t.Context(), w.cfg, u, one)), must(translate.Changes(t.Context(), w.cfg, u, one)); got[0] != want[0] {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}

// Each type of partition value arrives unchanged, and empty is not null.
func TestPartitionValuesKeepTheirTypes(t *testing.T) {
	want := map[int]any{}
	for i, l := range []ice.Literal{ice.BoolLiteral(false), ice.Int32Literal(0), ice.Int64Literal(1), ice.Float32Literal(1), ice.Float64Literal(1),
		ice.DateLiteral(1), ice.TimeLiteral(1), ice.TimestampLiteral(1), ice.StringLiteral(""), ice.BinaryLiteral{}, ice.FixedLiteral{1},
		ice.UUIDLiteral{1}, ice.DecimalLiteral{Val: decimal128.FromI64(-5), Scale: 2}} {
		want[i] = l.Any()
	}
	want[len(want)] = nil
	var socket bytes.Buffer
	var entries []fileEntry
	sent := entriesOf(must((&fileEntry{Path: "f"}).file(*ice.UnpartitionedSpec, want)))
	if err := errors.Join(gob.NewEncoder(&socket).Encode(sent), gob.NewDecoder(&socket).Decode(&entries)); err != nil {
		t.Fatal(err)
	}
	if got := must(filesOf(&translate.Target{}, entries))[0].Partition(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %#v, want %#v", got, want)
	}
}

// A merge with deleted rows, row ids and a file that is read by range has the same result in a
// worker, after no more round trips.
func TestWorkerMergesLikeItsBroker(t *testing.T) {
	w := newWorld(t, shared, topicconfig.ModeKeyValue)
	request := translate.MergeRequest{Schemas: []*ice.Schema{w.request.Table.Schema}, Spec: *ice.UnpartitionedSpec, Location: "s3://lake/t"}
	for i, size := range []int{1, 1, 1, 1, 5 << 20} {
		value := make([]byte, size)
		_, _ = rand.Read(value)
		w.request.Ranges[0].From = w.log.AppendValues("a", string(value))
		f := w.wantRows(2).Files[0]
		request.Files = append(request.Files,
			translate.MergeFile{Path: f.FilePath(), Bytes: f.FileSizeBytes(), Rows: 2, Lineage: &translate.Lineage{FirstRowID: int64(2 * i)}})
	}
	request.Files[1].Deleted = dv.NewRoaringPositionBitmap()
	request.Files[1].Deleted.Set(0)
	var trips icebergtest.RoundTrips
	w.cfg.FS.Store, w.cfg.FS.Concurrent = &objstore.Fault{Store: w.cfg.FS.Store, Before: trips.Request}, trips.Concurrent
	var got, want translate.Merged
	gotTrips := trips.Of(func() { got = must(w.Merge(t.Context(), w.cfg, request)) })
	wantTrips := trips.Of(func() { want = must(translate.MergeFiles(t.Context(), w.cfg, request)) })
	if gotTrips > wantTrips || w.describe(got.File) != w.describe(want.File) || fmt.Sprint(got.Sources, got.Schemas) != fmt.Sprint(want.Sources, want.Schemas) {
		t.Errorf("after %d round trips: %swant after %d: %s", gotTrips, w.describe(got.File), wantTrips, w.describe(want.File))
	}
	request.Files[4].Bytes--
	_, err := w.Merge(t.Context(), w.cfg, request)
	if e, ok := errors.AsType[*translate.UnreadableError](err); !ok || e.Path != request.Files[4].Path {
		t.Errorf("a file that is larger than its manifest says: %v", err)
	}
	request.Files[2].Path += ".missing"
	_, err = w.Merge(t.Context(), w.cfg, request)
	if e, ok := errors.AsType[*translate.UnreadableError](err); !ok || e.Path != request.Files[2].Path || !errors.Is(err, objstore.ErrNotFound) {
		t.Errorf("a missing file causes %v", err)
	}
}

// The small file of a round waits for its commit, so a load has no further round trip.
func TestSmallFileJoinsTheBatchOfItsCommit(t *testing.T) {
	w := newWorld(t, shared, topicconfig.ModeKeyValue)
	w.log.AppendValues("a")
	w.cfg.FS.Store = &objstore.Fault{Store: w.cfg.FS.Store, Before: func(c objstore.Call) { t.Errorf("the bucket gets %v", c) }}
	ctx := w.cfg.FS.NewBatch().Context(t.Context())
	must(w.cfg.FS.Read(ctx, must(w.Translate(ctx, w.cfg, w.request, nil)).Files[0].FilePath()))
}

// retryingStore gives up the first attempt of each upload after one byte, and calls between.
type retryingStore struct {
	objstore.Store
	between func() error
}

func (s retryingStore) PutStreamIfAbsent(ctx context.Context, key string, body objstore.Stream) error {
	r := body.Open(ctx)
	_, err := io.CopyN(io.Discard, r, 1)
	if err = errors.Join(err, r.Close(), s.between()); err != nil {
		return err
	}
	return s.Store.PutStreamIfAbsent(ctx, key, body)
}

// A committer acts on the kind of an error, so each must keep its kind. None ends the worker.
func TestErrorsKeepTheirKind(t *testing.T) {
	for want, cause := range map[error]func(w *world, cancel func()){
		logio.ErrNotLeader:       func(w *world, _ func()) { w.beforeRead = func() error { return logio.ErrNotLeader } },
		context.Canceled:         func(w *world, cancel func()) { w.beforeRead = func() error { cancel(); return io.EOF } },
		context.DeadlineExceeded: func(w *world, _ func()) { w.log.AppendValues("\x00\x00\x00\x00\x04") },
		record.ErrCorrupt:        func(w *world, _ func()) { w.log.Corrupt(0) },
		objstore.ErrUnavailable: func(w *world, _ func()) {
			w.cfg.FS.Store = retryingStore{between: func() error { return objstore.ErrUnavailable }}
		},
	} {
		w := newWorld(t, shared, topicconfig.ModeAuto)
		w.log.AppendValues("{}")
		ctx, cancel := context.WithCancel(t.Context())
		cause(w, cancel)
		if _, err := w.Translate(ctx, w.cfg, w.request, nil); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
		cancel()
	}
	w := newWorld(t, shared, topicconfig.ModeAuto)
	w.log.AppendValues("{}", "no JSON")
	w.request.Invalid = translate.Fail
	_, err := w.translate()
	if e, ok := errors.AsType[*translate.InvalidRecordError](err); !ok || e.Offset != 1 || shared.deaths.Load() > 0 {
		t.Errorf("got %v, after %d deaths", err, shared.deaths.Load())
	}
}

// A task that waits for its log or its store holds up no other one.
func TestWaitingTaskBlocksNoOther(t *testing.T) {
	w, other := newWorld(t, shared, topicconfig.ModeKeyValue), newWorld(t, shared, topicconfig.ModeKeyValue)
	w.log.AppendValues("a")
	other.log.AppendValues("b")
	w.beforeRead = func() error { other.wantRows(1); return nil }
	w.cfg.FS.Store = retryingStore{w.cfg.FS.Store, w.beforeRead}
	w.wantRows(1)
}
