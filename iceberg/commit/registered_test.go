package commit

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
	"tidewater/schema/serde"
)

// schemas are the registry of these tests, by id.
var schemas = []string{
	1: `{"name": "carrier", "type": "string"}`,
	2: `{"name": "carrier", "type": "string"}, {"name": "flight", "type": "int"}`,
	3: `{"name": "flight", "type": "long"}, {"name": "delay", "type": ["null", "double"]}`,
	4: `{"name": "carrier", "type": "long"}`,
}

func lookUp(_ context.Context, name serde.Ref) (*serde.Schema, error) {
	id := name.ID
	if id <= 0 || int(id) >= len(schemas) {
		return nil, serde.ErrNoSchema
	}
	return &serde.Schema{Language: "AVRO", Text: fmt.Sprintf(`{"type": "record", "name": "r", "fields": [%s]}`, schemas[id])}, nil
}

// of is a record whose value has the schema of an id.
func of(id uint32, value string) icebergtest.Rec {
	return icebergtest.Rec{Value: append(binary.BigEndian.AppendUint32([]byte{0}, id), value...)}
}

func byRegistry() Topic { return Topic{Mode: mode.SchemaID{Schemas: lookUp}} }

// registeredScenario is like scenario, with schemas that come up on the way.
func registeredScenario(w *world) (steps []func(), rows, dead [][]string) {
	w.topic = byRegistry()
	p, q := w.parts[0], w.parts[1]
	steps = []func(){
		func() {
			p.Append(of(1, "\x04UA"), of(9, ""), of(2, "\x04AA\x02"))
			q.Append(of(3, "\x02\x00"), icebergtest.Rec{Value: []byte("bad")}, of(1, "\x04DL"))
		},
		func() { p.Append(of(4, "\x02"), of(3, "\x02\x00"), icebergtest.Rec{}) },
	}
	return steps, [][]string{want(0, 0, 2, 3, 4, 5), want(1, 0, 2)}, [][]string{want(0, 1), want(1, 1)}
}

// columns returns the names and types of the table's columns behind the metadata.
func columnNames(c *Committer) []string {
	var out []string
	for _, f := range c.tables.Main.Meta.CurrentSchema().Fields()[5:] {
		out = append(out, f.Name+" "+f.Type.String())
	}
	slices.Sort(out)
	return out
}

// The table gets the columns of all schemas that its values have, and each value is a row or
// a dead letter, whatever order they come in.
func TestColumnsFollowTheSchemasOfValues(t *testing.T) {
	w := newWorld(t, 2, true)
	steps, rows, dead := registeredScenario(w)
	c := w.committer()
	w.drain(c)
	if got := columnNames(c); len(got) != 0 {
		t.Errorf("a table without rows has columns %v", got)
	}
	for _, step := range steps {
		step()
		w.drain(c)
	}
	w.equal("table", w.rows(ident()), rows...)
	w.equal("dead letters", w.rows(w.deadIdent()), dead...)
	if got := columnNames(c); !slices.Equal(got, []string{"carrier string", "carrier__long long", "delay double", "flight long"}) {
		t.Errorf("columns are %v", got)
	}
	if n := len(c.tables.Main.Meta.Schemas()); n > 4 {
		t.Errorf("the table had %d schemas", n)
	}
}

// A committer that slept while another gave the table columns loses the race, or adds its own
// to them.
func TestTwoCommittersAddColumns(t *testing.T) {
	w := newWorld(t, 1, true)
	w.topic = byRegistry()
	slow, quick := w.committer(), w.committer()
	w.drain(slow)
	w.parts[0].Append(of(1, "\x04UA"), of(2, "\x04AA\x02"))
	if _, err := slow.RunOnce(context.Background()); err != nil || len(slow.evolver.wanted) != 1 {
		t.Fatalf("wants %v, %v", slow.evolver.wanted, err)
	}
	w.drain(quick)
	w.parts[0].Append(of(3, "\x02\x00"))
	for range 5 {
		if _, err := slow.RunOnce(context.Background()); err != nil && !errors.Is(err, snapshot.ErrMoved) && !snapshot.Undecided(err) {
			t.Fatal(err)
		}
	}
	w.drain(slow)
	w.equal("table", w.rows(ident()), want(0, 0, 1, 2))
	if got := columnNames(slow); !slices.Equal(got, []string{"carrier string", "delay double", "flight long"}) {
		t.Errorf("columns are %v", got)
	}
}

// While the registry does not answer, the table waits, and nothing is a dead letter.
func TestTableWaitsForTheRegistry(t *testing.T) {
	w := newWorld(t, 1, true)
	w.topic = byRegistry()
	down := true
	w.topic.Mode = mode.SchemaID{Schemas: func(ctx context.Context, name serde.Ref) (*serde.Schema, error) {
		if down {
			return nil, errors.New("no answer")
		}
		return lookUp(ctx, name)
	}}
	w.parts[0].Append(of(1, "\x04UA"))
	c := w.committer()
	for range 2 {
		if _, err := c.RunOnce(context.Background()); err == nil || !strings.Contains(err.Error(), "ask the schema registry for schema 1: no answer") {
			t.Fatalf("got %v", err)
		}
	}
	down = false
	w.drain(c)
	w.equal("table", w.rows(ident()), want(0, 0))
	w.equal("dead letters", w.rows(w.deadIdent()))
}

// An engine that asks for the table sees values of schemas that are new to it.
func TestFreshenAddsColumns(t *testing.T) {
	w := newWorld(t, 1, true)
	w.topic = byRegistry()
	l := start(t, w, LoopConfig{TargetLag: time.Hour, FreshenEvery: time.Nanosecond})
	if err := l.Freshen(t.Context(), Demand{}); err != nil {
		t.Fatal(err)
	}
	w.parts[0].Append(of(1, "\x04UA"), of(2, "\x04AA\x02"))
	if err := l.Freshen(t.Context(), Demand{}); err != nil {
		t.Fatal(err)
	}
	if s, err := l.Status(); err != nil || s.Offsets.Marks[0].End != 2 {
		t.Fatalf("after Freshen: %+v, %v", s, err)
	}
}

// A table is partitioned by a column that only its values have: it is made when there are some.
func TestPartitionedByAColumnOfValues(t *testing.T) {
	w := newWorld(t, 2, true)
	w.topic = byRegistry()
	w.topic.PartitionSpec = "flight, truncate(2, carrier)"
	c := w.committer()
	w.drain(c)
	if c.tables.Main.Meta != nil {
		t.Fatal("there is a table, and no value says how it is partitioned")
	}
	w.parts[1].Append(of(1, "\x04UA"))
	var stopped *snapshot.StoppedError
	if _, err := c.RunOnce(context.Background()); !errors.As(err, &stopped) ||
		!strings.Contains(err.Error(), "no column flight: none of the first values has it") {
		t.Fatalf("got %v", err)
	}
	w.parts[1].Append(of(2, "\x04AA\x02"))
	w.parts[0].Append(of(9, ""))
	w.drain(c)
	for i := range 2 * manifestTier { // the partition's column gets wider, and manifests are merged
		w.parts[1].Append(of(3, "\x02\x00"), of(2, fmt.Sprintf("\x04X%d\x04", i%10)))
		w.drain(c)
	}
	w.equal("table", w.rows(ident()), want(1, upTo(2+4*manifestTier)...))
	w.equal("dead letters", w.rows(w.deadIdent()), want(0, 0))
	if got := c.tables.Main.Meta.PartitionSpec(); got.NumFields() != 2 {
		t.Errorf("the table is partitioned by %v", got)
	}
}
