package sql

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
)

type sortKey struct {
	output                 int
	descending, nullsFirst bool
}

// plan is a query whose names have been looked up in a schema.
type plan struct {
	schema  *ice.Schema
	root    *ice.StructType // the columns of schema
	columns []column
	uncut   []int // those of columns that have uncutBytes
	// unnest is a list, or nil. Each of its items makes a row, and is in the column unnestSlot.
	unnest     *expr
	unnestSlot int
	where      condition

	// If grouped is set, having and outputs read a row that has groupBy and then aggregates.
	grouped             bool
	groupBy, aggregates []*expr
	having              condition
	// outputs begins with those that are shown, which have names. The rest is for ORDER BY.
	outputs       []*expr
	names         []string
	distinct      bool
	orderBy       []sortKey
	limit, offset int
	// given has the rows of a statement that reads no table. It is nil for all others.
	given [][]value
}

func newPlan(sc *ice.Schema) *plan {
	return &plan{schema: sc, root: &ice.StructType{FieldList: userFirst(sc.Fields())}, where: always, having: always, limit: endless}
}

// show adds a column to the result.
func (p *plan) show(c column) {
	p.outputs, p.names = append(p.outputs, &expr{valueType: c.valueType, slot: p.use(c)}), append(p.names, c.name)
}

func newBinder(q *Query, limits bounds) *binder {
	b := &binder{plan: newPlan(ice.NewSchema(0)), query: q, bounds: limits, now: time.Now(), ids: map[string]int{}}
	b.row.texts.bytesMax = limits.constantBytes
	return b
}

// snapshot returns the id that AT chooses, or else the one that the caller has chosen.
func (b *binder) snapshot(meta icetable.Metadata, chosen *int64) (id *int64, err error) {
	defer catch(&err)
	n := cmp.Or(b.query.version, b.query.asOf)
	if n == nil {
		return chosen, nil
	}
	if c := (&call{b, n.span, "AT", []*expr{b.bind(n)}}); n == b.query.version {
		id = new(c.takes(longType).fixed(0).int())
	} else {
		at := c.takes(zonedType).fixed(0).time().UnixMilli()
		for entry := range meta.SnapshotLogs() {
			if entry.TimestampMs <= at {
				id = &entry.SnapshotID
			}
		}
	}
	if id == nil {
		return nil, refuse("The table has no snapshot from that time or before. Choose a later time.")
	} else if chosen != nil && *chosen != *id {
		return nil, n.errorf("Another snapshot is chosen already. Remove AT, or choose the current snapshot.")
	}
	return id, nil
}

// statement returns the plan of the query.
func (b *binder) statement(sc *ice.Schema) (_ *plan, err error) {
	defer catch(&err)
	b.plan = newPlan(sc)
	listing := newPlan(sc)
	listing.given = [][]value{}
	switch b.query.kind {
	case ShowTables:
		listing.show(column{valueType: textType, name: "name"})
		for _, name := range slices.Sorted(slices.Values(b.query.Tables)) {
			listing.given = append(listing.given, []value{textValue(name)})
		}
	case Describe:
		b.bounds.columns = b.bounds.fields // they are rows here
		b.selection()
		listing.show(column{valueType: textType, name: "column_name"})
		listing.show(column{valueType: textType, name: "column_type"})
		for _, h := range b.plan.headings(b.bounds.cellBytes) {
			listing.given = append(listing.given, []value{textValue(h.Name), textValue(h.Type)})
		}
	default:
		if b.selection(); b.query.table == nil {
			b.plan.given = [][]value{nil}
		}
		return b.plan, nil
	}
	return listing, nil
}

