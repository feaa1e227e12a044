package schema

import (
	"reflect"
	"testing"

	"tidewater/internal/testalloc"
)

func TestDefragmentFreesTheStringsOfRecords(t *testing.T) {
	load := func(text func(string) string) *Registry {
		r := New(Config{})
		of := r.state.subject(text("subject"))
		of.mode, of.config = Mode(text("mode")), &SubjectConfig{Level: Level(text("level"))}
		schema := Schema{Text: text("schema"), References: references{{Name: text("name"), Subject: text("reference")}}}
		for number := range 2 {
			v := &Version{Subject: of.name, Version: number + 1, ID: 7, Schema: schema, Deleted: number == 0}
			r.state.hold(v)
			of.versions = append(of.versions, v)
		}
		return r
	}
	texts := new(testalloc.Texts)
	r := load(texts.New)
	if kept := texts.Kept(); len(kept) != 6 {
		t.Fatalf("the state keeps %q", kept)
	}
	if r.defragment(); len(texts.Kept()) > 0 {
		t.Errorf("these were not moved: %q", texts.Kept())
	}
	if want := load(new(testalloc.Texts).New); !reflect.DeepEqual(r.state, want.state) {
		t.Errorf("the state is %+v, want %+v", r.state, want.state)
	}
}
