package verify

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
)

func TestTableFollowsAChangeOfTheConverter(t *testing.T) {
	d := newDatabase(t, 0, "", 2)
	for _, encoding := range []string{"JSON with schema", "Avro", "plain JSON"} {
		d.encode = encodings[encoding]
		for range 30 {
			d.change(true)
		}
		d.deviates(d.committer(), "")
		d.check()
	}
}

func TestTableFollowsARenamedKey(t *testing.T) {
	d := newDatabase(t, 0, "", 1)
	for id := range 3 {
		d.update(fmt.Sprintf(`{"id":%d}`, id), fmt.Sprintf(`{"id":%d,"doc":"old"}`, id))
	}
	d.drain(d.committer())
	d.put(`{"order_id":2}`, `{"op":"d"}`)
	d.drain(d.committer())
	d.update(`{"order_id":1}`, `{"order_id":1,"doc":"new"}`)
	d.drain(d.committer())
	if d.has("doc", "new", "old"); !d.report().Passes() {
		t.Error(d.report())
	}
}

// The last zeros of a timestamp do not make another key, in JSON and in Avro. Other digits do.
func TestTimestampsInKeysAreComparedByValue(t *testing.T) {
	keyOf, seen := mode.Debezium{}.Keys(), map[string]int{}
	same := [][]string{{"10Z", "10.0Z", "10.000000Z"}, {"10.5Z", "10.500Z"}, {"10.05Z"}, {"10.5"}, {"10.50"}, {"1x.5Z"}, {"1x.50Z"}}
	for i, ends := range same {
		for _, end := range ends {
			at := "2026-03-05T10:15:" + end
			for _, key := range []string{`{"at":"` + at + `","n":1}`, fmt.Sprintf("\x00\x00\x00\x00\x01%c%s\x02", 2*len(at), at)} {
				if seen[string(keyOf([]byte(key)))] = i; len(seen) != i+1 {
					t.Fatalf("with %q, the keys are %v", key, seen)
				}
			}
		}
	}
}

const avroTimesKey = `{"type": "record", "name": "Key", "fields": [{"name": "n", "type": "long"},
	{"name": "zoned", "type": {"type": "string", "connect.name": "io.debezium.time.ZonedTimestamp"}}, {"name": "at", "type": ["null", "string"]}]}`

func TestTableStopsBeforeTextsThatMayCountAsOneKey(t *testing.T) {
	const minute, binlog, zoned = "2026-03-05T10:15:", `"file":"bin.000001","pos":4`, `,"name":"io.debezium.time.ZonedTimestamp"`
	plain := func(end string) string { return `{"other":"` + minute + `00Z","at":"` + minute + end + `"}` }
	typed := func(name, end string) string {
		return `{"schema":{"type":"struct","fields":[{"field":"at","type":"string"` + name + `}]},"payload":{"at":"` + minute + end + `"}}`
	}
	avro := func(zoned, at string) string {
		return fmt.Sprintf("\x00\x00\x00\x00\x05\x02%c%s\x02%c%s", 2*len(minute+zoned), minute+zoned, 2*len(minute+at), minute+at)
	}
	for name, c := range map[string]struct {
		first, second, source string
		stops                 bool
	}{
		"a last zero":   {plain("00.5Z"), plain("00.50Z"), "", true},
		"no fraction":   {plain("00.0Z"), plain("00Z"), "", true},
		"a rename":      {strings.Replace(plain("00.5Z"), "at", "old", 1), plain("00.50Z"), "", true},
		"declared text": {typed("", "00.5Z"), typed("", "00.50Z"), binlog, true},
		"text in Avro":  {avro("00Z", "00.5Z"), avro("00Z", "00.50Z"), binlog, true},
		"one width":     {plain("00.51Z"), plain("00.50Z"), "", false},
		"no last zero":  {plain("00Z"), plain("00.51Z"), "", false},
		"a binlog":      {plain("00.5Z"), plain("00.50Z"), binlog, true},
		"zoned binlog":  {typed(zoned, "00.5Z"), typed(zoned, "00.50Z"), binlog, false},
		"zoned":         {typed(zoned, "00.5Z"), typed(zoned, "00.50Z"), "", false},
		"zoned in Avro": {avro("00.5Z", "00Z"), avro("00.50Z", "00Z"), "", false},
	} {
		d, event := newDatabase(t, 0, "", 1), `{"op":"u","source":{`+c.source+`},"after":{"n":1}}`
		if name == "a last zero" {
			d.useWorkers()
		}
		d.put(c.first, event)
		d.drain(d.committer())
		d.put(c.second, event)
		committer := d.committer()
		if c.stops {
			_, err := committer.RunOnce(t.Context())
			if stopped, ok := errors.AsType[*snapshot.StoppedError](err); !ok || !strings.Contains(stopped.Reason, `the key "at" has texts`) {
				t.Fatalf("%s: the round returns %v", name, err)
			}
			d.resolve(committer, snapshot.Accept)
		}
		d.parts[0].Append(icebergtest.Rec{Time: d.sent, Key: []byte(c.first)}, icebergtest.Rec{Time: d.sent, Key: []byte(c.second)})
		d.put(c.second, event)
		d.drain(committer)
		d.has("n", "1")
	}
}