func (b *binder) selection() {
	p, q := b.plan, b.query
	if b.mayUnnest = true; q.unnest != nil {
		b.bind(q.unnest)
		b.mayUnnest = false
	}
	for _, it := range q.items {
		b.item(it)
	}
	if b.mayUnnest = false; q.where != nil {
		p.where = conditionOf(b.onRows(b.cast(b.perRow(q.where), boolType), true), false)
	}
	for _, n := range q.groupBy {
		key := b.reference(n).withoutAggregate(n.span)
		if n.op == opName && b.input(n) == nil && indexOf(p.groupBy, key) >= 0 { // DuckDB would turn the alias into a constant
			n.reject("GROUP BY has this column already. Remove it.")
		}
		p.groupBy = append(p.groupBy, key)
	}
	for _, e := range p.outputs {
		if q.groupByAll && e.constant == nil && !e.has((*expr).isAggregate) {
			p.groupBy = append(p.groupBy, e)
		}
	}
	b.order()
	if q.having != nil {
		b.inHaving = true
		test := b.cast(b.bind(q.having), boolType)
		if p.having = b.onGroups(test); q.groupByAll && p.splitsGroups(test) {
			q.having.reject("With GROUP BY ALL, DuckDB also groups by the columns in this test. Move it to WHERE, or list the keys, as in GROUP BY 1.")
		}
	}
	p.grouped = p.groupBy != nil || q.having != nil || slices.ContainsFunc(p.outputs, func(e *expr) bool { return e.has((*expr).isAggregate) })
	if p.grouped && p.unnest != nil && q.unnest == nil {
		b.unnested.reject("To group the items of a list, write FROM t, unnest(list) AS u(item), and group by item.")
	}
	p.distinct, p.limit, p.offset = q.distinct, b.rowCount(q.limit, endless), b.rowCount(q.offset, 0)
	b.assignSlots()
}

// splitsGroups reports whether e reads a field, or a column that is no key, outside aggregates.
func (p *plan) splitsGroups(e *expr) bool {
	return e.column != nil && (len(e.column.path) > 1 || indexOf(p.groupBy, e) < 0) || !e.isAggregate() && slices.ContainsFunc(e.args, p.splitsGroups)
}

func (b *binder) item(it item) {
	if it.op == opStar {
		b.star(it)
		return
	}
	e, name, alias := b.bind(it.node), b.query.text[it.from:it.to], ""
	if it.op == opName || it.op == opField {
		// DuckDB can take the name of a column for an alias, but never that of a struct's field.
		if e.column != nil && len(e.column.path) <= 1 {
			alias = it.text
		}
		if e.column != nil {
			name = cmp.Or(e.column.name, name)
		}
	} else if function, rest, ok := strings.Cut(name, "("); ok && strings.EqualFold(function, it.op) {
		name = strings.ToLower(function) + "(" + rest
	}
	b.output(e, cmp.Or(it.alias, name), cmp.Or(it.alias, alias))
}

func (b *binder) output(e *expr, name, alias string) {
	p := b.plan
	p.outputs, p.names, b.aliases = append(p.outputs, e), append(p.names, name), append(b.aliases, alias)
	b.limitColumns()
}

func (b *binder) limitColumns() {
	if max(len(b.plan.columns), len(b.plan.outputs), len(b.plan.orderBy)) > b.bounds.columns {
		panic(refuse("The query has more than %d columns. Name the ones that you need.", b.bounds.columns))
	}
}

func (it item) excludes(name string) bool {
	return slices.ContainsFunc(it.exclude, func(n *node) bool { return sameName(n.text, name) })
}

// star selects the columns of the table and of unnest, or the fields of a struct. None is an alias.
func (b *binder) star(it item) {
	q, of := b.query, &expr{valueType: typeOf(b.plan.root), column: &column{}}
	unnested := q.unnest != nil && (it.args == nil || b.isBare(it.args[0], q.unnestTable))
	if it.args != nil && unnested {
		of.whole = &ice.StructType{}
	} else if it.args != nil && !b.isBare(it.args[0], q.alias) {
		of = b.owner(it.args[0])
	}
	t, ok := of.whole.(*ice.StructType)
	if !ok {
		it.reject("Only a table and a struct take .*, and this has the type %s.", of.brief())
	}
	for _, n := range it.exclude {
		if _, ok := findField(t, n.text); n.op != opName || !ok && !(unnested && sameName(n.text, q.unnestColumn)) {
			n.reject("EXCLUDE takes the names of columns that * selects, without dots.")
		}
	}
	for _, f := range t.FieldList {
		if !it.excludes(f.Name) {
			b.output(b.field(it.span, of, f.Name), f.Name, "")
		}
	}
	if unnested && !it.excludes(q.unnestColumn) {
		b.output(b.unnested, q.unnestColumn, "")
	}
	if len(b.plan.outputs) == 0 {
		it.reject("This selects no column. Name a table with FROM, or exclude less.")
	}
}

