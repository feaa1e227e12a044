package tablefile

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"

	"tidewater/internal/limit/turns"
	"tidewater/internal/testalloc"
)

// avroFile returns a file with one block of so many records.
func avroFile(t testing.TB, schema, codec string, records int64, block []byte) []byte {
	t.Helper()
	out := binary.AppendVarint([]byte(avroMagic), 2)
	for _, text := range []string{"avro.schema", schema, "avro.codec", codec} {
		out = appendBytes(out, []byte(text))
	}
	c := container{sync: make([]byte, syncBytes)}
	packed, err := compressBlock(codec, block)
	if err != nil {
		t.Fatal(err)
	}
	return c.appendBlock(append(append(out, 0), c.sync...), records, packed)
}

func recordSchema(fields ...string) string {
	for i, one := range fields {
		fields[i] = fmt.Sprintf(`{"name":"f%d","type":%s}`, i, one)
	}
	return `{"type":"record","name":"r","fields":[` + strings.Join(fields, ",") + `]}`
}

// doubling returns a schema whose records each use the previous one twice, with defaults.
func doubling(levels int) string {
	schema := `{"type":"record","name":"r0","fields":[{"name":"a","type":"string","default":"` + strings.Repeat("x", 1000) + `"}]}`
	for i := 1; i <= levels; i++ {
		schema = fmt.Sprintf(`{"type":"record","name":"r%d","fields":[{"name":"a","type":%s,"default":{}},{"name":"b","type":"r%d","default":{}}]}`,
			i, schema, i-1)
	}
	return schema
}

func manifest(t testing.TB, files int) (ice.ManifestFile, []byte) {
	t.Helper()
	id := int64(1)
	var entries []ice.ManifestEntry
	for i := range files {
		f, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, ice.EntryContentData,
			fmt.Sprintf("s3://lake/t/data/%d", i), ice.ParquetFile, nil, nil, nil, 1, 1)
		if err != nil {
			t.Fatal(err)
		}
		entries = append(entries, ice.NewManifestEntry(ice.EntryStatusADDED, &id, nil, nil, f.Build()))
	}
	var body bytes.Buffer
	columns := ice.NewSchema(0, ice.NestedField{ID: 1, Name: "a", Type: ice.PrimitiveTypes.Int64})
	m, err := ice.WriteManifest("s3://lake/t/metadata/m.avro", &body, 2, *ice.UnpartitionedSpec, columns, id, entries)
	if err != nil {
		t.Fatal(err)
	}
	return m, body.Bytes()
}

// Each of these files is small, and would take gigabytes or hours to decode.
func TestFilesThatExpandAreRefused(t *testing.T) {
	many := binary.AppendVarint(nil, 1<<40)
	// A snappy block begins with its decompressed length.
	long := avroFile(t, `"int"`, "null", 1, append(binary.AppendUvarint(nil, BytesMax+1), 0, 0, 0, 0))
	for name, file := range map[string][]byte{
		"types that double":   avroFile(t, doubling(16), "null", 0, nil),
		"a recursive type":    avroFile(t, recordSchema(`"r"`), "null", 0, nil),
		"a long schema":       avroFile(t, recordSchema(`"int"`)+strings.Repeat(" ", schemaBytesMax), "null", 0, nil),
		"entries of no bytes": avroFile(t, recordSchema(), "null", 1<<40, nil),
		"items of no bytes":   avroFile(t, recordSchema(`{"type":"array","items":"null"}`), "null", 1, append(many, 0)),
		"a huge decimal":      avroFile(t, recordSchema(`{"type":"bytes","logicalType":"decimal","precision":2000000000,"scale":2000000000}`), "null", 0, nil),
		"one name twice":      avroFile(t, recordSchema(`{"type":"fixed","name":"a.x","size":0}`, `{"type":"fixed","name":"b.x","size":1}`), "null", 0, nil),
		"a large block":       bytes.Replace(long, []byte("\x08null"), []byte("\x0csnappy"), 1),
		"a long path": avroFile(t, strings.Replace(recordSchema(`"string"`), "f0", "manifest_path", 1),
			"null", 1, appendBytes(nil, make([]byte, PathBytesMax+1))),
	} {
		if _, err := NewBudget(DecodedMax).Open(t.Context(), file); !errors.Is(err, ErrRefused) {
			t.Errorf("open a file with %s: %v", name, err)
		}
		if _, err := Edit(file, Edits{}); !errors.Is(err, ErrRefused) {
			t.Errorf("edit a file with %s: %v", name, err)
		}
	}
}

// The library expands defaults, so it never sees them, however they are spelled.
func TestDefaultsAreRemoved(t *testing.T) {
	schema := strings.Replace(doubling(3), `"default":{}`, `"Def\u0061ult":{}`, 1)
	m, err := NewBudget(DecodedMax).Open(t.Context(), avroFile(t, schema, "null", 0, nil))
	if err != nil {
		t.Fatal(err)
	}
	if plain, _ := io.ReadAll(m); bytes.Contains(plain, []byte("ult")) || !bytes.Contains(plain, []byte(`"r0"`)) {
		t.Errorf("the library gets %q", plain)
	}
}

