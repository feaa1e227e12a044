package schema

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"tidewater/broker/coordinator/logtest"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// world is a registry over a log in memory, which is made by the first write.
type world struct {
	t           *testing.T
	log         *logtest.Log
	incarnation uint64
	// before runs once, before the next append.
	before func()
	// refusal, if set, is the answer to each append.
	refusal error
	// newer: clients take properties that others may not know.
	newer bool
	api   *Registry
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, incarnation: 1}
	w.open()
	return w
}

// open makes a registry that has read nothing.
func (w *world) open() {
	w.api = New(Config{
		Log: func() (Log, error) {
			if w.log == nil {
				return nil, nil
			}
			return w, nil
		},
		Incarnation: w.incarnation,
		Create:      func(context.Context) error { w.log = &logtest.Log{Epoch: 3}; return nil },
		Now:         func() time.Time { return time.UnixMilli(5) }, Logger: slog.New(slog.DiscardHandler),
	})
}

func (w *world) Append(r logio.AppendRequest) {
	if w.refusal != nil {
		r.Done(logio.AppendResult{Err: w.refusal})
		return
	}
	if fn := w.before; fn != nil {
		w.before = nil
		fn()
	}
	w.log.Append(r)
}

func (w *world) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	return w.log.Read(ctx, r)
}
func (w *world) Offsets() (logio.Offsets, error) { return w.log.Offsets() }

// add has another writer write to the topic.
func (w *world) add(key, value string) {
	w.t.Helper()
	var b record.Builder
	b.Add(1, []byte(key), []byte(value))
	batch, err := b.Build(0)
	if err != nil {
		w.t.Fatal(err)
	}
	w.log.Add(batch)
}

// ask sends a request, "POST /path body", and compares status and body with what is wanted,
// of which "…" stands for anything.
func (w *world) ask(request, want string) {
	w.t.Helper()
	parts := strings.SplitN(request, " ", 3)
	var body io.Reader
	if len(parts) == 3 {
		body = strings.NewReader(parts[2])
	}
	req := httptest.NewRequest(parts[0], parts[1], body)
	if w.newer {
		req.Header.Set("Confluent-Accept-Unknown-Properties", "true")
	}
	a := w.api.Do(req)
	got := fmt.Sprint(a.Status, " ", string(a.Body))
	begin, end, any := strings.Cut(want, "…")
	if got != want && !(any && strings.HasPrefix(got, begin) && strings.HasSuffix(got, end)) {
		w.t.Errorf("%.300s\n is %s\nwant %s", request, got, want)
	}
}

// given is a request body with a schema.
func given(text, more string) string {
	b, err := json.Marshal(text)
	if err != nil {
		panic(err)
	}
	return `{"schema":` + string(b) + more + `}`
}

const (
	one   = `{"type":"record","name":"R","fields":[{"name":"a","type":"int"}]}`
	two   = `{"type":"record","name":"R","fields":[{"name":"a","type":"int"},{"name":"b","type":"int","default":0}]}`
	wrong = `{"type":"record","name":"R","fields":[{"name":"a","type":"int"},{"name":"c","type":"int"}]}`
)

func quoted(text string) string { b, _ := json.Marshal(text); return string(b) }

