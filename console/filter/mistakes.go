package filter

// This file recognizes common mistakes in filters. Only the child runs it.

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/dop251/goja"
	"github.com/dop251/goja/ast"
	"github.com/dop251/goja/parser"
	"github.com/dop251/goja/token"
)

const compareAdvice = "To compare, write ===, as in value.total === 60"

var errAssignment = errors.New("the filter assigns a value with =. " + compareAdvice)

// returnsAssignment reports whether the function in code returns an assignment from its top level.
func returnsAssignment(code string) bool {
	p, err := goja.Parse("filter", code, parser.WithDisableSourceMaps)
	if err != nil || len(p.Body) == 0 {
		return false
	}
	// A source with unmatched brackets can give the code any other shape.
	first, ok := p.Body[0].(*ast.ExpressionStatement)
	if !ok {
		return false
	}
	function, ok := first.Expression.(*ast.FunctionLiteral)
	if !ok {
		return false
	}
	for _, s := range function.Body.List {
		if r, ok := s.(*ast.ReturnStatement); ok && assigns(r.Argument) {
			return true
		}
	}
	return false
}

// assigns reports whether a condition, or an operand of its && and ||, is an assignment.
func assigns(condition ast.Expression) bool {
	switch e := condition.(type) {
	case *ast.AssignExpression:
		return e.Operator == token.ASSIGN
	case *ast.BinaryExpression:
		return (e.Operator == token.LOGICAL_AND || e.Operator == token.LOGICAL_OR) && (assigns(e.Left) || assigns(e.Right))
	}
	return false
}

// syntaxAdvice says how to correct a source, given the parser's complaint.
func syntaxAdvice(source, complaint string) string {
	switch {
	case strings.Contains(complaint, "Unexpected identifier") && regexp.MustCompile(`(?i)[\s)](and|or)[\s(]`).MatchString(source):
		return "Write && for AND, and || for OR"
	case strings.Contains(complaint, "left-hand side in assignment"): // such as a > 1 && b = 2
		return compareAdvice
	}
	return "Write an expression such as value.total > 60, or statements with return"
}

// withFieldAdvice adds advice to the text of an exception, if that is about an unknown name.
func withFieldAdvice(text string) string {
	rest, isReference := strings.CutPrefix(text, "ReferenceError: ")
	if name, unknown := strings.CutSuffix(rest, " is not defined"); isReference && unknown {
		return fmt.Sprintf("%s. For a field of the value, write value.%s", text, name)
	}
	return text
}
