package verify

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

const valueSchema = `{"type": "object", "properties": {
	"id": {"type": "integer"}, "name": {"type": "string"}, "ratio": {"type": "number"}, "ok": {"type": "boolean"},
	"at": {"type": "string", "format": "date-time"}, "day": {"type": "string", "format": "date"}, "hour": {"type": "string", "format": "time"},
	"tags": {"type": "array", "items": {"type": ["string", "null"]}},
	"place": {"type": "object", "properties": {"lat": {"type": "number"}, "names": {"type": "array", "items": {"type": "object", "properties": {"n": {"type": "string"}}}}}},
	"by": {"type": "object", "additionalProperties": {"type": "array", "items": {"type": "integer"}}}},
	"required": ["id"]}`

func value(i int) string {
	return fmt.Sprintf(`{"id": %d, "name": "n%d", "ratio": %d.25, "ok": true, "at": "2013-01-01T05:00:0%dZ", "day": "2013-01-0%d",
		"hour": "10:00:00.5+01:00", "tags": ["a", null, "b"], "place": {"lat": 1.5, "names": [{"n": "x"}, {}, {"n": null}]}, "by": {"k": [1, 2], "e": [], "": [3]}}`,
		i, i, i, i%10, i%9+1)
}

var topicID = record.TopicID{9}

func ident() catalog.Ident {
	return catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: "t"}
}

type world struct {
	t       *testing.T
	fs      tablefs.FS
	catalog *icebergtest.Catalog
	n       uint64
	mode    mode.Mode
	invalid translate.Action
}

func newWorld(t *testing.T, json bool) *world {
	now := func() time.Time { return time.Unix(1_700_000_000, 0) }
	w := &world{t: t, fs: tablefs.FS{Store: objstore.NewMem(now), Root: "s3://lake"}, catalog: icebergtest.NewCatalog("s3://lake/tables")}
	w.mode = mode.KeyValue{}
	if json {
		w.mode = compiled(t, valueSchema)
	}
	return w
}

// compiled is mode json with the JSON Schema text.
func compiled(t *testing.T, text string) mode.JSON {
	t.Helper()
	value, err := columns.Compile(text)
	if err != nil {
		t.Fatal(err)
	}
	return mode.JSON{Value: value}
}

func (w *world) random() uint64 {
	w.n++
	return w.n * 0x9e3779b97f4a7c15
}

// log makes a log of ten records (0 to 9), an aborted one and its marker (10,
// 11), and another record (12).
func log() *icebergtest.Partition {
	p := icebergtest.NewPartition(topicID, 0)
	for i := range 5 {
		rec := func(i int) icebergtest.Rec {
			return icebergtest.Rec{Time: int64(1000 + i), Key: []byte{byte(i)}, Value: []byte(value(i)),
				Headers: []record.Header{{Key: "h", Value: []byte("v")}}}
		}
		p.Append(rec(2*i), rec(2*i+1))
	}
	p.AppendTxn(5, icebergtest.Rec{Value: []byte(value(10))})
	p.EndTxn(5, false)
	p.Append(icebergtest.Rec{Time: 5000, Key: []byte("tombstone")})
	return p
}

// plant writes a table of the given ranges of p, in that order, which claims
// to hold offsets [0, 13).
func (w *world) plant(p translate.Source, ranges ...[2]record.Offset) {
	w.t.Helper()
	ctx := context.Background()
	sc := columns.TableSchema(w.mode.Columns())
	table, err := w.catalog.CreateTable(ctx, catalog.CreateRequest{Ident: ident(), Schema: sc})
	if err != nil {
		w.t.Fatal(err)
	}
	tr := translate.New(translate.Config{FS: w.fs, Name: func() string { return fmt.Sprint(w.random()) }})
	request := translate.Request{Table: translate.Target{Schema: table.Metadata.CurrentSchema(), Location: table.Metadata.Location()}, Mode: w.mode}
	for _, r := range ranges {
		request.Ranges = append(request.Ranges, translate.Range{Source: p, From: r[0], To: r[1]})
	}
	got, err := tr.Translate(ctx, request)
	if err != nil {
		w.t.Fatal(err)
	}
	offsets := snapshot.Offsets{Seq: 1, Owner: snapshot.Owner{Topic: topicID, Incarnation: 1}, Marks: map[int32]snapshot.Mark{0: {End: 13}}}
	w.list(got.Files, func(m ice.ManifestFile) ice.ManifestFile { return m }, ice.Properties{snapshot.PropertyOffsets: offsets.String()})
}

