package sql

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
)

// column is a column of the table, or a field of one of its structs.
type column struct {
	valueType
	id   int
	path []string // the names of the structs around it, and its own
	name string   // the path with dots
	// whole is the type of a column whose values can be selected and counted, but not compared. That
	// is a struct, a list or a map, whose value is its JSON text, or a type that no committer writes.
	whole ice.Type
	// defaulted is set if files without the column stand for another value than NULL.
	defaulted bool
	// choices are the arguments of coalesce. Such a column is computed, and has no id and no path.
	choices []coalesceArg
	// steps are the path of a call of extract, which has one choice.
	steps []jsonStep
}

// field returns the column for a field of c. The zero column stands for the table.
func (c column) field(f ice.NestedField) column {
	inner := column{id: f.ID, path: append(slices.Clip(c.path), f.Name), name: joinName(c.name, f.Name), defaulted: c.defaulted || f.InitialDefault != nil}
	var ok bool
	if inner.valueType, ok = typeOf(f.Type); !ok {
		inner.kind, inner.whole = columns.String, f.Type
	}
	return inner
}

// countFields returns how many fields a value of the type has at all depths, including itself.
func countFields(t ice.Type) int {
	n := 1
	if nested, ok := t.(ice.NestedType); ok {
		for _, f := range nested.Fields() {
			n += countFields(f.Type)
		}
	}
	return n
}

// comparable returns an error if the values of a column have no order. use says what needs one.
func (c column) comparable(at span, use string) error {
	switch t := c.whole.(type) {
	case nil:
		return nil
	case *ice.StructType:
		return at.errorf("The column %s is a struct, which %s does not take. Choose from its fields: %s.", c.name, use, listFields(c.name, t))
	}
	return at.errorf("The column %s has the type %s, which %s does not take. Select it, count it, or test it with IS NULL.", c.name, c.whole.Type(), use)
}

// output is a column, or an aggregate of one.
type output struct {
	function string // empty for a column
	column   int    // in plan.columns; -1 for count(*)
}

type sortKey struct {
	output     int
	descending bool
}

// plan is a query whose names have been looked up in a schema.
type plan struct {
	schema  *ice.Schema
	columns []column
	// computed are those of columns that have choices, in ascending order.
	computed []int
	where    condition
	// outputs begins with those that are shown, which have names. The rest is for ORDER BY.
	outputs []output
	names   []string
	grouped bool
	groupBy []int // columns
	orderBy []sortKey
	limit   int // -1 without LIMIT
}

// bind looks up the names of a statement. columnsMax limits the columns that it reads, and those of
// its result.
func bind(s *statement, sc *ice.Schema, columnsMax int) (*plan, error) {
	p := &plan{schema: sc, where: always, limit: -1}
	var sources []span // of each output
	for _, it := range s.Items {
		if err := p.bindItem(it, columnsMax); err != nil {
			return nil, err
		}
		sources = append(sources, slices.Repeat([]span{it.span}, len(p.outputs)-len(sources))...)
	}
	var err error
	if s.Where != nil {
		if p.where, err = p.bindDisjunction(s.Where, false); err != nil {
			return nil, err
		}
	}
	for _, t := range s.GroupBy {
		o, err := p.bindReference(t, false)
		if err == nil && o.function != "" {
			err = t.errorf("GROUP BY takes columns, and this is an aggregate.")
		} else if err == nil {
			err = p.columns[o.column].comparable(t.span, "GROUP BY")
		}
		if err != nil {
			return nil, err
		}
		p.groupBy = append(p.groupBy, o.column)
	}
	for _, by := range s.OrderBy {
		o, err := p.bindReference(by.Term, true)
		if err == nil && o.function == "" {
			err = p.columns[o.column].comparable(by.Term.span, "ORDER BY")
		}
		if err != nil {
			return nil, err
		}
		if !slices.Contains(p.outputs, o) {
			p.outputs, sources = append(p.outputs, o), append(sources, by.Term.span)
		}
		p.orderBy = append(p.orderBy, sortKey{slices.Index(p.outputs, o), by.Descending})
	}
	p.grouped = len(p.groupBy) > 0 || slices.ContainsFunc(p.outputs, func(o output) bool { return o.function != "" })
	for i, o := range p.outputs {
		if p.grouped && o.function == "" && !slices.Contains(p.groupBy, o.column) {
			return nil, sources[i].errorf("A group has many values of %s. Add it to GROUP BY, or use an aggregate such as min.", p.columns[o.column].name)
		}
	}
	if s.Limit != nil {
		if p.limit, err = strconv.Atoi(s.Limit.Number); err != nil || p.limit < 0 {
			return nil, s.Limit.errorf("LIMIT takes a whole number, 0 or more.")
		}
	}
	if max(len(p.columns), len(p.outputs)) > columnsMax {
		return nil, refuse("The query has more than %d columns. Name the ones that you need.", columnsMax)
	}
	return p, nil
}

