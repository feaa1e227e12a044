package sql

import (
	"fmt"
	"slices"
	"strings"
	"time"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/internal/phrase"
)

// column is a column of the table, or a field of one of its structs.
type column struct {
	valueType
	id   int
	path []string // the names of the structs around it, and its own
	name string   // the path with dots
	// defaulted is set if files without the column stand for another value than NULL.
	defaulted bool
	// uncutBytes is set for a nested column whose whole text the query needs, and limits that text.
	uncutBytes int
}

// unnestedID is the id of the column that has an item of the list of unnest. No file has it.
const unnestedID = -2

func (c *column) computed() bool { return c.id == unnestedID }

// field returns the column for a field of c. The zero column stands for the table.
func (c column) field(f ice.NestedField) column {
	return column{valueType: typeOf(f.Type), id: f.ID, path: append(slices.Clip(c.path), f.Name), name: joinName(c.name, f.Name),
		defaulted: c.defaulted || f.InitialDefault != nil}
}

// userFirst returns the columns in the order of SELECT *: those of the records' values, and then
// those that every table has.
func userFirst(fields []ice.NestedField) []ice.NestedField {
	var user, common []ice.NestedField
	for _, f := range fields {
		switch f.Name {
		case columns.ColumnPartition, columns.ColumnOffset, columns.ColumnTimestamp, columns.ColumnKey, columns.ColumnHeaders,
			columns.ColumnOverflow, columns.ColumnKeyFields:
			common = append(common, f)
		default:
			user = append(user, f)
		}
	}
	return append(user, common...)
}

// use returns the index of a column among those that are read.
func (p *plan) use(c column) int {
	if i := slices.IndexFunc(p.columns, func(used column) bool { return used.id == c.id && used.name == c.name }); i >= 0 {
		return i
	}
	p.columns = append(p.columns, c)
	return len(p.columns) - 1
}

// sameName ignores case only in ASCII, as DuckDB does.
func sameName(a, b string) bool {
	return len(a) == len(b) && slices.EqualFunc([]byte(a), []byte(b), func(x, y byte) bool { return x == y || x|' ' == y|' ' && 'a' <= x|' ' && x|' ' <= 'z' })
}

// findField finds a field. Case matters only between fields that differ in nothing else.
func findField(t *ice.StructType, name string) (found ice.NestedField, ok bool) {
	for i := 0; i < len(t.FieldList) && (!ok || found.Name != name); i++ {
		if f := &t.FieldList[i]; f.Name == name || !ok && sameName(f.Name, name) {
			found, ok = *f, true
		}
	}
	return found, ok
}