// list gives the table a snapshot of just these files, whose manifest is listed as change
// makes it.
func (w *world) list(files []ice.DataFile, change func(ice.ManifestFile) ice.ManifestFile, properties ice.Properties) {
	w.t.Helper()
	ctx := context.Background()
	table, err := w.catalog.LoadTable(ctx, ident())
	if err != nil {
		w.t.Fatal(err)
	}
	meta := table.Metadata
	id, seq := int64(w.random()>>1), meta.LastSequenceNumber()+1
	var entries []ice.ManifestEntry
	for _, f := range files {
		entries = append(entries, ice.NewManifestEntry(ice.EntryStatusADDED, &id, nil, nil, f))
	}
	var manifest, list bytes.Buffer
	location := fmt.Sprintf("%s/metadata/%d-", meta.Location(), id)
	m, err := ice.WriteManifest(location+"m.avro", &manifest, 2, meta.PartitionSpec(), meta.CurrentSchema(), id, entries)
	if err != nil {
		w.t.Fatal(err)
	}
	if err := ice.WriteManifestList(2, &list, id, nil, &seq, 0, []ice.ManifestFile{change(m)}); err != nil {
		w.t.Fatal(err)
	}
	_ = w.fs.Write(ctx, location+"m.avro", manifest.Bytes())
	_ = w.fs.Write(ctx, location+"l.avro", list.Bytes())
	_, _, err = w.catalog.CommitTable(ctx, ident(), nil, []icetable.Update{
		icetable.NewAddSnapshotUpdate(&icetable.Snapshot{SnapshotID: id, SequenceNumber: seq, TimestampMs: time.Now().UnixMilli(),
			ManifestList: location + "l.avro", Summary: &icetable.Summary{Operation: icetable.OpAppend}}),
		icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, id, icetable.BranchRef, 0, 0, 0),
		icetable.NewSetPropertiesUpdate(properties),
	})
	if err != nil {
		w.t.Fatal(err)
	}
}

// mergeFiles is how many files of a size MergeSmallFiles merges.
const mergeFiles = 4

// committer keeps the table of p as a broker does.
func (w *world) committer(p *icebergtest.Partition, topic commit.Topic) *commit.Committer {
	w.t.Helper()
	clock := time.Unix(1_700_000_000, 0)
	c, err := commit.New(commit.Config{
		Config: snapshot.Config{
			Catalog: w.catalog, FS: w.fs, Ident: ident(), Owner: snapshot.Owner{Topic: topicID, Incarnation: 1},
			Sources: func() []translate.Source { return []translate.Source{p} },
			Now:     func() time.Time { clock = clock.Add(time.Second); return clock },
			Random:  w.random,
		},
		Maintain:  maintain.Config{MergeFiles: mergeFiles},
		Topic:     topic,
		BucketEnd: func(record.PartitionID) record.Offset { return p.End() },
	})
	if err != nil {
		w.t.Fatal(err)
	}
	return c
}

