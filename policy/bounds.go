package policy

import (
	"errors"
	"regexp/syntax"

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/overloads"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/common/types/traits"
	"cel.dev/cel-go/interpreter"

	"tidewater/internal/regexcost"
)

// CEL's cost alone does not bound a rule. It is counted after each call, and it takes most calls on
// values of unknown type for cheap. syntax.go limits what a rule can call, and this file adds:
//
//	shortText    before a text is parsed, because each || can hold an error that quotes it
//	textCost     the bytes of the texts that calls build
//	contains     the work before each search
//	comparisons  before ==, != and in, because a short list can refer to a large one many times
//	patterns     the memory of compiled patterns, and the work before each match

const (
	// costMax limits one rule for one record, in CEL's units. A comparison for each item of a list
	// costs about six.
	costMax = 100_000
	// parsedBytesMax limits a text that is read as a number, a time or a time zone.
	parsedBytesMax = 1 << 10
	// searchStepsMax limits the product of the bytes of both texts of contains. CEL charges a unit for
	// 100 pairs of characters of up to four bytes, so a larger search would exceed costMax afterwards.
	searchStepsMax = 100 * 4 * 4 * costMax
	// builtBytesPerCost is CEL's own rate for texts whose type it knows.
	builtBytesPerCost = 10
	// weightMax limits the right side of one comparison, in items. Texts count for an item more with
	// each bytesPerItem.
	weightMax, bytesPerItem = 4 * nodesMax, 256
	// patternBytesMax limits the compiled patterns of a rule together. An instruction has
	// instructionBytes, and an end of a range of characters has runeBytes.
	patternBytesMax, instructionBytes, runeBytes = 100 << 10, 40, 4
	// matchStepsMax limits the bytes of a text times the instructions of its pattern.
	matchStepsMax = 10_000_000
)

// stopRule ends a rule as CEL does at its limit.
func stopRule() { panic(interpreter.EvalCancelledError{Cause: interpreter.CostLimitExceeded}) }

// shortTextFunction is the name of shortText in CEL. The text of a rule cannot have such a name.
const shortTextFunction = "@short_text"

// shortText returns its argument, or an error for a text that is too long to parse.
func shortText(v ref.Val) ref.Val {
	if textBytes(v) > parsedBytesMax {
		return types.NewErr("the text is too long to parse")
	}
	return v
}

// contains searches a text. In the worst case, Go compares the whole part at each position.
func contains(args ...ref.Val) ref.Val {
	if int64(textBytes(args[0]))*int64(textBytes(args[1])) > searchStepsMax {
		stopRule()
	}
	return types.StringContains(args[0], args[1])
}

// bounds returns the options for the program of one rule.
func bounds(p *patternCompiler) []cel.ProgramOption {
	return []cel.ProgramOption{
		cel.CostLimit(costMax), cel.CostTracking(textCost{}), cel.InterruptCheckFrequency(1), cel.CustomDecoratorV2(comparisons),
		cel.OptimizeRegex(
			&interpreter.RegexOptimization{OverloadID: overloads.Matches, RegexIndex: 1, Factory: p.compile},
			&interpreter.RegexOptimization{OverloadID: overloads.MatchesString, RegexIndex: 1, Factory: p.compile}),
	}
}

// textCost charges for the texts that calls return.
type textCost struct{}

// CallCost implements cost.ActualCostEstimator. nil leaves the cost to CEL.
func (textCost) CallCost(function, _ string, _ []ref.Val, result ref.Val) *uint64 {
	if function == shortTextFunction {
		return new(uint64)
	}
	if n := textBytes(result); n > 0 {
		return new(uint64(1 + n/builtBytesPerCost))
	}
	return nil
}

func textBytes(v ref.Val) int {
	switch v := v.(type) {
	case types.String:
		return len(v)
	case types.Bytes:
		return len(v)
	}
	return 0
}

