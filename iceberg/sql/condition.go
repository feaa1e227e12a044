package sql

import (
	"bytes"
	"sync/atomic"
	"unicode/utf8"
)

// A condition is a WHERE clause whose NOTs have been moved into its leaves. De Morgan's laws also
// hold for NULL. Without a NOT above it, a leaf that is NULL has the same effect as one that is
// false, so two truth values are enough.
type condition interface {
	// holds reports whether the condition is true for a row.
	holds(r *row) bool
	// possible returns false only if the condition is true for no row with these statistics. They
	// are in the order of the plan's columns.
	possible(stats []statistics) bool
}

// statistics describe a column in a file or a row group. The zero value says nothing.
type statistics struct {
	lower, upper      value // inclusive; NULL if unknown
	noNulls, allNulls bool
}

// orderingSet is a set of the results of a comparison.
type orderingSet uint8

const (
	less orderingSet = 1 << iota
	equal
	greater
	anyRank = less | equal | greater
)

var operators = map[string]orderingSet{
	"<": less, "<=": less | equal, "=": equal, "==": equal, ">=": equal | greater, ">": greater, "<>": less | greater, "!=": less | greater,
}

// junction is AND if all is set, and otherwise OR.
type junction struct {
	all   bool
	parts []condition
}

// always is true for every row.
var always condition = &junction{all: true}

func (j *junction) holds(r *row) bool {
	for _, part := range j.parts {
		if part.holds(r) != j.all {
			return !j.all
		}
	}
	return j.all
}

func (j *junction) possible(stats []statistics) bool {
	for _, part := range j.parts {
		if part.possible(stats) != j.all {
			return !j.all
		}
	}
	return j.all
}

type comparison struct {
	column  int
	accepts orderingSet
	operand operand
}

func (c *comparison) holds(r *row) bool {
	v := &r.values[c.column]
	return v.set && c.operand.rank(v)&c.accepts != 0
}

func (c *comparison) possible(stats []statistics) bool {
	s, lowest, highest := &stats[c.column], less, greater
	if s.lower.set {
		lowest = c.operand.rank(&s.lower)
	}
	if s.upper.set {
		highest = c.operand.rank(&s.upper)
	}
	for r := lowest; r <= highest; r <<= 1 {
		if r&c.accepts != 0 {
			return !s.allNulls
		}
	}
	return false
}

type nullTest struct {
	column int
	not    bool
}

func (n *nullTest) holds(r *row) bool { return r.values[n.column].set == n.not }

func (n *nullTest) possible(stats []statistics) bool {
	if n.not {
		return !stats[n.column].allNulls
	}
	return !stats[n.column].noNulls
}

// matches reports whether text fits a pattern in which % is any text and _ is one character. Unlike
// a regular expression, it can be cancelled in the middle of a long value.
func matches(text, pattern []byte, cancelled *atomic.Bool) bool {
	// After a mismatch, only the last % has to take one more character. These are the text and the
	// pattern after it.
	var retryText, retryPattern []byte
	retry := false
	for len(text) > 0 {
		switch {
		case len(pattern) == 1 && pattern[0] == '%':
			return true
		case len(pattern) > 0 && pattern[0] == '%':
			pattern = pattern[1:]
			retry, retryText, retryPattern = true, text, pattern
		case len(pattern) > 0 && pattern[0] == '_':
			_, size := utf8.DecodeRune(text)
			text, pattern = text[size:], pattern[1:]
		case len(pattern) > 0 && pattern[0] == text[0]:
			text, pattern = text[1:], pattern[1:]
		case !retry || cancelled.Load():
			return false
		default:
			_, size := utf8.DecodeRune(retryText)
			retryText = retryText[size:]
			text, pattern = retryText, retryPattern
		}
	}
	return len(bytes.TrimLeft(pattern, "%")) == 0
}