func (p *plan) bindItem(it *item, columnsMax int) error {
	if it.All {
		for _, f := range p.schema.Fields() {
			if len(p.outputs) <= columnsMax { // bind reports that there are too many
				p.show(column{}.field(f))
			}
		}
		return nil
	}
	o, err := p.bindTerm(it.Term)
	if err != nil {
		return err
	}
	name := "*"
	if o.column >= 0 {
		name = p.columns[o.column].name
	}
	if it.Alias != "" {
		name = unquote(it.Alias)
	} else if o.function != "" {
		name = o.function + "(" + name + ")"
	}
	p.outputs, p.names = append(p.outputs, o), append(p.names, name)
	return nil
}

// show adds a column to the result.
func (p *plan) show(c column) {
	p.outputs, p.names = append(p.outputs, output{column: p.use(c)}), append(p.names, c.name)
}

// use returns the index of a column among those that are read.
func (p *plan) use(c column) int {
	if i := slices.IndexFunc(p.columns, func(used column) bool { return used.id == c.id && used.name == c.name }); i >= 0 {
		return i
	}
	if c.computed() {
		p.computed = append(p.computed, len(p.columns))
	}
	p.columns = append(p.columns, c)
	return len(p.columns) - 1
}

// bindReference binds a term of GROUP BY or ORDER BY, which may also be the position or the alias
// of an item. If a name is both a column and an alias, SQL takes the alias only in ORDER BY.
func (p *plan) bindReference(t *term, preferAlias bool) (output, error) {
	if t.Position != "" {
		n, err := strconv.Atoi(t.Position)
		if err != nil || n < 1 || n > len(p.names) {
			return output{}, t.errorf("A position must be from 1 to %d, the number of selected columns.", len(p.names))
		}
		return p.outputs[n-1], nil
	}
	var named []output
	for i, name := range p.names {
		if !t.isCall() && len(t.Name.Parts) == 1 && strings.EqualFold(name, t.Name.String()) {
			named = append(named, p.outputs[i])
		}
	}
	if len(named) == 0 || !preferAlias {
		if o, err := p.bindTerm(t); err == nil || len(named) == 0 {
			return o, err
		}
	}
	if len(slices.Compact(named)) > 1 {
		return output{}, t.errorf("Several selected columns have this name. Use a position, such as 1.")
	}
	return named[0], nil
}

func (p *plan) bindTerm(t *term) (o output, err error) {
	switch {
	case t.Position != "":
		return o, t.errorf("Select a column or an aggregate. This subset of SQL computes no other values.")
	case !t.isCall() || t.calls(coalesce, extract):
		o.column, err = p.bindValue(t)
		return o, err
	}
	o = output{strings.ToLower(t.Name.String()), -1}
	switch {
	case !t.calls(aggregates...):
		return o, noFunction(t)
	case t.Star && o.function != "count":
		return o, t.errorf("Only count takes *. Name a column.")
	case t.Star:
		return o, nil
	case len(t.Arguments) > 1 || t.Arguments[0].Term == nil:
		return o, t.errorf("The function %s takes one column.", o.function)
	}
	if o.column, err = p.bindValue(t.Arguments[0].Term); err != nil {
		return o, err
	}
	switch c := p.columns[o.column]; {
	case o.function == "count":
	case c.whole != nil:
		return o, c.comparable(t.span, o.function)
	case (o.function == "sum" || o.function == "avg") && !c.isFloat() && !c.isExactNumber():
		return o, t.errorf("The function %s takes numbers, and %s has the type %s.", o.function, c.name, c.kind)
	}
	return o, nil
}

var aggregates = []string{"count", "min", "max", "sum", "avg"}

func (t *term) isCall() bool { return t.Star || t.Arguments != nil }

// calls reports whether the term is a call of one of the functions.
func (t *term) calls(functions ...string) bool {
	return t.isCall() && slices.Contains(functions, strings.ToLower(t.Name.String()))
}

func noFunction(t *term) error {
	return t.Name.errorf("This subset of SQL has no function %s. It has count, min, max, sum, avg, coalesce and %s.", t.Name, extract)
}

