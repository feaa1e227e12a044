package guest

// This file refuses the regular expressions that the engine gets wrong. Without the flag u, an
// emoji is two surrogates, and the engine's optimizer takes all surrogates for the same character.
// So /😀|🤔/g can miss both.

import (
	"reflect"
	"regexp"
	"strings"

	"github.com/dop251/goja/ast"
)

const flagAdvice = `a pattern with emoji or surrogates needs the flag u; write it like /😀/u or /[\u{1F600}-\u{1F64F}]/u`

var surrogates = regexp.MustCompile(`[\x{10000}-\x{10FFFF}]|\\u[dD][89a-fA-F]`)

func lacksFlag(pattern, flags string) bool {
	return !strings.ContainsAny(flags, "uv") && surrogates.MatchString(pattern)
}

// checkPattern throws for such a pattern that a running script builds.
func (s *script) checkPattern(pattern, flags string) {
	if lacksFlag(pattern, flags) {
		s.throw("SyntaxError", "%s", flagAdvice)
	}
}

// checkLiterals returns an error if a script has such a pattern as a literal.
func checkLiterals(tree *ast.Program) error {
	if !surrogates.MatchString(tree.File.Source()) {
		return nil
	}
	nodes := map[any]bool{}
	collectNodes(reflect.ValueOf(tree.Body), nodes)
	for node := range nodes {
		if literal, ok := node.(*ast.RegExpLiteral); ok && lacksFlag(literal.Pattern, literal.Flags) {
			return faultf("in line %d, %s", tree.File.Position(int(literal.Idx)).Line, flagAdvice)
		}
	}
	return nil
}

// collectNodes adds all pointers of a syntax tree to a set. The engine has no function for that.
func collectNodes(v reflect.Value, nodes map[any]bool) {
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() && v.CanInterface() && !nodes[v.Interface()] {
			nodes[v.Interface()] = true
			collectNodes(v.Elem(), nodes)
		}
	case reflect.Interface:
		collectNodes(v.Elem(), nodes)
	case reflect.Slice:
		for i := range v.Len() {
			collectNodes(v.Index(i), nodes)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			collectNodes(v.Field(i), nodes)
		}
	}
}
