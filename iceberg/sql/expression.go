package sql

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"

	"tidewater/iceberg/columns"
)

// row has a value for each of the plan's columns, or the keys and aggregates of a group.
type row struct {
	values []value
	// cancelled is set when the context ends. Results then mean nothing.
	cancelled atomic.Bool
	// texts counts the bytes that functions have returned for this row.
	texts budget
	// err is the first failure of a function. Results then mean nothing, and the query ends.
	err error
	// call is the place of the function that runs.
	call span
}

// fail records a failure, and returns NULL.
func (r *row) fail(format string, args ...any) value {
	r.err = cmp.Or(r.err, r.call.errorf(format, args...))
	return value{}
}

// fits reports whether a text of this size is within the budget, and otherwise fails. A function
// calls it before it makes a text that can be much longer than its arguments.
func (r *row) fits(bytes int) bool {
	after := r.texts
	r.err = cmp.Or(r.err, after.add(bytes))
	return r.err == nil
}

// expr is an expression with a type: a constant, a value of the row, or a function of args.
type expr struct {
	valueType
	span
	// id is equal for expressions that compute the same. size counts the nodes that eval visits.
	id, size int
	op       string
	args     []*expr

	constant *value
	untyped  bool // a text in quotes, which takes the type that its place requires

	// A column and an aggregate get their slot in the row when the plan is complete.
	column    *column
	aggregate *aggregate
	slot      int // -1 for other expressions

	// strict gets the values of args, unless one is NULL. lazy evaluates those that it needs.
	strict function
	lazy   func(r *row, args []*expr) value
	buffer []value
}

// function must not change the bytes of its arguments, but may return them.
type function func(r *row, a []value) value

func (e *expr) eval(r *row) value {
	if e.slot >= 0 {
		return r.values[e.slot]
	}
	return e.compute(r)
}

func (e *expr) compute(r *row) value {
	switch {
	case e.constant != nil:
		return *e.constant
	case e.lazy != nil && r.cancelled.Load(): // it may compare thousands of long texts
		return value{}
	case e.lazy != nil:
		return e.lazy(r, e.args)
	}
	defer clear(e.buffer) // or each node could keep a long text of an earlier row
	for i, arg := range e.args {
		if e.buffer[i] = arg.eval(r); !e.buffer[i].set {
			return value{}
		}
	}
	if r.err != nil || r.cancelled.Load() {
		r.err = cmp.Or(r.err, context.Canceled)
		return value{}
	}
	r.call = e.span
	return r.counted(e.strict(r, e.buffer))
}

func (r *row) eval(e *expr) value { return e.eval(r) }

// counted adds the result of a function to the row's budget.
func (r *row) counted(v value) value {
	if len(v.bytes) > 0 {
		r.err = cmp.Or(r.err, r.texts.add(len(v.bytes)))
	}
	return v
}

// An expression is a condition about which statistics say nothing.
func (e *expr) holds(r *row) bool        { return e.eval(r).int() != 0 }
func (*expr) possible([]statistics) bool { return true }

// has reports whether the test is true for any part of the expression.
func (e *expr) has(test func(*expr) bool) bool {
	return test(e) || slices.ContainsFunc(e.args, func(arg *expr) bool { return arg.has(test) })
}

func (e *expr) isAggregate() bool { return e.aggregate != nil }

// add completes an expression. If its arguments are constants, it returns its value.
func (b *binder) add(e *expr) *expr {
	e.slot, e.size, e.buffer = -1, 1, make([]value, len(e.args))
	key, fixed := fmt.Appendf(nil, "%q %d %d %d", e.op, e.kind, e.digits, e.scale), e.strict != nil || e.lazy != nil
	for _, arg := range e.args {
		key, e.size, fixed = fmt.Appendf(key, " %d:%d", arg.id, arg.kind), e.size+arg.size, fixed && arg.constant != nil
	}
	// IN and BETWEEN share their first argument, so the size can double at each level.
	if b.spend(e.span, 1); e.size > b.bounds.nodes {
		b.spend(e.span, e.size)
	}
	if fixed {
		v := e.eval(&b.row)
		if b.row.err != nil {
			e.reject("%v", b.row.err)
		}
		return b.constant(e.span, e.valueType, v)
	}
	if v := e.constant; v != nil {
		b.spend(e.span, len(v.bytes)/256)
		key = v.appendKey(fmt.Append(key, " ", math.Signbit(v.float), v.months, v.days))
	}
	if e.id = b.ids[string(key)]; e.id == 0 {
		e.id = len(b.ids) + 1
		b.ids[string(key)] = e.id
	}
	return e
}

// spend counts nodes toward the limit of the query. It also ends a cancelled binding.
func (b *binder) spend(at span, nodes int) {
	if b.nodes += nodes; b.nodes > b.bounds.nodes || b.row.cancelled.Load() {
		at.reject("The query is too large once its aliases and patterns are expanded. Simplify it.")
	}
}

