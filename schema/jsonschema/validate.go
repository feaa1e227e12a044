package jsonschema

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"runtime"
	"sync"
	"sync/atomic"

	compiled "github.com/santhosh-tekuri/jsonschema/v6"

	"tidewater/internal/limit/fair"
	"tidewater/internal/regexcost"
	"tidewater/schema/language"
)

// The errors of Validate. The library's own errors quote the value, so they are not passed on.
var (
	ErrMisfit  = errors.New("does not fit its JSON schema")
	ErrWork    = errors.New("takes too much work to check against its JSON schema")
	ErrPattern = errors.New("has a JSON schema with a pattern that RE2 does not support")
)

const (
	// stepsMax limits the work for one value. A step applies one part of the schema to one part of the
	// value. With anyOf and $ref, their number can grow exponentially with a short schema.
	stepsMax = 300_000
	// A small value gets stepsLeast, and stepsPerByte for each of its bytes.
	stepsLeast, stepsPerByte = 2 * partsMax, 20
	// matchesPerStep is how many pairs of a byte and an instruction of a pattern count as a step.
	matchesPerStep = 500
	// instructionsMax limits the compiled patterns of a schema together.
	instructionsMax = 100_000
	// framesMax limits the stack, which is measured once in stepsPerMeasure steps. A level of the value
	// usually needs ten frames, but a chain of $ref needs three for each link. A full stack would end
	// the process.
	framesMax, stepsPerMeasure = 5_000, 256
	// membersPerStep is how many fields or items count as a step, where the library lists them.
	membersPerStep = 2
	// copiesBytesMax limits the copies of a schema in concurrent calls, apart from the first. Those of
	// up to smallCopyBytes are not counted, so that calls with usual schemas share no lock.
	copiesBytesMax, smallCopyBytes = 8 << 20, 128 << 10
)

// Validator checks values against a schema, with bounded work. It is safe for concurrent use.
type Validator struct {
	// Title is the schema's title.
	Title string
	// MemoryBytes estimates the memory of an idle Validator, without the strings in its texts.
	MemoryBytes int

	text       string
	references []language.Source
	// One copy stays. The garbage collector frees the spare ones when concurrent calls end.
	idle  atomic.Pointer[validation]
	spare sync.Pool
	inUse *fair.Capped // has a turn for each copy in use; nil for a small schema
}

// validation is a compiled schema with a counter of steps. The library passes its callbacks no
// state of the call, so each concurrent call needs a copy of the schema.
type validation struct {
	// opposite is "not" of the schema. Below that keyword the library stops at the first fault, and
	// collects no errors. These could take gigabytes.
	opposite *compiled.Schema
	// lists is set if the schema has unevaluatedProperties or unevaluatedItems. The library then lists
	// the members of a value in each step.
	lists        bool
	applied      int
	ctx          context.Context // of the current call; nil while the schema is compiled
	stepsLeft    int
	instructions int
	size         compileCost
	patterns     map[string]int // how often the compiler has read each
	check        patternCheck
}

// validationAbort is the panic that ends a validation.
type validationAbort struct{ err error }

// NewValidator reads a text like Parse.
func NewValidator(text string, references []language.Source) (*Validator, error) {
	v := &Validator{text: text, references: references}
	first, err := v.take()
	if err != nil {
		return nil, err
	}
	v.Title, v.MemoryBytes = first.opposite.Not.Ref.Title, first.memoryBytes()
	if v.MemoryBytes > smallCopyBytes {
		copies := int64(1 + copiesBytesMax/v.MemoryBytes)
		v.inUse = fair.NewTurns(copies+1, copies) // anybody can name a schema, so one is left for other users
	}
	v.idle.Store(first)
	return v, nil
}

// memoryBytes estimates the memory of one copy after all its patterns have been used.
func (v *validation) memoryBytes() int {
	const partBytes, instructionBytes, parsedBytesMax = 1024, 100, 4096
	n := 0
	for text, uses := range v.patterns {
		if len(text) > parsedBytesMax || n >= instructionsMax {
			n = instructionsMax // parsing a long pattern takes much memory itself
		} else if size, err := weigh(text); err == nil {
			n += uses * size
		}
	}
	// About half of the weight stands for errors and pointers that only the compiler holds.
	return partBytes*v.size.parts + v.size.pathBytes + v.size.weight/2 + instructionBytes*min(n, instructionsMax)
}

func (v *Validator) take() (one *validation, err error) {
	if one = v.idle.Swap(nil); one == nil {
		one, _ = v.spare.Get().(*validation)
	}
	if one != nil {
		return one, nil
	}
	one = &validation{patterns: map[string]int{}}
	compiler := compiled.NewCompiler()
	compiler.UseRegexpEngine(one.readPattern)
	// A vocabulary gets to see the parts that only a $dynamicRef leads to.
	var parts []*compiled.Schema
	compiler.AssertVocabs()
	compiler.RegisterVocabulary(&compiled.Vocabulary{URL: rootURL + "steps",
		Compile: func(c *compiled.CompilerContext, _ map[string]any) (compiled.SchemaExt, error) {
			parts = append(parts, c.Enqueue(nil))
			return nil, nil
		}})
	if _, _, err = compile(compiler, v.text, v.references, &one.size); err != nil {
		return nil, err
	}
	const oppositeURL = "opposite:///"
	if err = compiler.AddResource(oppositeURL, map[string]any{"not": map[string]any{"$ref": rootURL}}); err != nil {
		return nil, err
	}
	if one.opposite, err = compiler.Compile(oppositeURL); err != nil {
		return nil, err
	}
	seen := map[*compiled.Schema]bool{}
	eachPart(reflect.ValueOf(parts), seen, one.count)
	// Some parts are in no text: those of opposite, and of the built-in meta-schemas that a $ref names.
	builtIn := max(len(seen)-one.size.parts, 0)
	one.size.parts, one.size.weight = one.size.parts+builtIn, one.size.weight+4*valueWeight*builtIn
	return one, nil
}

