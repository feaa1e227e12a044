package avro

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"tidewater/schema/language"
)

const (
	// pairsMax and comparisonStepsMax limit the memory and work of a comparison. Handwritten schemas of
	// a megabyte have some tens of thousands of pairs of types.
	pairsMax           = 200_000
	comparisonStepsMax = 20_000_000
	// nameBytesPerStep is how many bytes of a name count as a further step.
	nameBytesPerStep = 128
)

// comparison finds out whether a reader's schema can read what was written with a writer's, by the
// rules of Avro's "Schema Resolution".
//
// The schemas are compatible if every pair of types that can occur in a value is compatible. Names
// alone select the branch of a union, so no backtracking is needed, and a work list replaces
// recursion. Two recursive schemas can have as many pairs as the product of their type counts, each
// nested in the previous one. A recursion of that depth would end the process.
type comparison struct {
	pairs []typePair
	known map[[2]*Type]bool
	at    int // the pair that is being compared
	steps int
}

type typePair struct {
	reader, writer *Type
	inside         int    // the pair that this one is a part of
	name           string // its name within that pair
}

// compare returns the first reason why reader cannot read what writer wrote, or nil.
func compare(reader, writer *Type) *language.Reason {
	c := comparison{known: map[[2]*Type]bool{}}
	c.add(reader, writer, "")
	for ; c.at < len(c.pairs); c.at++ {
		if reason := c.types(c.pairs[c.at].reader, c.pairs[c.at].writer); reason != nil {
			reason.Path = cmp.Or(c.path()+reason.Path, "/")
			return reason
		}
		// This check comes last, because a pair that reaches the limit is not compared to its end.
		if len(c.pairs) > pairsMax || c.steps > comparisonStepsMax {
			return &language.Reason{Kind: "TYPE_MISMATCH", Path: "/",
				Text: "the schemas are too large to be compared: recursive types, or unions with very many types, need too many steps"}
		}
	}
	return nil
}

// add queues a pair of types that is nested in the current pair.
func (c *comparison) add(r, w *Type, name string) {
	if c.steps++; !c.known[[2]*Type{r, w}] {
		c.known[[2]*Type{r, w}] = true
		c.pairs = append(c.pairs, typePair{r, w, c.at, name})
	}
}

// path returns the path to the current pair, such as /orders/items/price. It is empty for the root.
func (c *comparison) path() string {
	var names []string
	for at := c.at; at > 0 && len(names) < 100; at = c.pairs[at].inside {
		if name := c.pairs[at].name; name != "" {
			names = append(names, fmt.Sprintf("/%.255s", name))
		}
	}
	slices.Reverse(names)
	return strings.Join(names, "")
}

// stepsFor returns the steps that it takes to hash or scan names.
func stepsFor(names ...string) (n int) {
	for _, name := range names {
		n += 1 + len(name)/nameBytesPerStep
	}
	return n
}

func reasonOf(kind, format string, args ...any) *language.Reason {
	return &language.Reason{Kind: kind, Text: fmt.Sprintf(format, args...)}
}

func (c *comparison) types(r, w *Type) *language.Reason {
	switch {
	case w.Kind == "union":
		for _, branch := range w.Branches {
			if r.Kind != "union" {
				c.add(r, branch, "")
			} else if reason := c.branch(r, branch); reason != nil {
				return reason
			}
		}
		return nil
	case r.Kind == "union":
		return c.branch(r, w)
	case r.Kind == w.Kind:
		return c.sameKind(r, w)
	case promotes(w, r):
		return nil
	}
	return reasonOf("TYPE_MISMATCH", "reader type %s cannot read writer type %s", r.Kind, w.Kind)
}

// branch pairs w with the branch of union r that reads its values. It prefers a branch with the
// same full name, then one with the same short name, then a wider type.
func (c *comparison) branch(r, w *Type) *language.Reason {
	for _, b := range r.Branches {
		if c.steps += (1+len(b.Aliases))*stepsFor(w.Name) + len(b.Name)/nameBytesPerStep; c.steps > comparisonStepsMax {
			return nil // compare reports the limit
		}
	}
	for _, matches := range []func(w, r *Type) bool{sameName, sameShortName, promotes} {
		if i := slices.IndexFunc(r.Branches, func(b *Type) bool { return matches(w, b) }); i >= 0 {
			c.add(r.Branches[i], w, "")
			return nil
		}
	}
	name := w.Kind
	if w.Name != "" {
		name += " " + w.Name
	}
	return reasonOf("MISSING_UNION_BRANCH", "the reader's union has no branch for writer type %.200s", name)
}

