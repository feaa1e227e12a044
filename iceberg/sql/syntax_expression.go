package sql

import (
	"slices"
	"strings"
)

// node is an expression as written. An operator is a call of a function, such as "+".
type node struct {
	span
	op   string // the name of a function in lower case, or one of the constants below
	text string // of a literal, a name or a field; the type of a cast
	args []*node
	// These belong to the call of an aggregate.
	distinct bool
	filter   *node
	orderBy  []ordering
}

// The nodes that only the parser can make, so that the number of their arguments is known.
const (
	opName, opField, opStar     = "a name", "a field", "a star"
	opNumber, opText, opKeyword = "a number", "a text", "a keyword"
	opCast, opTryCast, opCase   = "CAST", "TRY_CAST", "CASE"
	opAnd, opOr, opNot          = "AND", "OR", "NOT"
	opIn, opBetween, opLike     = "IN", "BETWEEN", "LIKE"
	opIsNull, opSame            = "IS NULL", "IS NOT DISTINCT FROM"
	opInterval                  = "INTERVAL"
)

// The precedence of operators, from the loosest to the tightest.
const (
	levelOr = iota + 1
	levelAnd
	levelNot
	levelIs
	levelCompare
	levelIn
	levelOther
	levelAdd
	levelMultiply
	levelPower
	levelSign
)

var levels = map[string]int{
	"or": levelOr, "and": levelAnd, "is": levelIs,
	"=": levelCompare, "==": levelCompare, "<>": levelCompare, "!=": levelCompare, "<": levelCompare, "<=": levelCompare, ">": levelCompare, ">=": levelCompare,
	"not": levelIn, "in": levelIn, "between": levelIn, "like": levelIn, "ilike": levelIn,
	"||": levelOther, "->": levelOther, "->>": levelOther, "~": levelOther,
	"+": levelAdd, "-": levelAdd, "*": levelMultiply, "/": levelMultiply, "//": levelMultiply, "%": levelMultiply,
	"^": levelPower, "**": levelPower,
}

// node returns a node that ends with the last token that was read.
func (p *parser) node(from int, op, text string, args ...*node) *node {
	return &node{span: p.since(from), op: op, text: text, args: args}
}

func (p *parser) expression() *node { return p.above(0) }

func (p *parser) expressionUntil(end string) *node {
	n := p.expression()
	p.expect(end)
	return n
}

func (p *parser) listUntil(end string) (list []*node) {
	if !p.accept(end) {
		list = commaList(p, p.expression)
		p.expect(end)
	}
	return list
}

const tooDeep = "The expression is nested more than %d levels deep. Simplify it."

// above reads an expression whose operators are all tighter than level.
func (p *parser) above(level int) (n *node) {
	if p.depth++; p.depth > depthMax {
		p.peek(0).reject(tooDeep, depthMax)
	}
	switch from := p.peek(0).from; {
	case p.accept("not"):
		n = p.node(from, opNot, "", p.above(levelNot))
	case p.accept("-"):
		n = p.node(from, "-", "", p.above(levelSign))
	default:
		n = p.suffixes(p.primary())
	}
	for levels[p.peek(0).lower] > level {
		t := p.peek(0)
		n = p.infix(n)
		// DuckDB reads a = b->>'c' as (a = b)->>'c', and a->'b' = c as a->('b' = c).
		after := p.peek(0).lower
		if among(t.text, "-> ->>") && level > levelNot || t.text == "->" && levels[after] > 0 && !among(after, "-> ->>") {
			n.reject("Put this in brackets, because %s binds more loosely than the operator next to it.", t.text)
		}
	}
	p.depth--
	return n
}

// infix reads an operator and its right side.
func (p *parser) infix(left *node) *node {
	op := p.next().lower
	call := func(op string, args ...*node) *node { return p.node(left.from, op, "", args...) }
	switch op {
	case "and", "or":
		args := []*node{left, p.above(levels[op])}
		for p.accept(op) {
			args = append(args, p.above(levels[op]))
		}
		return call(strings.ToUpper(op), args...)
	case "not":
		if !among(p.peek(0).lower, "in between like ilike") {
			p.unexpected()
		}
		return call(opNot, p.infix(left))
	case "is":
		if p.accept("not") {
			return call(opNot, p.test(left))
		}
		return p.test(left)
	case "in":
		if p.accept("(") {
			return call(opIn, append([]*node{left}, p.listUntil(")")...)...)
		}
		return call("contains", p.above(levelIn), left)
	case "between":
		low := p.above(levelIn)
		p.expect("and")
		return call(opBetween, left, low, p.above(levelIn))
	case "like":
		return call(opLike, left, p.above(levelIn))
	case "ilike":
		return call(opLike, call("lower", left), call("lower", p.above(levelIn)))
	}
	return call(op, left, p.above(levels[op]))
}

