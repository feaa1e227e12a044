package regexcost

import (
	"errors"
	"regexp"
	"regexp/syntax"
)

// ErrGroups means that the groups of an expression cannot be told from its classes.
var ErrGroups = errors.New(`the expression has a range that ends with a bracket: write \[ there`)

// token finds the starts of groups, and all that can hide a parenthesis.
var token = regexp.MustCompile(`(?s)\\Q.*?(?:\\E|$)` + // a quoted text
	`|\\.` + // an escape
	`|\[\^?\]?(?:\[:\^?[a-z]+:\]|\\.|[^\]])*\]` + // a class
	`|\(\?P?<\w+>|\(\??`) // a named group, flags, or a plain group

// LimitGroups returns an expression with the same matches, in which only the first n groups
// capture. The text must have passed Check.
//
// Go's matcher keeps the positions of all groups for each instruction, even if no caller reads
// them. So an expression of 14 kB can take gigabytes. All expressions share these buffers, so each
// one that comes from a user needs this limit.
func LimitGroups(text string, n int) (string, error) {
	found := 0
	limited := token.ReplaceAllStringFunc(text, func(t string) string {
		if t[0] != '(' || t == "(?" {
			return t
		}
		if found++; found <= n {
			return t
		}
		return "(?:"
	})
	// The tokens can differ from Go's after a class such as [+-[:alpha:]. So the parser must confirm
	// that the replacement has removed one group each time, and has left no further ones.
	before, err := countGroups(text)
	after := before
	if err == nil && found > n {
		after, err = countGroups(limited)
	}
	if err == nil && (after > n || before-after != max(found-n, 0)) {
		err = ErrGroups
	}
	return limited, err
}

func countGroups(text string) (int, error) {
	tree, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return 0, err
	}
	return tree.MaxCap(), nil
}