// What Confluent's registry answers, is answered, also by one that begins with the same log.
func TestVersions(t *testing.T) {
	w := newWorld(t)
	w.ask("GET /", `200 {}`)
	w.ask("GET /subjects", `200 []`)
	w.ask("GET /subjects/s/versions", `404 {"error_code":40401,"message":"Subject 's' not found."}`)
	if w.log != nil {
		t.Error("questions made the topic")
	}
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.ask("POST /subjects/s/versions "+given(" "+one, `,"schemaType":"AVRO"`), `200 {"id":1}`)
	w.ask("POST /subjects/s/versions "+given(two, `,"references":[],"metadata":null`), `200 {"id":2}`)
	w.ask("POST /subjects/a%2Fb/versions "+given(one, ""), `200 {"id":1}`)
	w.ask("POST /subjects/s/versions "+given(wrong, ""), `409 {"error_code":409,"message":"Schema being registered is incompatible `+
		`with an earlier schema for subject \"s\", details: [{errorType:'READER_FIELD_MISSING_DEFAULT_VALUE'…`)
	w.ask("POST /subjects/s/versions "+given("{", ""), `422 {"error_code":42201,…`)
	w.ask("POST /subjects/s/versions "+given(one, `,"schemaType":"XML"`), `422 {"error_code":42201,…`)
	w.ask("POST /subjects/s/versions x", `422 {"error_code":422,…`)
	for range 2 {
		w.ask("GET /subjects", `200 ["a/b","s"]`)
		w.ask("GET /subjects?subjectPrefix=a&limit=5", `200 ["a/b"]`)
		w.ask("GET /subjects/s/versions", `200 [1,2]`)
		w.ask("GET /subjects/s/versions/1", `200 {"subject":"s","version":1,"id":1,"schema":`+quoted(one)+`}`)
		w.ask("GET /subjects/s/versions/latest/schema", `200 `+two)
		w.ask("GET /subjects/s/versions/3", `404 {"error_code":40402,"message":"Version 3 not found."}`)
		w.ask("GET /subjects/s/versions/0", `422 {"error_code":42202,…`)
		w.ask("GET /schemas/ids/1", `200 {"schema":`+quoted(one)+`}`)
		w.ask("GET /schemas/ids/1?fetchMaxId=true", `200 {"schema":`+quoted(one)+`,"maxId":2}`)
		w.ask("GET /schemas/ids/1/schema", `200 `+one)
		w.ask("GET /schemas/ids/9", `404 {"error_code":40403,"message":"Schema 9 not found"}`)
		w.ask("GET /schemas/ids/1/subjects", `200 ["a/b","s"]`)
		w.ask("GET /schemas/ids/1/versions", `200 [{"subject":"a/b","version":1},{"subject":"s","version":1}]`)
		w.ask("GET /schemas?latestOnly=true&offset=1", `200 [{"subject":"s","version":2,"id":2,"schema":`+quoted(two)+`}]`)
		w.ask("POST /subjects/s "+given(two, ""), `200 {"subject":"s","version":2,"id":2,"schema":`+quoted(two)+`}`)
		w.ask("POST /subjects/s "+given(wrong, ""), `404 {"error_code":40403,"message":"Schema not found"}`)
		w.ask("POST /subjects/x "+given(one, ""), `404 {"error_code":40401,…`)
		w.ask("POST /compatibility/subjects/s/versions/latest "+given(wrong, ""), `200 {"is_compatible":false}`)
		w.ask("POST /compatibility/subjects/s/versions/1?verbose=true "+given(two, ""), `200 {"is_compatible":true,"messages":[]}`)
		w.ask("POST /compatibility/subjects/x/versions "+given(two, ""), `200 {"is_compatible":true}`)
		w.ask("GET /schemas/types", `200 ["AVRO","JSON","PROTOBUF"]`)
		w.ask("GET /nothing", `404 {"error_code":404,…`)
		w.open()
	}
}

func TestDeletion(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.ask("POST /subjects/s/versions "+given(two, ""), `200 {"id":2}`)
	w.ask("DELETE /subjects/s?permanent=true", `404 {"error_code":40405,…`)
	w.ask("DELETE /subjects/s/versions/1?permanent=true", `404 {"error_code":40407,…`)
	w.ask("DELETE /subjects/s/versions/1", `200 1`)
	w.ask("DELETE /subjects/s/versions/1", `404 {"error_code":40406,…`)
	w.ask("GET /subjects/s/versions", `200 [2]`)
	w.ask("GET /subjects/s/versions?deletedOnly=true", `200 [1]`)
	w.ask("GET /schemas/ids/1/schema", `200 `+one) // records have it still
	w.ask("DELETE /subjects/s/versions/1?permanent=true", `200 1`)
	w.ask("GET /schemas/ids/1/schema", `404 {"error_code":40403,…`)
	w.ask("DELETE /subjects/s", `200 [2]`)
	w.ask("DELETE /subjects/s", `404 {"error_code":40404,…`)
	w.ask("GET /subjects", `200 []`)
	w.ask("GET /subjects?deleted=true", `200 ["s"]`)
	w.ask("GET /subjects?deleted=True", `200 ["s"]`)                     // as Python's clients write it
	w.ask("POST /subjects/s/versions "+given(wrong, ""), `200 {"id":3}`) // compared with nothing
	w.ask("GET /subjects/s/versions", `200 [3]`)
	w.ask("DELETE /subjects/s", `200 [3]`)
	w.ask("DELETE /subjects/s?permanent=true", `200 [2,3]`)
	w.ask("GET /subjects?deleted=true", `200 []`)
	w.open()
	w.ask("POST /subjects/s/versions "+given(`"string"`, ""), `200 {"id":4}`) // no id is given twice
}

