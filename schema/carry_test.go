package schema

import (
	"fmt"
	"net/http"
	"slices"
	"testing"

	"github.com/google/uuid"
)

// put registers a record type, which may contain the first version of another subject.
func (w *world) put(subject, name, contains string) {
	w.t.Helper()
	given := Registration{Schema: Schema{Text: fmt.Sprintf(`{"type":"record","name":%q,"fields":[]}`, name)}}
	if contains != "" {
		given.Text = fmt.Sprintf(`{"type":"record","name":%q,"fields":[{"name":"f","type":%q}]}`, name, contains)
		given.References = references{{Name: contains, Subject: contains, Version: 1}}
	}
	if _, err := w.api.SetConfig(w.t.Context(), subject, &SubjectConfig{Level: "NONE"}); err != nil {
		w.t.Fatal(err)
	}
	if _, err := w.api.Register(w.t.Context(), subject, &given, false); err != nil {
		w.t.Fatal(err)
	}
}

// contents lists all versions as subject/version=id, with the subjects of their references.
func (w *world) contents() (text string) {
	_ = w.api.look(w.t.Context(), func(s *state) error {
		for _, name := range s.names(true) {
			for _, v := range s.find(name, true) {
				text += fmt.Sprintf("%s/%d=%d ", name, v.Version, v.ID)
				for _, ref := range v.References {
					text += "(" + ref.Subject + ") "
				}
			}
		}
		return nil
	})
	return text
}

// A topic's schemas keep their ids in another registry. Nothing there changes, and an id that
// stands for another schema is a conflict only if the topic's records need it.
func TestSchemasMoveWithATopic(t *testing.T) {
	old := newWorld(t)
	old.put("other-value", "Other", "")      // 1
	old.put("orders-value", "Unused", "")    // 2
	old.put("Item", "Item", "")              // 3
	old.put("orders-value", "Order", "Item") // 4
	for _, c := range []struct {
		what           string
		has            [][2]string // subjects and names, with the ids from 1 on
		sampled, force bool
		result, want   string
	}{
		{what: "an empty registry", result: "{[2 3 4] [] []}", want: "Item/1=3 new-value/1=2 new-value/2=4 (Item) "},
		{what: "subjects that are in use", has: [][2]string{{"Item", "A"}, {"new-value", "B"}},
			result: "{[3 4] [] []}", want: "Item/1=1 Item.mounted1/1=3 new-value/1=2 new-value.mounted1/2=4 (Item.mounted1) "},
		{what: "an id that unread records may have", has: [][2]string{{"a", "A"}, {"b", "B"}}, sampled: true,
			result: "{[3 4] [2] []}", want: "a/1=1 b/1=2 "},
		{what: "the same with force", has: [][2]string{{"a", "A"}, {"b", "B"}}, sampled: true, force: true,
			result: "{[3 4] [2] []}", want: "Item/1=3 a/1=1 b/1=2 new-value/2=4 (Item) "},
		{what: "the id of a reference", has: [][2]string{{"a", "A"}, {"b", "B"}, {"c", "C"}}, result: "{[] [3 4] []}", want: "a/1=1 b/1=2 c/1=3 "},
		{what: "the same schema", has: [][2]string{{"a", "A"}, {"b", "Unused"}}, sampled: true,
			result: "{[3 4] [] []}", want: "Item/1=3 a/1=1 b/1=2 new-value/1=2 new-value/2=4 (Item) "},
	} {
		versions, err := old.api.Export(t.Context(), ExportRequest{Topic: "orders", IDs: []int{4, 99}, Sampled: c.sampled})
		if err != nil {
			t.Fatal(err)
		}
		w := newWorld(t)
		for _, one := range c.has {
			w.put(one[0], one[1], "")
		}
		cargo, before := CarryRequest{Versions: versions, From: "orders", To: "new", Force: c.force, DryRun: true}, w.contents()
		if got, err := w.api.Carry(t.Context(), cargo); err != nil || fmt.Sprint(got) != c.result || w.contents() != before {
			t.Errorf("%s: the dry run returns %v, %v and leaves %s", c.what, got, err, w.contents())
		}
		cargo.DryRun = false
		for range 2 { // the second time is after a crash
			if _, err := w.api.Carry(t.Context(), cargo); err != nil || w.contents() != c.want {
				t.Errorf("%s: the registry has %s, want %s: %v", c.what, w.contents(), c.want, err)
			}
		}
	}
}

// After a Carry without a conflict, the GUID in a topic's records leads to the same texts.
func TestGUIDsMoveWithATopic(t *testing.T) {
	old := newWorld(t)
	old.put("other", "Other", "")          // 1
	old.put("Item", "Item", "")            // 2
	old.put("shop.Order", "Order", "Item") // 3
	named := uuid.UUID(old.api.state.byID[3].guid)
	versions, err := old.api.Export(t.Context(), ExportRequest{Topic: "orders", GUIDs: []uuid.UUID{named, {9}}})
	if err != nil || len(versions) != 2 {
		t.Fatalf("exported %v, %v", versions, err)
	}
	sources := func(w *world) string {
		r, _ := http.NewRequest(http.MethodGet, "/schemas/guids/"+named.String()+"/sources", http.NoBody)
		return string(w.api.Do(r).Body)
	}
	for what, c := range map[string]struct {
		prepare  func(*world)
		conflict bool
	}{
		"an empty registry":                      {func(*world) {}, false},
		"the same schemas under other ids":       {func(w *world) { w.put("Item", "Item", ""); w.put("x", "Order", "Item") }, false},
		"its id is taken":                        {func(w *world) { w.put("a", "A", ""); w.put("Item", "Item", ""); w.put("c", "C", "") }, true},
		"its reference moves to another subject": {func(w *world) { w.put("Item", "A", "") }, true},
		"the same GUID with another reference": {func(w *world) {
			other := Schema{Text: `{"type":"fixed","name":"Item","size":1}`}
			if _, err := w.api.Register(t.Context(), "Item", &Registration{Schema: other}, false); err != nil {
				t.Fatal(err)
			}
			w.put("shop.Order", "Order", "Item")
		}, true},
	} {
		w := newWorld(t)
		c.prepare(w)
		before := w.contents()
		for range 2 { // the second time is after a crash
			got, err := w.api.Carry(t.Context(), CarryRequest{Versions: versions, From: "orders", To: "orders"})
			if err != nil || len(got.Conflicts) > 0 || slices.Contains(got.GUIDConflicts, named.String()) != c.conflict {
				t.Errorf("%s: got %v, %v", what, got, err)
			}
			if c.conflict && w.contents() != before || !c.conflict && sources(w) != sources(old) {
				t.Errorf("%s: the registry has %s, and answers %s", what, w.contents(), sources(w))
			}
		}
	}
}
