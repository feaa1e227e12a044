package verify

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/twmb/avro"

	"tidewater/iceberg/commit"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/schema/serde"
)

// typed has each kind of column; wider is what it becomes.
const (
	typed = `{"type": "record", "name": "typed", "fields": [{"name": "i", "type": "int"}, {"name": "f", "type": ["null", "float"]}, {"name": "n", "type": "double"},
		{"name": "small", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}}, {"name": "mid", "type": {"type": "bytes", "logicalType": "decimal", "precision": 18}},
		{"name": "large", "type": ["null", {"type": "bytes", "logicalType": "decimal", "precision": 38, "scale": 10}]},
		{"name": "id", "type": {"type": "fixed", "name": "id", "size": 16, "logicalType": "uuid"}}, {"name": "four", "type": ["null", {"type": "fixed", "name": "four", "size": 4}]},
		{"name": "at", "type": {"type": "long", "logicalType": "timestamp-micros"}}, {"name": "here", "type": {"type": "long", "logicalType": "local-timestamp-millis"}},
		{"name": "day", "type": {"type": "int", "logicalType": "date"}}, {"name": "time", "type": {"type": "int", "logicalType": "time-millis"}},
		{"name": "color", "type": {"type": "enum", "name": "color", "symbols": ["red", "green"]}}, {"name": "raw", "type": "bytes"},
		{"name": "any", "type": ["int", "string", {"type": "array", "items": "float"}]},
		{"name": "places", "type": {"type": "array", "items": {"type": "record", "name": "place", "fields": [{"name": "x", "type": "int"}, {"name": "by", "type": {"type": "map", "values": "four"}}]}}}]}`
)

func wider() string {
	return strings.NewReplacer(`"i", "type": "int"`, `"new", "type": "string"}, {"name": "i", "type": "long"`,
		`["null", "float"]`, `"double"`, `: 9,`, `: 20,`, `: 18}`, `: 30}`,
		`"x", "type": "int"`, `"y", "type": "int"}, {"name": "x", "type": "long"`).Replace(typed)
}

// typedValue is a value of typed, or of wider.
func typedValue(t *testing.T, id uint32, i int) icebergtest.Rec {
	t.Helper()
	text := typed
	var number, wide any = int32(i), float32(i) / 4
	if id == 2 {
		text, number, wide = wider(), int64(i)<<40, float64(i)/3
	}
	if i%5 == 4 && id == 1 {
		wide = nil
	}
	s, err := avro.Parse(strings.ReplaceAll(text, "logicalType", "meaning"))
	if err != nil {
		t.Fatal(err)
	}
	value, err := s.AppendEncode(binary.BigEndian.AppendUint32([]byte{0}, id),
		map[string]any{"new": "n", "i": number, "f": wide, "n": []float64{1.5, math.NaN(), math.Inf(-1), 0}[i%4],
			"small": []byte{byte(i), 0x38}, "mid": []byte{0xff, byte(i)}, "large": []byte{0x80, 1, 2, 3, 4, 5, 6, 7, 8, byte(i)},
			"id": []byte("0123456789abcde" + string(rune('a'+i%20))), "four": []byte("abcd"),
			"at": int64(i) * 3_600_000_000, "here": int64(-i) * 3_600_000, "day": int32(-i), "time": int32(i),
			"color": []string{"red", "green"}[i%2], "raw": []byte{byte(i)},
			"any":    []any{int32(i), "text", []any{float32(1.5)}}[i%3],
			"places": []any{map[string]any{"x": number, "y": int32(7), "by": map[string]any{"k": []byte("wxyz")}}}})
	if err != nil {
		t.Fatal(err)
	}
	return icebergtest.Rec{Time: int64(i), Value: value}
}

func registry(texts ...string) mode.Schemas {
	return func(_ context.Context, name serde.Ref) (*serde.Schema, error) {
		id := name.ID
		if id <= 0 || int(id) > len(texts) {
			return nil, serde.ErrNoSchema
		}
		return &serde.Schema{Language: "AVRO", Text: texts[id-1]}, nil
	}
}

// A table whose columns came and grew with the schemas of its values agrees with the log, by
// whatever it is partitioned; by schemas that mean something else it does not.
func TestRegisteredValuesAgree(t *testing.T) {
	for _, spec := range []string{"i, f, hour(here)", "bucket(2, i), truncate(3, color), day(at), any.string, n",
		"id, bucket(4, id), four, bucket(4, four)", "truncate(50, small), bucket(3, small), bucket(3, mid)", "large, id"} {
		w := newWorld(t, false)
		w.mode = mode.SchemaID{Schemas: registry(typed, wider())}
		p := icebergtest.NewPartition(topicID, 0)
		c := w.committer(p, commit.Topic{Mode: w.mode, PartitionSpec: spec})
		for round := range 2 {
			for i := range 5 {
				p.Append(typedValue(t, 1, 8*round+i))
			}
			p.Append(typedValue(t, 2, round), icebergtest.Rec{Key: []byte("tombstone")}, icebergtest.Rec{Value: []byte("bad")})
			for range 3 {
				if _, err := c.RunOnce(context.Background()); err != nil {
					t.Fatalf("%s: %v", spec, err)
				}
			}
		}
		if r := w.verify(p); !r.OK() || r.Partitions[0].Rows != 14 || r.Partitions[0].Dead != 2 {
			t.Errorf("partitioned by (%s): %s %v", spec, r, r.Differences)
		}
		w.mode = mode.SchemaID{Schemas: registry(typed, strings.Replace(wider(), `"red"`, `"blue"`, 1))}
		first(t, w.verify(p), Altered, 5, "column color")
	}
}

// A value that a row lacks although the record has it, or the other way round, is a difference,
// however late the table got the column.
func TestLostRegisteredColumnIsFound(t *testing.T) {
	row := func(fields string) string {
		return fmt.Sprintf(`{"type": "record", "name": "r", "fields": [%s]}`, fields)
	}
	log := func(third string) *icebergtest.Partition {
		p := icebergtest.NewPartition(topicID, 0)
		p.Append(icebergtest.Rec{Value: []byte("\x00\x00\x00\x00\x01\x02")})
		for _, v := range []string{"\x02\x04", third} {
			p.Append(icebergtest.Rec{Value: []byte("\x00\x00\x00\x00\x02\x02" + v)})
		}
		return p
	}
	with, without := log("\x02\x04"), log("\x00")
	for _, of := range [][2]*icebergtest.Partition{{with, without}, {without, with}} {
		w := newWorld(t, false)
		w.mode = mode.SchemaID{Schemas: registry(row(`{"name": "a", "type": "int"}`),
			row(`{"name": "a", "type": "int"}, {"name": "b", "type": ["null", "int"]}`))}
		c := w.committer(of[0], commit.Topic{Mode: w.mode})
		for range 3 {
			if _, err := c.RunOnce(context.Background()); err != nil {
				t.Fatal(err)
			}
		}
		if r := w.verify(of[0]); !r.OK() {
			t.Fatal(r.Differences)
		}
		first(t, w.verify(of[1]), Altered, 2, "column b")
	}
}