func TestReferences(t *testing.T) {
	w := newWorld(t)
	user := `{"type":"record","name":"U","fields":[{"name":"r","type":"R"}]}`
	to := `,"references":[{"name":"R","subject":"r","version":-1}]`
	w.ask("POST /subjects/u/versions "+given(user, to), `422 {"error_code":42201,"message":"No schema reference found for subject \"r\" and version -1"}`)
	w.ask("POST /subjects/r/versions "+given(one, ""), `200 {"id":1}`)
	w.ask("POST /subjects/u/versions "+given(user, to), `200 {"id":2}`)
	w.ask("GET /schemas/ids/2", `200 {"references":[{"name":"R","subject":"r","version":1}],"schema":`+quoted(user)+`}`)
	w.ask("GET /schemas/ids/2/sources", `200 {"schemaType":"AVRO","schema":`+quoted(user)+`,"references":[{"Name":"R","Text":`+quoted(one)+`}]}`)
	w.ask("GET /subjects/r/versions/1/referencedby", `200 [2]`)
	w.ask("DELETE /subjects/r/versions/1", `422 {"error_code":42206,…`)
	w.ask("DELETE /subjects/r", `422 {"error_code":42206,…`)
	w.ask("DELETE /subjects/u", `200 [1]`)
	w.ask("GET /schemas/ids/2", `200 {…`) // records have it still, and need the other
	w.ask("DELETE /subjects/r", `200 [1]`)
	w.ask("DELETE /subjects/r?permanent=true", `422 {"error_code":42206,…`)
	w.ask("DELETE /subjects/u?permanent=true", `200 [1]`)
	w.ask("DELETE /subjects/r?permanent=true", `200 [1]`)
}

func TestLevelsAndModes(t *testing.T) {
	w := newWorld(t)
	w.ask("GET /config", `200 {"compatibilityLevel":"BACKWARD"}`)
	w.ask("GET /config/s", `404 {"error_code":40408,…`)
	w.ask(`PUT /config/s {"compatibility":"none"}`, `200 {"compatibility":"NONE"}`)
	w.ask(`PUT /config {"compatibility":"some"}`, `422 {"error_code":42203,…`)
	w.ask("GET /config/s", `200 {"compatibilityLevel":"NONE"}`)
	w.ask("GET /config/x?defaultToGlobal=true", `200 {"compatibilityLevel":"BACKWARD"}`)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.ask("POST /subjects/s/versions "+given(wrong, ""), `200 {"id":2}`)
	w.ask(`PUT /config {"compatibility":"FORWARD_TRANSITIVE"}`, `200 {"compatibility":"FORWARD_TRANSITIVE"}`)
	w.ask("DELETE /config/s", `200 {"compatibilityLevel":"NONE"}`)
	w.ask("POST /subjects/s/versions "+given(`{"type":"record","name":"R","fields":[]}`, ""), `409 {…`)

	w.ask("GET /mode", `200 {"mode":"READWRITE"}`)
	w.ask("GET /mode/s", `404 {"error_code":40409,…`)
	w.ask(`PUT /mode/s {"mode":"READONLY"}`, `200 {"mode":"READONLY"}`)
	w.ask("POST /subjects/s/versions "+given(two, ""), `422 {"error_code":42205,…`)
	w.ask("DELETE /subjects/s", `422 {"error_code":42205,…`)
	w.ask("DELETE /mode/s", `200 {"mode":"READONLY"}`)
	w.ask(`PUT /mode/s {"mode":"x"}`, `422 {"error_code":42204,…`)
	w.ask(`PUT /mode/s {"mode":"IMPORT"}`, `422 {"error_code":42205,…`)
	w.ask(`PUT /mode/new {"mode":"IMPORT"}`, `200 {"mode":"IMPORT"}`)
	w.ask("POST /subjects/new/versions "+given(`"int"`, ""), `422 {"error_code":42205,…`)
	w.ask("POST /subjects/new/versions "+given(`"int"`, `,"id":2`), `422 {"error_code":42205,…`)
	w.ask("POST /subjects/new/versions "+given(`"int"`, `,"id":70,"version":5`), `200 {"id":70}`)
	w.ask("GET /subjects/new/versions", `200 [5]`)
	w.ask("POST /subjects/t/versions "+given(`"long"`, ""), `200 {"id":71}`)
	w.ask("POST /subjects/t/versions "+given(`"long"`, `,"id":9`), `422 {"error_code":42205,…`)
}

// Records may have ids that were given in the moment before a cluster was lost, and that a
// restore knows nothing of.
func TestNoIDIsGivenTwiceAfterARestore(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.incarnation = 2
	w.open()
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.ask(`PUT /config/s {"compatibility":"FULL"}`, `200 {…`)
	w.ask("POST /subjects/s/versions "+given(two, ""), `200 {"id":100002}`)
	w.open()
	w.ask("POST /subjects/t/versions "+given(`"int"`, ""), `200 {"id":100003}`)
}