// Compaction has left only the tombstone of the second key.
func TestTableStopsBeforeATombstoneThatMayRemoveAnotherKey(t *testing.T) {
	d := newDatabase(t, 0, "", 1)
	d.update(`{"at":"2026-03-05T10:15:00.5Z"}`, `{"n":1}`)
	d.drain(d.committer())
	d.parts[0].Append(icebergtest.Rec{Time: d.sent, Key: []byte(`{"at":"2026-03-05T10:15:00.50Z"}`)})
	d.stops(`the key "at" has texts`)
	d.has("n", "1")
}

func TestTableStopsBeforeKeysThatItCannotCompare(t *testing.T) {
	typed := func(schema, value string) string {
		return `{"schema":{"type":"struct","fields":[{"field":"id",` + schema + `}]},"payload":{"id":` + value + `}}`
	}
	const decimal, moment = `"type":"bytes","name":"org.apache.kafka.connect.data.Decimal","parameters":`, `"type":"int64","name":"io.debezium.time.`
	for name, keys := range map[string][2]string{
		"another column":  {`{"id":1}`, `{"n":2}`},
		"a second column": {`{"id":1}`, `{"id":1,"n":2}`},
		"another order":   {`{"id":1,"n":2}`, `{"n":2,"id":1}`},
		"another type":    {`{"id":1}`, `{"id":"1"}`},
		"no fields":       {`{"id":1}`, `Struct{id=1}`},
		"a union":         {`{"id":1}`, "\x00\x00\x00\x00\x04\x02\x02"},
		"another scale":   {typed(decimal+`{"scale":"0"}`, `"AQ=="`), typed(decimal+`{"scale":"1"}`, `"Cg=="`)},
		"another unit":    {typed(moment+`Timestamp"`, "1"), typed(moment+`MicroTimestamp"`, "1000")},
	} {
		d := newDatabase(t, 0, "", 1)
		if name == "another column" {
			d.useWorkers()
		}
		d.update(keys[0], `{"id":1,"n":2}`)
		d.drain(d.committer())
		d.update(keys[1], `{"n":2}`)
		c := d.committer()
		_, err := c.RunOnce(t.Context())
		if stopped, ok := errors.AsType[*snapshot.StoppedError](err); !ok || !strings.Contains(stopped.Reason, "partition 0 offset 1") {
			t.Fatalf("%s: the round returns %v", name, err)
		}
		d.has("n", "2")
		d.resolve(c, snapshot.Accept)
		d.drain(c)
		d.has("n", "2", "2")
	}
}
