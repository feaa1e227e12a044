package schema

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/testalloc"
	"tidewater/schema/language"
)

func TestLargeNamesAndRulesAreRefused(t *testing.T) {
	w, long := newWorld(t), strings.Repeat("s", nameBytesMax+1)
	w.ask("POST /subjects/"+long+"/versions "+given(one, ""), `422 {"error_code":42208,…`)
	w.ask("PUT /config/"+long+` {"compatibility":"NONE"}`, `422 {"error_code":42208,…`)
	w.ask("PUT /mode/"+long+` {"mode":"IMPORT"}`, `422 {"error_code":42208,…`)
	rules := `,"ruleSet":{"domainRules":[` + strings.Repeat("{},", 100_000) + `{}]}`
	testalloc.Bounded(func(*testing.T) {
		w.ask("POST /subjects/s/versions "+given(one, rules), `422 …remove some entries"}`)
	})(t)
	// A lookup or a check would encode each of these characters as six bytes.
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 …`)
	metadata := `,"metadata":"` + strings.Repeat("<", annotationBytesMax) + `"`
	w.ask("POST /subjects/s "+given(one, metadata), `422 …remove some entries"}`)
	w.ask("POST /compatibility/subjects/s/versions/1 "+given(one, metadata), `422 …remove some entries"}`)
}

// JSON would turn this name into that of another subject.
func TestSubjectMustBeUTF8(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/x%FF/versions "+given(one, ""), `422 {"error_code":42208,…`)
	w.ask(`PUT /config/x%FF {"compatibility":"NONE"}`, `422 {"error_code":42208,…`)
	w.ask(`PUT /mode/x%FF {"mode":"IMPORT"}`, `422 {"error_code":42208,…`)
	w.ask("DELETE /config/x%FF", `404 …`)
	w.ask("DELETE /mode/x%FF", `404 …`)
}

func TestLargeAnswerIsRefusedBeforeItIsEncoded(t *testing.T) {
	text := strings.Repeat("<", 60_000)
	for _, v := range []*Version{{Subject: text}, {Schema: Schema{Rules: json.RawMessage(`"` + text + `"`)}}} {
		testalloc.Bounded(func(t *testing.T) {
			if a := Tell(slices.Repeat([]*Version{v}, 100), nil); a.Status != 422 {
				t.Errorf("status %d", a.Status)
			}
		})(t)
	}
}

func TestFullRegistryAllowsDeletions(t *testing.T) {
	w := newWorld(t)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	w.api.state.bytesMax = 2 * entryBytes
	w.ask("POST /subjects/t/versions "+given(two, ""), `422 {"error_code":42205,…`)
	w.ask("DELETE /subjects/s/versions/1", `200 1`)
	w.ask("DELETE /subjects/s?permanent=true", `200 [1]`)
	w.api.state.bytesMax = 6 * entryBytes // room for one schema, with its subject
	w.ask("POST /subjects/t/versions "+given(two, ""), `200 {"id":2}`)
}

func TestOneUserCannotFillTheRegistry(t *testing.T) {
	for kind, add := range map[string]func(context.Context, *Registry, string) error{
		"versions": func(ctx context.Context, r *Registry, name string) error {
			_, err := r.Register(ctx, name, &Registration{Schema: Schema{Text: `{"type":"fixed","size":1,"name":"` + name + `"}`}}, false)
			return err
		},
		"levels": func(ctx context.Context, r *Registry, name string) error {
			_, err := r.SetConfig(ctx, name, &SubjectConfig{Level: "NONE"})
			return err
		},
		"modes": func(ctx context.Context, r *Registry, name string) error {
			_, err := r.SetMode(ctx, name, ReadWrite, false)
			return err
		},
	} {
		r := newWorld(t).api
		r.state.bytesMax = 400 << 10
		var err error
		for i := 0; i < 1000 && err == nil; i++ {
			err = add(fair.WithClient(t.Context(), fair.Client{User: "eve"}), r, fmt.Sprint("s", i))
		}
		if err == nil || !strings.Contains(err.Error(), "permanently delete") {
			t.Errorf("%s: the first user's last change: %v", kind, err)
		}
		if err := add(fair.WithClient(t.Context(), fair.Client{User: "ann"}), r, "other"); err != nil {
			t.Errorf("%s: another user's change: %v", kind, err)
		}
	}
}

