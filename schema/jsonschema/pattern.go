package jsonschema

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"

	compiled "github.com/santhosh-tekuri/jsonschema/v6"
)

// pattern is a regular expression as a schema has it. Equal texts are equal map keys.
type pattern string

func (p pattern) String() string { return string(p) }

// MatchString is false for an expression that only other engines know.
func (p pattern) MatchString(s string) bool {
	expression, err := regexp.Compile(string(p))
	return err == nil && expression.MatchString(s)
}

// classesMax bounds the Unicode classes, such as \pL, in all patterns of a text: each is
// thousands of times as large as it is written.
const classesMax = 5_000

// patternCheck reads the patterns of one text, each once.
type patternCheck struct {
	read    map[string]bool
	classes int
}

// compile refuses what no engine reads. Schemas are written for ECMAScript's expressions,
// which have more than Go's, such as (?!…) and \u00e9: those are taken as they stand.
func (c *patternCheck) compile(text string) (compiled.Regexp, error) {
	if c.read[text] {
		return pattern(text), nil
	}
	if c.classes += strings.Count(strings.ToLower(text), `\p`); c.classes > classesMax {
		return nil, fmt.Errorf(`more than %d classes such as \pL in one schema`, classesMax)
	}
	var fault *syntax.Error
	if _, err := syntax.Parse(text, syntax.Perl); errors.As(err, &fault) {
		switch fault.Code {
		case syntax.ErrInvalidPerlOp, syntax.ErrInvalidEscape, syntax.ErrInvalidRepeatSize, syntax.ErrInvalidCharRange, syntax.ErrInvalidNamedCapture:
		default:
			return nil, err
		}
	}
	c.read[text] = true
	return pattern(text), nil
}

// matcher is a pattern made ready for many names.
type matcher struct {
	expression   *regexp.Regexp // nil when Go cannot tell
	instructions int
}

// matches tells whether a name fits a pattern, and whether that is known.
func (c *comparison) matches(p compiled.Regexp, name string) (match, known bool) {
	m, ok := c.matchers[p.String()]
	if !ok {
		if tree, err := syntax.Parse(p.String(), syntax.Perl); err == nil {
			m.instructions = instructions(tree)
			if c.spend(50 * m.instructions) {
				m.expression, _ = regexp.Compile(p.String())
			}
		}
		c.matchers[p.String()] = m
	}
	if !c.spend(1+len(name)*m.instructions/20) || m.expression == nil {
		return false, false
	}
	return m.expression.MatchString(name), true
}

// instructions is about how large an expression is once its repetitions are written out.
func instructions(tree *syntax.Regexp) int {
	n := 1 + len(tree.Rune)
	for _, sub := range tree.Sub {
		n += instructions(sub)
	}
	if tree.Op == syntax.OpRepeat {
		n *= max(tree.Min, tree.Max, 1)
	}
	return n
}
