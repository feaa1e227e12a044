package jsonschema

import (
	compiled "github.com/santhosh-tekuri/jsonschema/v6"
)

// choose checks that w is compatible with one branch of the reader's choice. If w is itself a
// choice, promised repeats the check for each of its branches.
func (c *comparison) choose(w *compiled.Schema, read alternatives) []reason {
	if len(read.branches) == 0 {
		return nil
	}
	var misfit []reason
	for _, b := range read.branches {
		found := c.compare(w, b)
		if len(found) == 0 {
			return nil
		}
		if misfit == nil || len(found) < len(misfit) {
			misfit = found
		}
	}
	kind := "TYPE_CHANGED"
	for _, written := range choicesOf(w) {
		switch {
		case read.keyword == "oneOf" && !c.excludes(written):
			kind = "COMBINED_TYPE_CHANGED"
		case len(written.branches) > len(read.branches):
			kind = "SUM_TYPE_NARROWED"
		default:
			kind = "COMBINED_TYPE_SUBSCHEMAS_CHANGED"
		}
	}
	return one(kind, "the writer schema is not compatible with any of the %d branches of %s%s", len(read.branches), read.keyword, closestMismatch(misfit))
}

// excludes reports whether a value can match only one branch of a choice. oneOf guarantees that.
// The branches of anyOf must have disjoint types.
func (c *comparison) excludes(written alternatives) bool {
	var taken compiled.Types
	for _, b := range written.branches {
		types := c.typesOf(plain(b))
		if c.spend(1) && taken&types != 0 && written.keyword == "anyOf" {
			return false
		}
		taken |= types
	}
	return true
}

// choiceOfTypes converts a schema with several types to a choice with one branch per type.
func (c *comparison) choiceOfTypes(s *compiled.Schema) []alternatives {
	if s.Types == nil {
		return nil
	}
	branches := c.byType.get(s, func() []*compiled.Schema {
		var branches []*compiled.Schema
		for _, name := range s.Types.ToStrings() {
			if name == "integer" && admits(*s.Types, "number") {
				continue
			}
			var types compiled.Types
			types.Add(name)
			branch := *s
			branch.Types = &types
			branches = append(branches, &branch)
		}
		return branches
	})
	if len(branches) < 2 {
		return nil
	}
	return []alternatives{{"type", branches}}
}

// compareNot compares in the opposite direction: w must exclude everything that r excludes. Types
// that w does not allow are already excluded.
func (c *comparison) compareNot(w, r *compiled.Schema) []reason {
	if r.Not == nil || c.typesOf(w)&c.typesOf(plain(r.Not)) == 0 {
		return nil
	}
	if w.Not != nil && len(c.compare(r.Not, w.Not)) == 0 {
		return nil
	}
	return under("not", one("NOT_TYPE_EXTENDED", "the writer schema may allow values that the reader schema excludes"))
}

// compareIf accepts w if it is compatible with both then and else. Otherwise it requires the same
// condition on both sides, with compatible branches.
func (c *comparison) compareIf(w, r *compiled.Schema) []reason {
	if r.If == nil {
		return nil
	}
	then, otherwise := c.orAny(r.Then), c.orAny(r.Else)
	if len(c.compare(w, then)) == 0 && len(c.compare(w, otherwise)) == 0 {
		return nil
	}
	if w.If == nil || len(c.compare(w.If, r.If)) > 0 || len(c.compare(r.If, w.If)) > 0 {
		return under("if", one("COMBINED_TYPE_CHANGED", "the writer schema does not have the same condition, and may allow values that then or else rejects"))
	}
	return append(under("then", c.compare(c.orAny(w.Then), then)), under("else", c.compare(c.orAny(w.Else), otherwise))...)
}

func (c *comparison) orAny(s *compiled.Schema) *compiled.Schema {
	if s == nil {
		return c.any
	}
	return s
}
