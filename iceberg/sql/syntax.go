package sql

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// TextBytesMax limits the text of a query in a broker.
const TextBytesMax = 4096

// Error says why a query has no answer, in whole sentences. The query or the table is the cause, so
// a retry does not help.
type Error struct {
	Text string
	// From and To are the bytes of the query that are at fault, To exclusive. They are equal if
	// something is missing there, and -1 if no part is at fault.
	From, To int
}

func (e *Error) Error() string { return e.Text }

func refuse(format string, args ...any) error { return &Error{fmt.Sprintf(format, args...), -1, -1} }

// span is a range of bytes of the query, to exclusive.
type span struct{ from, to int }

func (s span) errorf(format string, args ...any) error {
	return &Error{fmt.Sprintf(format, args...), s.from, s.to}
}

// reject ends parsing or binding with an error. Both recurse deeply, so it panics up to catch.
func (s span) reject(format string, args ...any) { panic(s.errorf(format, args...)) }

// catch is deferred, and sets err to the error of reject.
func catch(err *error) {
	switch cause := recover().(type) {
	case nil:
	case *Error:
		*err = cause
	default:
		panic(cause)
	}
}

// tokenKind is the number of a group of tokenPattern.
type tokenKind int

const (
	endToken tokenKind = iota
	spaceToken
	wordToken
	quotedToken
	textToken
	numberToken
)

var tokenPattern = regexp.MustCompile(`^(?s:(\s+|--[^\n\r]*|/\*.*?\*/)|([\pL_][\pL\pN_]*)|("(?:[^"]|"")+")|('(?:[^']|'')*')|` +
	`((?:\d+(?:_\d+)*(?:\.\d*)?|\.\d+)(?:[eE][-+]?\d+)?\w*)|(->>|->|::|<=|>=|<>|!=|==|=>|\|\||//|\*\*|.))`)

type token struct {
	span
	kind tokenKind
	// text is as written, and lower is in lower case.
	text, lower string
}

// tokenize returns the tokens without spaces and comments. The last one is an endToken.
func tokenize(text string) (tokens []token) {
	for at := 0; at < len(text); {
		match := tokenPattern.FindStringSubmatch(text[at:]) // every character is a token
		t := token{span{at, at + len(match[0])}, tokenKind(1 + slices.Index(match[1:], match[0])), match[0], strings.ToLower(match[0])}
		// Each further start of a comment would search the whole rest again.
		if t.kind != spaceToken && strings.HasPrefix(text[at:], "/*") {
			t.reject("End this comment with */.")
		}
		if at = t.to; t.kind != spaceToken {
			tokens = append(tokens, t)
		} else if t.text[0] == '/' && strings.Contains(t.text[2:], "/*") {
			t.reject("Remove the comment inside this comment.")
		}
	}
	return append(tokens, token{span: span{len(text), len(text)}})
}

// unquote returns a name or a text without its quotes.
func unquote(s string) string {
	if s == "" || s[0] != '"' && s[0] != '\'' {
		return s
	}
	return strings.ReplaceAll(s[1:len(s)-1], s[:1]+s[:1], s[:1])
}

// among reports whether word is one of the words, which spaces separate.
func among(word, words string) bool { return slices.Contains(strings.Fields(words), word) }

const (
	// reservedWords are names only in quotes. The other words are aliases only after AS.
	reservedWords = "select from where group order by limit as asc desc and or not is null in like between true false distinct all case having join union with"
	clauseWords   = "offset at on using over window when then else end isnull notnull collate escape glob similar tablesample array"
	joinWords     = "join inner left right full cross natural asof positional semi anti"
	duckDBWords   = "with qualify pivot unpivot union except intersect"
)

// parser reads tokens from left to right, and never goes back.
type parser struct {
	tokens    []token
	at, depth int
	tables    []string // for advice
}

func (p *parser) peek(ahead int) token { return p.tokens[min(p.at+ahead, len(p.tokens)-1)] }

func (p *parser) next() token {
	p.at++
	return p.peek(-1)
}

// since returns the span from a byte to the end of the last token that was read.
func (p *parser) since(from int) span { return span{from, p.peek(-1).to} }

// accept moves past the words or signs, if all of them are next.
func (p *parser) accept(words ...string) bool {
	for i, word := range words {
		if p.peek(i).lower != word {
			return false
		}
	}
	p.at += len(words)
	return true
}

func (p *parser) expect(word string) {
	if !p.accept(word) {
		p.unexpected()
	}
}

func (t token) isName() bool {
	return t.kind == quotedToken || t.kind == wordToken && !among(t.lower, reservedWords)
}

// name reads a name. After a dot or AS, it may be a reserved word.
func (p *parser) name() string {
	if t := p.peek(0); !t.isName() && (t.kind != wordToken || !among(p.peek(-1).lower, ". as")) {
		p.unexpected()
	}
	return unquote(p.next().text)
}

// unexpected rejects the next token.
func (p *parser) unexpected() {
	t, before := p.peek(0), p.tokens[max(p.at-1, 0)]
	hint := "It is misplaced, or this subset of SQL does not support it."
	switch {
	case t.kind == endToken:
		t.reject("The query ends too early. A short one is SELECT * FROM, and the name of the table.")
	case t.text == "'" || t.text == `"`:
		hint = "Close this quote."
	case among(t.lower, duckDBWords):
		p.needsDuckDB(strings.ToUpper(t.text))
	case among(t.lower, joinWords):
		p.needsDuckDB("A join")
	case among(t.lower, "over window"):
		p.needsDuckDB("A window function")
	case before.text == "(" && among(t.lower, "select from") || t.text == "(" && (p.at == 0 || before.lower == "from"):
		p.needsDuckDB("A subquery")
	case before.lower == "from" && len(p.tables) > 0:
		hint = "Name the table: write FROM " + strings.Join(mapped(p.tables, Quote), " or FROM ") + "."
	case t.text == "-" && before.kind == wordToken && before.to == t.from:
		hint += ` Write a name with - in double quotes, such as "my-topic".`
	case p.at == 0:
		hint = "A query begins with SELECT, FROM, DESCRIBE or SHOW TABLES."
	case among(t.lower, reservedWords):
		hint += fmt.Sprintf(` For a column of this name, write "%s".`, t.text)
	}
	t.reject("The query cannot continue with %s here. %s", t.text, hint)
}

// needsDuckDB rejects the feature that begins with the next token.
func (p *parser) needsDuckDB(feature string) {
	hint := ""
	if slices.ContainsFunc(p.tokens[p.at:], func(t token) bool { return t.lower == "unnest" }) {
		hint = " For a row per item of a list, write FROM t, unnest(list) AS u(item)."
	}
	p.peek(0).reject("%s needs DuckDB.%s", feature, hint)
}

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
	alias    string // or else the last part of the name
	aliasEnd int    // the byte at which AT belongs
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
	if t := p.peek(0); p.accept("as") || t.isName() && !among(t.lower, clauseWords+" "+joinWords+" "+duckDBWords) {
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
	q.alias = cmp.Or(p.alias(), q.table[len(q.table)-1])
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
		p.needsDuckDB("A join")
	}
	q.unnest, q.unnestColumn = p.primary(), "unnest"
	if q.unnestTable = cmp.Or(p.alias(), "unnest"); p.accept("(") {
		q.unnestColumn = p.name()
		p.expect(")")
	}
	if sameName(q.unnestTable, q.alias) {
		q.unnest.reject("Both the table and unnest have the name %s. Choose another name after unnest.", q.alias)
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
