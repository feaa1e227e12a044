package console

import (
	"slices"
	"testing"

	"tidewater/broker/cluster"
	"tidewater/broker/tables"
)

func TestQueryChoosesItsTable(t *testing.T) {
	var all []queryTable
	for _, name := range []string{"A", "a", "b.c"} {
		all = append(all, queryTable{&cluster.Topic{Name: name}, tables.Ident(name, "topics")})
	}
	for _, c := range [][3]string{{"a", "A", "a"}, {"B_C", "a", "b.c"}, {"topics.b_c__dlq", "", "b.c"}, {"absent", "a", "a"}, {"", "hidden", "A"}} {
		if got := chooseTable(all, c[0], c[1]).topic.Name; got != c[2] {
			t.Errorf("FROM %s on the page of %s reads %s, want %s", c[0], c[1], got, c[2])
		}
	}
}

// The editor is part of the binary, so an update must keep it small.
func TestEditorIsSmall(t *testing.T) {
	p, size := page{}.withEditor(), 0
	for _, name := range slices.Concat(p.Scripts, p.Styles, []string{"third_party/prism-code-editor.LICENSE"}) {
		text, err := files.ReadFile("static/" + name)
		if size += len(text); err != nil || size > 120_000 {
			t.Fatalf("%d bytes with %s: %v", size, name, err)
		}
	}
}
