// Package predicate translates the JavaScript filter of a search into a test on the rows of the
// topic's table. The search then skips the records that the table rules out.
package predicate

import (
	"slices"
	"strconv"
	"sync"

	"github.com/alecthomas/participle/v2"
	"github.com/alecthomas/participle/v2/lexer"

	"tidewater/console/filter"
	"tidewater/iceberg/sql"
	"tidewater/schema/decode"
)

// Search is a filter, with the formats in which it gets keys and values.
type Search struct {
	Filter     string
	Key, Value decode.Format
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

// Of returns what a record must meet to pass the search's filter, or false if a table cannot help.
func Of(q Search) (sql.SearchPredicate, bool) {
	if q.Filter == "" || len(q.Filter) > filter.SourceBytesMax { // the length bounds the parser's depth
		return sql.SearchPredicate{}, false
	}
	script, err := scriptParser().ParseString("", q.Filter)
	if err != nil {
		return sql.SearchPredicate{}, false
	}
	return script.test(q), true
}

func (s *scriptOr) test(q Search) (or sql.SearchPredicate) {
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
func (s *scriptTest) test(q Search) sql.SearchPredicate {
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
