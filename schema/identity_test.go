package schema

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"tidewater/internal/limit/fair"
)

// slowRules has a few bytes for each rule, whose GUID takes microseconds.
var slowRules = `{"domainRules":[` + strings.Repeat("{},", 999) + `{}]}`

func versionKey(subject string) string {
	return fmt.Sprintf(`{"keytype":"SCHEMA","subject":%q,"version":1,"magic":1}`, subject)
}

// A load decodes no rules of deleted schemas, and those of a repeated schema once.
func TestLoadIdentifiesEachRemainingSchemaOnce(t *testing.T) {
	const schemas = 50
	allocations := func(id func(int) int, deleted bool) float64 {
		w := newWorld(t)
		w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1…`)
		for i := range schemas {
			key := versionKey(fmt.Sprint("s", i))
			if w.add(key, fmt.Sprintf(`{"id":%d,"schema":"\"int\"","ruleSet":%s}`, id(i), slowRules)); deleted {
				w.add(key, "")
			}
		}
		return testing.AllocsPerRun(1, func() {
			w.open()
			w.ask("GET /subjects/s/versions", "200 [1]")
		})
	}
	distinct, same := func(i int) int { return 2 + i }, func(int) int { return 2 }
	all, deleted, repeated := allocations(distinct, false), allocations(distinct, true), allocations(same, false)
	if max(deleted, repeated) > all/10 {
		t.Errorf("%v allocations for deleted schemas, and %v for a repeated one; distinct ones take %v", deleted, repeated, all)
	}
}

// The writer has stored the hashes, and they equal those that a load would compute.
func TestLoadDecodesNoRulesOfRegisteredSchemas(t *testing.T) {
	const schemas = 20
	w := newWorld(t)
	for i := range schemas {
		w.ask(fmt.Sprintf(`POST /subjects/s%d/versions {"schema":"\"int\"","metadata":{"properties":{"<":"%d"}},"ruleSet":%s}`, i, i, slowRules), `200 …`)
	}
	w.ask("DELETE /subjects/s0/versions/1", "200 1")
	allocations := testing.AllocsPerRun(1, func() {
		w.open()
		w.ask("GET /subjects/s1/versions", "200 [1]")
	})
	computed := *w.api.state.byID[1]
	if each := testing.AllocsPerRun(1, computed.identify); allocations > schemas*each/4 {
		t.Errorf("a load of %d schemas takes %v allocations, and identifying one %v", schemas, allocations, each)
	}
	for id, loaded := range w.api.state.byID {
		computed = *loaded
		if computed.identify(); !reflect.DeepEqual(&computed, loaded) || w.api.state.ids[computed.identity] != id {
			t.Errorf("schema %d has other hashes than its text", id)
		}
	}
}

func TestStoredHashesCountOnlyForTheirValue(t *testing.T) {
	key, value, headers, err := pendingRecord{schemaKey("s", 1), Version{ID: 1, Schema: Schema{Text: `"int"`}}}.encode()
	if err != nil {
		t.Fatal(err)
	}
	for text, valid := range map[string]bool{"int": true, "long": false} {
		s := newState(totalBytesMax)
		if err := s.take(key, []byte(strings.Replace(string(value), "int", text, 1)), headers...); err != nil || (s.byID[1].guid != guid{}) != valid {
			t.Errorf("with the type %s, the record gives %+v: %v", text, s.byID[1], err)
		}
	}
}

// Records may arrive between an interrupted identifyNew and the next one.
func TestInterruptedLoadIdentifiesAllVersions(t *testing.T) {
	s := newState(totalBytesMax)
	take := func(subject string, id int, text string) error {
		return s.take([]byte(versionKey(subject)), fmt.Appendf(nil, `{"id":%d,"schema":%q}`, id, text))
	}
	ended, stop := context.WithCancel(t.Context())
	stop()
	if err := errors.Join(take("a", 9, `{"a":1,"b":2}`), take("b", 5, `{"b":2,"a":1}`), take("c", 7, "{}")); err != nil ||
		s.identifyNew(ended, new(fair.SharedLoad)) == nil {
		t.Fatalf("want only identifyNew to fail: %v", err)
	}
	if err := take("d", 9, "{}"); err == nil {
		t.Error("an id gets a second schema")
	}
	if err := errors.Join(take("e", 9, `{"b":2,"a":1}`), s.take([]byte(versionKey("c")), nil), s.identifyNew(t.Context(), new(fair.SharedLoad))); err != nil {
		t.Fatal(err)
	}
	want := Schema{Text: `{"a":1,"b":2}`}
	want.identify()
	for _, name := range []string{"a", "b", "e"} {
		if v := s.version(name, 1, false); v.identity != want.identity || v.guid != s.byID[v.ID].newGUID() {
			t.Errorf("subject %s has %+v", name, v)
		}
	}
	if len(s.ids) != 1 || s.ids[want.identity] != 9 {
		t.Errorf("the ids are %v, want the one that came first", s.ids)
	}
}

func TestTinyRulesCountMoreThanTheirBytes(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, `,"ruleSet":`+slowRules), `200 {"id":1…`)
	if w.ask("GET /subjects", `200 ["s"]`); w.api.state.bytes < 5*int64(len(slowRules)) {
		t.Errorf("rules of %d bytes count %d", len(slowRules), w.api.state.bytes)
	}
}

func TestTinyValuesOfASchemaCountMoreThanTheirBytes(t *testing.T) {
	s := Schema{Text: `{"type":"int","x":[` + strings.Repeat("0,", 1000) + "0]}"}
	if s.size() < 5*int64(len(s.Text)) {
		t.Errorf("a schema of %d bytes counts %d", len(s.Text), s.size())
	}
}

func TestTinyRulesUseMoreOfTheQuotaThanTheirBytes(t *testing.T) {
	r := newWorld(t).api
	r.quota.bytes = 3 * int64(len(slowRules))
	ctx := fair.WithClient(t.Context(), fair.Client{User: "eve"})
	if _, err := r.Register(ctx, "a", &Registration{Schema: Schema{Text: one, Rules: []byte(slowRules)}}, false); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Register(ctx, "b", &Registration{Schema: Schema{Text: one}}, false); err == nil || !strings.Contains(err.Error(), "try again in") {
		t.Errorf("the next registration: %v", err)
	}
}

// encoding/json decides which texts have the same value.
func TestSortKeysKeepsTheValue(t *testing.T) {
	texts := []string{
		`{"a":1,"b":[{"d":null,"c":true}]}`, ` { "b" : [ {"c":true, "d":null} ], "\u0061":1 }`, `{"a":1.0,"b":[{"d":null,"c":true}]}`,
		`"<\n\u00e9\ud83d\ude00"`, `"\u003c\u000aé😀"`, `"<\\né😀"`, `["a\",\"b"]`, `["a","b"]`, `["b","a"]`, `{"a":{"b":1},"c":2}`, `{"a":{"b":1,"c":2}}`,
	}
	value := func(text string) (v any) {
		d := json.NewDecoder(strings.NewReader(text))
		if d.UseNumber(); d.Decode(&v) != nil {
			t.Errorf("%s is no JSON", text)
		}
		return v
	}
	for _, a := range texts {
		for _, b := range texts {
			if same := reflect.DeepEqual(value(a), value(sortKeys(b))); same != (sortKeys(a) == sortKeys(b)) {
				t.Errorf("%s and %s: the values are equal: %t", a, b, same)
			}
		}
	}
	for _, text := range []string{`{"b":1, "a":{"x":1,"\u0078":2}}`, `{"b":1, "a":NaN}`, `{"b":1, "a":2} x`, `syntax = "proto3";`} {
		if got := sortKeys(text); got != text {
			t.Errorf("%s became %s", text, got)
		}
	}
}

// A load sorts each schema while all requests wait.
func TestSortKeysAllocatesNothingForEachValue(t *testing.T) {
	text := "[" + strings.Repeat(`{"b":{},"a":[0]},`, 5000) + "0]"
	if n := testing.AllocsPerRun(20, func() { sortKeys(text) }); n > 20_000 { // the race detector empties pools at random
		t.Errorf("%v allocations", n)
	}
}
