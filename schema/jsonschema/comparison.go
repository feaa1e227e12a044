package jsonschema

import (
	"fmt"
	"strings"

	compiled "github.com/santhosh-tekuri/jsonschema/v6"

	"tidewater/schema/language"
)

const (
	// workMax limits a comparison to about one second.
	workMax = 4_000_000
	// depthMax limits the recursion depth, and so the stack size.
	depthMax = 5_000
	// reasonsMax is the maximum number of reasons reported.
	reasonsMax = 20
	// reasonWork is the work that a cached reason counts for, so that workMax limits their memory.
	reasonWork = 5
	// pathBytesShown limits the length of a reason's path, which recursion can make long.
	pathBytesShown = 500
)

// comparison checks whether all data that is valid for the writer schema (w) is valid for the
// reader schema (r). It works rule by rule. Each rule takes the constraints of a few keywords of r,
// and checks that w guarantees them: through its own keywords, through a schema that it includes
// ($ref, allOf), or through every branch of a choice (anyOf, oneOf). A constraint that no rule can
// prove counts as an incompatibility.
//
// As in Confluent's registry, a schema without type allows the types that its keywords apply to. A
// required property with a default is not a constraint, and neither is a format. The branches of a
// oneOf are assumed to exclude each other.
//
// Recursive schemas are compared under the assumption that the current pair is compatible. If it is
// not, the positive results found under that assumption are discarded.
type comparison struct {
	answers  map[comparisonKey]*comparisonResult
	fits     []comparisonKey // positive results in order, to undo a wrong assumption
	work     int             // what is left of workMax
	depth    int
	inside   int // nesting depth in the data and in the subschemas of w
	any      *compiled.Schema
	none     *compiled.Schema
	matchers map[string]matcher

	// Cached results for single schemas.
	parts     cache[[]includedSchema]
	merges    cache[*compiled.Schema]
	types     cache[compiled.Types]
	byType    cache[[]*compiled.Schema]
	values    cache[map[string]bool]
	patterns  cache[[]compiled.Regexp]
	evaluated cache[map[string]*compiled.Schema] // properties exempt from unevaluatedProperties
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

// keywordRule compares a few keywords that belong together.
type keywordRule int

const (
	allRules keywordRule = iota // the two schemas as a whole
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

// comparisonKey asks whether w guarantees the constraints of r for one rule.
type comparisonKey struct {
	w, r *compiled.Schema
	rule keywordRule
}

type comparisonResult struct {
	open    bool // still being computed
	inside  int  // comparison.inside when the question was first asked
	assumed bool // was asked while open
	reasons []reason
}

// reason is a language.Reason whose path begins at the pair that was compared.
type reason struct {
	kind   string
	path   *pathSegment
	format string
	args   []any
}

type pathSegment struct {
	name string
	rest *pathSegment
}

func newComparison() *comparison {
	yes, no := true, false
	return &comparison{
		answers:   map[comparisonKey]*comparisonResult{},
		work:      workMax,
		any:       &compiled.Schema{Bool: &yes},
		none:      &compiled.Schema{Bool: &no},
		matchers:  map[string]matcher{},
		parts:     cache[[]includedSchema]{},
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
			Text: "the schemas refer to each other in too many ways to be compared: " +
				"use fewer alternatives in oneOf and anyOf, or set the compatibility of the subject to NONE for this version"}}
	}
	var out []language.Reason
	for _, f := range found {
		out = append(out, language.Reason{Kind: f.kind, Path: f.path.String(), Text: f.text()})
	}
	return out
}

// compare returns the constraints of r that w does not guarantee.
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
	return c.once(comparisonKey{w, r, allRules}, func() []reason {
		if branches := onlyChoice(w); branches != nil && len(choicesOf(r)) == 0 {
			return c.compareBranches(branches, r)
		}
		var found []reason
		for _, part := range c.included(r) {
			found = appendReasons(found, under(part.path, c.compare(w, part.schema)))
		}
		for rule := typeRule; rule < rulesEnd; rule++ {
			found = appendReasons(found, c.promised(comparisonKey{w, r, rule}))
		}
		return found
	})
}

