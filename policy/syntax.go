package policy

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/overloads"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/parser"

	"tidewater/internal/topicconfig"
)

// Nothing interrupts the compilation of a rule, or one of its steps. So a rule may use only the
// macros, nodes and functions that this file lists. Before you add one, read what cel-go does with
// a text of 8 MiB, and with a list that refers to another list many times, also in its errors.

const (
	// nestingMax limits the depth of an expression.
	nestingMax = 32
	// loopsMax limits the nesting of macros such as all and map.
	loopsMax = 2
	// conditionalsMax limits the nesting between ? and its colon. Each level can double the time that
	// cel-go needs to find the id of the outermost one.
	conditionalsMax = 8
	// builtItemsMax limits a list or map that a macro builds for each item. Constants are free.
	builtItemsMax = 64
)

var (
	// linearFunctions read each argument at most once, and do not descend into lists or maps.
	linearFunctions = []string{
		operators.Conditional, operators.LogicalAnd, operators.LogicalOr, operators.LogicalNot, operators.NotStrictlyFalse,
		operators.Add, operators.Subtract, operators.Multiply, operators.Divide, operators.Modulo, operators.Negate,
		operators.Less, operators.LessEquals, operators.Greater, operators.GreaterEquals, operators.Index,
		overloads.Size, overloads.StartsWith, overloads.EndsWith,
		overloads.TypeConvertType, overloads.TypeConvertDyn, overloads.TypeConvertString, overloads.TypeConvertBytes,
	}
	// replacedFunctions have bounded implementations in bounds.go.
	replacedFunctions = []string{operators.Equals, operators.NotEquals, operators.In, overloads.Contains, overloads.Matches}
	// parsingFunctions parse a value or a time zone, and quote it in their errors.
	parsingFunctions = []string{
		overloads.TypeConvertBool, overloads.TypeConvertInt, overloads.TypeConvertUint, overloads.TypeConvertDouble,
		overloads.TypeConvertDuration, overloads.TypeConvertTimestamp,
		overloads.TimeGetFullYear, overloads.TimeGetMonth, overloads.TimeGetDayOfYear, overloads.TimeGetDayOfMonth, overloads.TimeGetDate,
		overloads.TimeGetDayOfWeek, overloads.TimeGetHours, overloads.TimeGetMinutes, overloads.TimeGetSeconds, overloads.TimeGetMilliseconds,
	}
	allowedFunctions = slices.Concat(linearFunctions, replacedFunctions, parsingFunctions)
)

// parseRule returns an expression that is safe to pass to the type checker.
func parseRule(expression string) (*cel.Ast, error) {
	// The environment's own parser predicts with a global cache that has no limit. The Pratt parser
	// keeps nothing, and reads the text once.
	p, err := parser.NewParser(
		parser.EnablePrattParser(true), parser.ExpressionSizeCodePointLimit(topicconfig.RuleBytesMax), parser.MaxRecursionDepth(nestingMax),
		parser.Macros(parser.HasMacro, parser.AllMacro, parser.ExistsMacro, parser.ExistsOneMacro, parser.ExistsOneMacroNew,
			parser.MapMacro, parser.MapFilterMacro, parser.FilterMacro))
	if err != nil {
		return nil, err
	}
	source := common.NewTextSource(expression)
	tree, faults := p.Parse(source)
	if len(faults.GetErrors()) > 0 {
		return nil, firstIssue(source, cel.NewIssues(faults))
	}
	if err := checkShape(ast.NavigateAST(tree), 0, 0); err != nil {
		return nil, err
	}
	addGuards(tree)
	// cel.Ast has no constructor for a tree, so this fills an empty one.
	parsed := cel.ParsedExprToAstWithSource(nil, source)
	*parsed.NativeRep() = *tree
	return parsed, nil
}

