package server

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/tables"
	"tidewater/iceberg/scan"
	"tidewater/internal/record"
	"tidewater/test/testclient"
)

// Shows that values of a registry's serializers become typed columns, by the schemas of any
// language that they name and those that these refer to, as they change; and that the table
// agrees with the log.
func TestTableOfRegisteredValues(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	cfg.RegistryAddr = "127.0.0.1:0"
	n := openNode(t, cfg)
	props := withTable()
	props["tidewater.iceberg.mode"] = "value_schema_id_prefix"
	n.topic("t", 1, props)
	a := &testclient.API{T: t, Client: http.DefaultClient}
	at := "http://" + n.RegistryAddr() + "/subjects/"
	a.Want(at+"place/versions", `{"schema": "{\"type\": \"record\", \"name\": \"place\", \"fields\": [{\"name\": \"x\", \"type\": \"int\"}]}"}`, `200 {"id":1}`)
	a.Want(at+"t-value/versions", `{"schema": "{\"type\": \"record\", \"name\": \"t\", \"fields\": [{\"name\": \"at\", \"type\": \"place\"}]}",
		"references": [{"name": "place", "subject": "place", "version": 1}]}`, `200 {"id":2}`)
	put := func(id uint32, value string) {
		t.Helper()
		if err := n.client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: append(binary.BigEndian.AppendUint32([]byte{0}, id), value...)}).
			FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	put(2, "\x02")
	put(7, "\x02") // a dead letter
	until(t, "a row is there", func() error { return n.agrees("t", 1) })
	a.Want(at+"t-value/versions", `{"schema": "{\"type\": \"record\", \"name\": \"t\", \"fields\": [{\"name\": \"at\", \"type\": \"place\"}, {\"name\": \"n\", \"type\": \"string\", \"default\": \"\"}]}",
		"references": [{"name": "place", "subject": "place", "version": 1}]}`, `200 {"id":3}`)
	a.Want(at+"p/versions", `{"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; import \"google/protobuf/timestamp.proto\"; `+
		`message R { string n = 2; google.protobuf.Timestamp seen = 3; }"}`, `200 {"id":4`)
	a.Want(at+"j/versions", `{"schemaType": "JSON", "schema": "{\"type\": \"object\", \"properties\": {\"n\": `+
		`{\"type\": \"string\"}, \"ok\": {\"type\": \"boolean\"}}}"}`, `200 {"id":5`)
	put(3, "\x04\x02a")
	put(2, "\x06")
	put(4, "\x00"+"\x12\x01b"+"\x1a\x02\x08\x01")
	put(5, `{"n": "c", "ok": true}`)
	until(t, "all rows are there", func() error { return n.agrees("t", 5) })

	table, err := scan.Open(t.Context(), n.tables.Catalog(), n.tableFiles(), tables.Ident("t", "topics"))
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"at.x": "int", "n": "string", "seen": "timestamptz", "ok": "boolean"} {
		if f, ok := table.Metadata.CurrentSchema().FindFieldByName(name); !ok || f.Type.String() != want {
			t.Errorf("column %s is %v", name, f.Type)
		}
	}
}

// Shows that a table goes on after a value of a schema that no registry would accept. Somebody
// wrote it to the topic of schemas: its defaults have 6.5 GB, and the Avro library writes them
// while it reads the schema.
func TestTableOutlivesAnExplodingSchema(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	cfg.RegistryAddr = "127.0.0.1:0"
	n := openNode(t, cfg)
	props := withTable()
	props["tidewater.iceberg.mode"] = "value_schema_id_prefix"
	n.topic("t", 1, props)
	a := &testclient.API{T: t, Client: http.DefaultClient}
	a.Want("http://"+n.RegistryAddr()+"/subjects/t-value/versions",
		`{"schema": "{\"type\": \"record\", \"name\": \"r\", \"fields\": [{\"name\": \"x\", \"type\": \"int\"}]}"}`, `200 {"id":1}`)
	text := `{"type":"record","name":"R0","fields":[{"name":"a","type":"string","default":"` + strings.Repeat("x", 100_000) + `"}]}`
	for n := 1; n <= 16; n++ {
		text = fmt.Sprintf(`{"type":"record","name":"R%d","fields":[{"name":"a","type":%s,"default":{}},{"name":"b","type":"R%d","default":{}}]}`, n, text, n-1)
	}
	value, err := json.Marshal(map[string]any{"subject": "t-value", "version": 2, "id": 77, "schema": text})
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range []*kgo.Record{
		{Topic: "_schemas", Key: []byte(`{"keytype":"SCHEMA","subject":"t-value","version":2,"magic":1}`), Value: value},
		{Topic: "t", Value: []byte("\x00\x00\x00\x00\x4d\x00")}, // a dead letter
		{Topic: "t", Value: []byte("\x00\x00\x00\x00\x01\x02")},
	} {
		if err := n.client.ProduceSync(t.Context(), r).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	until(t, "the row is there", func() error { return n.agrees("t", 1) })
}

// Shows that a table gets the columns of a schema that comes up while the broker that wrote it is
// gone, and each row once: another asks the registry, wherever that is.
func TestRegisteredValuesOverLeaderChanges(t *testing.T) {
	w := newWorld(t)
	cfgs := threeOf(t, w.configIn)
	for i := range cfgs {
		cfgs[i].RegistryAddr = "127.0.0.1:0"
	}
	ns := openNodes(t, cfgs)
	props := withTable()
	props["tidewater.iceberg.mode"] = "value_schema_id_prefix"
	id := record.PartitionID{Topic: ns.topic(0, "t", 1, props)}
	a, k, rows := &testclient.API{T: t, Client: http.DefaultClient}, ns.client(), int64(0)
	put := func(value string) {
		t.Helper()
		if err := k.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte("\x00\x00\x00\x00" + value)}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		rows++
	}
	register := func(n *node, fields, want string) {
		t.Helper()
		a.Want("http://"+n.RegistryAddr()+"/subjects/t-value/versions", `{"schema": "{\"type\": \"record\", \"name\": \"r\", \"fields\": [`+fields+`]}"}`, want)
	}
	const one, two = `{\"name\": \"a\", \"type\": \"int\"}`, `, {\"name\": \"b\", \"type\": \"int\", \"default\": 0}`
	register(ns.all[0], one, `200 {"id":1`)
	put("\x01\x02")
	until(t, "the first row is there", func() error { return ns.all[0].agrees("t", rows) })
	owner := int(ns.leader(0, id).cfg.NodeID) - 1
	ns.again(owner, func() {
		register(ns.all[(owner+1)%3], one+two, `200 {"id":2`)
		put("\x02\x02\x04")
		put("\x01\x06")
	})
	put("\x02\x08\x04")
	until(t, "the table has everything", func() error { return ns.all[0].agrees("t", rows) })
}
