package schema

import (
	"context"
	"fmt"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"unsafe"

	"tidewater/broker/coordinator/logtest"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/schema/language"
)

// compact leaves the newest record of each key, and none without a value, as compaction does
// to a topic that another registry has made. Who reads it then knows nothing else.
func (w *world) compact() {
	w.t.Helper()
	old, newest := w.log, map[string]record.Offset{}
	each := func(fn func(r *record.Record)) {
		var reader record.Reader
		for _, b := range old.Batches {
			for r := range reader.Records(b) {
				fn(r)
			}
		}
	}
	each(func(r *record.Record) { newest[string(r.Key)] = r.Offset })
	w.log = &logtest.Log{Epoch: old.Epoch}
	each(func(r *record.Record) {
		if newest[string(r.Key)] == r.Offset && r.Value != nil {
			w.add(string(r.Key), string(r.Value))
		}
	})
	w.open()
}

// The newest id is deleted for good, and the topic is compacted.
// The record that deletes a schema also has the newest id, so that id is not assigned again.
func TestNoIDIsGivenTwiceAfterCompaction(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.ask("POST /subjects/s/versions "+given(two, ""), `200 {"id":2}`)
	w.ask("DELETE /subjects/s/versions/2", `200 2`)
	w.ask("DELETE /subjects/s/versions/2?permanent=true", `200 2`)
	w.ask("POST /subjects/t/versions "+given(`"int"`, ""), `200 {"id":3}`)
	w.ask("DELETE /subjects/t", `200 [1]`)
	w.ask("DELETE /subjects/t?permanent=true", `200 [1]`)
	w.compact()
	w.ask("POST /subjects/s/versions "+given(two, ""), `200 {"id":4}`)
}

// A record that does not count takes no place in a compacted topic from the one that does.
func TestPassedOverRecordIsMended(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.before = func() {
		w.add(`{"keytype":"SCHEMA","subject":"s","version":2,"magic":1}`, `{"subject":"s","version":2,"id":2,"schema":"\"long\""}`)
	}
	w.ask("POST /subjects/s/versions "+given(two, ""), `409 {…`) // with what came before it
	w.compact()
	w.ask("GET /schemas/ids/2", `200 {"schema":"\"long\""}`)
}

// A client gives up while its schema is on the way to the log. The next one decides when it
// is there, and takes its place from nobody.
func TestChangeWaitsForAnEarlierOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.ask("POST /subjects/t/versions "+given(two, ""), `200 {"id":1}`)
		w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":2}`)
		w.ask(`PUT /config {"compatibility":"NONE"}`, `200 {…`)
		ctx, stop := context.WithCancel(t.Context())
		w.before, w.log.Hold = stop, true
		r := httptest.NewRequestWithContext(ctx, "POST", "/subjects/s/versions", strings.NewReader(given(`"int"`, "")))
		if a := w.api.Do(r); a.Status != 500 {
			t.Fatalf("%d %s", a.Status, a.Body)
		}
		release := sync.OnceFunc(w.log.Release)
		w.before = release
		go func() {
			synctest.Wait()
			release()
		}()
		w.ask("POST /subjects/s/versions "+given(two, ""), `200 {"id":1}`)
		w.ask("GET /subjects/s/versions", `200 [1,2,3]`)
		w.ask("GET /schemas/ids/3/schema", `200 "int"`)
	})
}

// Who looks up a schema does not wait for those that are registered.
func TestLookupsGoOnWhileSomebodyWrites(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.before = func() {
		w.ask("POST /subjects/s "+given(one, ""), `200 {…`)
		w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
		w.ask("POST /compatibility/subjects/s/versions/latest "+given(two, ""), `200 {"is_compatible":true}`)
	}
	w.ask("POST /subjects/s/versions "+given(two, ""), `200 {"id":2}`)
}

// The followers of an overloaded cluster answer so late that the leader never has a lease.
func TestRegistryAnswersWithoutALease(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.log.Lease.Ended = true
	w.ask("POST /subjects/s/versions "+given(two, ""), `200 {"id":2}`)
	w.ask("GET /subjects/s/versions", `200 [1,2]`)
}

// Other registries write what this one does not.
func TestRecordsOfOtherRegistries(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/t/versions "+given(two, ""), `200 {"id":1}`)
	w.add(`{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}`,
		`{"subject":"s","version":1,"id":5,"metadata":null,"ruleSet":null,"references":null,"schema":"\"int\"","deleted":true}`)
	w.ask("POST /subjects/s?deleted=true "+given(`"int"`, ""), `200 {"subject":"s","version":1,"id":5,…`)
	// What is cleared may come again with the same id, as another schema.
	w.add(`{"keytype":"CLEAR_SUBJECT","subject":null,"magic":0}`, `{"subject":null}`)
	w.add(`{"keytype":"SCHEMA","subject":"s","version":1,"magic":1}`, `{"subject":"s","version":1,"id":5,"schema":"\"long\"","deleted":false}`)
	w.ask("GET /schemas/ids/5/schema", `200 "long"`)
	w.ask("GET /schemas/ids/1/schema", `200 `+two)
	// Records have no room for larger ids.
	w.add(`{"keytype":"SCHEMA","subject":"u","version":1,"magic":1}`, `{"subject":"u","version":1,"id":2147483648,"schema":"\"float\""}`)
	w.ask("POST /subjects/u/versions "+given(`"float"`, ""), `200 {"id":6}`)
	w.ask(`PUT /mode/i {"mode":"IMPORT"}`, `200 {…`)
	w.ask("POST /subjects/i/versions "+given(`"bytes"`, `,"id":2147483648`), `422 {"error_code":42205,…`)
	w.ask("POST /subjects/i/versions "+given(`"bytes"`, `,"id":2147483647`), `422 {"error_code":42205,…`)
	// An import leaves ids for new schemas. Only a record from another writer can take the last one.
	w.ask("POST /subjects/i/versions "+given(`"bytes"`, `,"id":2000000000`), `200 {…`)
	w.ask("POST /subjects/u/versions "+given(`"double"`, ""), `200 {"id":2000000001}`)
	w.add(`{"keytype":"SCHEMA","subject":"v","version":1,"magic":1}`, `{"subject":"v","version":1,"id":2147483647,"schema":"\"null\""}`)
	w.ask("POST /subjects/w/versions "+given(`"string"`, ""), `422 {"error_code":42205,…`)
}