func (b *binder) constant(at span, t valueType, v value) *expr {
	return b.add(&expr{valueType: t, span: at, constant: &v})
}

// call is a call of a function or an operator, whose arguments are bound.
type call struct {
	*binder
	span
	name string
	args []*expr
}

// invoke binds a call. Each family of functions returns nil for the calls of other families.
func (b *binder) invoke(at span, name string, args ...*expr) *expr {
	c := &call{b, at, name, slices.Clone(args)}
	for _, family := range []func() *expr{c.logic, c.choice, c.timeOperator, c.numeric, c.nested, c.json, c.search, c.edit, c.regexp, c.time} {
		if e := family(); e != nil {
			return e
		}
	}
	panic(at.errorf("This subset of SQL has no function %s for these arguments. DuckDB may have it.", name))
}

func (c *call) strict(t valueType, fn function) *expr {
	return c.add(&expr{valueType: t, span: c.span, op: c.name, args: c.args, strict: fn})
}

func (c *call) lazy(t valueType, fn func(*row, []*expr) value) *expr {
	return c.add(&expr{valueType: t, span: c.span, op: c.name, args: c.args, lazy: fn})
}

// require rejects the call unless its arguments are right.
func (c *call) require(ok bool) {
	if !ok {
		c.reject("In this subset of SQL, %s does not take (%s). Check the arguments, or cast one, as in x::DOUBLE or x::TIMESTAMP.",
			c.name, strings.Join(mapped(c.args, (*expr).brief), ", "))
	}
}

// takes converts the arguments to these types. anyType leaves one as it is.
func (c *call) takes(types ...valueType) *call {
	c.require(len(c.args) == len(types))
	for i, t := range types {
		if arg := c.args[i]; t != anyType {
			both, ok := arg.commonWith(t)
			c.require(arg.untyped || ok && both.kind == t.kind || arg.isText() && t.isText())
			c.args[i] = c.cast(arg, t)
		}
	}
	return c
}

// optional adds argument i, counted from 0, if the call ends before it.
func (c *call) optional(i int, t valueType, v value) *call {
	if len(c.args) == i {
		c.args = append(c.args, c.constant(c.span, t, v))
	}
	return c
}

// arg returns an argument that the function requires.
func (c *call) arg(i int) *expr {
	c.require(i < len(c.args))
	return c.args[i]
}

// fixed returns the value of an argument that must be a constant.
func (c *call) fixed(i int) value {
	if arg := c.arg(i); arg.constant == nil || !arg.constant.set {
		arg.reject("In this subset of SQL, this argument of %s must be a constant other than NULL.", c.name)
	}
	return *c.args[i].constant
}

// unify converts expressions to one type in place, and returns that type.
func (c *call) unify(list []*expr, compared bool) (t valueType) {
	for _, e := range list {
		if e.untyped {
			continue
		}
		both, ok := t.commonWith(e.valueType)
		// If two decimals have too many digits together, DuckDB rounds one, except to compare them.
		if !ok || !compared && t.kind == e.kind && both.digits-both.scale < max(t.digits-t.scale, e.digits-e.scale) {
			e.reject("The values of %s must have one type, and %s does not go with %s. Cast one of them.%s", c.name, e.brief(), t.brief(), t.example())
		}
		t = both
	}
	if t == nullType && slices.ContainsFunc(list, func(e *expr) bool { return e.untyped }) {
		t = textType
	}
	for i, e := range list {
		list[i] = c.cast(e, t)
	}
	return t
}

// comparing converts the arguments to one type that has an order.
func (c *call) comparing() {
	for _, arg := range c.args {
		arg.requireOrder(arg.span, "a comparison")
	}
	c.unify(c.args, true)
}

func (c *call) logic() *expr {
	if accepts, ok := operators[c.name]; ok {
		c.comparing()
		return c.strict(boolType, func(_ *row, a []value) value { return boolValue(accepts&(less<<(compare(&a[0], &a[1])+1)) != 0) })
	}
	switch c.name {
	case opAnd, opOr:
		decisive := boolValue(c.name == opOr)
		return c.takes(slices.Repeat([]valueType{boolType}, len(c.args))...).lazy(boolType, func(r *row, args []*expr) value {
			result := boolValue(decisive.int() == 0)
			for _, arg := range args {
				if v := arg.eval(r); !v.set {
					result = v
				} else if v.exact == decisive.exact {
					return v
				}
			}
			return result
		})
	case opNot:
		return c.takes(boolType).strict(boolType, func(_ *row, a []value) value { return boolValue(a[0].int() == 0) })
	case opIsNull:
		return c.lazy(boolType, func(r *row, args []*expr) value { return boolValue(!args[0].eval(r).set) })
	case opSame:
		c.comparing()
		return c.lazy(boolType, func(r *row, args []*expr) value {
			x, y := args[0].eval(r), args[1].eval(r)
			return boolValue(x.set == y.set && compare(&x, &y) == 0)
		})
	case opBetween:
		c.comparing()
		return c.invoke(c.span, opAnd, c.invoke(c.span, ">=", c.args[:2]...), c.invoke(c.span, "<=", c.args[0], c.args[2]))
	case opIn:
		c.require(len(c.args) > 1)
		c.comparing()
		return c.invoke(c.span, opOr, mapped(c.args[1:], func(arg *expr) *expr { return c.invoke(c.span, "=", c.args[0], arg) })...)
	}
	return nil
}

