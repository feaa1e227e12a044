package sql

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	iceio "github.com/apache/iceberg-go/io"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

var (
	ident  = catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: "t"}
	owner  = snapshot.Owner{Topic: record.TopicID{1}, Incarnation: 1}
	roomy  = Limits{Rows: 1000, Groups: 1000, ReadBytes: 1 << 30, MemoryBytes: 32 << 20, DeletesBytes: 32 << 20}
	fields = `"n": {"type": "integer"}, "x": {"type": "number"}, "s": {"type": "string"}, "ok": {"type": "boolean"},
		"at": {"type": "object", "properties": {"city": {"type": "string"}}}`
)

// world is a topic of two partitions, whose table a real committer writes.
type world struct {
	t             testing.TB
	fs            tablefs.FS
	catalog       *icebergtest.Catalog
	parts         []*icebergtest.Partition
	fields        string // of the JSON Schema
	rowGroupBytes int
	random        uint64
}

func newWorld(t testing.TB) *world {
	return &world{t: t, fs: tablefs.FS{Store: objstore.NewMem(time.Now), Root: "s3://lake"}, catalog: icebergtest.NewCatalog("s3://lake/tables"),
		parts: []*icebergtest.Partition{icebergtest.NewPartition(owner.Topic, 0), icebergtest.NewPartition(owner.Topic, 1)}, fields: fields}
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// commit appends values to partition 0, and writes everything new into one file. The first value
// that needs kafka_overflow begins a second file.
func (w *world) commit(values ...string) {
	w.t.Helper()
	for _, v := range values {
		w.parts[0].AppendValues(v)
	}
	for c, behind := w.committer(), true; behind; {
		round, err := c.RunOnce(w.t.Context())
		w.must(err)
		behind = round.Behind
	}
}

func (w *world) committer() *commit.Committer {
	w.t.Helper()
	value, err := columns.Compile(`{"type": "object", "properties": {` + w.fields + `}}`)
	w.must(err)
	c, err := commit.New(commit.Config{
		Config: snapshot.Config{
			Catalog: w.catalog, FS: w.fs, Ident: ident, Owner: owner, Translate: translate.Config{RowGroupBytes: w.rowGroupBytes},
			Sources: func() []translate.Source { return []translate.Source{w.parts[0], w.parts[1]} },
			Now:     time.Now,
			Random:  func() uint64 { w.random += 0x9e3779b97f4a7c15; return w.random },
		},
		Topic:     commit.Topic{Mode: mode.JSON{Value: value}, Invalid: translate.DeadLetter},
		BucketEnd: func(id record.PartitionID) record.Offset { return w.parts[id.Partition].End() },
	})
	w.must(err)
	return c
}

func (w *world) table() *scan.Table {
	t, err := scan.Open(w.t.Context(), w.catalog, w.fs, ident)
	w.must(err)
	return t
}

func (w *world) run(sql string, snapshot *int64, limits Limits) (*Result, error) {
	q, err := Parse(sql)
	if err != nil {
		return nil, err
	}
	t, err := q.Choose(w.table())
	if err != nil {
		return nil, err
	}
	return q.Run(w.t.Context(), t, snapshot, limits)
}

// text has the values of a row separated by commas, and the rows by spaces.
func (r *Result) text() string {
	var rows []string
	for _, row := range r.Rows {
		var cells []string
		for _, c := range row {
			if c == nil {
				c = new("NULL")
			}
			cells = append(cells, *c)
		}
		rows = append(rows, strings.Join(cells, ","))
	}
	return strings.Join(rows, " ")
}

// stream answers a query as the command does.
func (w *world) stream(t *scan.Table, sql string) string {
	w.t.Helper()
	q, err := ParseAnyLength(sql)
	w.must(err)
	s, err := q.Stream(t)
	w.must(err)
	var r Result
	w.must(s.Each(w.t.Context(), func(cells []*string) error { r.Rows = append(r.Rows, cells); return nil }))
	return r.text()
}

// movedTable has another location, so its files count as those of an engine.
type movedTable struct{ icetable.Metadata }

func (movedTable) Location() string { return "s3://lake/tables/mine" }

// wantStream checks the command's answer, both with the reader for the committer's files and with
// that for the files of engines.
func (w *world) wantStream(sql, rows string) {
	w.t.Helper()
	for reader, t := range map[string]*scan.Table{"own": w.table(), "any": scan.At(w.fs, ident, movedTable{w.table().Metadata})} {
		if got := w.stream(t, sql); got != rows {
			w.t.Errorf("%s, with the reader for %s files\n got %.2000s\nwant %.2000s", sql, reader, got, rows)
		}
	}
}

// want checks the answers of a broker and of the command.
func (w *world) want(sql, rows string) *Result {
	w.t.Helper()
	w.wantStream(sql, rows)
	return w.wantInBroker(sql, rows)
}

func (w *world) wantInBroker(sql, rows string) *Result {
	w.t.Helper()
	r, err := w.run(sql, nil, roomy)
	if err != nil {
		w.t.Fatalf("%s: %v", sql, err)
	}
	if r.text() != rows {
		w.t.Errorf("%s\n got %s\nwant %s", sql, r.text(), rows)
	}
	return r
}

func (w *world) wantRefusal(sql string, limits Limits, words string) {
	w.t.Helper()
	var refused *Error
	if _, err := w.run(sql, nil, limits); !errors.As(err, &refused) || !strings.Contains(refused.Text, words) {
		w.t.Errorf("%s: got %v, want a refusal with %q", sql, err, words)
	}
}

// engine changes the table with iceberg-go.
func (w *world) engine(change func(*icetable.Transaction) error) {
	w.t.Helper()
	files := func(ctx context.Context) (iceio.IO, error) { return engineFiles{w.fs.IO(ctx), w}, nil }
	tx := icetable.New(icetable.Identifier{"topics", "t"}, w.table().Metadata, "", files, w).NewTransaction()
	w.must(change(tx))
	_, err := tx.Commit(w.t.Context())
	w.must(err)
}

func (w *world) LoadTable(context.Context, icetable.Identifier) (*icetable.Table, error) {
	return nil, errors.ErrUnsupported
}

func (w *world) CommitTable(ctx context.Context, _ icetable.Identifier, r []icetable.Requirement, u []icetable.Update) (icetable.Metadata, string, error) {
	return w.catalog.CommitTable(ctx, ident, r, u)
}

type engineFiles struct {
	iceio.IO
	w *world
}

func (f engineFiles) WriteFile(name string, body []byte) error {
	return f.w.fs.Write(f.w.t.Context(), name, body)
}

func (f engineFiles) Create(name string) (iceio.FileWriter, error) {
	return &engineFile{files: f, name: name}, nil
}

type engineFile struct {
	bytes.Buffer
	files engineFiles
	name  string
}

func (f *engineFile) Close() error { return f.files.WriteFile(f.name, f.Bytes()) }