// An id that a mount or an import brings does not stand for those that a restore has lost.
func TestCarriedIDKeepsTheGapAfterARestore(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.incarnation = 2
	w.open()
	carried := CarriedVersion{Version: Version{Subject: "mounted", Version: 1, ID: 2, Schema: Schema{Text: `"long"`}}}
	if _, err := w.api.Carry(t.Context(), CarryRequest{Versions: []CarriedVersion{carried}}); err != nil {
		t.Fatal(err)
	}
	w.ask("POST /subjects/t/versions "+given(`"int"`, ""), `200 {"id":100003}`)
	w.open()
	w.ask("POST /subjects/u/versions "+given(`"string"`, ""), `200 {"id":100004}`)
}

// The topic may be copied from another registry while this one serves, and anybody may
// write what nobody can read.
func TestOthersWriteToTheTopic(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.add("x", "y")
	w.add(`{"keytype":"SCHEMA","subject":"s","version":"z","magic":1}`, "")
	w.add(`{"keytype":"NOOP","magic":0}`, "")
	w.add(`{"keytype":"SCHEMA","subject":"o","version":1,"magic":1}`, `{"subject":"o","version":1,"id":8,"schema":"\"int\"","deleted":false}`)
	w.ask("GET /subjects", `200 ["o","s"]`)
	w.ask("GET /schemas/ids/8", `200 {"schema":"\"int\""}`)
	// Karapace has the keys in another order, and an empty value for none; others write a
	// type in another way. The schemas are the same.
	w.add(`{"keytype":"SCHEMA","subject":"k","version":1,"magic":1}`,
		`{"subject":"k","version":1,"id":1,"schema":"{\"fields\":[{\"name\":\"a\",\"type\":\"int\"}],\"name\":\"R\",\"type\":\"record\"}","deleted":false}`)
	w.add(`{"keytype":"SCHEMA","subject":"k","version":2,"magic":1}`, `{"subject":"k","version":2,"id":7,"schema":"{\"type\":\"string\"}"}`)
	w.ask("GET /subjects/k/versions", `200 [1,2]`)
	w.ask("POST /subjects/k "+given(one, ""), `200 {"subject":"k","version":1,"id":1,…`)
	w.ask("POST /subjects/k "+given(`"string"`, ""), `200 {"subject":"k","version":2,"id":7,…`)
	w.ask("POST /subjects/k/versions "+given(`"string"`, ""), `200 {"id":7}`)
	w.add(`{"keytype":"SCHEMA","subject":"k","version":1,"magic":1}`, "")
	w.ask("GET /subjects/k/versions", `200 [2]`)
	// Another writer takes the id that was to be given.
	w.before = func() {
		w.add(`{"keytype":"SCHEMA","subject":"o","version":2,"magic":1}`, `{"subject":"o","version":2,"id":9,"schema":"\"long\""}`)
	}
	w.ask("POST /subjects/s/versions "+given(two, ""), `200 {"id":10}`)
	w.ask("GET /schemas/ids/9", `200 {"schema":"\"long\""}`)
	w.ask("GET /subjects/s/versions/2", `200 {"subject":"s","version":2,"id":10,"schema":`+quoted(two)+`}`)
	// A leader that was replaced changes nothing.
	w.before = func() { w.log.Epoch++ }
	w.ask("POST /subjects/t/versions "+given(one, ""), `500 {"error_code":50003,…`)
	w.ask("GET /subjects", `200 ["k","o","s"]`)
	w.log.Unready = true
	w.ask("GET /subjects", `500 {"error_code":50003,…`)
}

// Serializers register and look up schemas without the rules that they carry out.
func TestRulesAreInherited(t *testing.T) {
	w := newWorld(t)
	rules := `,"ruleSet":{"domainRules":[{"name":"encrypt"}]}`
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.ask("POST /subjects/s/versions "+given(one, rules), `200 {"id":2}`)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.ask("POST /subjects/s/versions "+given(two, ""), `200 {"id":3}`)
	w.ask("GET /schemas/ids/3", `200 {"ruleSet":{"domainRules":[{"name":"encrypt"}]},…`)
	w.ask("POST /subjects/s "+given(two, ""), `200 {"subject":"s","version":3,"id":3,…`)
	w.ask("POST /subjects/s/versions "+given(two, `,"ruleSet":{}`), `200 {"id":4}`)
	w.ask("POST /subjects/t/versions "+given(two, ""), `200 {"id":5}`)
}

// A producer that starts goes on where a subject takes nothing new.
func TestReadOnlySubjectsAnswerWhatTheyHave(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.ask(`PUT /mode {"mode":"READONLY"}`, `200 {…`)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.ask("POST /subjects/s/versions "+given(two, ""), `422 {"error_code":42205,…`)
}

func TestReadOnlyRefusalIsCertain(t *testing.T) {
	w := newWorld(t)
	w.refusal = logio.ErrReadOnly
	w.ask("POST /subjects/s/versions "+given(one, ""), `422 …"message":"partition is read-only"}`)
}