// choice binds the functions that return one of their arguments.
func (c *call) choice() *expr {
	switch c.name {
	case "if":
		return c.invoke(c.span, opCase, c.takes(boolType, anyType, anyType).args...)
	case "nullif":
		c.takes(anyType, anyType)
		return c.invoke(c.span, opCase, c.invoke(c.span, "=", c.args...), c.constant(c.span, nullType, value{}), c.args[0])
	case opCase:
		var tests, results []*expr
		for pair := range slices.Chunk(c.args, 2) {
			if results = append(results, pair[len(pair)-1]); len(pair) == 2 {
				tests = append(tests, c.cast(pair[0], boolType))
			}
		}
		t, n := c.unify(results, false), len(tests)
		c.args = append(tests, results...)
		return c.lazy(t, func(r *row, args []*expr) value {
			i := 0
			for i < n && !args[i].holds(r) {
				i++
			}
			return args[n+i].eval(r)
		})
	case "coalesce", "ifnull":
		c.require(len(c.args) > 0)
		return c.lazy(c.unify(c.args, false), func(r *row, args []*expr) (v value) {
			for i := 0; i < len(args) && !v.set; i++ {
				if slot := args[i].slot; slot >= 0 && r.values[slot].set {
					return r.values[slot] // saves a call and two copies
				}
				v = args[i].eval(r)
			}
			return v
		})
	case "least", "greatest":
		t, sign := c.unify(c.args, false), signOf(c.name == "greatest")
		c.arg(0).requireOrder(c.span, c.name)
		return c.lazy(t, func(r *row, args []*expr) (best value) {
			for _, arg := range args {
				if v := arg.eval(r); v.set && (!best.set || compare(&v, &best) == sign) {
					best = v
				}
			}
			return best
		})
	}
	return nil
}

func signOf(positive bool) int {
	if positive {
		return 1
	}
	return -1
}

// conditionOf returns the condition that a boolean expression is true, or false if not is set.
// Comparisons of a column with a constant become leaves that can use statistics.
func conditionOf(e *expr, not bool) condition {
	plain := e
	if not {
		plain = &expr{slot: -1, lazy: func(r *row, _ []*expr) value { v := e.eval(r); return boolValue(v.set && v.int() == 0) }}
	}
	switch accepts := operators[e.op]; {
	case e.op == opNot:
		return conditionOf(e.args[0], !not)
	case e.op == opAnd || e.op == opOr:
		return &junction{all: (e.op == opAnd) != not, parts: mapped(e.args, func(arg *expr) condition { return conditionOf(arg, not) })}
	case e.slot >= 0:
		return &comparison{e.slot, equal, operand{value: boolValue(!not)}}
	case e.op == opIsNull && e.args[0].slot >= 0:
		return &nullTest{e.args[0].slot, not}
	case e.op == opLike && e.args[0].slot >= 0:
		return &junction{all: true, parts: []condition{&nullTest{e.args[0].slot, true}, plain}}
	case accepts != 0:
		if not {
			accepts ^= anyRank
		}
		mirrored := accepts&equal | accepts&less<<2 | accepts&greater>>2
		if c := cmp.Or(comparisonOf(e.args[0], accepts, e.args[1].constant), comparisonOf(e.args[1], mirrored, e.args[0].constant)); c != nil {
			return c
		}
	}
	return plain
}

// comparisonOf returns nil unless e is a column, or a cast of one that loses nothing.
func comparisonOf(e *expr, accepts orderingSet, v *value) *comparison {
	switch {
	case v == nil || !v.set:
		return nil
	case e.slot >= 0:
		return &comparison{e.slot, accepts, operand{value: *v}}
	case e.op != opCast || e.args[0].slot < 0:
		return nil
	}
	from, o, ok := e.args[0], operand{}, false
	switch {
	case from.isExactNumber() && e.kind == columns.Decimal && e.scale >= from.scale:
		o, ok = exactOperand(e.rat(v), from.scale)
	case from.isInteger() && e.kind == columns.Double && math.Abs(v.float) < 1<<53:
		o, ok = operand{exactValue(int64(math.Floor(v.float))), v.float != math.Floor(v.float)}, true
	case from.kind == columns.Date && e.isMoment():
		o, ok = operand{exactValue(floorDiv(v.int(), microsPerDay)), v.int()%microsPerDay != 0}, true
	}
	if !ok {
		return nil
	}
	return &comparison{from.slot, accepts, o}
}
