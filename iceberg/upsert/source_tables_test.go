package upsert

import (
	"slices"
	"strings"
	"testing"

	"tidewater/iceberg/mode"
)

// Source tables share a long key, and each of them is still checked when it changes its key.
func TestLongKeyIsStoredOnce(t *testing.T) {
	const tables = 5
	name := strings.Repeat("n", 250)
	r := &Round{layouts: []notedLayout{
		{Layout: &mode.KeyLayout{Fields: slices.Repeat([]mode.KeyField{{Name: name}}, 2)}},
		{Layout: &mode.KeyLayout{Fields: []mode.KeyField{{Name: "id"}}}},
	}}
	for id := range mode.SourceID(tables) {
		r.events = append(r.events, event{source: id + 1, sourceMillis: 1, layout: 1})
	}
	layouts, _ := r.CheckLayouts("")
	all, err := r.CheckSources("", layouts)
	must(t, err)
	for id := range mode.SourceID(tables) {
		if n := strings.Count(all.String(), name); n != 2 {
			t.Fatalf("the text has %d long names, want 2", n)
		}
		r.events = []event{{source: id + 1, sourceMillis: 2, layout: 2}}
		if all, err = r.CheckSources(all.String(), layouts); err == nil {
			t.Errorf("source table %d has changed its key without a conflict", id+1)
		}
	}
}

// In an external catalog, users can set the properties in which a table keeps its state.
func TestOversizedStateCountsAsDamaged(t *testing.T) {
	list := func(item string, n int) string { return "[" + strings.Repeat(item+",", n) + item + "]" }
	for _, text := range []string{list("{}", layoutsMax), `[{"fields":` + list("{}", mode.KeyFieldsMax) + "}]"} {
		if got := parseLayouts(text); got != nil {
			t.Errorf("%d layouts from %.30s", len(got), text)
		}
	}
	if got := ParseSourceColumns(`{"shapes":{},"spans":{"1":` + list("{}", keptValuesMax) + "}}"); len(got.Spans) > 0 {
		t.Errorf("%d spans", len(got.Spans[1]))
	}
}
