package tablefile

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"
	"github.com/twmb/avro"

	"tidewater/internal/testalloc"
)

func entrySchema(partition, more string) string {
	return `{"type":"record","name":"e","fields":[{"name":"data_file","type":` +
		`{"type":"record","name":"d","fields":[{"name":"partition","type":` + partition + `}` + more + `]}}]}`
}

func TestShapesThatNoManifestHasAreRefused(t *testing.T) {
	long := `{"type":"record","name":"x","fields":[{"name":"` + strings.Repeat("n", fieldNameBytesMax) + `","type":"int"}]}`
	for _, c := range [][2]string{
		{"a size", `{"type":"fixed","name":"x","size":"4"}`},
		{"a size", `{"type":"fixed","name":"x","size":4.5}`},
		{"a size", `{"type":"fixed","name":"x","Size":4}`},
		{"or scale", `{"type":"bytes","logicalType":"decimal","precision":9,"scale":"2"}`},
		{"type enum", `{"type":"enum","name":"x","symbols":["a"]}`},
		{"type map", `{"type":"map","values":"int"}`},
		{"unknown type", `{"type":"error","name":"x","fields":[]}`},
		{"unknown type", recordSchema(`"array","items":"int"`)},
		{"a union", `["int","string"]`},
		{"inside an array", `{"type":"array","items":{"type":"array","items":"int"}}`},
		{"not primitive", entrySchema(recordSchema(`["null",{"type":"array","items":"int"}]`), "")},
		{"not primitive", entrySchema(recordSchema(`{"type":"record","name":"x","fields":[]}`), "")},
		{"taken", entrySchema(recordSchema(), `,{"name":"partition","type":"int"}`)},
		{"shorter", strings.Replace(long, "nn", "nnn", 1)},
		{"shorter", recordSchema(append([]string{long}, slices.Repeat([]string{`"x"`}, 64)...)...)},
	} {
		if _, err := OpenedSchema(c[1]); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), c[0]) {
			t.Errorf("%.200s: got %v, want %q", c[1], err, c[0])
		}
	}
}

// canonicalTexts are schemas, each with what the library gets for it.
var canonicalTexts = [][2]string{
	{`{"type":"long","type":"int","Type":"bytes","items":"x","logicalType":"uuid"}`, `"int"`},
	{`[{"type":"null"},{"type":"int","logicalType":"date"}]`, `["null",{"logicalType":"date","type":"int"}]`},
	{`{"type":"array","items":"long","element-id":133}`, `{"items":"long","type":"array"}`},
	{`{"type":"fixed","name":"u","size":16,"logicalType":"uuid"}`, `{"logicalType":"uuid","name":"u","size":16,"type":"fixed"}`},
	{`{"type":"bytes","logicalType":"decimal","precision":9}`, `{"logicalType":"decimal","precision":9,"scale":0,"type":"bytes"}`},
	{recordSchema(`{"type":"fixed","name":"x","namespace":"a","aliases":["y"],"size":4},"field-id":1000`, `"a.x","default":"abcd"`),
		`{"fields":[{"field-id":1000,"name":"f0","type":{"name":"x","size":4,"type":"fixed"}},` +
			`{"name":"f1","type":{"name":"x_use4","size":4,"type":"fixed"}}],"name":"r","type":"record"}`},
}

func TestLibraryGetsOnlyWhatWasCompiled(t *testing.T) {
	for _, c := range canonicalTexts {
		got, err := OpenedSchema(c[0])
		if _, errParse := avro.Parse(got); err != nil || errParse != nil || got != c[1] {
			t.Errorf("%s became %s: %v, %v", c[0], got, err, errParse)
		}
	}
}

func TestDecimalsHaveAtMost127Bits(t *testing.T) {
	const decimal = `{"type":"bytes","logicalType":"decimal","precision":38}`
	for start, bad := range map[string]bool{"\x4b": false, "\xb5": false, "\x80": true, "\x01\x00": true} {
		file := avroFile(t, decimal, "null", 1, appendBytes(nil, append([]byte(start), make([]byte, 15)...)))
		if _, err := Edit(file, Edits{}); errors.Is(err, ErrRefused) != bad {
			t.Errorf("a decimal that starts with %x: %v", start, err)
		}
	}
}

func TestPartitionNameMustFitAManifest(t *testing.T) {
	for size, bad := range map[int]bool{nameBytesMax: false, nameBytesMax + 1: true} {
		spec := ice.NewPartitionSpec(ice.PartitionField{SourceIDs: []int{1}, Name: strings.Repeat(".", size), Transform: ice.IdentityTransform{}})
		if err := CheckPartitionFields(spec, ice.NewSchema(0)); errors.Is(err, ErrRefused) != bad {
			t.Errorf("a name of %d bytes: %v", size, err)
		}
	}
}

// Shows that a value ends at the same byte for the walker and for the library.
func FuzzWalkerAgreesWithLibrary(f *testing.F) {
	for _, c := range canonicalTexts {
		f.Add(c[0], append([]byte{2, 2}, make([]byte, 20)...))
	}
	f.Fuzz(testalloc.Bounded(func(t *testing.T, text string, value []byte) {
		s, err := parseSchema(text)
		if err != nil {
			return
		}
		w := walker{cursor: cursor{rest: value}, cost: entryCostMax - 1<<16} // only small values
		w.value(s.root)
		library, err := avro.Parse(s.text)
		if err != nil || w.err != nil {
			return
		}
		after := make([]byte, 64)
		if rest, err := library.Decode(append(w.out, after...), new(any)); err == nil && !bytes.Equal(rest, after) {
			t.Errorf("%s: the library leaves %d bytes, want %d", s.text, len(rest), len(after))
		}
	}))
}

func TestSchemaWithManyValuesIsRefusedBeforeItIsDecoded(t *testing.T) {
	for _, item := range []string{`{"":{"":{"":0}}},`, "[[[]]],", "0,"} {
		text := `{"type":"int","doc":[` + strings.Repeat(item, 200_000/len(item)) + `0]}`
		if _, err := parseSchema(text); err == nil || !strings.Contains(err.Error(), "values") {
			t.Errorf("%s: %v", item, err)
		}
	}
}
