package jsonschema

import (
	"fmt"
	"strings"

	compiled "github.com/santhosh-tekuri/jsonschema/v6"

	"tidewater/schema/language"
)

const (
	// workMax bounds a comparison: about a second of it.
	workMax = 4_000_000
	// depthMax bounds how deep schemas are followed, and with it the stack.
	depthMax = 5_000
	// reasonsMax is how many reasons are told; nobody reads more.
	reasonsMax = 20
	// pathBytesShown cuts the path of a reason, which recursion can make long.
	pathBytesShown = 500
)

// comparison tells whether all data that is valid for one schema, the written one, is valid
// for another, the reader. That is asked rule by rule: each rule takes what the reader demands
// by some keywords, and looks whether the written schema promises it, by its own keywords, by
// one of the schemas that it includes ($ref, allOf), or by all between which it leaves the
// choice (anyOf, oneOf). What no rule finds promised counts as not promised.
//
// As in Confluent's registry, a schema without type admits the types that its keywords speak
// of, a required property that has a default is no demand, formats are no demand, and the
// schemas of a oneOf are trusted to exclude each other.
//
// Schemas that refer to themselves are compared under the assumption that the pair at hand
// fits; when it turns out not to, what was found meanwhile is forgotten.
type comparison struct {
	answers  map[question]*answer
	fits     []question // answered so, in order: what a wrong assumption may have made
	work     int        // what is left of workMax
	depth    int
	inside   int // how deep in the data, and in the schemas that w is made of
	any      *compiled.Schema
	none     *compiled.Schema
	matchers map[string]matcher

	// What was worked out about single schemas.
	parts     cache[[]part]
	merges    cache[*compiled.Schema]
	types     cache[compiled.Types]
	byType    cache[[]*compiled.Schema]
	values    cache[map[string]bool]
	patterns  cache[[]compiled.Regexp]
	evaluated cache[map[string]*compiled.Schema] // the properties that unevaluatedProperties spares
}

// cache keeps one fact about each schema.
type cache[V any] map[*compiled.Schema]V

func (c cache[V]) get(s *compiled.Schema, work func() V) V {
	v, ok := c[s]
	if !ok {
		v = work()
		c[s] = v
	}
	return v
}

// rule compares a few keywords that belong together.
type rule int

const (
	allRules rule = iota // the two schemas as a whole
	typeRule
	valueRule
	numberRule
	stringRule
	requiredRule
	propertyRule
	patternPropertyRule
	additionalPropertyRule
	dependencyRule
	propertySizeRule
	itemRule
	itemSizeRule
	containsRule
	anyOfRule
	oneOfRule
	notRule
	ifRule
	rulesEnd
)

// question asks whether what w promises is what r demands by a rule.
type question struct {
	w, r *compiled.Schema
	rule rule
}

type answer struct {
	open    bool // being worked on
	inside  int  // how deep it was asked first
	assumed bool // was asked while open
	reasons []reason
}

// reason is a language.Reason whose path begins at the pair that was compared.
type reason struct {
	kind   string
	path   *step
	format string
	args   []any
}

type step struct {
	name string
	rest *step
}

func newComparison() *comparison {
	yes, no := true, false
	return &comparison{
		answers:   map[question]*answer{},
		work:      workMax,
		any:       &compiled.Schema{Bool: &yes},
		none:      &compiled.Schema{Bool: &no},
		matchers:  map[string]matcher{},
		parts:     cache[[]part]{},
		merges:    cache[*compiled.Schema]{},
		types:     cache[compiled.Types]{},
		byType:    cache[[]*compiled.Schema]{},
		values:    cache[map[string]bool]{},
		patterns:  cache[[]compiled.Regexp]{},
		evaluated: cache[map[string]*compiled.Schema]{},
	}
}

func (c *comparison) reasons(w, r *compiled.Schema) []language.Reason {
	found := c.compare(w, r)
	if c.work <= 0 {
		return []language.Reason{{Kind: "COMPARISON_TOO_LARGE", Path: "/",
			Text: "the schemas refer to each other in too many ways to be compared: use fewer alternatives in oneOf and anyOf, or set the compatibility of the subject to NONE for this version"}}
	}
	var out []language.Reason
	for _, f := range found {
		out = append(out, language.Reason{Kind: f.kind, Path: f.path.String(), Text: f.text()})
	}
	return out
}

// compare is what r demands and w does not promise.
func (c *comparison) compare(w, r *compiled.Schema) []reason {
	if !c.spend(1) {
		return nil
	}
	w, r = plain(w), plain(r)
	switch {
	case w == r, isBool(r, true), isBool(w, false):
		return nil
	case isBool(r, false):
		return one("TYPE_CHANGED", "the reader schema rejects all values")
	}
	return c.once(question{w, r, allRules}, func() []reason {
		if branches := onlyChoice(w); branches != nil && len(choicesOf(r)) == 0 {
			return c.compareBranches(branches, r)
		}
		var found []reason
		for _, part := range c.included(r) {
			found = append(found, under(part.path, c.compare(w, part.schema))...)
		}
		for rule := typeRule; rule < rulesEnd; rule++ {
			found = append(found, c.promised(question{w, r, rule})...)
		}
		return found
	})
}

// compareInside compares what a property, an item or a branch promises and has to be.
func (c *comparison) compareInside(w, r *compiled.Schema) []reason {
	c.inside++
	defer func() { c.inside-- }()
	return c.compare(w, r)
}

// compareBranches compares a schema that is nothing but a choice: each branch has to fit.
func (c *comparison) compareBranches(branches []*compiled.Schema, r *compiled.Schema) []reason {
	for _, b := range branches {
		if found := c.compareInside(b, r); len(found) > 0 {
			return one("SUM_TYPE_NARROWED", "the writer schema has %d branches, and the reader schema cannot read all of them%s", len(branches), nearest(found))
		}
	}
	return nil
}

