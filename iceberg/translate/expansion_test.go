package translate

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/icebergtest"
	"tidewater/internal/record"
	"tidewater/internal/testrace"
)

// longEnum is a field whose one byte stands for 100 kB.
var longEnum = `{"name": "e", "type": {"type": "enum", "name": "e", "symbols": ["` + strings.Repeat("A", 100_000) + `"]}}`

func listField(name, items string) string {
	return fmt.Sprintf(`, {"name": %q, "type": {"type": "array", "items": %q}}`, name, items)
}

func avroList(n int, item string) string {
	return string(binary.AppendVarint(nil, int64(n))) + strings.Repeat(item, n) + "\x00"
}

func avroBuilder(t *testing.T, fields string) (_ *columns.Builder, add func(value string) (string, bool)) {
	a, err := compileAvro(row(fields))
	if err != nil {
		t.Fatal(err)
	}
	b, err := columns.NewBuilder(columns.TableSchema(a.Type), &columns.Type{Kind: columns.Struct})
	if err != nil {
		t.Fatal(err)
	}
	plan, err := b.Plan(a)
	if err != nil {
		t.Fatal(err)
	}
	return b, func(value string) (string, bool) { return b.AppendValue(0, &record.Record{}, plan, []byte(value)) }
}

// Each item of a list of recursive records becomes a text of its own.
func TestTextsOfAValueShareOneLimit(t *testing.T) {
	testrace.SkipSlow(t)
	_, add := avroBuilder(t, longEnum+listField("symbols", "e")+listField("texts", "row"))
	for texts, fits := range map[int]bool{10: true, 50: false} {
		if reason, ok := add("\x00" + avroList(300, "\x00") + avroList(texts, "\x00\x00\x00")); ok != fits || !ok && !strings.Contains(reason, "more than") {
			t.Errorf("%d texts: %v %q", texts, ok, reason)
		}
	}
}

func TestRowGroupsFollowTheSizeOfRows(t *testing.T) {
	fields, p := longEnum+listField("a", "e"), icebergtest.NewPartition(record.TopicID{1}, 0)
	p.Append(slices.Repeat([]icebergtest.Rec{registered(1, "\x00"+avroList(11, "\x00"))}, 4)...)
	tr, _ := translator(Config{RowGroupBytes: 1 << 20})
	got, err := tr.Translate(t.Context(), registeredRequest(t, registry{1: row(fields)}.schema, fields, Range{Source: p, To: 4}))
	if err != nil {
		t.Fatal(err)
	}
	if n := len(got.Files[0].SplitOffsets()); n != 4 {
		t.Errorf("4 rows of 1.2 MB are in %d row groups", n)
	}
}

// Each value fills another column, and is then refused or written.
func TestEmptyColumnsKeepLittleMemory(t *testing.T) {
	testrace.SkipSlow(t)
	const lists = 16
	fields := longEnum
	for i := range lists {
		fields += listField(fmt.Sprint("a", i), "e")
	}
	for _, end := range []string{"", "surplus"} {
		b, add := avroBuilder(t, fields)
		for i := range lists {
			if _, ok := add(strings.Repeat("\x00", 1+i) + avroList(40, "\x00") + strings.Repeat("\x00", lists-1-i) + end); ok != (end == "") {
				t.Fatalf("end %q: %v", end, ok)
			} else if ok {
				b.Reset()
			}
		}
		kept := 0
		for _, c := range b.Leaves() {
			kept += cap(c.Data)
		}
		if kept > 48<<20 {
			t.Errorf("end %q: the columns keep %d bytes", end, kept)
		}
	}
}