// compareInside compares the schemas of a property, an item or a branch, one level deeper.
func (c *comparison) compareInside(w, r *compiled.Schema) []reason {
	c.inside++
	defer func() { c.inside-- }()
	return c.compare(w, r)
}

// compareBranches compares a writer schema that consists only of a choice. Every branch must be
// compatible.
func (c *comparison) compareBranches(branches []*compiled.Schema, r *compiled.Schema) []reason {
	for _, b := range branches {
		if found := c.compareInside(b, r); len(found) > 0 {
			return one("SUM_TYPE_NARROWED", "the writer schema has %d branches, and the reader schema cannot read all of them%s",
				len(branches), closestMismatch(found))
		}
	}
	return nil
}

// promised checks one rule. It tries the keywords of w, then the schemas that w includes, then each
// choice of w, in which every branch must satisfy the rule.
func (c *comparison) promised(q comparisonKey) []reason {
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

func (c *comparison) promisedByAll(written alternatives, q comparisonKey) bool {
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

// promisedInside checks the same rule for a subschema of w.
func (c *comparison) promisedInside(s *compiled.Schema, q comparisonKey) []reason {
	if !c.spend(5) {
		return nil
	}
	c.inside++
	defer func() { c.inside-- }()
	return c.promised(comparisonKey{plain(s), q.r, q.rule})
}

// apply compares the keywords of one rule, without those of included schemas.
func (c *comparison) apply(w *compiled.Schema, q comparisonKey) []reason {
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
		return c.choose(w, alternatives{"anyOf", r.AnyOf})
	case oneOfRule:
		return c.choose(w, alternatives{"oneOf", r.OneOf})
	case notRule:
		return c.compareNot(w, r)
	default:
		return c.compareIf(w, r)
	}
}

// once caches the answer to a question. A question that recurs while it is open is assumed to be
// compatible if the comparison has descended into the data or into a subschema of w, because both
// are finite. Otherwise r refers to itself for the same data, and no data is valid for it.
func (c *comparison) once(q comparisonKey, work func() []reason) []reason {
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
	a, before := &comparisonResult{open: true, inside: c.inside}, len(c.fits)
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
	a.reasons = appendReasons(nil, found)
	c.spend(reasonWork * len(a.reasons))
	return a.reasons
}

// spend deducts from the work budget, and returns false once it is used up. The comparison then
// ends quickly with arbitrary answers, which reasons discards.
func (c *comparison) spend(work int) bool {
	c.work = max(c.work-work, 0)
	return c.work > 0
}

func one(kind, format string, args ...any) []reason {
	return []reason{{kind: kind, format: format, args: args}}
}

// text formats the reason. Formatting is deferred, because most reasons come from alternatives that
// are tried and discarded.
func (r reason) text() string { return fmt.Sprintf(r.format, r.args...) }

// under prepends a step to the paths of reasons.
func under(name string, found []reason) []reason {
	if name == "" || len(found) == 0 {
		return found
	}
	out := make([]reason, len(found))
	for i, f := range found {
		out[i] = reason{f.kind, &pathSegment{name, f.path}, f.format, f.args}
	}
	return out
}

// underName prepends a keyword and a name, which may be empty. It does not join the two, because
// that would copy a long name for each pair of schemas.
func underName(keyword, name string, found []reason) []reason {
	out := make([]reason, len(found))
	for i, f := range found {
		out[i] = reason{f.kind, &pathSegment{keyword, &pathSegment{name, f.path}}, f.format, f.args}
	}
	return out
}

// appendReasons appends to found until it has reasonsMax reasons.
func appendReasons(found, more []reason) []reason {
	room := max(reasonsMax-len(found), 0)
	return append(found, more[:min(len(more), room)]...)
}

// closestMismatch formats the first reason why the closest alternative is incompatible.
type closestMismatch []reason

func (n closestMismatch) String() string {
	if n[0].path == nil {
		return fmt.Sprintf("; %.200s", n[0].text())
	}
	return fmt.Sprintf("; at %s: %.200s", n[0].path, n[0].text())
}

// String returns a path such as /properties/name. The root is /.
func (s *pathSegment) String() string {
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