// checkShape refuses a parsed expression whose work has no bound. loops and conditionals count
// those around it.
func checkShape(e ast.NavigableExpr, loops, conditionals int) error {
	if e.Kind() == ast.ComprehensionKind {
		loops++
	}
	switch {
	case loops > loopsMax:
		return fmt.Errorf("has more than %d levels of macros such as all and map", loopsMax)
	case conditionals > conditionalsMax:
		return fmt.Errorf("has more than %d levels of conditions between ? and its colon; put further ones after the colon", conditionalsMax)
	}
	if err := checkNode(e, loops > 0); err != nil {
		return err
	}
	for i, child := range e.Children() {
		inner := conditionals
		if i == 1 && functionName(e) == operators.Conditional {
			inner++
		}
		if err := checkShape(child, loops, inner); err != nil {
			return err
		}
	}
	return nil
}

// checkNode refuses a node unless its kind and its function are allowed.
func checkNode(e ast.NavigableExpr, inLoop bool) error {
	items := 0
	switch e.Kind() {
	case ast.LiteralKind, ast.IdentKind, ast.SelectKind, ast.ComprehensionKind:
	case ast.ListKind:
		items = e.AsList().Size()
	case ast.MapKind:
		items = e.AsMap().Size()
		for _, entry := range e.AsMap().Entries() {
			// cel-go panics on a key of bytes, and builds a constant map while it compiles.
			if key := entry.AsMapEntry().Key(); key.Kind() != ast.LiteralKind || key.AsLiteral().Type() == types.BytesType {
				return errors.New("the keys of a map must be constants: strings, numbers or booleans")
			}
		}
	case ast.CallKind:
		switch name, args := functionName(e), e.AsCall().Args(); {
		case !slices.Contains(allowedFunctions, name):
			return fmt.Errorf("rules have no function %s with these arguments; use the standard functions and macros of CEL", name)
		case name == overloads.Matches && len(args) > 0 && args[len(args)-1].Kind() != ast.LiteralKind:
			return errors.New("the pattern of matches must be a string in quotes")
		}
	default:
		// A message copies its fields in one step, and a shared list once for each reference.
		return errors.New(`a rule cannot build a message; use a list, a map, timestamp("...") or duration("...")`)
	}
	if inLoop && items > builtItemsMax && !ast.ConstantValueMatcher()(e) {
		return fmt.Errorf("a list or map in a macro has more than %d items; put its constants into one of their own", builtItemsMax)
	}
	return nil
}

// functionName returns the function that a node calls, or "". CEL ignores a leading dot.
func functionName(e ast.Expr) string {
	if e.Kind() != ast.CallKind {
		return ""
	}
	return strings.TrimPrefix(e.AsCall().FunctionName(), ".")
}

// addGuards wraps the range of each macro in dyn, and the arguments of parsingFunctions in
// shortTextFunction.
func addGuards(tree *ast.AST) {
	factory, id := ast.NewExprFactory(), ast.MaxID(tree)
	wrap := func(function string, e ast.Expr) ast.Expr {
		id++
		return factory.NewCall(id, function, e)
	}
	ast.PostOrderVisit(tree.Expr(), ast.NewExprVisitor(func(e ast.Expr) {
		switch {
		case e.Kind() == ast.ComprehensionKind:
			// Only the variable of a macro can use an inferred type twice, and each use can double that
			// type. If all variables are dyn, no type is larger than its expression.
			c := e.AsComprehension()
			e.SetKindCase(factory.NewComprehension(e.ID(), wrap(overloads.TypeConvertDyn, c.IterRange()),
				c.IterVar(), c.AccuVar(), c.AccuInit(), c.LoopCondition(), c.LoopStep(), c.Result()))
		case slices.Contains(parsingFunctions, functionName(e)):
			args := e.AsCall().Args() // the node's own slice
			for i, arg := range args {
				if arg.Kind() != ast.LiteralKind {
					args[i] = wrap(shortTextFunction, arg)
				}
			}
		}
	}))
}
