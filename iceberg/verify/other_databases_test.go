package verify

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/commit"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
	"tidewater/schema/serde"
)

// stops checks that the next round stops for a reason, and that verify names it.
func (d *database) stops(reason string) *commit.Committer {
	d.t.Helper()
	c := d.committer()
	_, err := c.RunOnce(d.t.Context())
	if stopped, ok := errors.AsType[*snapshot.StoppedError](err); !ok || !strings.Contains(stopped.Reason, reason) {
		d.t.Fatalf("the round returns %v", err)
	}
	if got := d.report().Stopped; !strings.Contains(got, reason) {
		d.t.Fatalf("verify names the stop %q", got)
	}
	return c
}

func (d *database) accept(c *commit.Committer) {
	d.t.Helper()
	if d.resolve(c, snapshot.Accept); d.report().Stopped != "" {
		d.t.Fatal(d.report())
	}
	d.drain(c)
}

func mongoEvent(op, document string) string {
	after := "null"
	if document != "" {
		after = fmt.Sprintf("%q", document)
	}
	return `{"before":null,"after":` + after + `,"source":{"connector":"mongodb","db":"d","collection":"c"},"op":"` + op + `"}`
}

func TestTableFollowsMongoDB(t *testing.T) {
	const schema = `{"type":"record","name":"Envelope","fields":[
		{"name":"after","type":["null",{"type":"string","connect.name":"io.debezium.data.Json"}]},
		{"name":"source","type":{"type":"record","name":"Source","fields":[{"name":"collection","type":"string"}]}},
		{"name":"op","type":["null","string"]}]}`
	optional := func(s string) string {
		if s == "" {
			return "\x00"
		}
		return string(binary.AppendVarint([]byte{2}, int64(len(s)))) + s
	}
	for name, encode := range map[string]func(op, document string) string{
		"plain JSON": mongoEvent,
		"JSON with schema": func(op, document string) string {
			return `{"schema":{"type":"struct","fields":[{"type":"string","optional":true,"field":"after"}]},"payload":` + mongoEvent(op, document) + "}"
		},
		"Avro": func(op, document string) string {
			return "\x00\x00\x00\x00\x01" + optional(document) + "\x02c" + optional(op)
		},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDatabase(t, 0, "", 1)
			d.topic.Upsert = mode.Debezium{Envelopes: true, Schemas: func(context.Context, serde.Ref) (*serde.Schema, error) {
				return &serde.Schema{Language: "AVRO", Text: schema}, nil
			}}
			const key, document = `{"id":"{\"$oid\": \"%s\"}"}`, `{"_id": {"$oid": "%s"},"n": {"$numberLong": "%d"},"at": {"$date": 1772366400000}}`
			for n, e := range [][2]string{{"r", "a"}, {"c", "b"}, {"c", "c"}, {"u", "a"}} {
				d.put(fmt.Sprintf(key, e[1]), encode(e[0], fmt.Sprintf(document, e[1], n)))
			}
			d.put(fmt.Sprintf(key, "b"), encode("u", "")) // the lookup came after the delete
			d.put(fmt.Sprintf(key, "b"), encode("d", ""))
			d.deviates(d.committer(), "")
			d.has("_id", "a", "c")
			d.has("n", "2", "3")
			for column, want := range map[string]ice.Type{"n": ice.PrimitiveTypes.Int64, "at": ice.PrimitiveTypes.TimestampTz} {
				if f, _ := d.open().Metadata.CurrentSchema().FindFieldByName(column); !want.Equals(f.Type) {
					t.Errorf("column %s has type %v", column, f.Type)
				}
			}
			if !d.report().Passes() {
				t.Error(d.report())
			}
		})
	}
}

// putRecorded sends records that Debezium 3.6.1 has written for MongoDB 8.3. Each line of the file
// has a key, a tab and a value.
func (d *database) putRecorded(file string) {
	d.t.Helper()
	text, err := os.ReadFile("testdata/" + file)
	if err != nil {
		d.t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if key, value, _ := strings.Cut(strings.TrimSpace(line), "\t"); value != "" { // each tombstone follows a delete
			d.put(key, value)
		}
	}
}

func TestEachTypeOfMongoDB(t *testing.T) {
	d := newDatabase(t, 0, "", 1)
	d.putRecorded("mongodb-types.tsv")
	d.deviates(d.committer(), "inexact_rows=1!")
	for column, want := range map[string]string{
		"l": "9223372036854775807", "dec": "19.99", "dece": "1000", "inf": "-Infinity", "bin": "AP8=", "sym": "a", "js": "f()",
		"oid": "111111111111111111111111", "u4": "61616161-6161-6161-6161-616161616161", "ts": `{"$timestamp":{"i":2,"t":4000000000}}`,
		"old": "1950-01-01T00:00:00Z", "kafka_overflow": `{"decl": 1.234567890123456789012345678901234}`,
	} {
		d.has(column, want)
	}
}

