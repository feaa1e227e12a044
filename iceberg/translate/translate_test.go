package translate

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	ice "github.com/apache/iceberg-go"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

func translator(c Config) (*Translator, tablefs.FS) {
	names := 0
	c.Name = func() string { names++; return fmt.Sprintf("f%d", names) }
	c.FS = tablefs.FS{Store: objstore.NewMem(func() time.Time { return time.Unix(0, 0) }), Root: "s3://lake"}
	return New(c), c.FS
}

func keyValue(ranges ...Range) Request {
	return Request{Table: Target{Schema: columns.TableSchema(columns.KeyValue()), Spec: *ice.UnpartitionedSpec, Location: "s3://lake/t"},
		Mode: mode.KeyValue{}, Ranges: ranges}
}

func jsonRequest(t testing.TB, text string, ranges ...Range) Request {
	t.Helper()
	v, err := columns.Compile(text)
	if err != nil {
		t.Fatal(err)
	}
	return Request{Table: Target{Schema: columns.TableSchema(v), Spec: *ice.UnpartitionedSpec, Location: "s3://lake/t"},
		Mode: mode.JSON{Value: v}, Ranges: ranges}
}

const small = `{"type": "object", "properties": {"a": {"type": "integer"}, "s": {"type": "string"}, "n": {"type": "number"}}}`

func part(p int32, values ...string) *icebergtest.Partition {
	log := icebergtest.NewPartition(record.TopicID{1}, p)
	log.AppendValues(values...)
	return log
}

// A damaged batch stops the round; nothing of it is skipped.
func TestCorruptBatchStops(t *testing.T) {
	p := part(0, "a")
	p.AppendValues("b")
	p.Corrupt(1)
	tr, _ := translator(Config{})
	_, err := tr.Translate(context.Background(), keyValue(Range{Source: p, To: 2}))
	if !errors.Is(err, record.ErrCorrupt) {
		t.Fatalf("got %v, want ErrCorrupt", err)
	}
}

// What a producer wrote so that nobody can read it does not stop the table, which would
// keep the log for ever; a person who wants to hear of such records is told.
func TestUnreadableRecordsArePassed(t *testing.T) {
	p := icebergtest.NewPartition(record.TopicID{1}, 0)
	p.Append(icebergtest.Rec{Value: []byte("a")}, icebergtest.Rec{Value: []byte("b")}, icebergtest.Rec{Value: []byte("c")})
	p.AppendValues("d")
	p.Garble(2)
	r := keyValue(Range{Source: p, To: p.End()})
	tr, _ := translator(Config{})
	got, err := tr.Translate(context.Background(), r)
	if err != nil {
		t.Fatal(err)
	}
	if d := got.Done[0]; d.To != 4 || d.Rows != 3 || d.Dropped != 1 {
		t.Errorf("translated %+v, want 3 rows and 1 dropped", d)
	}
	var read []record.Offset
	if _, err := Records(context.Background(), p, 0, 4, func(rec *record.Record) error {
		read = append(read, rec.Offset)
		return nil
	}); err != nil || !slices.Equal(read, []record.Offset{0, 1, 3}) {
		t.Errorf("records %v, error %v", read, err)
	}
	r.Invalid = Fail
	var invalid *InvalidRecordError
	if _, err := tr.Translate(context.Background(), r); !errors.As(err, &invalid) || invalid.Offset != 2 {
		t.Errorf("got %v, want an invalid record at offset 2", err)
	}
}

