package sql

import (
	"cmp"
	"fmt"
	"math"
	"math/big"
	"slices"
	"strings"

	"github.com/apache/arrow-go/v18/arrow/decimal128"

	"tidewater/iceberg/columns"
)

const aggregateNames = "count count_if countif sum avg mean min max bool_and bool_or arg_min arg_max argmin argmax min_by max_by " +
	"any_value first last median quantile_cont quantile_disc quantile stddev stddev_samp stddev_pop variance var_samp var_pop corr " +
	"string_agg group_concat listagg list array_agg"

// aggregate describes a call. The arguments of its expr are the inputs, then the keys of its ORDER
// BY, and then the condition of its FILTER.
type aggregate struct {
	inputs             int
	orderBy            []sortKey
	filtered, distinct bool
	takesNull          bool // other aggregates skip a row with an input that is NULL
	// add adds the inputs of a row, which state.rows counts already. It returns by how many bytes the
	// state has grown. It is nil for count.
	add func(r *row, s *state, a []value) int
	// result is called if there was a row. If it is nil, the result is state.value.
	result func(r *row, s *state) value
}

// state is an aggregate of one group in progress.
type state struct {
	value value
	rows  int64
	more  any // see extra
}

// extra returns what a state needs in addition to a value. Its size is at most extraBytes.
func extra[T any](s *state) (_ *T, grown int) {
	const extraBytes = 128
	if s.more == nil {
		s.more, grown = new(T), extraBytes
	}
	return s.more.(*T), grown
}

// keep replaces a value with a copy of another, and returns by how many bytes it has grown.
func (v *value) keep(o value) (grown int) {
	grown, *v = len(o.bytes)-len(v.bytes), o.clone()
	return grown
}

func (b *binder) aggregate(n *node) *expr {
	defer func(was bool) { b.inHaving = was }(b.inHaving)
	b.inHaving = false
	c, a := &call{b, n.span, n.op, nil}, &aggregate{distinct: n.distinct, filtered: n.filter != nil}
	for _, arg := range n.args {
		countsRows := n.op == "count" && len(n.args) == 1 && !n.distinct && (arg.op == opStar && arg.args == nil || arg.op == opNumber)
		if !countsRows {
			c.args = append(c.args, b.perRow(arg))
		}
	}
	if among(n.op, "first last") && n.orderBy == nil {
		n.reject("Rows have no fixed order. Write %s(x ORDER BY kafka_timestamp), or use any_value.", n.op)
	}
	t := a.define(c)
	a.inputs = len(c.args)
	for _, by := range n.orderBy {
		key := b.perRow(by.node)
		key.requireOrder(by.span, "ORDER BY")
		c.require(a.add != nil && (!a.distinct || c.args[0].has(key.is)) && !strings.HasPrefix(n.op, "quantile"))
		a.orderBy, c.args = append(a.orderBy, sortKey{len(c.args), by.descending, by.nullsFirst}), append(c.args, key)
	}
	if a.filtered {
		c.args = append(c.args, b.cast(b.perRow(n.filter), boolType))
	}
	return b.add(&expr{valueType: t, span: n.span, op: fmt.Sprint(c.name, a.distinct, a.filtered, a.orderBy), args: c.args, aggregate: a})
}

