package schema

import (
	"cmp"
	"encoding/json"
	"fmt"
	"testing"

	"tidewater/schema/language"
)

// A schema has the GUID that Confluent's registry gives it, which was taken from there.
func TestGUID(t *testing.T) {
	s := Schema{Text: `{"type":"record","name":"myrecord","fields":[{"type":"string","default":null,"name":"f"}]}`}
	want := func(want string) {
		t.Helper()
		if got := s.newGUID().String(); got != want {
			t.Errorf("GUID %s, want %s", got, want)
		}
	}
	want("1d20cbb9-e5e3-5e97-54e7-da170b6e5ddb")
	s.Metadata = json.RawMessage(`{}`)
	s.Rules = json.RawMessage(`{"domainRules":[{"kind":"TRANSFORM","mode":"WRITEREAD"}]}`)
	want("16f1eca5-ebf9-22b3-da80-212f8fa7342e")
	s = Schema{
		Text: `{"type":"record","name":"Person","namespace":"io.confluent.kafka.example",` +
			`"fields":[{"name":"name","type":"string"},{"name":"age","type":"int"},` +
			`{"name":"ssn","type":"string"},{"name":"user","type":"io.confluent.kafka.example.User"},` +
			`{"name":"address","type":"io.confluent.kafka.example.Address"}]}`,
		References: []Reference{{"io.confluent.kafka.example.User", "User", 1}, {"io.confluent.kafka.example.Address", "Address", 2}},
	}
	want("5c08d70e-5347-41b2-6369-199425d044eb")
}

// A second schema with the same GUID would decode the records of the first.
func TestDifferentSchemasDoNotShareAGUID(t *testing.T) {
	const order = `{"type":"record","name":"Order","fields":[{"name":"pay","type":"Pay"}]}`
	const both = `{"type":"string","logicalType":"uuid"}`
	refer := func(name, subject string) string {
		return given(order, `,"references":[{"name":"`+name+`","subject":"`+subject+`","version":1}]`)
	}
	with := func(field, value string) string { return given(one, `,"`+field+`":`+value) }
	const refused, accepted = `422 {"error_code":42201,"message":"The schema would have the GUID …`, `200 {"id":4}`
	for _, c := range []struct{ first, second, want string }{
		{refer("Pay", "pay-value"), refer("Paypay-", "value"), refused},
		{given(both, ``), given(both, `,"schemaType":"JSON"`), refused},
		{with("metadata", `{"properties":{"a":"bc"}}`), with("metadata", `{"properties":{"ab":"c"}}`), refused},
		{with("metadata", `{"tags":{"a":["PII"]}}`), with("metadata", `{"sensitive":["aPII"]}`), refused},
		{with("metadata", `{}`), with("ruleSet", `{}`), refused},
		{with("ruleSet", `{"domainRules":[{"type":"ENCRYPT"}]}`), with("ruleSet", `{"migrationRules":[{"type":"ENCRYPT"}]}`), refused},
		{with("ruleSet", `{"domainRules":[{"type":"ENCRYPT"}]}`), with("ruleSet", `{"domainRules":[{"expr":"ENCRYPT"}]}`), refused},
		// Clients spell the same rules and metadata in different ways.
		{with("ruleSet", `{"domainRules":[{"name":"r"}]}`), with("ruleSet", `{"domainRules":[{"name":"r","kind":"TRANSFORM","tags":[]}]}`), accepted},
		{with("metadata", `{"sensitive":["a","b"]}`), with("metadata", `{"sensitive":["b","a"]}`), accepted},
	} {
		w := newWorld(t)
		w.ask(`POST /subjects/pay-value/versions `+given(`{"type":"record","name":"Pay","fields":[{"name":"card","type":"string"}]}`, ``), `200 …`)
		w.ask(`POST /subjects/value/versions `+given(`{"type":"record","name":"Pay","fields":[{"name":"evil","type":"string"}]}`, ``), `200 …`)
		w.ask(`POST /subjects/first/versions `+c.first, `200 {"id":3}`)
		w.ask(`POST /subjects/second/versions `+c.second, c.want)
		if c.want == refused {
			w.ask(`PUT /mode/second {"mode":"IMPORT"}`, `200 …`)
			w.ask(`POST /subjects/second/versions {"id":9,`+c.second[1:], refused)
		}
	}
}

func TestAnIDKeepsItsTextAndGUID(t *testing.T) {
	r := newWorld(t).api
	var first *Version
	for i, text := range []string{`{"title":"a","type":"string"}`, `{"type":"string","title":"\u0061"}`} {
		v, err := r.Register(t.Context(), fmt.Sprint("s", i), &Registration{Schema: Schema{Language: language.JSON, Text: text}}, false)
		if err != nil {
			t.Fatal(err)
		}
		if first = cmp.Or(first, v); v.ID != first.ID || v.Text != first.Text || v.guid != first.guid {
			t.Errorf("%s is stored as %+v, want %+v", text, v, first)
		}
	}
}

// Clients that know GUIDs are given them, and find schemas by them; others get no property
// that they may refuse. The newest version with certain metadata is found.
func TestNewerClients(t *testing.T) {
	w := newWorld(t)
	w.ask(`POST /subjects/s/versions `+given(`"int"`, `,"metadata":{"properties":{"major":"1"}}`), `200 {"id":1}`)
	w.ask(`POST /subjects/s/versions `+given(`"long"`, `,"metadata":{"properties":{"major":"2"}}`), `200 {"id":2}`)
	w.ask(`GET /subjects/s/metadata?key=major&value=1`, `200 {"subject":"s","version":1,"id":1,"metadata":{"properties":{"major":"1"}},"schema":"\"int\""}`)
	w.ask(`GET /subjects/s/metadata?key=major&value=3`, `404 {"error_code":40403…`)
	w.ask(`GET /subjects/s/metadata?key=major`, `400 …`)

	const guid = `ef524ea1-b91e-7317-3d93-8ade36c1db32`
	w.newer = true
	w.ask(`POST /subjects/t/versions `+given(`"int"`, ``), `200 {"guid":"`+guid+`","id":3}`)
	w.ask(`GET /schemas/ids/3`, `200 {"schema":"\"int\"","guid":"`+guid+`"}`)
	w.ask(`GET /subjects/t/versions/1`, `200 …"guid":"`+guid+`"}`)
	w.ask(`GET /schemas/guids/`+guid, `200 {"schema":"\"int\"","guid":"`+guid+`"}`)
	w.ask(`GET /schemas/guids/11111111-b91e-7317-3d93-8ade36c1db32`, `404 {"error_code":40403…`)
	w.ask(`GET /schemas/guids/`+guid+`/subjects`, `200 ["t"]`)
	w.ask(`GET /schemas/guids/`+guid+`/subjects?subject=s`, `200 []`)
	w.ask(`GET /schemas/guids/3`, `400 …`)
}