// A range may begin and end inside a batch; the end of the log ends it early;
// what retention took is counted.
func TestRangeBounds(t *testing.T) {
	p := part(0, "0", "1", "2", "3")
	p.AppendValues("4", "5", "6")
	tr, _ := translator(Config{})
	for _, c := range []struct{ from, to, start, wantTo, rows, lost int64 }{
		{0, 7, 0, 7, 7, 0}, {1, 3, 0, 3, 2, 0}, {3, 5, 0, 5, 2, 0}, {2, 9, 0, 7, 5, 0}, {0, 7, 4, 7, 3, 4}, {0, 2, 4, 2, 0, 2},
	} {
		p.Trim(record.Offset(c.start))
		got, err := tr.Translate(context.Background(), keyValue(Range{Source: p, From: record.Offset(c.from), To: record.Offset(c.to)}))
		if err != nil {
			t.Fatal(err)
		}
		if d := got.Done[0]; int64(d.To) != c.wantTo || d.Rows != c.rows || got.Rows() != c.rows || d.Lost != c.lost {
			t.Errorf("[%d, %d) from log start %d: %+v, %d rows in files", c.from, c.to, c.start, d, got.Rows())
		}
	}
}

// A range ends before the first transaction whose marker lies outside: who restores the
// log as far as the range would find it open.
func TestRangeEndsWithWholeTransactions(t *testing.T) {
	p := part(0, "plain")
	rec := icebergtest.Rec{Time: 1, Value: []byte("in a transaction")}
	p.AppendTxn(7, rec)
	p.AppendTxn(8, rec)
	p.AppendValues("plain")
	p.EndTxn(7, true)
	p.EndTxn(8, true)
	for _, readBytes := range []int{1, 1 << 20} {
		tr, _ := translator(Config{ReadBytes: readBytes})
		for _, c := range []struct{ to, wantTo, rows int64 }{{6, 6, 4}, {5, 2, 2}, {4, 1, 1}, {1, 1, 1}} {
			got, err := tr.Translate(context.Background(), keyValue(Range{Source: p, To: record.Offset(c.to)}))
			if err != nil {
				t.Fatal(err)
			}
			if d := got.Done[0]; int64(d.To) != c.wantTo || d.Rows != c.rows {
				t.Errorf("[0, %d): %+v, want %d rows up to %d", c.to, d, c.rows, c.wantTo)
			}
		}
	}
}