// test reads what follows IS or IS NOT.
func (p *parser) test(left *node) *node {
	switch {
	case p.accept("distinct", "from"):
		return p.node(left.from, opNot, "", p.node(left.from, opSame, "", left, p.above(levelIs)))
	case among(p.peek(0).lower, "true false"):
		return p.node(left.from, opSame, "", p.node(left.from, opCast, "boolean", left), p.primary())
	}
	p.expect("null")
	return p.node(left.from, opIsNull, "", left)
}

// suffixes reads casts, fields and indexes.
func (p *parser) suffixes(n *node) *node {
	for {
		switch {
		case p.accept("::"):
			n = p.node(n.from, opCast, p.typeName(), n)
		case p.accept(".", "*"):
			return p.node(n.from, opStar, "", n)
		case p.accept("."):
			n = p.node(n.from, opField, p.name(), n)
		case p.accept("["):
			n = p.node(n.from, "array_extract", "", n, p.expressionUntil("]"))
		default:
			return n
		}
	}
}

func (p *parser) typeName() string {
	switch {
	case p.accept("timestamp", "with", "time", "zone"):
		return "timestamptz"
	case p.accept("double", "precision"):
		return "double"
	}
	name := strings.ToLower(p.name())
	if p.accept("(") {
		for _, n := range p.listUntil(")") {
			name += " " + n.text
		}
	}
	if p.peek(0).text == "[" {
		p.unexpected()
	}
	return name
}

func (p *parser) primary() *node {
	t, after := p.peek(0), p.peek(1)
	switch {
	case t.kind == numberToken:
		return p.node(t.from, opNumber, p.next().lower)
	case t.kind == textToken:
		return p.node(t.from, opText, unquote(p.next().text))
	case among(t.lower, "null true false"):
		return p.node(t.from, opKeyword, p.next().lower)
	case p.accept("*"):
		return p.node(t.from, opStar, "")
	case p.accept("("):
		n := p.expressionUntil(")")
		n.span = p.since(t.from)
		return n
	case p.accept("["):
		return p.node(t.from, "list_value", "", p.listUntil("]")...)
	case p.accept("case"):
		return p.cases(t.from)
	case p.accept("cast", "(") || p.accept("try_cast", "("):
		n, name := p.expressionUntil("as"), p.typeName()
		p.expect(")")
		return p.node(t.from, strings.ToUpper(t.lower), name, n)
	case p.accept("extract", "("):
		part := p.primary()
		p.expect("from")
		return p.node(t.from, "date_part", "", &node{span: part.span, op: opText, text: part.text}, p.expressionUntil(")"))
	case t.lower == "interval" && (after.kind == textToken || after.kind == numberToken || after.text == "("):
		p.next()
		n := p.primary()
		if _, ok := units[unitName(p.peek(0).lower)]; ok {
			return p.node(t.from, opInterval, "", n, p.node(t.from, opText, p.next().lower))
		}
		return p.node(t.from, opCast, "interval", n)
	case !t.isName():
		p.unexpected()
	case t.kind == wordToken && after.kind == textToken: // DATE '2026-01-31'
		return p.node(t.from, opCast, p.next().lower, p.primary())
	case t.kind == wordToken && after.text == "(":
		return p.call(t.from)
	}
	return p.node(t.from, opName, p.name())
}

// cases returns a node with pairs of a condition and a value, and then the value of ELSE.
func (p *parser) cases(from int) *node {
	var subject *node
	var args []*node
	if p.peek(0).lower != "when" {
		subject = p.expression()
	}
	for p.expect("when"); args == nil || p.accept("when"); {
		when := p.expressionUntil("then")
		if subject != nil {
			when = &node{span: when.span, op: "=", args: []*node{subject, when}}
		}
		args = append(args, when, p.expression())
	}
	otherwise := p.node(from, opKeyword, "null")
	if p.accept("else") {
		otherwise = p.expression()
	}
	p.expect("end")
	return p.node(from, opCase, "", append(args, otherwise)...)
}

// call reads the call of a function.
func (p *parser) call(from int) *node {
	n := &node{op: p.next().lower}
	p.next()
	if n.distinct = p.accept("distinct"); !p.accept(")") {
		n.args, n.orderBy = commaList(p, p.expression), p.orderBy()
		p.expect(")")
	}
	if among(n.op, "percentile_cont percentile_disc") && p.accept("within", "group", "(", "order", "by") {
		n.op, n.args = strings.Replace(n.op, "percentile", "quantile", 1), slices.Insert(n.args, 0, p.expressionUntil(")"))
	}
	if p.accept("filter", "(") {
		p.accept("where")
		n.filter = p.expressionUntil(")")
	}
	n.span = p.since(from)
	return n
}