// promised looks for what r demands by a rule in the keywords of w, then in those of all that
// it includes, and then in what is true of each branch of a choice.
func (c *comparison) promised(q question) []reason {
	found := c.apply(q.w, q)
	if len(found) == 0 {
		return nil
	}
	parts, choices := c.included(q.w), choicesOf(q.w)
	if q.rule == anyOfRule || q.rule == oneOfRule {
		choices = append(choices, c.choiceOfTypes(q.w)...)
	}
	if len(parts)+len(choices) == 0 {
		return found
	}
	return c.once(q, func() []reason {
		if len(parts) > 0 {
			if found = c.apply(c.merged(q.w), q); len(found) == 0 {
				return nil
			}
		}
		for _, part := range parts {
			if len(c.promisedInside(part.schema, q)) == 0 {
				return nil
			}
		}
		for _, choice := range choices {
			if c.promisedByAll(choice, q) {
				return nil
			}
		}
		return found
	})
}

func (c *comparison) promisedByAll(written choice, q question) bool {
	if q.rule == oneOfRule && !c.excludes(written) {
		return false
	}
	for _, b := range written.branches {
		if len(c.promisedInside(b, q)) > 0 {
			return false
		}
	}
	return true
}

// promisedInside asks the same of a schema that w is made of.
func (c *comparison) promisedInside(s *compiled.Schema, q question) []reason {
	if !c.spend(5) {
		return nil
	}
	c.inside++
	defer func() { c.inside-- }()
	return c.promised(question{plain(s), q.r, q.rule})
}

// apply compares the keywords of one rule, without those of included schemas.
func (c *comparison) apply(w *compiled.Schema, q question) []reason {
	r := q.r
	switch q.rule {
	case typeRule:
		return c.compareTypes(w, r)
	case valueRule:
		return c.compareValues(w, r)
	case numberRule:
		return c.compareNumbers(w, r)
	case stringRule:
		return c.compareStrings(w, r)
	case requiredRule:
		return c.compareRequired(w, r)
	case propertyRule:
		return c.compareProperties(w, r)
	case patternPropertyRule:
		return c.comparePatternProperties(w, r)
	case additionalPropertyRule:
		return c.compareAdditionalProperties(w, r)
	case dependencyRule:
		return c.compareDependencies(w, r)
	case propertySizeRule:
		return c.comparePropertySizes(w, r)
	case itemRule:
		return c.compareItems(w, r)
	case itemSizeRule:
		return c.compareItemSizes(w, r)
	case containsRule:
		return c.compareContains(w, r)
	case anyOfRule:
		return c.choose(w, choice{"anyOf", r.AnyOf})
	case oneOfRule:
		return c.choose(w, choice{"oneOf", r.OneOf})
	case notRule:
		return c.compareNot(w, r)
	default:
		return c.compareIf(w, r)
	}
}

// once answers a question a single time. A question that comes up again while it is worked on
// is assumed to fit, if that is about a part of the data or of what makes it valid for w: both
// end somewhere. Else r refers to itself for the same data, and nothing is valid for it.
func (c *comparison) once(q question, work func() []reason) []reason {
	if a, ok := c.answers[q]; ok {
		if a.open && a.inside == c.inside {
			return one("TYPE_CHANGED", "the schema refers to itself in an endless loop")
		}
		a.assumed = a.assumed || a.open
		return a.reasons
	}
	if c.depth >= depthMax {
		c.work = 0
	}
	if !c.spend(10) {
		return nil
	}
	a, before := &answer{open: true, inside: c.inside}, len(c.fits)
	c.answers[q] = a
	c.depth++
	found := work()
	c.depth--
	a.open = false
	if len(found) == 0 {
		c.fits = append(c.fits, q)
		return nil
	}
	if a.assumed {
		for _, doubtful := range c.fits[before:] {
			delete(c.answers, doubtful)
		}
		c.fits = c.fits[:before]
	}
	a.reasons = found[:min(len(found), reasonsMax)]
	return a.reasons
}

// spend takes from the work that is left, and is false once there is none. Then all ends
// quickly, whatever is answered: reasons looks at what is left.
func (c *comparison) spend(work int) bool {
	c.work = max(c.work-work, 0)
	return c.work > 0
}

func one(kind, format string, args ...any) []reason {
	return []reason{{kind: kind, format: format, args: args}}
}

// text is worded only for what is told: most reasons are found while something else is tried.
func (r reason) text() string { return fmt.Sprintf(r.format, r.args...) }

// under puts a step before the paths of reasons.
func under(name string, found []reason) []reason {
	if name == "" || len(found) == 0 {
		return found
	}
	out := make([]reason, len(found))
	for i, f := range found {
		out[i] = reason{f.kind, &step{name, f.path}, f.format, f.args}
	}
	return out
}

// nearest tells the first of the reasons why something that might have fitted does not.
type nearest []reason

func (n nearest) String() string {
	if n[0].path == nil {
		return fmt.Sprintf("; %.200s", n[0].text())
	}
	return fmt.Sprintf("; at %s: %.200s", n[0].path, n[0].text())
}

// String is a path such as /properties/name; the schema itself is /.
func (s *step) String() string {
	if s == nil {
		return "/"
	}
	var out strings.Builder
	for ; s != nil; s = s.rest {
		if out.Len()+len(s.name) > pathBytesShown {
			out.WriteString("/…")
			break
		}
		out.WriteString("/" + s.name)
	}
	return out.String()
}