func sameName(w, r *Type) bool {
	return r.Kind == w.Kind && r.Size == w.Size && (r.Name == w.Name || slices.Contains(r.Aliases, w.Name))
}

func sameShortName(w, r *Type) bool {
	return r.Kind == w.Kind && r.Size == w.Size && r.Name != "" && (short(r.Name) == short(w.Name) || slices.Contains(r.shortAliases, short(w.Name)))
}

func short(name string) string { return name[strings.LastIndexByte(name, '.')+1:] }

// wider lists the types that can also read a type.
var wider = map[string][]string{
	"int": {"long", "float", "double"}, "long": {"float", "double"}, "float": {"double"}, "string": {"bytes"}, "bytes": {"string"},
}

func promotes(w, r *Type) bool { return slices.Contains(wider[w.Kind], r.Kind) }

func (c *comparison) sameKind(r, w *Type) *language.Reason {
	c.steps += len(r.Aliases)
	if r.Name != "" && short(r.Name) != short(w.Name) && !slices.Contains(r.shortAliases, short(w.Name)) && !slices.Contains(r.Aliases, w.Name) {
		return reasonOf("NAME_MISMATCH", "%s names do not match: the reader has %.200q, the writer %.200q", r.Kind, r.Name, w.Name)
	}
	switch {
	case r.Kind == "array":
		c.add(r.Element, w.Element, "items")
	case r.Kind == "map":
		c.add(r.Element, w.Element, "values")
	case r.Kind == "record":
		return c.records(r, w)
	case r.Kind == "enum" && !r.hasEnumDefault:
		return c.symbols(r, w)
	case r.Size != w.Size:
		return reasonOf("FIXED_SIZE_MISMATCH", "fixed sizes differ: the reader has %d, the writer %d", r.Size, w.Size)
	case r.Logical == "decimal" && w.Logical == "decimal" && (r.Precision != w.Precision || r.Scale != w.Scale):
		return reasonOf("TYPE_MISMATCH", "decimal precision or scale differ: the reader has (%d,%d), the writer (%d,%d)",
			r.Precision, r.Scale, w.Precision, w.Scale)
	}
	return nil
}

func (c *comparison) symbols(r, w *Type) *language.Reason {
	c.steps += stepsFor(r.Symbols...) + stepsFor(w.Symbols...)
	known := map[string]bool{}
	for _, s := range r.Symbols {
		known[s] = true
	}
	for _, s := range w.Symbols {
		if !known[s] {
			return reasonOf("MISSING_ENUM_SYMBOLS", "the reader lacks enum symbol %.200q, and has no default", s)
		}
	}
	return nil
}

func (c *comparison) records(r, w *Type) *language.Reason {
	written := make(map[string]*Field, len(w.Fields))
	for _, f := range w.Fields {
		c.steps += stepsFor(f.Name)
		written[f.Name] = f
	}
	for _, f := range r.Fields {
		c.steps += stepsFor(f.Name) + stepsFor(f.Aliases...)
		from := written[f.Name]
		for _, a := range f.Aliases {
			other := written[a]
			switch {
			case other == nil || other == from:
			case from == nil:
				from = other
			default:
				return reasonOf("TYPE_MISMATCH", "the writer's fields %.200q and %.200q are both the reader's field %.200q, by its aliases",
					from.Name, a, f.Name)
			}
		}
		if from != nil {
			c.add(f.Type, from.Type, f.Name)
		} else if !f.hasDefault {
			reason := reasonOf("READER_FIELD_MISSING_DEFAULT_VALUE", "reader field %.200q has no default and is missing from the writer", f.Name)
			reason.Path = fmt.Sprintf("/%.255s", f.Name)
			return reason
		}
	}
	return nil
}