func TestOneUserCannotMakeTheLogLong(t *testing.T) {
	r, now := newWorld(t).api, time.Unix(1e9, 0)
	r.quota.bytes, r.cfg.Now = 10<<10, func() time.Time { return now }
	cycle := func(user string) error {
		ctx := fair.WithClient(t.Context(), fair.Client{User: user})
		if _, err := r.Register(ctx, "s", &Registration{Schema: Schema{Text: one}}, false); err != nil {
			return err
		}
		for _, permanent := range []bool{false, true} {
			if _, err := r.DeleteSubject(ctx, "s", permanent); err != nil {
				t.Fatalf("a deletion is refused: %v", err)
			}
		}
		return nil
	}
	var err error
	for i := 0; i < 100 && err == nil; i++ {
		err = cycle("eve")
	}
	if err == nil || !strings.Contains(err.Error(), "try again in") {
		t.Errorf("the last registration: %v", err)
	}
	if err := cycle("ann"); err != nil {
		t.Errorf("another user: %v", err)
	}
	now = now.Add(2 * time.Hour)
	if err := cycle("eve"); err != nil {
		t.Errorf("two hours later: %v", err)
	}
}

// The list takes no larger part of an answer than its subjects take of the largest registry.
func TestSubjectsOfAFullRegistryFitIntoAnAnswer(t *testing.T) {
	for _, filler := range []string{"s", "<", `"`, "\u2028"} {
		s, names := newState(2*totalBytesMax), []string{}
		for i := range 10 {
			names = append(names, s.subject(fmt.Sprint(i, strings.Repeat(filler, (nameBytesMax-1)/len(filler)))).name)
		}
		if list := Tell(names, nil).Body; int64(len(list))*totalBytesMax > s.bytes*AnswerBytesMax {
			t.Errorf("%q: subjects that count %d bytes have a list of %d", filler, s.bytes, len(list))
		}
	}
}

// A ration counts the size of a schema before it is stored.
func TestStoringDoesNotEnlargeASchema(t *testing.T) {
	annotation := json.RawMessage(`{"a": "<>&` + "\u2028\xff" + `"}`)
	for _, given := range []Schema{
		{Text: one, Metadata: annotation, Rules: annotation},
		{Text: `{"type":"fixed","name":"f","size":1,"doc":"<\ud800"}`},
		{Language: language.JSON, Text: `{"title":"<\ud800"}`},
		{Language: language.Protobuf, Text: `syntax="proto2"; option java_package="\xff<"; message M { optional bytes b=1 [default="\xff"]; }`},
	} {
		r := newWorld(t).api
		v, err := r.Register(t.Context(), "s", &Registration{Schema: given}, false)
		if err != nil {
			t.Fatal(err)
		}
		if stored := r.state.byID[v.ID]; stored.size() != v.size() {
			t.Errorf("%s has counted %d bytes, and takes %d", given.Text, v.size(), stored.size())
		}
	}
}

// A broker that cannot load a record does not deny that it exists, and overwrites nothing.
func TestSmallerBrokerReportsWhatItCannotLoad(t *testing.T) {
	for _, change := range []string{"POST /subjects/s/versions " + given(two, ""), `PUT /config/t {"compatibility":"NONE"}`, `PUT /mode/t {"mode":"IMPORT"}`} {
		w := newWorld(t)
		w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
		w.ask(change, `200 …`)
		w.open()
		w.api.state.bytesMax = 2 * entryBytes
		w.ask("GET /schemas/ids/1/schema", `200 `+one)
		w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
		for _, request := range []string{change, "GET /schemas/ids/2", "GET /schemas/ids/1/subjects", "GET /subjects/s/versions/latest", "DELETE /subjects/s"} {
			w.ask(request, `500 …raise the setting memory and restart the broker"}`)
		}
	}
}

// The subject is longer than a new one may be, and still loads.
func TestLargeDeletionIsWrittenInBatches(t *testing.T) {
	w, name := newWorld(t), strings.Repeat("s", writeBytes/16)
	w.ask("POST /subjects/s/versions "+given(one, ""), `200 {"id":1}`)
	for i := range 20 {
		w.add(fmt.Sprintf(`{"keytype":"SCHEMA","subject":%q,"version":%d,"magic":1}`, name, i+1), `{"id":2,"schema":"\"int\"","deleted":true}`)
	}
	before := len(w.log.Batches)
	w.ask("DELETE /subjects/"+name+"?permanent=true", `200 [1,…,20]`)
	w.ask("GET /subjects?deleted=true", `200 ["s"]`)
	if n := len(w.log.Batches) - before; n != 2 {
		t.Errorf("%d batches, want 2", n)
	}
}

// A schema can have 40,000 indirect references, and each is searched under the lock of the state.
func TestSearchForAVersionCopiesNothing(t *testing.T) {
	s := newState(0)
	of := s.subject("s")
	for i := range 100 {
		of.versions = append(of.versions, &Version{Version: i + 1, Deleted: i == 99})
	}
	if n := testing.AllocsPerRun(10, func() {
		if s.version("s", latest, true).Version != 99 || s.version("s", 100, false) != nil || s.version("s", 100, true) == nil {
			t.Error("wrong version")
		}
	}); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