// lookUp finds a column.
func (p *plan) lookUp(names []string) (c column, err error) {
	c.whole = p.root
	for _, name := range names {
		parent, ok := c.whole.(*ice.StructType)
		if !ok {
			return c, refuse("The column %s is no struct.", c.name)
		}
		f, ok := findField(parent, name)
		if !ok {
			return c, refuse("There is no column %s. Choose from %s.%s", joinName(c.name, name), listFields(c.name, parent), p.overflowAdvice(names))
		}
		c = c.field(f)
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
	names := mapped(t.FieldList[:min(len(t.FieldList), listedMax)], func(f ice.NestedField) string { return fmt.Sprintf("%.80s", joinName(parent, f.Name)) })
	if len(t.FieldList) > listedMax {
		names = append(names, "and others")
	}
	return strings.Join(names, ", ")
}

// binder turns the nodes of a query into expressions, and those into a plan.
type binder struct {
	plan   *plan
	query  *Query
	bounds bounds
	now    time.Time
	row    row // computes constants

	ids          map[string]int
	nodes, depth int
	// aliases has the name that other clauses can use for each selected column so far.
	aliases []string
	// inHaving is set in HAVING, outside aggregates.
	inHaving bool
	// unnested is an item of plan.unnest. mayUnnest is set where a call of unnest is allowed.
	unnested  *expr
	mayUnnest bool
}

func (b *binder) bind(n *node) *expr {
	if b.depth++; b.depth > depthMax {
		n.reject(tooDeep, depthMax)
	}
	defer func() { b.depth-- }()
	if b.spend(n.span, 1); among(n.op, aggregateNames) {
		return b.aggregate(n)
	}
	if n.distinct || n.filter != nil || n.orderBy != nil {
		n.reject("DISTINCT, FILTER and ORDER BY belong to aggregates, and this subset of SQL has no aggregate %s.", n.op)
	}
	switch n.op {
	case opStar:
		n.reject("Only SELECT and count take *. Name a column.")
	case opNumber:
		return b.number(n)
	case opText:
		return b.add(&expr{valueType: textType, span: n.span, constant: new(textValue(n.text)), untyped: true})
	case opKeyword:
		if n.text == "null" {
			return b.constant(n.span, nullType, value{})
		}
		return b.constant(n.span, boolType, boolValue(n.text == "true"))
	case opName:
		return b.named(n)
	case opField:
		return b.qualified(n)
	case opCast, opTryCast:
		return b.convert(n.span, n.op, b.bind(n.args[0]), typeNamed(n.span, n.text))
	case "unnest":
		return b.unnest(n)
	}
	return b.invoke(n.span, n.op, mapped(n.args, b.bind)...)
}

// mapped returns the result of fn for each item, or nil for none.
func mapped[T, R any](items []T, fn func(T) R) []R {
	results := slices.Grow([]R(nil), len(items))
	for _, item := range items {
		results = append(results, fn(item))
	}
	return results
}

// perRow binds an expression in a place that takes no aggregate.
func (b *binder) perRow(n *node) *expr { return b.bind(n).withoutAggregate(n.span) }

func (e *expr) withoutAggregate(at span) *expr {
	if e.has((*expr).isAggregate) {
		at.reject("An aggregate is not allowed here. To test one, use HAVING.")
	}
	return e
}

func (b *binder) column(at span, path []string) *expr {
	if len(b.plan.root.FieldList) == 0 {
		at.reject("There is no column %s here. Name a table with FROM, or put a text in single quotes.", path[0])
	}
	c, err := b.plan.lookUp(path)
	if err != nil {
		at.reject("%v", err)
	}
	c.name = phrase.Shorten(c.name, b.bounds.nameBytes) // each node keeps its own copy
	return b.add(&expr{valueType: c.valueType, span: at, op: fmt.Sprint("column ", c.id), column: &c})
}

func (b *binder) hasColumn(name string) bool {
	_, ok := findField(b.plan.root, name)
	return ok
}

// input binds a name as a column of the table or of unnest. It returns nil if there is none.
func (b *binder) input(n *node) *expr {
	switch unnested := b.unnested != nil && sameName(n.text, b.query.unnestColumn); {
	case unnested && b.hasColumn(n.text):
		n.reject("Both the table and unnest have a column %s. Choose another name after unnest.", n.text)
	case unnested:
		return b.unnested.at(n.span)
	case b.hasColumn(n.text):
		return b.column(n.span, []string{n.text})
	}
	return nil
}

// In HAVING, DuckDB prefers these functions without brackets to an alias.
const bareFunctions = "user session_user current_user current_role current_catalog current_schema current_date current_time current_timestamp " +
	"localtime localtimestamp"

// named binds a name. A column has priority over an alias, except in HAVING.
func (b *binder) named(n *node) *expr {
	e, word := b.input(n), strings.ToLower(n.text)
	if e != nil && !b.inHaving {
		return e
	}
	switch alias := b.aliased(n); {
	case e != nil && (alias == nil || alias.is(e) && alias.kind == e.kind):
		return e
	case alias == nil && among(word, "current_date current_timestamp"):
		return b.invoke(n.span, word)
	case alias == nil:
		return b.column(n.span, []string{n.text}) // reports that it is missing
	case e != nil && slices.ContainsFunc(b.plan.groupBy, func(key *expr) bool { return key.has(e.is) }), b.inHaving && among(word, bareFunctions),
		sameName(word, b.query.alias), sameName(word, b.query.unnestTable), among(word, "rowid filename"):
		panic(n.errorf("Here %s can be the alias, or a column, table or function of that name. Choose another alias.", n.text))
	default:
		return alias
	}
}

func (e *expr) is(o *expr) bool { return e.id == o.id }

func indexOf(list []*expr, e *expr) int { return slices.IndexFunc(list, e.is) }

// at returns the expression with another place.
func (e *expr) at(place span) *expr {
	moved := *e
	moved.span = place
	return &moved
}

// aliased returns the selected column that a node names, or nil.
func (b *binder) aliased(n *node) (found *expr) {
	for i, alias := range b.aliases {
		if n.op == opName && sameName(alias, n.text) {
			if found != nil && !found.is(b.plan.outputs[i]) {
				n.reject("Several selected columns have this name. Use a position, such as 1.")
			}
			found = b.plan.outputs[i].at(n.span)
			b.spend(n.span, found.size)
		}
	}
	return found
}

// isBare reports whether a node is this name without brackets. Only then can it stand for a table.
func (b *binder) isBare(n *node, name string) bool {
	return n.op == opName && b.query.text[n.from] != '(' && sameName(n.text, name)
}

// owner binds what precedes a dot. An alias needs brackets there.
func (b *binder) owner(n *node) *expr {
	if !b.isBare(n, n.text) {
		return b.bind(n)
	} else if e := b.input(n); e != nil {
		return e
	}
	return b.column(n.span, []string{n.text}) // reports that it is missing
}

// qualified binds a name after a dot. A table has priority over a struct.
func (b *binder) qualified(n *node) *expr {
	switch of, q := n.args[0], b.query; {
	case b.unnested != nil && b.isBare(of, q.unnestTable) && sameName(n.text, q.unnestColumn):
		return b.unnested.at(n.span)
	case b.isBare(of, q.alias) && (b.hasColumn(n.text) || b.input(of) == nil):
		return b.column(n.span, []string{n.text})
	default:
		return b.field(n.span, b.owner(of), n.text)
	}
}

// unnest makes the query repeat each row for each item of a list, and returns the item.
func (b *binder) unnest(n *node) *expr {
	c := &call{b, n.span, n.op, mapped(n.args, b.bind)}
	list := c.takes(anyType).args[0].withoutAggregate(n.span)
	if c.require(list.kind == columns.List); !b.mayUnnest || b.unnested != nil && !list.is(b.plan.unnest) {
		n.reject("This subset of SQL takes one unnest, in SELECT or as in FROM t, unnest(list) AS u(item).")
	}
	b.plan.unnest = list
	b.unnested = b.add(&expr{valueType: *list.item, span: n.span, op: n.op, column: &column{id: unnestedID, name: b.query.unnestColumn}})
	return b.unnested
}
