package policy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/interpreter"
)

var environment = sync.OnceValues(func() (*cel.Env, error) {
	same := cel.TypeParamType("T")
	return cel.NewEnv(
		cel.Variable("value", cel.DynType), cel.Variable("key", cel.DynType), cel.Variable("headers", cel.MapType(cel.StringType, cel.DynType)),
		cel.CrossTypeNumericComparisons(true),
		cel.Function(shortTextFunction, cel.Overload("short_text", []*cel.Type{same}, same, cel.UnaryBinding(shortText))),
	)
})

// rule is a rule of a policy. Its program is in the Checker's cache.
type rule struct {
	check
	text string
}

// program is a compiled expression.
type program struct {
	cel.Program
	readsValue, loops bool
	// selected has the names that follow a dot.
	selected []string
	bytes    int // estimates its memory
}

// A program takes about programBytes, and bytesPerCharacter of its text, without its patterns.
const programBytes, bytesPerCharacter = 8 << 10, 100

func compileRule(expression string) (*program, error) {
	env, err := environment()
	if err != nil {
		return nil, err
	}
	parsed, err := parseRule(expression)
	if err != nil {
		return nil, err
	}
	checked, issues := env.Check(parsed)
	if issues.Err() != nil {
		return nil, firstIssue(parsed.Source(), issues)
	}
	if t := checked.OutputType(); !t.IsExactType(cel.BoolType) && !t.IsExactType(cel.DynType) {
		return nil, fmt.Errorf("the expression has the type %s, and must be true or false", t)
	}
	root := ast.NavigateAST(checked.NativeRep())
	r := &program{
		loops: len(ast.MatchDescendants(root, ast.KindMatcher(ast.ComprehensionKind))) > 0,
		readsValue: slices.ContainsFunc(ast.MatchDescendants(root, ast.KindMatcher(ast.IdentKind)),
			func(e ast.NavigableExpr) bool { return e.AsIdent() == "value" || e.AsIdent() == ".value" }),
	}
	for _, e := range ast.MatchDescendants(root, ast.KindMatcher(ast.SelectKind)) {
		if name := e.AsSelect().FieldName(); !slices.Contains(r.selected, name) {
			r.selected = append(r.selected, name)
		}
	}
	var used patternCompiler
	r.Program, err = env.Program(checked, append(bounds(&used), cel.EvalOptions(cel.OptOptimize))...)
	r.bytes = programBytes + bytesPerCharacter*len(expression) + used.bytes*3/2
	return r, err
}

func firstIssue(source cel.Source, issues *cel.Issues) error {
	first := issues.Errors()[0]
	var at rune
	line, _ := source.Snippet(first.Location.Line())
	if characters, column := []rune(line), first.Location.Column(); column >= 0 && column < len(characters) {
		at = characters[column]
	}
	return fmt.Errorf("column %d: %s", first.Location.Column()+1, first.Message+advice(first.Message, at))
}

// advice returns what to do about the most common mistakes in an expression, or "". at is the
// character that the message points to.
func advice(message string, at rune) string {
	switch {
	case strings.HasPrefix(message, "undeclared reference"):
		return "; the variables are value, key and headers, and a field is value.NAME"
	case strings.HasPrefix(message, "Syntax error") && at == '=':
		return "; compare with =="
	}
	return ""
}

// evaluate returns nil if the rule is true for a record.
func (r *program) evaluate(ctx context.Context, v *celVariables) error {
	var result ref.Val
	var err error
	v.decoder.steps, v.decoder.selected, v.decoder.otherCase = 0, r.selected, false
	if r.loops { // a context costs as much as a short rule
		result, _, err = r.ContextEval(ctx, v)
	} else {
		result, _, err = r.Eval(v)
	}
	switch {
	case v.decoder.otherCase:
		return violationError("reads a field, and the value has a name that differs only in case")
	case err == nil && result == types.True:
		return nil
	case err == nil && result == types.False:
		return violationError("is false")
	case errors.As(err, new(interpreter.EvalCancelledError)):
		return violationError("takes too much work")
	case err != nil:
		// CEL's error can quote the record. A name is safe to show only if the expression has it.
		if name, ok := strings.CutPrefix(err.Error(), missingKey); ok && slices.Contains(r.selected, name) {
			return violationError("cannot be evaluated: the field " + name + " is missing")
		}
	}
	return violationError("cannot be evaluated: a field is missing, or has another type")
}
