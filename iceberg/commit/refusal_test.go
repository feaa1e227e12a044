package commit

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
)

// A commit that the catalog refuses stops the table, and is sent hourly until the table changes.
func TestRefusedCommitStopsTheTable(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	w.commits(c, 1)
	sent := 0
	w.catalog.Before = func(method string) error {
		if method != "commit" {
			return nil
		}
		sent++
		return fmt.Errorf("%w: too large", catalog.ErrInvalid)
	}
	w.parts[0].AppendValues("b")
	var err error
	for range 3 * refusalsMax {
		_, err = c.RunOnce(t.Context())
	}
	if stopped := (*snapshot.StoppedError)(nil); !errors.As(err, &stopped) || !strings.Contains(stopped.Reason, "too large") || sent != refusalsMax {
		t.Fatalf("the commit was sent %d times, and the last round returned %v", sent, err)
	}
	later := c.cfg.Now().Add(refusedPause)
	c.cfg.Now = func() time.Time { return later }
	for range refusalsMax {
		_, err = c.RunOnce(t.Context())
	}
	if sent != refusalsMax+1 {
		t.Fatalf("an hour later the commit was sent %d more times, want once: %v", sent-refusalsMax, err)
	}
	w.catalog.Before = nil
	w.update(icetable.NewSetPropertiesUpdate(ice.Properties{"repaired": "yes"}))
	w.drain(c)
	w.equal("table", w.rows(ident()), want(0, 0, 1))
}

// randomSchema returns a JSON Schema and a value of it. The names are made of few words, so that
// they collide with each other and with the names that Iceberg derives.
func randomSchema(r *rand.Rand, depth int) (text, value string) {
	kind := r.IntN(7)
	if depth == 0 {
		kind = 0
	} else if depth > 2 {
		kind = 3 + r.IntN(4)
	}
	switch kind {
	case 0:
		words := []string{"a", "a", "a", "a", "A", "element", "element", "key", "value", "a__list", "", "_file", "kafka_headers", "b_day", "é"}
		var properties, values []string
		used := map[string]bool{}
		for range 2 + r.IntN(6) {
			name := words[r.IntN(len(words))]
			for r.IntN(3) == 0 {
				name += "." + words[r.IntN(9)]
			}
			if !used[name] {
				used[name] = true
				text, value := randomSchema(r, depth+1)
				properties, values = append(properties, fmt.Sprintf("%q: %s", name, text)), append(values, fmt.Sprintf("%q: %s", name, value))
			}
		}
		return `{"type": "object", "properties": {` + strings.Join(properties, ", ") + `}}`, "{" + strings.Join(values, ", ") + "}"
	case 1:
		text, value := randomSchema(r, depth+1)
		return `{"type": "array", "items": ` + text + `}`, "[" + value + "]"
	case 2:
		text, value := randomSchema(r, depth+1)
		return `{"type": "object", "additionalProperties": ` + text + `}`, `{"k": ` + value + "}"
	case 3:
		return `{"type": "array", "items": {"type": "integer"}}`, "[1]"
	case 4:
		return `{"type": "integer"}`, "1"
	}
	return `{"type": "string"}`, `"x"`
}

// Our catalog accepts the table's schema for any names, orders and nestings of fields, and for any
// sequence of such schemas. Each value becomes a row.
func TestCatalogAcceptsEverySchema(t *testing.T) {
	seeds := uint64(300)
	if testing.Short() {
		seeds = 20
	}
	for seed := range seeds {
		r := rand.New(rand.NewPCG(seed, 0))
		w := newWorld(t, 1, false)
		w.real = true
		for range 3 {
			text, value := randomSchema(r, 0)
			compiled, err := columns.Compile(text)
			if err != nil {
				t.Fatalf("seed %d: %s: %v", seed, text, err)
			}
			w.topic.Mode = mode.JSON{Value: compiled}
			w.parts[0].AppendValues(value)
			if _, err := w.committer().RunOnce(t.Context()); err != nil {
				t.Fatalf("seed %d: %s: %v", seed, text, err)
			}
		}
		w.equal(fmt.Sprint("the table of seed ", seed), w.rows(ident()), want(0, 0, 1, 2))
	}
}
