// Package regexcost weighs a user's regular expression before Go parses it. With the flag i, the
// parser visits each character of a range, so an expression of 4 kB can take seconds.
package regexcost

import (
	"errors"
	"regexp"
	"regexp/syntax"
	"strconv"
	"strings"
	"unicode/utf8"
)

// foldedMax allows all of Unicode once, which takes about 10 ms.
const foldedMax = 1 << 17

// BytesMax limits an expression. Alternatives with a long common prefix, and classes with many
// "[:", take quadratic time.
const BytesMax = 16 << 10

// ErrLong means that an expression has more than BytesMax.
var ErrLong = errors.New("the expression has more than 16 KiB: shorten it")

// ErrFolded means that an expression would take too long to parse.
var ErrFolded = errors.New("the expression ignores case, and its ranges of characters are too wide: remove (?i), or use fewer ranges")

// classesMax limits the Unicode classes of an expression. With the flag i, each takes 0.25 ms.
const classesMax = 128

// ErrClasses means that an expression has more than classesMax.
var ErrClasses = errors.New(`the expression has more than 128 classes such as \pL: use fewer, or a repetition`)

var (
	ignoresCase = regexp.MustCompile(`\(\?[a-zA-Z-]*i`)
	// wideEnd finds the upper ends of ranges beyond ASCII.
	wideEnd = regexp.MustCompile(`-(?:\\x\{([0-9a-fA-F]+)\}|([^\x00-\x7f]))`)
)

// Folded returns about how many characters the parser visits at most. It stops counting above the
// limit of Parse.
func Folded(text string) (n int) {
	if !ignoresCase.MatchString(text) {
		return 0
	}
	for n <= foldedMax {
		at := wideEnd.FindStringSubmatchIndex(text)
		if at == nil {
			break
		}
		if at[2] >= 0 {
			end, _ := strconv.ParseUint(text[at[2]:at[3]], 16, 31) // the maximum if it is too large
			n += min(int(end), foldedMax)
		} else {
			end, _ := utf8.DecodeRuneInString(text[at[4]:])
			n += min(int(end), foldedMax)
		}
		text = text[at[1]:]
	}
	return n
}

// Check returns ErrLong, ErrFolded or ErrClasses if an expression, or a list of them, is too slow
// to parse.
func Check(text string) error {
	switch {
	case len(text) > BytesMax:
		return ErrLong
	case Folded(text) > foldedMax:
		return ErrFolded
	case strings.Count(text, `\p`)+strings.Count(text, `\P`) > classesMax:
		return ErrClasses
	}
	return nil
}

// Parse parses an expression as regexp.Compile does, or returns the error of Check.
func Parse(text string) (*syntax.Regexp, error) {
	if err := Check(text); err != nil {
		return nil, err
	}
	return syntax.Parse(text, syntax.Perl)
}

// Steps is about how many characters an expression compares, repetitions written out.
func Steps(e *syntax.Regexp) int {
	n := 1
	if e.Op == syntax.OpLiteral {
		n = len(e.Rune)
	}
	for _, part := range e.Sub {
		n += Steps(part)
	}
	if e.Op == syntax.OpRepeat {
		n *= max(e.Min, e.Max, 1)
	}
	return n
}

// Runes is how many runes the literals and classes of an expression keep in memory. Repetitions
// share them.
func Runes(e *syntax.Regexp) int {
	n := cap(e.Rune)
	for _, part := range e.Sub {
		n += Runes(part)
	}
	return n
}

// Compile compiles a text that Parse has accepted, so that Steps and Runes bound its memory. The
// result reports no positions of groups.
func Compile(text string) (*regexp.Regexp, error) {
	text, err := LimitGroups(text, 0)
	if err != nil {
		return nil, err
	}
	// For a pattern that begins with ^, Go builds a second program, with a copy of the classes in each
	// instruction. The empty group prevents that.
	return regexp.Compile("()" + text)
}