// define sets the functions of the aggregate, and returns the type of its result.
func (a *aggregate) define(c *call) valueType {
	switch c.name {
	case "count":
		c.require(len(c.args) == 1 || len(c.args) == 0 && !a.distinct)
		return longType
	case "count_if", "countif":
		return a.sum(c.takes(boolType))
	case "sum":
		return a.sum(c)
	case "avg", "mean":
		return a.average(c)
	case "bool_and", "bool_or":
		c.takes(boolType)
		fallthrough
	case "min", "max":
		sign := signOf(among(c.name, "max bool_or"))
		c.takes(anyType).args[0].requireOrder(c.span, c.name)
		a.add = func(_ *row, s *state, in []value) int {
			if s.rows > 1 && compare(&in[0], &s.value) != sign {
				return 0
			}
			return s.value.keep(in[0])
		}
	case "arg_min", "arg_max", "argmin", "argmax", "min_by", "max_by":
		sign := signOf(strings.Contains(c.name, "max"))
		c.takes(anyType, anyType).args[1].requireOrder(c.span, c.name)
		a.add = func(_ *row, s *state, in []value) int {
			best, grown := extra[value](s)
			if s.rows > 1 && compare(&in[1], best) != sign {
				return 0
			}
			return grown + best.keep(in[1]) + s.value.keep(in[0])
		}
	case "any_value", "first", "last":
		a.takesNull = c.takes(anyType).name != "any_value"
		a.add = func(_ *row, s *state, in []value) int {
			if s.rows > 1 && c.name != "last" {
				return 0
			}
			return s.value.keep(in[0])
		}
	case "median":
		return a.quantile(c.takes(anyType).optional(1, decimalType(2, 1), exactValue(5)))
	case "quantile_cont", "quantile_disc", "quantile":
		return a.quantile(c.takes(anyType, anyType))
	case "string_agg", "group_concat", "listagg":
		c.optional(1, textType, textValue(",")).takes(anyType, textType).fixed(1)
		c.args[0], a.add = c.cast(c.args[0], textType), addToText
	case "list", "array_agg":
		return a.list(c.listOf(c.takes(anyType).args[0].valueType))
	default:
		return a.spread(c)
	}
	return c.args[0].valueType
}

var exactMax = decimal128.GetMaxValue(digitsMax)

func addToSum(r *row, s *state, in []value) int {
	sum := &s.value
	sum.exact, sum.float, sum.set = sum.exact.Add(in[0].exact), sum.float+in[0].float, true
	// Two numbers of 38 digits can wrap around, but never as far as back into this range.
	if sum.exact.HighBits() != 0 && (sum.exact.Greater(exactMax) || sum.exact.Less(exactMax.Negate())) {
		r.fail("The sum has more than %d digits. Cast its argument to DOUBLE.", digitsMax)
	}
	return 0
}

func (a *aggregate) sum(c *call) valueType {
	t := c.takes(anyType).args[0].valueType
	c.require(t.isNumber() || t == boolType)
	if a.add = addToSum; t.isFloat() {
		return doubleType
	} else if t.kind == columns.Decimal {
		return decimalType(digitsMax, t.scale)
	}
	return hugeType
}

func (a *aggregate) average(c *call) valueType {
	t := a.sum(c)
	a.result = func(_ *row, s *state) value {
		if t.isFloat() {
			return floatValue(s.value.float / float64(s.rows))
		}
		mean, _ := new(big.Rat).Quo(t.rat(&s.value), big.NewRat(s.rows, 1)).Float64()
		return floatValue(mean)
	}
	return doubleType
}

func addToText(_ *row, s *state, in []value) int {
	before := cap(s.value.bytes)
	if s.rows > 1 {
		s.value.bytes = append(s.value.bytes, in[1].bytes...)
	}
	s.value = bytesValue(append(s.value.bytes, in[0].bytes...))
	return cap(s.value.bytes) - before
}

func (a *aggregate) list(t valueType) valueType {
	a.takesNull = true
	a.add = func(r *row, s *state, in []value) int {
		list, grown := extra[listText](s)
		before := cap(list.text.bytes)
		if s.rows == 1 {
			*list = listText{text: jsonText{[]byte("["), r.texts.bytesMax}, item: *t.item}
		}
		list.append(in[0])
		return grown + cap(list.text.bytes) - before
	}
	a.result = func(_ *row, s *state) value { return s.more.(*listText).close() }
	return t
}

