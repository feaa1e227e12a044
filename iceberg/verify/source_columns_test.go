package verify

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"testing"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
	"tidewater/schema/language"
	"tidewater/schema/serde"
)

// alteredEvent returns an event of a table whose columns have one letter each, and its schema in
// Avro. A capital letter stands for the same column with a fraction. Column d has a default, and
// column r cannot be null.
func alteredEvent(encoding, table, letters string, millis int) (value, avroSchema string) {
	var members, connect, avro []string
	var avroRow string
	for _, letter := range strings.Split(letters, "") {
		name, scale := strings.ToLower(letter), 0
		if name != letter {
			scale = 2
		}
		members = append(members, fmt.Sprintf(`%q:1`, name))
		attributes, avroType, branch := `"optional":true`, `["null",`+avroDecimal(9, scale)+`],"default":null`, "\x02"
		switch name {
		case "d":
			attributes, avroType, branch = `"optional":true,"default":"QQ=="`, `[`+avroDecimal(9, scale)+`,"null"],"default":"A"`, "\x00"
		case "r":
			attributes, avroType, branch = `"optional":false`, avroDecimal(9, scale), ""
		}
		connect = append(connect, fmt.Sprintf(`{"field":%q,%s,"type":%s}`, name, attributes, connectDecimal(scale)))
		avro = append(avro, fmt.Sprintf(`{"name":%q,"type":%s}`, name, avroType))
		avroRow += branch + "\x02\x01"
	}
	value = fmt.Sprintf(`{"op":"c","source":{"table":%q,"ts_ms":%d},"after":{%s}}`, table, millis, strings.Join(members, ","))
	switch encoding {
	case "JSON with schema":
		value = `{"schema":{"type":"struct","fields":[{"field":"after","type":"struct","fields":[` + strings.Join(connect, ",") +
			`]}]},"payload":` + value + "}"
	case "Avro":
		value = fmt.Sprintf("\x00\x00\x00\x00%c\x02c\x02%s%s%s", millis, table,
			binary.AppendVarint(nil, int64(millis)), avroRow)
	}
	return value, `{"type":"record","name":"e","fields":[{"name":"op","type":"string"},
		{"name":"source","type":{"type":"record","name":"s","fields":[{"name":"table","type":"string"},{"name":"ts_ms","type":"long"}]}},
		{"name":"after","type":{"type":"record","name":"r","fields":[` + strings.Join(avro, ",") + `]}}]}`
}

// The report is the same if a partition lags. Events that Connect repeats are no new change.
func TestColumnThatTheSourceChangesWithoutEventsIsReported(t *testing.T) {
	for _, c := range []struct {
		name, tables, shapes string
		want                 []string
	}{
		{"renamed", "tt", "ax bx", []string{"a", "b"}},
		{"replaced by a copy", "tt", "axb xa", []string{"a"}},
		{"dropped and added again", "ttt", "xa x xa", []string{"a"}},
		{"rounded", "tt", "A a", []string{"a"}},
		{"new with a default", "tt", "x xd", []string{"d"}},
		{"new and not null", "tt", "x xr", []string{"r"}},
		{"added", "tt", "dr dra", nil},
		{"widened", "tt", "a A", nil},
		{"dropped, and later another added", "ttt", "xa x xb", nil},
		{"two source tables", "tu", "ax bx", nil},
	} {
		for encoding := range encodings {
			for _, lags := range []bool{false, true} {
				if encoding == "plain JSON" && (c.name == "rounded" || strings.HasPrefix(c.name, "new")) {
					continue // its events have no types
				}
				t.Run(fmt.Sprint(c.name, " ", encoding, " ", lags), func(t *testing.T) {
					var events, texts []string
					for i, letters := range strings.Fields(c.shapes) {
						event, text := alteredEvent(encoding, c.tables[i:i+1], letters, i+1)
						events, texts = append(events, event), append(texts, text)
					}
					if lags {
						slices.Reverse(events)
					}
					wantChangedColumns(t, events, texts, c.want)
				})
			}
		}
	}
}

func wantChangedColumns(t *testing.T, events, avroSchemas, want []string) {
	d := newDatabase(t, 0, "plain JSON", 1)
	schemas := func(_ context.Context, ref serde.Ref) (*serde.Schema, error) {
		return &serde.Schema{Language: language.Avro, Text: avroSchemas[ref.ID-1]}, nil
	}
	d.topic.Mode, d.topic.Upsert = mode.Auto{Schemas: schemas, Fixed: columns.OverflowOnly()}, mode.Debezium{Schemas: schemas, Envelopes: true}
	c := d.committer()
	for i, event := range events {
		d.put(fmt.Sprint(i), event)
		d.drain(c)
	}
	if want == nil {
		d.deviates(c, "")
		return
	}
	d.deviates(c, "changed_columns=1!")
	if r := d.report(); r.Passes() || !strings.Contains(r.String(), fmt.Sprintf("%q", want)) {
		t.Errorf("verify says: %s", r)
	}
	d.resolve(c, snapshot.AcceptDeviations)
	for i, event := range events {
		d.put(fmt.Sprint(i), event)
	}
	d.deviates(d.committer(), "changed_columns=1")
}

func TestDefaultIsReportedIfTheModeReadsNoEnvelopes(t *testing.T) {
	d := newDatabase(t, 0, "", 1)
	d.topic.Upsert = mode.Debezium{}
	for i, letters := range []string{"x", "xd"} {
		event, _ := alteredEvent("JSON with schema", "t", letters, i+1)
		d.put(fmt.Sprint(i), event)
	}
	d.deviates(d.committer(), "changed_columns=1!")
}

func TestDefaultInJSONSchemaIsReported(t *testing.T) {
	for field, want := range map[string]string{
		`{"oneOf":[{"type":"null"},{"type":"integer","default":0}]}`:    "changed_columns=1!",
		`{"oneOf":[{"type":"null"},{"type":"integer"}],"default":7}`:    "changed_columns=1!",
		`{"oneOf":[{"type":"null"},{"type":"integer"}],"default":null}`: "",
	} {
		d := newDatabase(t, 0, "", 1)
		schemas := func(_ context.Context, ref serde.Ref) (*serde.Schema, error) {
			added := []string{"", `,"d":` + field}[ref.ID-1]
			return &serde.Schema{Language: language.JSON, Text: `{"type":"object",
				"properties":{"after":{"oneOf":[{"type":"null"},{"$ref":"#/definitions/row"}]}},
				"definitions":{"row":{"type":"object","properties":{"x":{"type":"integer"}` + added + `}}}}`}, nil
		}
		d.topic.Mode, d.topic.Upsert = mode.Auto{Schemas: schemas, Fixed: columns.OverflowOnly()}, mode.Debezium{Schemas: schemas, Envelopes: true}
		for i, letters := range []string{"x", "xd"} {
			event, _ := alteredEvent("plain JSON", "t", letters, i+1)
			d.put(fmt.Sprint(i), fmt.Sprintf("\x00\x00\x00\x00%c%s", i+1, event))
		}
		d.deviates(d.committer(), want)
	}
}
