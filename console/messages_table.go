package console

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/alecthomas/participle/v2"
	"github.com/alecthomas/participle/v2/lexer"

	"tidewater/console/browse"
	"tidewater/console/filter"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/sql"
	"tidewater/schema/decode"
)

// indexBudget is how long one request of a search may read the topic's table, in addition to
// searchBudget.
const indexBudget = 3 * time.Second

// readWithTable reads a page, and skips the records that the topic's table rules out. Whatever is
// wrong with the table only makes the search read more.
func (m *messageReader) readWithTable(q browse.Query) (browse.Page, error) {
	left := indexBudget
	timed := func(fn func(ctx context.Context)) {
		began := time.Now()
		ctx, stop := context.WithTimeout(m.v.ctx, left)
		defer stop()
		fn(ctx)
		left -= time.Since(began)
	}
	var index *sql.Index
	if !m.q.withoutTable && !m.withoutTable && !m.q.Follow {
		timed(func(ctx context.Context) { index = m.openIndex(ctx) })
	}
	if index != nil {
		q.Skip = func(partition int32, offset int64, backward bool) (n int64) {
			timed(func(ctx context.Context) { n = index.Skip(ctx, partition, offset, backward) })
			return n
		}
	}
	page, err := browse.Read(m.v.ctx, m.log, q)
	if page.Skipped == 0 && (left <= 0 || index != nil && index.Err != nil) {
		m.withoutTable = true
	}
	return page, err
}

// openIndex returns nil if the search cannot use a table.
func (m *messageReader) openIndex(ctx context.Context) *sql.Index {
	c := m.v.cluster
	t := c.View().TopicByName(m.topic)
	if t == nil || c.Table == nil {
		return nil
	}
	settings := c.Settings(t).Iceberg
	test, ok := testOfFilter(m.q)
	if !ok || !settings.On() {
		return nil
	}
	table, _, err := c.Table(ctx, t)
	if err != nil {
		return nil
	}
	return sql.NewIndex(table, snapshot.Owner{Topic: t.ID, Incarnation: c.View().Identity().Incarnation}, test, queryLimits)
}

// The part of JavaScript that a table can help with. A filter must consist of nothing else, since
// any other code could change the record before it is compared.
type (
	scriptOr struct {
		Any []*scriptAnd `parser:"@@ ('||' @@)*"`
	}
	scriptAnd struct {
		All []*scriptTest `parser:"@@ ('&&' @@)*"`
	}
	scriptTest struct {
		Inner    *scriptOr `parser:"'(' @@ ')' |"`
		Path     []string  `parser:"@Name ('.' @Name)*"`
		Operator string    `parser:"(@Operator"`
		Operand  string    `parser:"@(Number | Text | 'true' | 'false' | 'null') |"`
		Method   bool      `parser:"@Method Text ')')"`
	}
)

var scriptParser = sync.OnceValue(func() *participle.Parser[scriptOr] {
	return participle.MustBuild[scriptOr](participle.Elide("Space"), participle.UseLookahead(0), participle.Lexer(lexer.MustSimple([]lexer.SimpleRule{
		{Name: "Space", Pattern: `[ \t]+`},
		{Name: "Method", Pattern: `\.(startsWith|endsWith|includes)\(`},
		{Name: "Name", Pattern: `[A-Za-z_$][\w$]*`},
		{Name: "Number", Pattern: `-?(0|[1-9]\d*)(\.\d+)?([eE][-+]?\d+)?`}, // 010 is octal, and does not parse
		{Name: "Text", Pattern: `'[^'\\\n\r\x{FFFD}]*'|"[^"\\\n\r\x{FFFD}]*"`},
		{Name: "Operator", Pattern: `[=!]==?|[<>]=?`},
		{Name: "Other", Pattern: `&&|\|\||[().]`},
	})))
})

// testOfFilter returns what a record must meet to pass the search's filter.
func testOfFilter(q *messageQuery) (sql.SearchPredicate, bool) {
	if q.Filter == "" || len(q.Filter) > filter.SourceBytesMax { // the length bounds the parser's depth
		return sql.SearchPredicate{}, false
	}
	script, err := scriptParser().ParseString("", q.Filter)
	if err != nil {
		return sql.SearchPredicate{}, false
	}
	return script.test(q), true
}

func (s *scriptOr) test(q *messageQuery) (or sql.SearchPredicate) {
	for _, all := range s.Any {
		var and sql.SearchPredicate
		for _, t := range all.All {
			and.All = append(and.All, t.test(q))
		}
		or.Any = append(or.Any, and)
	}
	return or
}

// test returns the zero Test, which every record meets, for what a row cannot decide.
func (s *scriptTest) test(q *messageQuery) sql.SearchPredicate {
	switch {
	case s.Inner != nil:
		return s.Inner.test(q)
	case s.Method, s.Operator[0] == '!', s.Operand == "null":
		return sql.SearchPredicate{}
	case s.Path[0] == "key" && q.Key != decode.Auto, s.Path[0] == "value" && q.Value != decode.Auto:
		return sql.SearchPredicate{} // a format that somebody chose gives other values than the table has
	case slices.Contains(s.Path, "length"):
		return sql.SearchPredicate{} // a value that cannot be decoded is a text, and has a length, too
	}
	t := sql.SearchPredicate{Path: s.Path, Operator: s.Operator}
	if s.Operator[0] == '=' {
		t.Operator = "="
	}
	switch number, err := strconv.ParseFloat(s.Operand, 64); {
	case err == nil:
		t.Operand = number
	case s.Operator != "===": // the others convert between types: 1 == '1'
		return sql.SearchPredicate{}
	case s.Operand == "true" || s.Operand == "false":
		t.Operand = s.Operand == "true"
	case s.Operand[0] == '\'' || s.Operand[0] == '"':
		t.Operand = s.Operand[1 : len(s.Operand)-1]
	default: // a number that is too large
		return sql.SearchPredicate{}
	}
	return t
}