func (w *world) verify(p translate.Source) *Report {
	w.t.Helper()
	cfg, err := Open(context.Background(), w.catalog, w.fs, ident(), commit.Topic{Mode: w.mode, Invalid: w.invalid}, []translate.Source{p})
	if err != nil {
		w.t.Fatal(err)
	}
	r, err := Run(context.Background(), cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	return r
}

// first checks that the first difference is as said.
func first(t *testing.T, r *Report, k Kind, offset int64, detail string) {
	t.Helper()
	if r.OK() {
		t.Fatal("nothing was found")
	}
	d := r.Differences[0]
	if d.Kind != k || d.Offset != offset || d.Partition != 0 || !strings.Contains(d.Detail, detail) {
		t.Fatalf("found %v, want %s at %d with %q; all: %v", d, k, offset, detail, r.Differences)
	}
	if !strings.Contains(r.String(), fmt.Sprintf("%s: partition 0 offset %d", k, offset)) {
		t.Fatalf("the report does not name it: %s", r)
	}
}

func modes(t *testing.T, fn func(t *testing.T, w *world)) {
	for _, json := range []bool{false, true} {
		t.Run(fmt.Sprintf("json=%v", json), func(t *testing.T) { fn(t, newWorld(t, json)) })
	}
}

func TestAgreement(t *testing.T) {
	modes(t, func(t *testing.T, w *world) {
		w.plant(log(), [2]record.Offset{0, 13})
		r := w.verify(log())
		if !r.OK() || r.Partitions[0].Records != 11 || r.Partitions[0].Rows != 11 {
			t.Fatalf("%s %v", r, r.Differences)
		}
	})
}

func TestMissingRowIsFound(t *testing.T) {
	modes(t, func(t *testing.T, w *world) {
		w.plant(log(), [2]record.Offset{0, 5}, [2]record.Offset{6, 13})
		first(t, w.verify(log()), Missing, 5, "not in the table")
	})
}

func TestDoubledRowIsFound(t *testing.T) {
	modes(t, func(t *testing.T, w *world) {
		w.plant(log(), [2]record.Offset{0, 8}, [2]record.Offset{7, 13})
		first(t, w.verify(log()), Doubled, 7, "2 rows")
	})
}

// Engines that compact a table write its rows in an order of their own. That is no
// difference, and a row that has other values is still named.
func TestOrderOfRowsDoesNotMatter(t *testing.T) {
	modes(t, func(t *testing.T, w *world) {
		w.plant(log(), [2]record.Offset{8, 13}, [2]record.Offset{2, 8}, [2]record.Offset{0, 2})
		if r := w.verify(log()); !r.OK() {
			t.Fatal(r.Differences)
		}
	})
	modes(t, func(t *testing.T, w *world) {
		lie := icebergtest.NewPartition(topicID, 0)
		truth := icebergtest.NewPartition(topicID, 0)
		for i := range 13 {
			truth.Append(icebergtest.Rec{Time: 1, Value: []byte(value(i))})
			lie.Append(icebergtest.Rec{Time: 1, Value: []byte(value(max(i, 1)))})
		}
		w.plant(lie, [2]record.Offset{4, 13}, [2]record.Offset{0, 4})
		r := w.verify(truth)
		first(t, r, Altered, 0, "column")
		if len(r.Differences) != 1 {
			t.Fatal(r.Differences)
		}
	})
}

// Many differences of one kind do not keep one of another from being named.
func TestEachKindOfDifferenceIsNamed(t *testing.T) {
	w := newWorld(t, false)
	w.plant(log(), [2]record.Offset{0, 5}, [2]record.Offset{6, 13})
	cfg, err := Open(t.Context(), w.catalog, w.fs, ident(), commit.Topic{Mode: mode.KeyValue{}}, []translate.Source{log()})
	if err != nil {
		t.Fatal(err)
	}
	v := newVerifier(cfg)
	for i := range DifferencesMax + 1 {
		v.differ(Hidden, 0, int64(i), "")
	}
	if err := v.run(t.Context()); err != nil {
		t.Fatal(err)
	}
	if n := len(v.report.Differences); n != DifferencesMax+1 || v.report.Differences[n-1].Kind != Missing {
		t.Fatalf("%d differences, the last is %v", n, v.report.Differences[n-1])
	}
}

func TestExtraRowIsFound(t *testing.T) {
	modes(t, func(t *testing.T, w *world) {
		// The log that was translated has a record where the true one has the
		// aborted one.
		lie := log()
		lie.Cut(10)
		lie.Append(icebergtest.Rec{Time: 1, Value: []byte(value(10))})
		lie.EndTxn(6, true)
		lie.Append(icebergtest.Rec{Time: 5000, Key: []byte("tombstone")})
		w.plant(lie, [2]record.Offset{0, 13})
		first(t, w.verify(log()), Extra, 10, "without a record")
	})
	modes(t, func(t *testing.T, w *world) {
		// A row past what the table claims.
		long := log()
		long.Append(icebergtest.Rec{Value: []byte(value(1))})
		w.plant(long, [2]record.Offset{0, 14})
		first(t, w.verify(long), Extra, 13, "outside the offsets")
	})
}

// Each column, altered alone, is named.
func TestAlteredRowIsFound(t *testing.T) {
	alter := map[string]icebergtest.Rec{
		"kafka_timestamp": {Time: 1, Key: []byte("k"), Value: []byte(value(3)), Headers: []record.Header{{Key: "h", Value: []byte("v")}}},
		"kafka_key":       {Time: 2, Key: []byte("x"), Value: []byte(value(3)), Headers: []record.Header{{Key: "h", Value: []byte("v")}}},
		"kafka_headers":   {Time: 2, Key: []byte("k"), Value: []byte(value(3)), Headers: []record.Header{{Key: "h"}}},
		"kafka_value":     {Time: 2, Key: []byte("k"), Value: []byte(value(4)), Headers: []record.Header{{Key: "h", Value: []byte("v")}}},
	}
	for _, column := range []string{"id", "name", "ratio", "ok", "at", "day", "hour", "tags", "place", "by"} {
		v := map[string]string{"id": `"id": 3`, "name": `"n3"`, "ratio": `3.25`, "ok": `true`, "at": `:03Z`, "day": `-04"`,
			"hour": `10:00:00.5`, "tags": `null, "b"`, "place": `{}, `, "by": `[], `}[column]
		to := map[string]string{"id": `"id": 4`, "name": `"n4"`, "ratio": `3.5`, "ok": `false`, "at": `:04Z`, "day": `-05"`,
			"hour": `10:00:00.6`, "tags": `"null", "b"`, "place": `{"n": ""}, `, "by": `[0], `}[column]
		changed := strings.Replace(value(3), v, to, 1)
		if changed == value(3) {
			t.Fatalf("%s is not changed", column)
		}
		alter[column] = icebergtest.Rec{Time: 2, Key: []byte("k"), Value: []byte(changed), Headers: []record.Header{{Key: "h", Value: []byte("v")}}}
	}
	for column, rec := range alter {
		_, metadata := map[string]bool{"kafka_timestamp": true, "kafka_key": true, "kafka_headers": true}[column]
		for _, json := range []bool{false, true} {
			if !metadata && json == (column == "kafka_value") {
				continue
			}
			name := column
			if !json && !metadata {
				name = "kafka_value"
			}
			w := newWorld(t, json)
			truth, lie := icebergtest.NewPartition(topicID, 0), icebergtest.NewPartition(topicID, 0)
			for i := range 13 {
				r := icebergtest.Rec{Time: 2, Key: []byte("k"), Value: []byte(value(3)), Headers: []record.Header{{Key: "h", Value: []byte("v")}}}
				truth.Append(r)
				if i == 6 {
					r = rec
				}
				lie.Append(r)
			}
			w.plant(lie, [2]record.Offset{0, 13})
			first(t, w.verify(truth), Altered, 6, "column "+name)
		}
	}
}

// A committer's own tables, with dead letters and a schema that grew on the
// way, agree with the log.
func TestCommittedTableAgrees(t *testing.T) {
	w := newWorld(t, true)
	p := log()
	p.AppendValues("bad", value(1), `{"id": "x"}`, `{"id": 1, "new": "before the column", "place": {"lat": 1, "alt": 2}}`)
	topic := commit.Topic{Mode: w.mode, PartitionSpec: "(day(kafka_timestamp), bucket(4, id))"}
	c := w.committer(p, topic)
	if _, err := c.RunOnce(context.Background()); err != nil {
		t.Fatal(err)
	}
	if r := w.verify(p); !r.OK() || r.Partitions[0].Dead != 2 {
		t.Fatalf("%s %v", r, r.Differences)
	}
	wider := strings.NewReplacer(`"id":`, `"new": {"type": "string"}, "id":`, `{"lat":`, `{"alt": {"type": "number"}, "lat":`).Replace(valueSchema)
	w.mode = compiled(t, wider)
	c.Configure(commit.Topic{Mode: w.mode})
	p.AppendValues(`{"id": 1, "new": "after"}`, `{"id": 1, "new": "a", "new": "b"}`)
	for range 2 { // the first round ends before the record that needs kafka_overflow
		if _, err := c.RunOnce(context.Background()); err != nil {
			t.Fatal(err)
		}
	}
	if r := w.verify(p); !r.OK() || r.Partitions[0].Dead != 2 || r.Partitions[0].Rows != 15 {
		t.Fatalf("%s %v", r, r.Differences)
	}
	// Retention moves the log's start: what is gone is not checked.
	p.Trim(4)
	if r := w.verify(p); !r.OK() || r.Partitions[0].Unchecked != 4 {
		t.Fatalf("%s %v", r, r.Differences)
	}
}

// Dead letters are committed first: a table that has nothing of a partition yet is no
// difference from its log.
func TestDeadLettersAheadOfAnEmptyTable(t *testing.T) {
	w := newWorld(t, true)
	p := icebergtest.NewPartition(topicID, 0)
	p.AppendValues("bad", value(1))
	commits := 0
	w.catalog.Before = func(method string) error {
		if method == "commit" {
			if commits++; commits > 1 {
				return catalog.ErrUnavailable
			}
		}
		return nil
	}
	if _, err := w.committer(p, commit.Topic{Mode: w.mode}).RunOnce(context.Background()); !errors.Is(err, catalog.ErrUnavailable) {
		t.Fatal(err)
	}
	if r := w.verify(p); !r.OK() {
		t.Fatalf("%s %v", r, r.Differences)
	}
}

// A table is partitioned by truncate(10, id). The multiple of 10 below the smallest long is
// none: it would wrap, and engines would look for the row where it is not.
func TestSmallestLongHasNoTruncation(t *testing.T) {
	for _, invalid := range []translate.Action{translate.DeadLetter, translate.Drop} {
		w := newWorld(t, true)
		w.invalid = invalid
		p := icebergtest.NewPartition(topicID, 0)
		p.AppendValues(`{"id": -9223372036854775808}`, `{"id": -9223372036854775800}`)
		if _, err := w.committer(p, commit.Topic{Mode: w.mode, Invalid: invalid, PartitionSpec: "truncate(10, id)"}).RunOnce(context.Background()); err != nil {
			t.Fatal(err)
		}
		if r := w.verify(p); !r.OK() || r.Partitions[0].Rows != 1 {
			t.Errorf("%s %v", r, r.Differences)
		}
	}
}

// Statistics have no values that are very long, which is no difference.
func TestLongTextAgrees(t *testing.T) {
	w := newWorld(t, true)
	p := icebergtest.NewPartition(topicID, 0)
	p.AppendValues(`{"id": 1, "name": "a"}`, `{"id": 2, "name": "b`+strings.Repeat("x", 10_000)+`"}`)
	if _, err := w.committer(p, commit.Topic{Mode: w.mode}).RunOnce(context.Background()); err != nil {
		t.Fatal(err)
	}
	if r := w.verify(p); !r.OK() {
		t.Fatal(r.Differences)
	}
}

// A topic's schema loses a column, its mode changes, and somebody drops the reason of its
// dead letters: what the tables have from before is no difference.
func TestFormerSettingsAgree(t *testing.T) {
	w := newWorld(t, true)
	p := log()
	p.AppendValues("bad")
	c := w.committer(p, commit.Topic{Mode: w.mode})
	if _, err := c.RunOnce(context.Background()); err != nil {
		t.Fatal(err)
	}
	id := ident()
	id.Name += snapshot.DeadSuffix
	var fields []ice.NestedField
	for _, f := range columns.DeadLetterSchema().Fields() {
		if f.Name != columns.ColumnReason {
			fields = append(fields, f)
		}
	}
	if _, _, err := w.catalog.CommitTable(context.Background(), id, nil, []icetable.Update{
		icetable.NewAddSchemaUpdate(ice.NewSchema(7, fields...)), icetable.NewSetCurrentSchemaUpdate(-1)}); err != nil {
		t.Fatal(err)
	}
	narrow := compiled(t, strings.Replace(valueSchema, `"ratio": {"type": "number"},`, "", 1))
	for _, now := range []mode.Mode{narrow, mode.KeyValue{}} {
		w.mode = now
		c.Configure(commit.Topic{Mode: now, Invalid: translate.Drop})
		p.AppendValues(value(1))
		if _, err := c.RunOnce(context.Background()); err != nil {
			t.Fatal(err)
		}
		if r := w.verify(p); !r.OK() || r.Partitions[0].Dead != 1 {
			t.Errorf("%s %v", r, r.Differences)
		}
	}
}

// A sum for each window of these offsets would take 20 GB.
func TestSkippedOffsetsTakeNoMemory(t *testing.T) {
	w := newWorld(t, true)
	p := icebergtest.NewPartition(topicID, 0)
	for i := range record.Offset(1000) {
		p.AppendValues(`{"id": 1}`)
		p.Skip((i + 1) * record.HoleOffsetsMax)
	}
	if _, err := w.committer(p, commit.Topic{Mode: w.mode}).RunOnce(t.Context()); err != nil {
		t.Fatal(err)
	}
	if r := w.verify(p); !r.OK() || r.Partitions[0].Rows != 1000 {
		t.Fatalf("%s %v", r, r.Differences)
	}
}

// A topic gets a column that its records had all along: their rows have none, which is no
// difference in however many windows.
func TestLateColumnOfALongLogAgrees(t *testing.T) {
	w := newWorld(t, true)
	p := icebergtest.NewPartition(topicID, 0)
	for i := range record.Offset(70) {
		p.AppendValues(`{"id": 1, "new": "before the column"}`)
		p.Skip((i + 1) * WindowOffsets)
	}
	c := w.committer(p, commit.Topic{Mode: w.mode})
	if _, err := c.RunOnce(context.Background()); err != nil {
		t.Fatal(err)
	}
	w.mode = compiled(t, strings.Replace(valueSchema, `"id":`, `"new": {"type": "string"}, "id":`, 1))
	c.Configure(commit.Topic{Mode: w.mode})
	p.AppendValues(`{"id": 1, "new": "after"}`)
	if _, err := c.RunOnce(context.Background()); err != nil {
		t.Fatal(err)
	}
	if r := w.verify(p); !r.OK() || r.Partitions[0].Rows != 71 {
		t.Fatalf("%s %v", r, r.Differences)
	}
}

// A property of the topic's JSON Schema changes its type, and back: rows are in two columns, all
// right by the log.
func TestSecondColumnsAgree(t *testing.T) {
	w := newWorld(t, true)
	p := icebergtest.NewPartition(topicID, 0)
	var c *commit.Committer
	for i, typ := range []string{"integer", "number", "string", "integer"} {
		w.mode = compiled(t, fmt.Sprintf(`{"type": "object", "properties": {"n": {"type": %q}, "s": {"type": "object", "properties": {"n": {"type": %q}}}}}`,
			typ, typ))
		if c == nil {
			c = w.committer(p, commit.Topic{Mode: w.mode})
		}
		c.Configure(commit.Topic{Mode: w.mode})
		v := []string{`1`, `1.5`, `"x"`, `2`}[i]
		p.AppendValues(fmt.Sprintf(`{"n": %s, "s": {"n": %s}}`, v, v))
		for range 2 {
			if _, err := c.RunOnce(context.Background()); err != nil {
				t.Fatal(err)
			}
		}
		if r := w.verify(p); !r.OK() || r.Partitions[0].Rows != int64(i+1) {
			t.Errorf("%s: %s %v", typ, r, r.Differences)
		}
	}
}