// spread defines variances, standard deviations and the correlation, with Welford's method.
func (a *aggregate) spread(c *call) valueType {
	type moments struct{ meanX, meanY, xx, yy, xy float64 }
	if c.name == "corr" {
		c.takes(doubleType, doubleType)
	} else {
		c.takes(doubleType)
	}
	a.add = func(_ *row, s *state, in []value) int {
		m, grown := extra[moments](s)
		x, y := in[0].float, in[a.inputs-1].float
		dx, dy := x-m.meanX, y-m.meanY
		m.meanX, m.meanY = m.meanX+dx/float64(s.rows), m.meanY+dy/float64(s.rows)
		m.xx, m.yy, m.xy = m.xx+dx*(x-m.meanX), m.yy+dy*(y-m.meanY), m.xy+dx*(y-m.meanY)
		return grown
	}
	a.result = func(r *row, s *state) value {
		m, n := s.more.(*moments), float64(s.rows-1)
		if strings.HasSuffix(c.name, "_pop") {
			n++
		}
		switch {
		case !isFinite(m.xx+m.yy) || c.name == "corr" && (0 < m.xx && m.xx < 1e-20*m.meanX*m.meanX || 0 < m.yy && m.yy < 1e-20*m.meanY*m.meanY):
			return r.fail("The values of %s are too large, differ only by rounding, or include NaN. Leave those out with FILTER.", c.name)
		case c.name == "corr":
			return floatValue(m.xy / (math.Sqrt(m.xx) * math.Sqrt(m.yy)))
		case n == 0:
			return value{}
		case strings.HasPrefix(c.name, "stddev"):
			return floatValue(math.Sqrt(m.xx / n))
		}
		return floatValue(m.xx / n)
	}
	return doubleType
}

// quantile keeps each value as a float, so that millions fit into a broker's budget. It refuses
// exact values that a float would round, unless the result is a float.
func (a *aggregate) quantile(c *call) valueType {
	continuous, fraction := among(c.name, "median quantile_cont"), c.args[1].rat(new(c.fixed(1)))
	c.require(c.args[1].isExactNumber() && fraction.Sign() >= 0 && fraction.Cmp(big.NewRat(1, 1)) <= 0)
	if continuous && c.args[0].isInteger() {
		c.takes(doubleType, anyType)
	} else if continuous && c.args[0].kind == columns.Date {
		c.takes(localType, anyType)
	}
	t := c.args[0].valueType
	c.require(t.isNumber() || t.hasDate())
	a.add = func(r *row, s *state, in []value) int {
		all, grown := extra[[]float64](s)
		if !in[0].hasBits(53) {
			r.fail("A value of %s has too many digits. Cast it to DOUBLE.", c.name)
		}
		before := cap(*all)
		*all = append(*all, in[0].float+float64(in[0].int()))
		return grown + 8*(cap(*all)-before)
	}
	a.result = func(_ *row, s *state) value { return t.quantileOf(*s.more.(*[]float64), fraction, continuous) }
	return t
}

func (t valueType) quantileOf(all []float64, fraction *big.Rat, continuous bool) value {
	slices.SortFunc(all, func(x, y float64) int { return cmp.Compare(-y, -x) }) // NaN is last
	at, _ := fraction.Float64()
	if at *= float64(len(all) - 1); !continuous {
		at, _ = new(big.Rat).Mul(fraction, big.NewRat(int64(len(all)), 1)).Float64()
		at = max(math.Ceil(at)-1, 0)
	}
	f, part := all[int(at)], at-math.Floor(at)
	if part > 0 && t.kind == columns.Decimal && t.digits <= 18 { // DuckDB's formula depends on the type
		f += math.Trunc((all[int(at)+1] - f) * part)
	} else if part > 0 && t == floatType {
		f += t.rounded(t.rounded(all[int(at)+1]-f).float * part).float
	} else if part > 0 {
		f = float64(f*(1-part)) + float64(all[int(at)+1]*part)
	}
	switch {
	case t.isFloat():
		return t.rounded(f)
	case t.isMoment():
		f = math.Round(f)
	}
	return exactValue(int64(f))
}