// comparisons replaces the calls of ==, != and in by calls that weigh their right side first. No
// comparison reads more than that side has. It also replaces contains.
func comparisons(step interpreter.InterpretableV2) (interpreter.InterpretableV2, error) {
	call, ok := step.(interpreter.InterpretableCall)
	if !ok {
		return step, nil
	}
	var compare func(left, right ref.Val) ref.Val
	switch call.Function() {
	case operators.Equals:
		compare = equal
	case operators.NotEquals:
		compare = notEqual
	case operators.In:
		compare = isIn
	case overloads.Contains:
		return interpreter.NewCall(call.ID(), call.Function(), call.OverloadID(), call.Args(), contains), nil
	default:
		return step, nil
	}
	_, constant := call.Args()[1].(interpreter.InterpretableConst)
	looksUp, overload := call.Function() == operators.In, call.OverloadID()
	if looksUp && constant {
		overload = "" // cel-go would replace the call by a lookup in a set, which finds no enum
	}
	return interruptibleCall{interpreter.NewCall(call.ID(), call.Function(), overload, call.Args(), func(args ...ref.Val) ref.Val {
		if _, isMap := recordAsMap(args[1]).(traits.Mapper); !constant && !(looksUp && isMap) && weigh(args[1], weightMax) < 0 {
			stopRule()
		}
		return compare(args[0], args[1])
	})}, nil
}

// interruptibleCall ends a rule whose context has ended. cel-go checks that only after each item of
// a macro, and one item can have a hundred large comparisons.
type interruptibleCall struct{ interpreter.InterpretableCall }

// Exec implements interpreter.InterpretableV2.
func (c interruptibleCall) Exec(frame *interpreter.ExecutionFrame) ref.Val {
	if frame.CheckInterrupt() {
		stopRule()
	}
	return c.InterpretableCall.Exec(frame)
}

// Eval implements interpreter.Interpretable.
func (c interruptibleCall) Eval(variables interpreter.Activation) ref.Val {
	return interpreter.EvalActivation(variables, c.Exec)
}

// weigh returns left minus the weight of a value. It stops once that is negative.
func weigh(v ref.Val, left int) int {
	switch v := recordAsMap(v).(type) {
	case *celMessage:
		if v.at != noNode {
			return left - v.d.weight(v.at)
		}
	case *celList:
		return left - v.d.weight(v.at)
	case *celObject:
		return left - v.d.weight(v.at)
	case traits.Iterable:
		fields, isMap := v.(traits.Mapper)
		for i := v.Iterator(); left >= 0 && i.HasNext() == types.True; {
			item := i.Next()
			if left = weigh(item, left); isMap {
				left = weigh(fields.Get(item), left)
			}
		}
	}
	return left - 1 - textBytes(v)/bytesPerItem
}

// weight returns the weight of a node with its parts.
func (d *decoder) weight(at int32) (n int) {
	for i := at; i < d.nodes[at].end; i++ {
		n += 1 + (len(d.nodes[i].name)+len(d.nodes[i].text))/bytesPerItem
	}
	return n
}

// patternCompiler compiles the patterns of one rule.
type patternCompiler struct{ bytes int }

var errPatterns = errors.New(`its patterns are too large: use fewer classes such as \pL, or lower counts in {}`)

// compile returns a call of matches with a constant pattern.
func (p *patternCompiler) compile(call interpreter.InterpretableCall, text string) (interpreter.InterpretableCall, error) {
	// The time to parse a pattern counts like memory, so that it has a limit for the whole rule.
	if p.bytes += regexcost.Folded(text) / 4; p.bytes > patternBytesMax {
		return nil, errPatterns
	}
	tree, err := regexcost.Parse(text)
	if err != nil {
		return nil, err
	}
	// The program is the exact measure, but it is built with all repetitions written out.
	if regexcost.Steps(tree)*instructionBytes > 4*patternBytesMax {
		return nil, errPatterns
	}
	program, err := syntax.Compile(tree.Simplify())
	if err != nil {
		return nil, err
	}
	instructions := len(program.Inst)
	if p.bytes += instructions*instructionBytes + regexcost.Runes(tree)*runeBytes; p.bytes > patternBytesMax {
		return nil, errPatterns
	}
	pattern, err := regexcost.Compile(text)
	if err != nil {
		return nil, err
	}
	return interpreter.NewCall(call.ID(), call.Function(), call.OverloadID(), call.Args(), func(args ...ref.Val) ref.Val {
		in, ok := args[0].(types.String)
		if !ok {
			return types.NoSuchOverloadErr()
		}
		if len(in)*instructions > matchStepsMax {
			stopRule()
		}
		return types.Bool(pattern.MatchString(string(in)))
	}), nil
}