// All that a schema has counts, and what many subjects have is in memory once.
func TestMemoryIsCounted(t *testing.T) {
	w := newWorld(t)
	note := `,"metadata":{"properties":{"a":"` + strings.Repeat("x", 10_000) + `"}}`
	w.ask("POST /subjects/s/versions "+given(one, note), `200 {"id":1}`)
	w.ask("POST /subjects/t/versions "+given(one, note), `200 {"id":1}`)
	s := w.api.state
	if s.bytes < 10_000 || s.bytes > 20_000 {
		t.Errorf("two versions of one schema take %d bytes", s.bytes)
	}
	if a, b := s.version("s", 1, false), s.version("t", 1, false); unsafe.StringData(a.Text) != unsafe.StringData(b.Text) {
		t.Error("they have a text each")
	}
	for _, name := range []string{"s", "t"} {
		w.ask("DELETE /subjects/"+name, `200 [1]`)
		w.ask("DELETE /subjects/"+name+"?permanent=true", `200 [1]`)
	}
	if w.ask("GET /subjects?deleted=true", `200 []`); s.bytes != 0 || len(s.subjects) != 0 {
		t.Errorf("nothing takes %d bytes for %d subjects", s.bytes, len(s.subjects))
	}
	w.ask("POST /subjects/s/versions "+given(one, `,"references":[`+strings.Repeat("{},", 1000)+`{}]`), `422 {"error_code":422,…`)
}

// A schema that a library panics over ends no broker.
func TestPanicsAreRefusals(t *testing.T) {
	w := newWorld(t)
	w.api.languages["X"] = func(string, []language.Source) (language.Schema, error) { panic("oh") }
	w.ask("POST /subjects/s/versions "+given("", `,"schemaType":"X"`), `422 {"error_code":42201,"message":"The schema cannot be read: oh"}`)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
}

// A leader is replaced while a change is on the way: the change may be carried out twice,
// unless it deletes something.
func TestDeletionsAreNotRepeated(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.log.Fail = logio.ErrNotLeader
	if a := w.api.Do(httptest.NewRequest("DELETE", "/subjects/s/versions/latest", nil)); a.Again || a.Status != 500 {
		t.Errorf("a deletion is answered %+v", a)
	}
	if a := w.api.Do(httptest.NewRequest("POST", "/subjects/s/versions", strings.NewReader(given(two, "")))); !a.Again {
		t.Errorf("a registration is answered %+v", a)
	}
}

// A query of 64 kB is read once, not for each of the subjects: that took minutes, in which
// nobody was answered.
func TestLongQueries(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/a/versions "+given(one, ""), `200 {"id":1}`)
	for i := range 5000 {
		w.add(fmt.Sprintf(`{"keytype":"SCHEMA","subject":"s%d","version":1,"magic":1}`, i), `{"id":2,"schema":"\"int\""}`)
	}
	query := "subjectPrefix=a&" + strings.Repeat("abcdef&", 9000)
	w.ask("GET /subjects?"+query, `200 ["a"]`)
	w.ask("GET /schemas?"+query, `200 [{"subject":"a",…`)
}

// Who may write to the topic fills it with schemas that no registry would take, or with a
// batch that nobody can read: those that are there are answered, and new ones follow.
func TestFloodOfRecords(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.api.state.bytes = 2*totalBytesMax + 1
	w.add(`{"keytype":"SCHEMA","subject":"t","version":1,"magic":1}`, `{"id":2,"schema":"\"int\""}`)
	w.ask("GET /subjects", `200 ["s"]`)
	w.api.state.bytes = 0
	var b record.Builder
	b.Add(1, []byte("x"), nil)
	batch, err := b.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	batch[record.HeaderBytes] = 0x7f // a record that is longer than the batch
	batch[22] |= byte(record.Gzip)   // and no gzip
	w.log.Add(batch)
	w.ask("POST /subjects/s/versions "+given(two, ""), `200 {"id":3}`)
}

// What is imported takes the place of no other schema.
func TestImportTakesNothingAway(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.ask(`PUT /mode/s?force=true {"mode":"IMPORT"}`, `200 {…`)
	w.ask("POST /subjects/s/versions "+given(two, `,"id":9,"version":1`), `422 {"error_code":42205,…`)
	w.ask("POST /subjects/s/versions "+given(two, `,"id":9,"version":2`), `200 {"id":9}`)
	w.ask("GET /schemas/ids/1/schema", `200 `+one)
}

// The topic is deleted: no broker goes on to answer for what nothing holds any more, and what
// is registered then is written.
func TestNothingOutlivesTheTopic(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.log = nil
	w.ask("GET /subjects", `200 []`)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.open()
	w.ask("GET /subjects", `200 ["s"]`)
}