// DuckDB writes the name of a file's format in lower case.
func TestFormatInLowerCaseIsParquet(t *testing.T) {
	listed, body := manifest(t, 2)
	body, err := Edit(body, Edits{Text: func(_, value string) string { return strings.ToLower(value) }})
	if err != nil {
		t.Fatal(err)
	}
	m, err := NewBudget(DecodedMax).Open(t.Context(), body)
	if err != nil {
		t.Fatal(err)
	}
	entries, err := ice.ReadManifest(listed, m, true)
	if err != nil || len(entries) != 2 || entries[1].DataFile().FileFormat() != ice.ParquetFile || entries[1].DataFile().FilePath() != "s3://lake/t/data/1" {
		t.Errorf("read %v, %v", entries, err)
	}
}

// A list can name any Avro file as a manifest. The library must return an error, and not panic.
func TestOtherFileAsManifestIsAnError(t *testing.T) {
	listed, _ := manifest(t, 1)
	m, err := NewBudget(DecodedMax).Open(t.Context(), avroFile(t, recordSchema(`"int"`), "null", 1, []byte{0}))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := ice.ReadManifest(listed, m, true); err == nil {
		t.Error("the file was read as a manifest")
	}
}

func TestFilesShareTheirBudget(t *testing.T) {
	_, body := manifest(t, 100)
	budget, opened := NewBudget(1<<20), 0
	for ; opened < 100; opened++ {
		if _, err := budget.Open(t.Context(), body); errors.Is(err, ErrRefused) {
			break
		}
	}
	if opened < 5 || opened > 20 {
		t.Errorf("%d manifests of 100 entries fit into a megabyte", opened)
	}
}

// Many tables may have files that expand. Only a few of them are in memory at a time, and small
// files do not wait for them.
func TestLargeFilesTakeTurns(t *testing.T) {
	big := avroFile(t, recordSchema(`"bytes"`), "snappy", 1, appendBytes(nil, make([]byte, smallBytes)))
	budget := NewBudget(DecodedMax)
	var last *Manifest
	for range largeOpenMax {
		m, err := budget.Open(t.Context(), big)
		if err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		last = m
	}
	_, small := manifest(t, 1)
	if _, err := budget.Open(t.Context(), small); err != nil {
		t.Errorf("a small file: %v", err)
	}
	if large.TryAcquire(1) {
		t.Fatal("one more large file may be opened")
	}
	_ = last.Close()
	m, err := budget.Open(t.Context(), big)
	if err != nil {
		t.Fatal(err)
	}
	_ = m.Close()
}

// Shows that blocks survive each codec that engines use, and that each keeps to its limit.
func TestCodecs(t *testing.T) {
	want := bytes.Repeat([]byte("block"), 100)
	for _, codec := range []string{"null", "deflate", "zstandard", "snappy"} {
		packed, err := compressBlock(codec, want)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := new(blockDecoder).decompress(codec, packed, len(want)); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: %v", codec, err)
		}
		if _, err := new(blockDecoder).decompress(codec, packed, len(want)-1); !errors.Is(err, errExpands) {
			t.Errorf("%s above its limit: %v", codec, err)
		}
	}
}

// Shows that no file makes the editor panic, and that it reads what it writes.
func FuzzEdit(f *testing.F) {
	_, body := manifest(f, 1)
	f.Add(body)
	f.Add(body[:len(body)-20])
	f.Fuzz(testalloc.Bounded(func(t *testing.T, file []byte) {
		if once, err := Edit(file, Edits{}); err == nil {
			if _, err := Edit(once, Edits{}); err != nil {
				t.Fatal(err)
			}
		}
	}))
}