// bindValue binds a term that has a value in each row, and returns its index in columns.
func (p *plan) bindValue(t *term) (int, error) {
	switch {
	case t.Position != "":
		return 0, t.errorf("Name a column here.")
	case t.calls(coalesce):
		return p.bindCoalesce(t)
	case t.calls(extract):
		return p.bindExtract(t)
	case t.calls(aggregates...):
		return 0, t.errorf("This subset of SQL takes no aggregate here. Name a column.")
	case t.isCall():
		return 0, noFunction(t)
	}
	c, err := p.lookUp(t.Name.names())
	if err != nil {
		return 0, t.Name.errorf("%v", err)
	}
	return p.use(c), nil
}

// lookUp finds a column. Case matters only between columns that differ in nothing else.
func (p *plan) lookUp(names []string) (c column, err error) {
	var t ice.Type = &ice.StructType{FieldList: p.schema.Fields()}
	for _, name := range names {
		parent, ok := t.(*ice.StructType)
		if !ok {
			return c, refuse("The column %s has the type %s, and only a struct has fields with names.", c.name, t.Type())
		}
		i := slices.IndexFunc(parent.FieldList, func(f ice.NestedField) bool { return f.Name == name })
		if i < 0 {
			i = slices.IndexFunc(parent.FieldList, func(f ice.NestedField) bool { return strings.EqualFold(f.Name, name) })
		}
		if i < 0 {
			return c, refuse("There is no column %s. Choose from %s.%s", joinName(c.name, name), listFields(c.name, parent), p.overflowAdvice(names))
		}
		f := parent.FieldList[i]
		t, c = f.Type, c.field(f)
	}
	return c, nil
}

func joinName(parent, name string) string {
	if parent == "" {
		return name
	}
	return parent + "." + name
}

func listFields(parent string, t *ice.StructType) string {
	const listedMax = 30
	var names []string
	for _, f := range t.FieldList[:min(len(t.FieldList), listedMax)] {
		names = append(names, fmt.Sprintf("%.80s", joinName(parent, f.Name)))
	}
	if len(t.FieldList) > listedMax {
		names = append(names, "and others")
	}
	return strings.Join(names, ", ")
}

// bindDisjunction returns the condition, or its opposite if not is set.
func (p *plan) bindDisjunction(d *disjunction, not bool) (condition, error) {
	outer := &junction{all: not}
	for _, c := range d.Any {
		inner := &junction{all: !not}
		for _, f := range c.All {
			part, err := p.bindFactor(f, not)
			if err != nil {
				return nil, err
			}
			inner.parts = append(inner.parts, part)
		}
		outer.parts = append(outer.parts, inner)
	}
	return outer, nil
}

func (p *plan) bindFactor(f *factor, not bool) (condition, error) {
	switch {
	case f.Not != nil:
		return p.bindFactor(f.Not, !not)
	case f.Inner != nil:
		return p.bindDisjunction(f.Inner, not)
	}
	return p.bindPredicate(f.Predicate, not != (f.Predicate.Not || f.Predicate.IsNot))
}

func (p *plan) bindPredicate(t *predicate, not bool) (condition, error) {
	i, err := p.bindValue(t.Column)
	if err != nil {
		return nil, err
	}
	c := p.columns[i]
	// The remaining forms are comparisons: one, any of several (IN), or both of two (BETWEEN).
	literals, accepts := []*literal{t.Operand}, []orderingSet{operators[t.Operator]}
	switch {
	case t.Is:
		return &nullTest{i, not}, nil
	case c.whole != nil:
		return nil, c.comparable(t.Column.span, "a comparison")
	case t.Like != nil && c.kind != columns.String && c.kind != columns.Binary:
		return nil, t.Column.errorf("LIKE takes text, and %s has the type %s.", c.name, c.kind)
	case t.Like != nil && t.Like.Text == "":
		return nil, t.Like.errorf("LIKE takes a pattern in single quotes, such as 'A-%%'.")
	case t.Like != nil:
		return &like{i, not, []byte(unquote(t.Like.Text))}, nil
	case t.In != nil:
		literals, accepts = t.In, slices.Repeat([]orderingSet{equal}, len(t.In))
	case t.Between != nil:
		literals, accepts = t.Between, []orderingSet{greater | equal, less | equal}
	}
	j := &junction{all: (t.In == nil) != not}
	for n, l := range literals {
		o, want, ok := c.operand(l)
		if !ok {
			return nil, l.errorf("The column %s has the type %s. Compare it with %s.", c.name, c.kind, want)
		}
		if not {
			accepts[n] ^= anyRank
		}
		j.parts = append(j.parts, &comparison{i, accepts[n], o})
	}
	return j, nil
}
