package jsonschema

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"

	compiled "github.com/santhosh-tekuri/jsonschema/v6"

	"tidewater/internal/regexcost"
)

// pattern is the source text of a regular expression. Equal texts are equal map keys.
type pattern string

func (p pattern) String() string { return string(p) }

// MatchString returns false for an expression that Go does not support.
func (p pattern) MatchString(s string) bool {
	expression, err := regexcost.Compile(string(p))
	return err == nil && expression.MatchString(s)
}

// classesMax limits the Unicode classes, such as \pL, in all patterns of a schema. Each expands to
// thousands of times the size of its text.
const classesMax = 5_000

// foldedPerClass characters of regexcost.Folded count like one class.
const foldedPerClass = 256

// patternBytesMax limits a pattern. Parsing can take quadratic time, so the squares of the lengths
// of all patterns in a schema share the square of this limit.
const patternBytesMax = regexcost.BytesMax

// patternCheck reads the patterns of one text, each once.
type patternCheck struct {
	read    map[string]bool
	classes int
	squares int64 // see patternBytesMax
}

// count adds the cost of parsing a pattern, and returns an error above the limits.
func (c *patternCheck) count(text string) error {
	if c.classes += strings.Count(strings.ToLower(text), `\p`) + regexcost.Folded(text)/foldedPerClass; c.classes > classesMax {
		return fmt.Errorf(`more than %d classes such as \pL, or too many wide ranges after (?i), in one schema`, classesMax)
	}
	if c.squares += int64(len(text)) * int64(len(text)); c.squares > patternBytesMax*patternBytesMax {
		return fmt.Errorf("a pattern of more than %d bytes, or too many long ones in one schema: use shorter patterns, or enum", patternBytesMax)
	}
	return nil
}

// compile rejects patterns that are invalid in every engine. JSON Schema uses ECMAScript syntax,
// which has features that Go lacks, such as (?!…) and \u00e9. Those are accepted unchecked.
func (c *patternCheck) compile(text string) (compiled.Regexp, error) {
	if c.read[text] {
		return pattern(text), nil
	}
	if err := c.count(text); err != nil {
		return nil, err
	}
	var fault *syntax.Error
	if _, err := regexcost.Parse(text); errors.Is(err, regexcost.ErrFolded) || errors.Is(err, regexcost.ErrClasses) {
		return nil, err
	} else if errors.As(err, &fault) {
		switch fault.Code {
		case syntax.ErrInvalidPerlOp, syntax.ErrInvalidEscape, syntax.ErrInvalidRepeatSize, syntax.ErrInvalidCharRange, syntax.ErrInvalidNamedCapture:
		default:
			return nil, err
		}
	}
	c.read[text] = true
	return pattern(text), nil
}

// matcher is a compiled pattern.
type matcher struct {
	expression   *regexp.Regexp // nil if Go does not support the pattern
	instructions int
}

// matches reports whether a name matches a pattern. known is false if the pattern cannot be
// evaluated.
func (c *comparison) matches(p compiled.Regexp, name string) (match, known bool) {
	m, ok := c.matchers[p.String()]
	if !ok {
		if n, err := weigh(p.String()); err == nil {
			m.instructions = n
			if c.spend(50 * m.instructions) {
				m.expression, _ = regexcost.Compile(p.String())
			}
		}
		c.matchers[p.String()] = m
	}
	if !c.spend(1+len(name)*m.instructions/20) || m.expression == nil {
		return false, false
	}
	return m.expression.MatchString(name), true
}

// weigh estimates the size of a compiled pattern, in instructions.
func weigh(text string) (int, error) {
	const runesPerInstruction = 16
	tree, err := regexcost.Parse(text)
	if err != nil {
		return 0, err
	}
	return regexcost.Steps(tree) + regexcost.Runes(tree)/runesPerInstruction, nil
}