// Ten documents are replaced, and 0 to 4 get another key by that. Then 0, 2 and 4 are replaced
// again, and 1, 3 and 5 are deleted.
func TestReplaceThatChangesTheKeyLeavesNoOldRow(t *testing.T) {
	d := newDatabase(t, 0, "", 1)
	d.putRecorded("mongodb-ids.tsv")
	d.put(`{"id":"10"}`, mongoEvent("u", `{"_id": 0,"n": 10}`)) // a mask has replaced this _id
	d.deviates(d.committer(), "dead_letters=5! split_columns=2!")
	d.has("n", "0", "10", "2", "4", "6", "7", "8", "9")
}

func TestUpdateWithoutADocumentStopsTheTable(t *testing.T) {
	d := newDatabase(t, 0, "", 1)
	d.useWorkers()
	for _, id := range []string{"1", "2", "3"} {
		d.put(`{"id":"`+id+`"}`, mongoEvent("c", `{"_id": `+id+`}`))
	}
	d.drain(d.committer())
	d.put(`{"id":"1"}`, mongoEvent("u", ""))
	c := d.stops("offset 3 has no document")
	d.has("_id", "1", "2", "3")
	d.accept(c)
	// After a recent update, the table waits for a delete.
	d.sent = time.Now().Add(time.Hour).UnixMilli()
	d.put(`{"id":"2"}`, mongoEvent("u", ""))
	if _, err := c.RunOnce(t.Context()); err == nil || !strings.Contains(err.Error(), "waiting for the delete") {
		t.Fatalf("the round returns %v", err)
	}
	d.put(`{"id":"2"}`, mongoEvent("d", ""))
	d.drain(c)
	d.has("_id", "3")
}

// binlog sends an event of MySQL or MariaDB.
func (d *database) binlog(op string, id int, doc string, file, pos, seconds int) {
	d.sent++
	source := fmt.Sprintf(`"source":{"ts_ms":%d,"db":"d","table":"t","gtid":null,"file":"db.1-bin.%06d","pos":%d,"row":0}`, 1000*seconds, file, pos)
	rec := icebergtest.Rec{Time: d.sent, Value: fmt.Appendf(nil, `{%s,"op":"t"}`, source)}
	if op != "t" {
		rec.Key, rec.Value = fmt.Appendf(nil, `{"id":%d}`, id), fmt.Appendf(nil, `{"after":{"id":%d,"doc":%q},%s,"op":%q}`, id, doc, source, op)
	}
	d.parts[id%len(d.parts)].Append(rec)
}

func TestBinlogOrdersATruncate(t *testing.T) {
	d := newDatabase(t, 0, "", 3)
	d.binlog("c", 1, "earlier file", 999_999, 900, 1)
	d.binlog("r", 2, "snapshot", 1_000_000, 50, 1)
	d.binlog("c", 4, "later", 1_000_000, 60, 1)
	d.drain(d.committer())
	d.binlog("t", 0, "", 1_000_000, 50, 1)
	d.drain(d.committer())
	d.binlog("c", 5, "lags", 1_000_000, 40, 1)
	d.deviates(d.committer(), "")
	if d.has("doc", "later"); !d.report().Passes() {
		t.Error(d.report())
	}
	d.binlog("t", 0, "", 1_000_000, 55, 2) // from another server
	d.deviates(d.committer(), "unsure_truncates=1!")
}

// Changes of one transaction can share a position. They are no repetitions of one event.
func TestChangesAtOneBinlogPositionKeepTheirOrder(t *testing.T) {
	d := newDatabase(t, 0, "", 1)
	for _, doc := range []string{"first", "second", unavailable} {
		d.binlog("u", 1, doc, 1, 4, 1)
	}
	d.drain(d.committer())
	d.has("doc", "second")
}

func TestTableStopsWhenItsSourceReturnsToAKey(t *testing.T) {
	d := newDatabase(t, 0, "", 1)
	d.useWorkers()
	send := func(key, table string, millis int) {
		d.put(key, fmt.Sprintf(`{"op":"u","after":{"id":1,"n":2},"source":{"table":%q,"ts_ms":%d}}`, table, millis))
	}
	send(`{"id":1}`, "eu", 1)
	d.drain(d.committer())
	send(`{"n":2}`, "eu", 3)
	d.accept(d.stops("offset 1"))
	send(`{"id":1}`, "eu", 2) // it comes late
	send(`{"id":1}`, "us", 4) // this table has kept its key
	d.drain(d.committer())
	send(`{"id":1}`, "eu", 5)
	d.accept(d.stops("offset 4"))
}

// A table whose events begin after those of another may be that one with a new name, also if a
// snapshot has read it.
func TestTruncateAfterAPossibleRenameIsReportedOnce(t *testing.T) {
	for _, op := range []string{"c", "r"} {
		d := newDatabase(t, 0, "plain JSON", 2)
		d.send(insert("orders", 1, 1, 1))
		d.send(sourceEvent{op: op, table: "sales", id: 2, after: new(rowOf(2)), lsn: 2, millis: 2})
		d.deviates(d.committer(), "")
		for _, at := range []int64{3, 4} {
			d.send(sourceEvent{op: "t", table: "sales", lsn: at, millis: at})
			d.deviates(d.committer(), "unsure_truncates=1!")
		}
	}
}