// Markers are not looked through again for each transaction that follows.
func TestMarkersArePassed(t *testing.T) {
	p := part(0)
	for range 100 {
		p.AppendTxn(7, icebergtest.Rec{Time: 1, Value: []byte("v")})
		p.EndTxn(7, true)
	}
	r, err := p.Read(t.Context(), logio.ReadRequest{BytesMax: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	var m markerFinder
	for at := 0; at < len(r.Batches); at += 2 {
		if in, err := m.within(t.Context(), &Range{Source: p, To: 200}, r.Batches[at], 1<<20); err != nil || !in {
			t.Fatalf("transaction at %d: %t, %v", at, in, err)
		}
		if left := (len(r.Batches) - at) / 2; len(m.by[7]) > left {
			t.Fatalf("at %d there are %d markers to look through, and %d ahead", at, len(m.by[7]), left)
		}
	}
}

// Several partitions share one file; a full one is followed by another; the
// checksums do not depend on how the range was cut.
func TestFilesRollAndChecksumsAdd(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var parts []*icebergtest.Partition
	for p := range int32(3) {
		log := icebergtest.NewPartition(record.TopicID{1}, p)
		for range 40 {
			text := make([]byte, 500)
			for i := range text {
				text[i] = byte(random.Uint32())
			}
			log.Append(icebergtest.Rec{Time: 1, Value: text}, icebergtest.Rec{Time: 2, Key: text[:3]})
		}
		parts = append(parts, log)
	}
	ranges := func(from, to record.Offset) (out []Range) {
		for _, p := range parts {
			out = append(out, Range{Source: p, From: from, To: to})
		}
		return out
	}
	tr, _ := translator(Config{RowGroupBytes: 4 << 10, FileBytes: 20 << 10, ReadBytes: 1})
	whole, err := tr.Translate(context.Background(), keyValue(ranges(0, 80)...))
	if err != nil {
		t.Fatal(err)
	}
	if len(whole.Files) < 2 || len(whole.Files) > 5 || whole.Rows() != 240 {
		t.Fatalf("%d files of %d rows", len(whole.Files), whole.Rows())
	}
	a, _ := tr.Translate(context.Background(), keyValue(ranges(0, 33)...))
	b, _ := tr.Translate(context.Background(), keyValue(ranges(33, 80)...))
	for i := range whole.Done {
		if all := whole.Done[i]; all.Rows != a.Done[i].Rows+b.Done[i].Rows || all.ValueBytes != a.Done[i].ValueBytes+b.Done[i].ValueBytes {
			t.Errorf("partition %d: the rows and bytes of the parts do not add up", i)
		}
	}
	one, _ := tr.Translate(context.Background(), Request{Table: keyValue().Table, Mode: mode.KeyValue{}, Ranges: ranges(0, 80), RangeBytesMax: 5000})
	if d := one.Done[1]; d.To == 80 || d.To < 10 {
		t.Errorf("a bound of 5000 bytes ended the range at %d", d.To)
	}
}

// drop, fail and dlq_table.
func TestInvalidRecords(t *testing.T) {
	p := part(0, `{"a": 1}`, `x`, `{"a": "y"}`, `{"a": 2}`)
	tr, _ := translator(Config{})
	r := jsonRequest(t, small, Range{Source: p, To: 4, Decided: OffsetSet{0: 1 << 2}})
	r.Invalid = Drop
	got, err := tr.Translate(context.Background(), r)
	if err != nil || got.Done[0].Dropped != 1 || got.Done[0].Rows != 2 || got.Done[0].Decided != 1 {
		t.Fatalf("drop: %+v %v", got, err)
	}
	r.Invalid = Fail
	var invalid *InvalidRecordError
	if _, err := tr.Translate(context.Background(), r); !errors.As(err, &invalid) || invalid.Offset != 1 || !strings.Contains(err.Error(), "dlq_table") {
		t.Fatalf("fail: %v", err)
	}
	r.Invalid = DeadLetter
	r.Dead = &Target{Schema: columns.DeadLetterSchema(), Spec: *ice.UnpartitionedSpec, Location: "s3://lake/d"}
	got, err = tr.Translate(context.Background(), r)
	if err != nil || len(got.DeadFiles) != 1 || got.DeadFiles[0].Count() != 1 {
		t.Fatalf("dlq_table: %+v %v", got, err)
	}
}

// Files carry field ids, and the metrics that let engines skip them.
func TestFileMetrics(t *testing.T) {
	p := part(3, `{"a": -5, "s": "banana split with cream and nuts", "n": 0}`, `{"a": 7, "n": -1.5}`, `{"s": "zzzzzzzzzzzzzzzzzzzz"}`)
	tr, fs := translator(Config{})
	got, err := tr.Translate(context.Background(), jsonRequest(t, small, Range{Source: p, To: 3}))
	if err != nil {
		t.Fatal(err)
	}
	f := got.Files[0]
	id := func(name string) int {
		sc := jsonRequest(t, small).Table.Schema
		field, _ := sc.FindFieldByName(name)
		return field.ID
	}
	check := func(name, lower, upper string, nulls int64) {
		t.Helper()
		sc := jsonRequest(t, small).Table.Schema
		field, _ := sc.FindFieldByName(name)
		lo, err1 := ice.LiteralFromBytes(field.Type, f.LowerBoundValues()[field.ID])
		hi, err2 := ice.LiteralFromBytes(field.Type, f.UpperBoundValues()[field.ID])
		if err1 != nil || err2 != nil || lo.String() != lower || hi.String() != upper ||
			f.NullValueCounts()[field.ID] != nulls || f.ValueCounts()[field.ID] != 3 {
			t.Errorf("%s: %v to %v, %d nulls of %d (%v %v)", name, lo, hi, f.NullValueCounts()[field.ID], f.ValueCounts()[field.ID], err1, err2)
		}
	}
	check("kafka_partition", "3", "3", 0)
	check("kafka_offset", "0", "2", 0)
	check("a", "-5", "7", 1)
	check("n", "-1.5", "0", 1)
	check("s", "banana split wit", "zzzzzzzzzzzzzzz{", 1)
	if f.LowerBoundValues()[id("kafka_key")] != nil || f.NullValueCounts()[id("kafka_key")] != 3 {
		t.Error("metrics of kafka_key")
	}
	body, err := fs.Read(context.Background(), f.FilePath())
	if err != nil || int64(len(body)) != f.FileSizeBytes() {
		t.Fatal(err)
	}
	meta := open(t, body)
	if field := meta.Schema.Root().Field(5); field.Name() != "a" || int(field.FieldID()) != id("a") {
		t.Errorf("parquet field 5 is %s id %d", field.Name(), field.FieldID())
	}
}

func open(t *testing.T, body []byte) *metadata.FileMetaData {
	t.Helper()
	r, err := file.NewParquetReader(strings.NewReader(string(body)))
	if err != nil {
		t.Fatal(err)
	}
	return r.MetaData()
}

// Rows go to the file of their table partition, by any transform.
func TestTablePartitions(t *testing.T) {
	log := icebergtest.NewPartition(record.TopicID{1}, 0)
	day := int64(86_400_000)
	for i := range int64(6) {
		log.Append(icebergtest.Rec{Time: day * (i % 2), Value: fmt.Appendf(nil, `{"a": %d, "s": "x%d"}`, i%3, i)}, icebergtest.Rec{Time: -1})
	}
	r := jsonRequest(t, small, Range{Source: log, To: log.End()})
	field := func(name string) int { f, _ := r.Table.Schema.FindFieldByName(name); return f.ID }
	r.Table.Spec = ice.NewPartitionSpec(
		ice.PartitionField{SourceIDs: []int{field("kafka_timestamp")}, FieldID: 1000, Name: "d", Transform: ice.DayTransform{}},
		ice.PartitionField{SourceIDs: []int{field("a")}, FieldID: 1001, Name: "a", Transform: ice.IdentityTransform{}})
	tr, _ := translator(Config{RowGroupBytes: 100})
	got, err := tr.Translate(context.Background(), r)
	if err != nil {
		t.Fatal(err)
	}
	if len(got.Files) != 7 || got.Rows() != 12 {
		t.Fatalf("%d files of %d rows, want 6 partitions and null", len(got.Files), got.Rows())
	}
}

// A client sends many values in the column that a table is partitioned by: a round ends
// before it has too many files, and the next goes on. The table does not stand still.
func TestManyValuesInThePartitionColumn(t *testing.T) {
	log := icebergtest.NewPartition(record.TopicID{1}, 0)
	const values = besideFactor + 5
	for i := range values {
		log.AppendValues(fmt.Sprintf(`{"a": %d}`, i))
	}
	r := jsonRequest(t, small, Range{Source: log, To: log.End()})
	a, _ := r.Table.Schema.FindFieldByName("a")
	r.Table.Spec = ice.NewPartitionSpec(ice.PartitionField{SourceIDs: []int{a.ID}, FieldID: 1000, Name: "a", Transform: ice.IdentityTransform{}})
	tr, _ := translator(Config{PartitionsMax: 1})
	for _, want := range []int{besideFactor, values - besideFactor} {
		got, err := tr.Translate(context.Background(), r)
		if err != nil {
			t.Fatal(err)
		}
		if len(got.Files) != want || got.Rows() != int64(want) {
			t.Fatalf("%d files of %d rows, want %d", len(got.Files), got.Rows(), want)
		}
		r.Ranges[0].From = got.Done[0].To
	}
}

// One batch may have a record for each of very many hours. Each is a table partition, with a
// file that is held in memory: the round ends inside the batch, and the next goes on there.
func TestBatchOfManyHours(t *testing.T) {
	log := icebergtest.NewPartition(record.TopicID{1}, 0)
	hours := make([]icebergtest.Rec, 2*lookEvery)
	for i := range hours {
		hours[i].Time = int64(i) * time.Hour.Milliseconds()
	}
	log.Append(hours...)
	r := keyValue(Range{Source: log, To: log.End()})
	at, _ := r.Table.Schema.FindFieldByName("kafka_timestamp")
	r.Table.Spec = ice.NewPartitionSpec(ice.PartitionField{SourceIDs: []int{at.ID}, FieldID: 1000, Name: "h", Transform: ice.HourTransform{}})
	tr, _ := translator(Config{})
	for range 2 {
		got, err := tr.Translate(context.Background(), r)
		if err != nil {
			t.Fatal(err)
		}
		d := got.Done[0]
		if len(got.Files) != lookEvery || got.Rows() != lookEvery || d.To != d.From+lookEvery {
			t.Fatalf("%d files of %d rows, %+v", len(got.Files), got.Rows(), d)
		}
		r.Ranges[0].From = d.To
	}
}

// A small batch may unpack to very much. Its table has the memory for it during one round,
// and not for ever: there are many tables.
func TestLargeBatchLeavesNothingInMemory(t *testing.T) {
	const large = 32 << 20
	log := icebergtest.NewPartition(record.TopicID{1}, 0)
	log.Codec = record.Zstd
	log.Append(slices.Repeat([]icebergtest.Rec{{Value: make([]byte, large/4)}}, 4)...)
	tr, _ := translator(Config{})
	use := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // pools live for two
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	// All tables share some recycled columns. Another table fills them, in case no other test has.
	other, _ := translator(Config{})
	if _, err := other.Translate(t.Context(), keyValue(Range{Source: log, To: log.End()})); err != nil {
		t.Fatal(err)
	}
	defer runtime.KeepAlive(other)
	before := use()
	if _, err := tr.Translate(context.Background(), keyValue(Range{Source: log, To: log.End()})); err != nil {
		t.Fatal(err)
	}
	if more := use() - before; more > large/2 {
		t.Errorf("%d MiB more are in use", more>>20)
	}
	runtime.KeepAlive(tr)
}

// Two rows with one offset would let an upsert of one key delete the row of another.
func TestOffsetThatDoesNotRiseIsUnreadable(t *testing.T) {
	// No row may have the last offset, or the round would not count the rest as dropped.
	for deltas, want := range map[[3]byte]int{{0, 0, 2}: 1, {2, 0, 1}: 0, {0, 2, 1}: 1, {0, 1, 1}: 2} {
		var three record.Builder
		for range deltas {
			three.Add(1, nil, []byte("x"))
		}
		b, err := three.Build(0)
		if err != nil {
			t.Fatal(err)
		}
		const recordBytes, deltaAt = 8, 3
		for i, delta := range deltas {
			binary.PutVarint(b[record.HeaderBytes+i*recordBytes+deltaAt:], int64(delta))
		}
		var r batchReader
		if err := r.unpack(t.Context(), b); err != nil {
			t.Fatal(err)
		}
		rows := 0
		if unreadable, err := r.each(t.Context(), 0, 3, func(*record.Record) error { rows++; return nil }); rows != want || unreadable == nil || err != nil {
			t.Errorf("deltas %v: %d rows, want %d; unreadable: %v; error: %v", deltas, rows, want, unreadable, err)
		}
		r.release()
	}
}

func TestOverdueRoundEndsInsideABatch(t *testing.T) {
	p := part(0, "a", "b", "c")
	tr, _ := translator(Config{Overdue: func() bool { return true }})
	for from := record.Offset(0); from < p.End(); from++ {
		got, err := tr.Translate(t.Context(), keyValue(Range{Source: p, From: from, To: p.End()}))
		if err != nil || got.Done[0].To != from+1 || got.Done[0].Rows != 1 {
			t.Fatalf("from offset %d: %+v, %v", from, got.Done, err)
		}
	}
	if _, err := Sample(t.Context(), tr.cfg, keyValue(Range{Source: p, To: p.End()}), nil); !errors.Is(err, errSlowSample) {
		t.Errorf("a sample returns %v", err)
	}
}
