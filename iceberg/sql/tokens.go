package sql

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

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
func among(word, words string) bool {
	return slices.Contains(strings.Fields(words), word)
}

const (
	// reservedWords are names only in quotes. clauseWords and joinWords are aliases only after AS.
	reservedWords = "select from where group order by limit as asc desc and or not is null in like between true false distinct all case having join union with"
	clauseWords   = "offset at on using over window qualify except intersect when then else end isnull notnull collate escape glob similar tablesample"
	joinWords     = "join inner left right full cross natural asof positional semi anti"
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
	case among(t.lower, joinWords+" select with over window qualify union except intersect") || before.lower == "from" && t.text == "(":
		hint = needsDuckDB
	case before.lower == "from" && len(p.tables) > 0:
		var choices []string
		for _, name := range p.tables {
			choices = append(choices, "FROM "+Quote(name))
		}
		hint = "Name the table: write " + strings.Join(choices, " or ") + "."
	case t.text == "-" && before.kind == wordToken && before.to == t.from:
		hint += ` Write a name with - in double quotes, such as "my-topic".`
	case p.at == 0:
		hint = "A query begins with SELECT, FROM, DESCRIBE or SHOW TABLES."
	case among(t.lower, reservedWords):
		hint += fmt.Sprintf(` For a column of this name, write "%s".`, t.text)
	}
	t.reject("The query cannot continue with %s here. %s", t.text, hint)
}

const needsDuckDB = "Joins, subqueries, WITH, UNION and window functions need DuckDB."