func TestLargeFileOfAJobWaitsForItsPool(t *testing.T) {
	big := avroFile(t, recordSchema(`"bytes"`), "snappy", 1, appendBytes(nil, make([]byte, smallBytes)))
	pool, user := turns.NewPool(BytesMax), func() string { return "" }
	var first, second turns.Reservation
	if _, err := NewBudget(DecodedMax).OpenReserved(pool.WithJob(t.Context(), user), big, &first); err != nil || pool.Used() < BytesMax {
		t.Fatalf("%d bytes are reserved: %v", pool.Used(), err)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := NewBudget(DecodedMax).OpenReserved(pool.WithJob(ended, user), big, &second); !errors.Is(err, context.Canceled) {
		t.Errorf("a second job does not wait: %v", err)
	}
}

// About 60 jobs run at once, so each reserves for a file of a few megabytes, too.
func TestOnlyTinyFilesReserveNothing(t *testing.T) {
	for plainBytes, want := range map[int]int64{unreservedBytes / 2: 0, smallBytes / 2: 3 * smallBytes} {
		file := avroFile(t, recordSchema(`"bytes"`), "zstandard", 1, appendBytes(nil, make([]byte, plainBytes)))
		pool := turns.NewPool(128 << 20)
		ctx := pool.WithJob(t.Context(), func() string { return "" })
		if _, err := NewBudget(DecodedMax).OpenReserved(ctx, file, new(turns.Reservation)); err != nil || pool.Used()>>20 != want>>20 {
			t.Errorf("a file of %d bytes reserves %d: %v", plainBytes, pool.Used(), err)
		}
	}
}

func TestBigDecimalIsRefused(t *testing.T) {
	if _, err := OpenedSchema(`{"type":"bytes","logicalType":"big-decimal"}`); !errors.Is(err, ErrRefused) {
		t.Errorf("got %v", err)
	}
}

func TestSmallBudgetExpandsLess(t *testing.T) {
	file := avroFile(t, `"int"`, "null", 1, append(binary.AppendUvarint(nil, BytesMax/2), 0, 0, 0, 0))
	file = bytes.Replace(file, []byte("\x08null"), []byte("\x0csnappy"), 1)
	if _, err := NewBudget(DecodedMax/4).Open(t.Context(), file); !errors.Is(err, errExpands) {
		t.Errorf("open: %v", err)
	}
}

func TestEntriesStayReservedUntilTheStepEnds(t *testing.T) {
	const entries = 50_000
	file, pool := avroFile(t, recordSchema(), "null", entries, nil), turns.NewPool(128<<20)
	ctx := pool.WithJob(t.Context(), func() string { return "" })
	job := turns.JobOf(ctx)
	budget, end := BudgetFor(job, DecodedMax), job.Step()
	var err error
	for err == nil {
		_, err = budget.OpenReserved(ctx, file, new(turns.Reservation))
	}
	if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "setting memory") {
		t.Errorf("above the limit: %v", err)
	}
	job.Step()()
	if used := pool.Used(); used < DecodedMin/2 || used > DecodedMin || !job.HasTurn() {
		t.Errorf("%d bytes are reserved after an inner step", used)
	}
	end()
	if err := turns.Keep(ctx, DecodedMin); err != nil || pool.Used() != 0 || job.HasTurn() {
		t.Errorf("%d bytes are reserved outside a step: %v", pool.Used(), err)
	}
}

// Each of these entries has a few bytes, and keeps more than 100 kB when it is decoded.
func TestValuesWithoutBytesCountTheirMemory(t *testing.T) {
	items := func(n int64) []byte { return append(binary.AppendVarint(nil, n), 0) }
	longNames := strings.ReplaceAll(recordSchema(slices.Repeat([]string{`"null"`}, 30)...), `"name":"f`, `"name":"`+strings.Repeat("n", 4000))
	for name, file := range map[string][]byte{
		"many partition fields": avroFile(t, entrySchema(recordSchema(slices.Repeat([]string{`"null"`}, 1000)...), ""), "null", 1, nil),
		"long names":            avroFile(t, entrySchema(longNames, ""), "null", 1, nil),
		"empty statistics": avroFile(t, entrySchema(recordSchema(), `,{"name":"lower_bounds","type":{"type":"array","items":"null"}}`),
			"null", 1, items(3000)),
	} {
		b := NewBudget(DecodedMin)
		if _, err := b.Open(t.Context(), file); err != nil || b.size-b.left.Load() < 100_000 {
			t.Errorf("an entry with %s counts as %d bytes: %v", name, b.size-b.left.Load(), err)
		}
	}
}

func TestListThatRepeatsAManifestIsRefused(t *testing.T) {
	schema := strings.Replace(recordSchema(`"string"`), "f0", "manifest_path", 1)
	for entries, want := range map[int]error{repeatsMax + 1: nil, repeatsMax + 2: ErrRefused} {
		list := avroFile(t, schema, "null", int64(entries), bytes.Repeat(appendBytes(nil, []byte("m.avro")), entries))
		if _, err := NewBudget(DecodedMax).Open(t.Context(), list); !errors.Is(err, want) {
			t.Errorf("%d entries: %v, want %v", entries, err, want)
		}
	}
}

// The library's time for an array grows with the square of its blocks.
func TestBlocksOfAnArrayAreJoined(t *testing.T) {
	file := avroFile(t, recordSchema(`{"type":"array","items":"long"}`), "null", 2, []byte{2, 6, 1, 2, 8, 0, 0})
	if _, got, err := AvroRecords(file, 1<<20); err != nil || !slices.EqualFunc(got, [][]byte{{4, 6, 8, 0}, {0}}, bytes.Equal) {
		t.Errorf("the records are %v: %v", got, err)
	}
}
