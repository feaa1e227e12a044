package schema

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"

	"tidewater/schema/language"
)

// defragment moves the state to new memory (memory.Budget.OnFragmented). A load of the topic can
// keep turn for minutes while it scatters further strings, so it also does that between batches.
func (r *Registry) defragment() {
	const waitMax = 100 * time.Millisecond
	r.scattered.Store(true)
	ctx, stop := context.WithTimeout(context.Background(), waitMax)
	defer stop()
	if free, err := take(ctx, r.turn); err == nil {
		defer free()
		r.moveIfScattered()
	}
}

// moveIfScattered does what defragment has asked for. The caller holds turn. Answers may refer to
// the old schemas and versions, so it changes none of them.
func (r *Registry) moveIfScattered() {
	if !r.scattered.Swap(false) {
		return
	}
	s := r.state
	for id, old := range s.byID {
		s.byID[id] = old.clone()
	}
	for _, of := range s.subjects {
		of.name, of.mode = strings.Clone(of.name), Mode(strings.Clone(string(of.mode)))
		s.subjects[of.name] = of // this also replaces the key
		if of.config != nil {
			of.config = &SubjectConfig{Level: Level(strings.Clone(string(of.config.Level))), Normalize: of.config.Normalize}
		}
		for i, old := range of.versions {
			v := *old
			v.Subject, v.Schema = of.name, *s.byID[v.ID]
			of.versions[i] = &v
		}
	}
}

// clone returns a copy that shares no memory with s.
func (s Schema) clone() *Schema {
	s.Language, s.Text = language.Name(strings.Clone(string(s.Language))), strings.Clone(s.Text)
	s.Metadata, s.Rules, s.References = bytes.Clone(s.Metadata), bytes.Clone(s.Rules), slices.Clone(s.References)
	for i, r := range s.References {
		s.References[i].Name, s.References[i].Subject = strings.Clone(r.Name), strings.Clone(r.Subject)
	}
	return &s
}