// readPattern is the compiler's engine for regular expressions.
func (v *validation) readPattern(text string) (compiled.Regexp, error) {
	// During a call, the text is a value with the format regex, which must not stay in memory.
	if v.ctx == nil {
		// A schema that was produced to the registry's topic has not passed Parse.
		if v.patterns[text] == 0 {
			if err := v.check.count(text); err != nil {
				return nil, err
			}
		}
		v.patterns[text]++
	}
	return &countedPattern{text: text, of: v}, nil
}

// eachPart calls visit once for each schema that the exported fields of a value lead to.
func eachPart(v reflect.Value, seen map[*compiled.Schema]bool, visit func(*compiled.Schema)) {
	if !v.IsValid() || !v.CanInterface() {
		return
	}
	switch part := v.Interface().(type) {
	case *compiled.Schema:
		if part != nil && !seen[part] {
			seen[part] = true
			visit(part)
			for _, field := range reflect.ValueOf(*part).Fields() {
				eachPart(field, seen, visit)
			}
		}
	case *compiled.DynamicRef:
		if part != nil {
			eachPart(reflect.ValueOf(part.Ref), seen, visit)
		}
	case []*compiled.Schema, map[string]*compiled.Schema, map[compiled.Regexp]*compiled.Schema, map[string]any:
		for _, member := range reflect.ValueOf(part).Seq2() {
			eachPart(member, seen, visit)
		}
	}
}

// Validate returns nil if a JSON text fits the schema. The caller has limited its size and depth.
// The error is one of those above, or that of ctx.
func (v *Validator) Validate(ctx context.Context, value []byte) (err error) {
	if v.inUse != nil {
		turn := v.inUse.Reserve(ctx, fair.ClientOf(ctx), 1)
		if turn == nil {
			return ctx.Err()
		}
		defer turn.Release()
	}
	doc, err := compiled.UnmarshalJSON(bytes.NewReader(value))
	if err != nil {
		return ErrMisfit
	}
	if !numbersInRange(doc) {
		return ErrWork
	}
	one, err := v.take()
	if err != nil {
		return ErrMisfit // not reached: NewValidator has compiled the same text
	}
	defer func() {
		if p := recover(); p != nil {
			stopped, ours := p.(validationAbort)
			if !ours {
				panic(p)
			}
			err = stopped.err
		}
		one.ctx = nil
		if !v.idle.CompareAndSwap(nil, one) {
			v.spare.Put(one)
		}
	}()
	one.ctx, one.applied, one.stepsLeft = ctx, 0, min(stepsLeast+stepsPerByte*len(value), stepsMax)
	if one.opposite.Validate(doc) == nil {
		return ErrMisfit
	}
	return nil
}

// numbersInRange reports whether exact arithmetic on all numbers of a value is cheap.
func numbersInRange(value any) bool {
	switch value := value.(type) {
	case json.Number:
		return checkNumber(string(value)) == nil
	case []any:
		for _, v := range value {
			if !numbersInRange(v) {
				return false
			}
		}
	case map[string]any:
		for _, v := range value {
			if !numbersInRange(v) {
				return false
			}
		}
	}
	return true
}

// step counts that a part of the schema is applied to a part of the value.
func (v *validation) step(value any) {
	members := 0
	if v.lists {
		object, _ := value.(map[string]any)
		array, _ := value.([]any)
		members = len(object) + len(array)
	}
	v.spend(1 + members/membersPerStep)
	if v.applied++; v.applied%stepsPerMeasure == 0 && runtime.Callers(framesMax, make([]uintptr, 1)) > 0 {
		panic(validationAbort{ErrWork})
	}
}

func (v *validation) spend(steps int) {
	if v.ctx == nil {
		return
	}
	if v.stepsLeft -= steps; v.stepsLeft < 0 {
		panic(validationAbort{ErrWork})
	}
	if err := v.ctx.Err(); err != nil {
		panic(validationAbort{err})
	}
}

// countedPattern is a pattern that is compiled at its first use, and whose matches count as steps.
type countedPattern struct {
	text string
	of   *validation
	matcher
}

func (p *countedPattern) String() string { return p.text }

// MatchString implements compiled.Regexp.
func (p *countedPattern) MatchString(s string) bool {
	if p.expression == nil {
		size, err := weigh(p.text)
		if err != nil {
			panic(validationAbort{ErrPattern})
		}
		if p.instructions = size; p.of.instructions+p.instructions > instructionsMax {
			panic(validationAbort{ErrWork})
		}
		if p.expression, err = regexcost.Compile(p.text); err != nil {
			panic(validationAbort{ErrPattern})
		}
		p.of.instructions += p.instructions
	}
	p.of.spend(1 + len(s)*p.instructions/matchesPerStep)
	return p.expression.MatchString(s)
}
