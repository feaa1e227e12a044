package columns

import "github.com/valyala/fastjson"

// A schema can use one definition many times, so its size does not limit the work to compile it.
// A step is about the work for one byte of a name.
const (
	// compileStepsMax limits one compilation. An ordinary column takes a few hundred steps.
	compileStepsMax = 16 << 20
	// schemaSteps is the cost of each use of a schema, and itemSteps that of a keyword or an item.
	schemaSteps, itemSteps = 150, 4
)

// stepBudget is the number of steps that a compilation has left. Below zero, it is exceeded.
type stepBudget int

// spend subtracts steps, and reports whether the budget had them.
func (b *stepBudget) spend(steps int) bool {
	*b -= stepBudget(steps)
	return *b >= 0
}

// EndsWithin reports whether Compile accepts or refuses a text within so many steps. It takes no
// more steps itself. Each text ends within 16 Mi steps.
func EndsWithin(text string, steps int) bool {
	if steps >= compileStepsMax {
		return true
	}
	if len(text) > steps {
		return false
	}
	c := compiler{budget: stepBudget(steps)}
	_, _ = c.compile(text) // a refusal is an end, too
	return c.budget >= 0
}

// stepsOfPart returns the cost of one use of a JSON Schema, without the schemas inside it. It must
// name each keyword whose value the compiler copies, hashes or iterates over. gather counts the
// items of allOf.
func stepsOfPart(part *fastjson.Object) int {
	steps := schemaSteps + itemSteps*part.Len() // each lookup of a keyword scans all keywords
	part.Visit(func(keyword []byte, v *fastjson.Value) {
		switch string(keyword) {
		case "$ref", "type", "format", "title", "required", "properties", "oneOf", "anyOf", "connect.parameters":
			steps += stepsOfItem(v)
			for _, item := range v.GetArray() {
				steps += stepsOfItem(item)
			}
			if members := v.GetObject(); members != nil {
				members.Visit(func(name []byte, member *fastjson.Value) { steps += len(name) + stepsOfItem(member) })
			}
		}
	})
	return steps
}

// stepsOfItem returns the cost of reading a string, or of one lookup in an object.
func stepsOfItem(v *fastjson.Value) int {
	if members := v.GetObject(); members != nil {
		return itemSteps + members.Len()
	}
	return itemSteps + len(v.GetStringBytes())
}