// reference binds an entry of GROUP BY or ORDER BY, which may be the position of a selected column.
func (b *binder) reference(n *node) *expr {
	if e := b.bind(n); e.constant == nil || n.op != opNumber && n.op != opText && n.op != "-" { // to DuckDB, -(-1) is a position
		return e
	}
	i, err := strconv.Atoi(n.text)
	if err != nil || n.op == opText || i < 1 || i > len(b.aliases) {
		n.reject("Name a column, or a position from 1 to %d, the number of selected columns.", len(b.aliases))
	}
	b.spend(n.span, b.plan.outputs[i-1].size)
	return b.plan.outputs[i-1].at(n.span)
}

func (b *binder) order() {
	p := b.plan
	for _, by := range b.query.orderBy {
		keys := p.outputs // of ALL
		if by.node != nil {
			if keys = []*expr{b.aliased(by.node)}; keys[0] == nil { // here, an alias has priority
				keys[0] = b.reference(by.node)
			}
		}
		for _, e := range keys {
			if e.requireOrder(e.span, "ORDER BY"); indexOf(p.outputs, e) < 0 {
				if p.outputs = append(p.outputs, e); b.query.distinct {
					e.reject("With DISTINCT, ORDER BY takes only selected columns.")
				}
			}
			p.orderBy = append(p.orderBy, sortKey{indexOf(p.outputs, e), by.descending, by.nullsFirst})
		}
	}
}

func (b *binder) rowCount(n *node, without int) int {
	if n == nil {
		return without
	}
	e := b.bind(n)
	if v := e.constant; v == nil || !e.isInteger() || !v.set || !v.isInt() || v.int() < 0 {
		n.reject("LIMIT and OFFSET take a whole number, 0 or more.")
	}
	return int(min(e.constant.int(), endless))
}

// assignSlots decides which columns are read, and where the expressions find their values.
func (b *binder) assignSlots() {
	p := b.plan
	if p.grouped {
		whole := func(e *expr) *expr { return b.onRows(e, true) }
		p.outputs = mapped(p.outputs, b.onGroups)
		p.groupBy, p.aggregates = mapped(p.groupBy, whole), mapped(p.aggregates, whole)
	} else {
		p.outputs = mapped(p.outputs, func(e *expr) *expr { return b.onRows(e, p.distinct) })
	}
	if p.unnest != nil {
		p.unnest, p.unnestSlot = b.onRows(p.unnest, true), p.use(*b.unnested.column)
	}
	for _, i := range p.uncut {
		p.columns[i].uncutBytes = b.bounds.MemoryBytes/4/len(p.uncut) + 1
	}
	b.limitColumns()
}

// withArgs returns a copy of an expression with changed arguments.
func (b *binder) withArgs(e *expr, change func(*expr) *expr) *expr {
	b.spend(e.span, 1)
	changed := *e
	changed.args = mapped(e.args, change)
	return &changed
}

// onRows returns the expression for a row of the table. uncut requires its whole value.
func (b *binder) onRows(e *expr, uncut bool) *expr {
	onlyTestsNull := e.op == opIsNull || e.aggregate != nil && e.aggregate.add == nil && !e.aggregate.distinct
	e = b.withArgs(e, func(arg *expr) *expr { return b.onRows(arg, !onlyTestsNull) })
	if p := b.plan; e.column != nil {
		if e.slot = p.use(*e.column); uncut && e.column.isNested() && !slices.Contains(p.uncut, e.slot) {
			p.uncut = append(p.uncut, e.slot)
		}
	}
	return e
}

// onGroups returns the expression for the row of a group.
func (b *binder) onGroups(e *expr) *expr {
	p := b.plan
	switch key := indexOf(p.groupBy, e); {
	case key >= 0:
		return &expr{valueType: e.valueType, slot: key}
	case e.aggregate != nil:
		if indexOf(p.aggregates, e) < 0 {
			p.aggregates = append(p.aggregates, e)
		}
		return &expr{valueType: e.valueType, slot: len(p.groupBy) + indexOf(p.aggregates, e)}
	case e.column != nil:
		e.reject("A group has many values of %s. Add it to GROUP BY, or use an aggregate such as min.", e.column.name)
	}
	return b.withArgs(e, b.onGroups)
}
