package sql

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// TextBytesMax limits the text of a query in a broker.
const TextBytesMax = 4096

// Kind says what a statement does. Run and Stream answer all kinds.
type Kind int

// The kinds of statements.
const (
	// Select returns rows.
	Select Kind = iota
	// ShowTables returns Query.Tables.
	ShowTables
	// Describe returns the names and types of the columns of a table or a query.
	Describe
)

// Query is a parsed statement.
type Query struct {
	// Tables is the answer to SHOW TABLES. Parse sets it to its argument.
	Tables []string

	text     string
	kind     Kind
	distinct bool
	items    []item

	table    []string // the parts of its name; nil without FROM
	tableAt  span
	alias    string
	aliasEnd int // the byte at which AT belongs
	// version and asOf are the two forms of AT.
	version, asOf *node
	// unnest is the call in FROM t, unnest(list) AS unnestTable(unnestColumn).
	unnest                    *node
	unnestTable, unnestColumn string

	where, having, limit, offset *node
	groupBy                      []*node
	groupByAll                   bool
	orderBy                      []ordering
}

// item is an entry of the list after SELECT.
type item struct {
	*node
	alias   string
	exclude []*node // of a star
}

// ordering is an entry of ORDER BY. Its node is nil for ALL.
type ordering struct {
	*node
	descending, nullsFirst bool
}

// Parse checks the syntax of a query. Its error is an *Error, which suggests the names in tables if
// FROM has no valid name.
func Parse(text string, tables ...string) (*Query, error) {
	if len(text) > TextBytesMax {
		return nil, refuse("A query must have at most %d bytes.", TextBytesMax)
	}
	return ParseAnyLength(text, tables...)
}

// ParseAnyLength is Parse without TextBytesMax. A broker must not call it.
func ParseAnyLength(text string, tables ...string) (_ *Query, err error) {
	if !utf8.ValidString(text) {
		return nil, refuse("A query must be UTF-8.")
	}
	defer catch(&err)
	p, q := &parser{tokens: tokenize(text), tables: tables}, &Query{text: text, Tables: tables, items: []item{{node: &node{op: opStar}}}}
	switch {
	case p.accept("show", "tables"):
		q.kind = ShowTables
	case p.accept("describe", "table") || p.accept("describe") || p.accept("desc"):
		if q.kind = Describe; p.peek(0).isName() {
			p.table(q)
			break
		}
		fallthrough
	default:
		p.selection(q)
		p.clauses(q)
	}
	if p.accept(";"); p.peek(0).kind != endToken {
		p.unexpected()
	}
	return q, nil
}

// Kind returns the kind of the statement.
func (q *Query) Kind() Kind { return q.kind }

// Table returns the name after FROM or DESCRIBE, without quotes. It is empty if the statement needs
// no table. Run and Stream then ignore theirs, which may be nil.
func (q *Query) Table() string { return strings.Join(q.table, ".") }

// AtSnapshot returns the text with the clause that chooses a snapshot, unless it has or needs none.
func (q *Query) AtSnapshot(id int64) string {
	if q.kind != Select || q.table == nil || q.version != nil || q.asOf != nil {
		return q.text
	}
	return fmt.Sprintf("%s AT (VERSION => %d)%s", q.text[:q.aliasEnd], id, q.text[q.aliasEnd:])
}

// commaList reads one or more entries. A comma may follow the last one.
func commaList[T any](p *parser, read func() T) []T {
	list := []T{read()}
	for p.accept(",") && p.peek(0).kind != endToken && !among(p.peek(0).lower, "from having limit ) ] ;") && p.peek(1).lower != "by" {
		list = append(list, read())
	}
	return list
}

// selection reads SELECT and FROM, in either order.
func (p *parser) selection(q *Query) {
	if p.accept("from") {
		if p.table(q); p.peek(0).lower != "select" {
			return
		}
	}
	p.expect("select")
	if q.distinct = p.accept("distinct"); q.distinct && p.peek(0).lower == "on" {
		p.peek(0).reject("DISTINCT ON needs DuckDB. Use GROUP BY with arg_max.")
	}
	if q.items = commaList(p, p.item); q.table == nil && p.accept("from") {
		p.table(q)
	}
}

func (p *parser) item() (it item) {
	switch it.node = p.expression(); {
	case it.op != opStar:
		it.alias = p.alias()
	case p.accept("exclude", "("):
		it.exclude = p.listUntil(")")
	}
	return it
}

// alias reads a name with or without AS, if there is one.
func (p *parser) alias() string {
	if t := p.peek(0); p.accept("as") || t.isName() && !among(t.lower, clauseWords) && !among(t.lower, joinWords) {
		return p.name()
	}
	return ""
}

func (p *parser) table(q *Query) {
	from := p.peek(0).from
	for q.table == nil || p.accept(".") {
		q.table = append(q.table, p.name())
	}
	q.tableAt = p.since(from)
	q.alias = p.alias()
	q.aliasEnd = p.peek(-1).to
	if p.accept("at", "(", "version", "=>") {
		q.version = p.expressionUntil(")")
	} else if p.accept("at", "(", "timestamp", "=>") {
		q.asOf = p.expressionUntil(")")
	}
	if !p.accept(",") && !p.accept("cross", "join") {
		return
	}
	if p.accept("lateral"); p.peek(0).lower != "unnest" || p.peek(1).text != "(" {
		p.peek(0).reject(needsDuckDB)
	}
	q.unnest, q.unnestColumn = p.primary(), "unnest"
	if q.unnestTable = p.alias(); p.accept("(") {
		q.unnestColumn = p.name()
		p.expect(")")
	}
}

func (p *parser) clauses(q *Query) {
	if p.accept("where") {
		q.where = p.expression()
	}
	if q.groupByAll = p.accept("group", "by", "all"); !q.groupByAll && p.accept("group", "by") {
		q.groupBy = commaList(p, p.expression)
	}
	if p.accept("having") {
		q.having = p.expression()
	}
	if p.accept("order", "by", "all") {
		q.orderBy = []ordering{p.direction(nil)}
	} else {
		q.orderBy = p.orderBy()
	}
	for range 2 {
		if q.limit == nil && p.accept("limit") {
			q.limit = p.expression()
		} else if q.offset == nil && p.accept("offset") {
			q.offset = p.expression()
		}
	}
}

func (p *parser) orderBy() []ordering {
	if !p.accept("order", "by") {
		return nil
	}
	return commaList(p, func() ordering { return p.direction(p.expression()) })
}

func (p *parser) direction(n *node) ordering {
	return ordering{n, !p.accept("asc") && p.accept("desc"), !p.accept("nulls", "last") && p.accept("nulls", "first")}
}
