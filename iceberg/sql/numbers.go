package sql

import (
	"cmp"
	"math"
	"math/big"

	"github.com/apache/arrow-go/v18/arrow/decimal128"

	"tidewater/iceberg/columns"
)

func isFinite(f float64) bool { return !math.IsNaN(f) && !math.IsInf(f, 0) }

// floorDiv divides by a positive number, and rounds down.
func floorDiv(n, by int64) int64 {
	if n%by < 0 {
		return n/by - 1
	}
	return n / by
}

func tenTo(n int) *big.Int { return new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(n)), nil) }

// shift multiplies n by a power of ten in place. It rounds a half away from zero.
func shift(n *big.Int, digits int) *big.Int {
	if digits >= 0 {
		return n.Mul(n, tenTo(digits))
	}
	half := shift(big.NewInt(5*int64(n.Sign())), -digits-1)
	return n.Quo(n.Add(n, half), tenTo(-digits))
}

// shifted is shift for a value. Like fromInt and fromBig, it returns NULL if t is too small.
func (t valueType) shifted(v value, digits int) value {
	if v.isInt() && digits == 0 || v.isShort() && 0 < digits && digits <= 9 {
		return t.fromInt(v.int() * int64(math.Pow10(digits)))
	}
	return t.fromBig(shift(v.exact.BigInt(), digits))
}

func (t valueType) fromInt(n int64) value {
	if t.kind == columns.Int && n != int64(int32(n)) || t.digits > 0 && !decimal128.FromI64(n).FitsInPrecision(int32(t.digits)) {
		return value{}
	}
	return exactValue(n)
}

func (t valueType) fromBig(n *big.Int) value {
	switch {
	case n.IsInt64():
		return t.fromInt(n.Int64())
	case t == intType || t == longType || n.CmpAbs(tenTo(cmp.Or(t.digits, digitsMax))) >= 0:
		return value{}
	}
	return value{exact: decimal128.FromBigInt(n), set: true}
}

// rounded returns the nearest value of a type of floats.
func (t valueType) rounded(f float64) value {
	if t.kind == columns.Float {
		f = float64(float32(f))
	}
	return floatValue(f)
}

// inRange fails for the NULL that stands for an overflow.
func (r *row) inRange(t valueType, v value) value {
	if !v.set {
		r.fail("The result does not fit the type %s. Cast an argument to a wider type, as in x::DOUBLE.", t.brief())
	}
	return v
}

// arithmetic has each operator for floats, for integers that cannot overflow, and for all others.
var arithmetic = map[string]struct {
	float func(x, y float64) float64
	short func(x, y int64) int64
	long  func(z, x, y *big.Int) *big.Int
}{
	"+":  {func(x, y float64) float64 { return x + y }, func(x, y int64) int64 { return x + y }, (*big.Int).Add},
	"-":  {func(x, y float64) float64 { return x - y }, func(x, y int64) int64 { return x - y }, (*big.Int).Sub},
	"*":  {func(x, y float64) float64 { return x * y }, func(x, y int64) int64 { return x * y }, (*big.Int).Mul},
	"/":  {func(x, y float64) float64 { return x / y }, nil, nil},
	"//": {func(x, y float64) float64 { return x / y }, func(x, y int64) int64 { return x / y }, (*big.Int).Quo},
	"%":  {math.Mod, func(x, y int64) int64 { return x % y }, (*big.Int).Rem},
}

// operandsType converts the arguments of an operator, and returns the type of its result.
func (c *call) operandsType() valueType {
	x, y := c.args[0].valueType, c.args[1].valueType
	t, ok := x.commonWith(y)
	c.require(ok && t.isNumber())
	digits := max(x.precision()-x.scale, y.precision()-y.scale) + t.scale
	switch decimal := t.kind == columns.Decimal; {
	case c.name == "/" && !t.isFloat() || decimal && (c.name == "//" || c.name == "%" && digits > digitsMax):
		t = doubleType
	case decimal && c.name != "%":
		if t = decimalType(digits+1, t.scale); c.name == "*" {
			t = decimalType(x.precision()+y.precision(), x.scale+y.scale)
		}
		// DuckDB stays within 64 bits if both arguments do.
		if c.require(t.scale <= digitsMax); max(x.precision(), y.precision()) <= 18 && t.scale < 18 {
			t.digits = min(t.digits, 18)
		}
		if c.name == "*" {
			return t
		}
	}
	c.args = []*expr{c.cast(c.args[0], t), c.cast(c.args[1], t)}
	return t
}

func (c *call) operator() *expr {
	t, op, divides, multiplies := c.operandsType(), arithmetic[c.name], among(c.name, "// %"), c.name == "*"
	if t.isFloat() {
		return c.strict(t, func(_ *row, a []value) value {
			if a[1].float == 0 && c.name == "//" {
				return value{}
			}
			return t.rounded(op.float(a[0].float, a[1].float))
		})
	}
	return c.strict(t, func(r *row, a []value) value {
		switch x, y := a[0], a[1]; {
		case divides && y.exact.Sign() == 0:
			return value{}
		case x.isShort() && y.isShort() || !multiplies && x.hasBits(62) && y.hasBits(62):
			return r.inRange(t, t.fromInt(op.short(x.int(), y.int())))
		default:
			return r.inRange(t, t.fromBig(op.long(new(big.Int), x.exact.BigInt(), y.exact.BigInt())))
		}
	})
}

var floatFunctions = map[string]func(float64) float64{
	"sqrt": math.Sqrt, "cbrt": math.Cbrt, "exp": math.Exp, "ln": math.Log, "log": logarithm(10), "log10": logarithm(10), "log2": logarithm(2),
	"sin": math.Sin, "cos": math.Cos, "tan": math.Tan, "asin": math.Asin, "acos": math.Acos, "atan": math.Atan,
	"radians": func(f float64) float64 { return f * (math.Pi / 180) }, "degrees": func(f float64) float64 { return f * (180 / math.Pi) },
}

// logarithm is exact for powers of the base, so that floor(log10(1000)) is 3.
func logarithm(base float64) func(float64) float64 {
	return func(f float64) float64 {
		log := math.Log(f) / math.Log(base)
		if math.Pow(base, math.Round(log)) == f {
			return math.Round(log)
		}
		return log
	}
}

func (c *call) numeric() *expr {
	if fn := floatFunctions[c.name]; fn != nil {
		return c.takes(doubleType).strict(doubleType, func(r *row, a []value) value {
			f := fn(a[0].float)
			if math.IsNaN(f) && !math.IsNaN(a[0].float) || a[0].float == 0 && !isFinite(f) {
				return r.fail("The function %s does not take %v. Leave out such rows with WHERE or CASE.", c.name, a[0].float)
			}
			return floatValue(f)
		})
	}
	switch c.name {
	case "+", "-", "*", "/", "//", "%":
		if len(c.args) == 2 {
			return c.operator()
		}
		fallthrough
	case "abs":
		t := c.takes(anyType).args[0].valueType
		c.require(t.isNumber())
		return c.strict(t, func(r *row, a []value) value {
			switch {
			case c.name == "abs" && a[0].exact.Sign() >= 0 && !math.Signbit(a[0].float):
				return a[0]
			case t.isFloat():
				return floatValue(-a[0].float)
			}
			return r.inRange(t, t.shifted(value{exact: a[0].exact.Negate()}, 0))
		})
	case "^", "**", "pow", "power":
		return c.takes(doubleType, doubleType).strict(doubleType, func(_ *row, a []value) value { return floatValue(math.Pow(a[0].float, a[1].float)) })
	case "sign":
		return c.takes(doubleType).strict(intType, func(_ *row, a []value) value {
			return exactValue(boolValue(a[0].float > 0).int() - boolValue(a[0].float < 0).int())
		})
	case "isnan":
		return c.takes(doubleType).strict(boolType, func(_ *row, a []value) value { return boolValue(math.IsNaN(a[0].float)) })
	case "round":
		return c.optional(1, intType, exactValue(0)).takes(anyType, intType).round()
	case "floor":
		return c.wholeNumber(math.Floor, -1)
	case "ceil", "ceiling":
		return c.wholeNumber(math.Ceil, 1)
	case "trunc":
		return c.wholeNumber(math.Trunc, 0)
	}
	return nil
}

func (c *call) round() *expr {
	from, digits := c.args[0].valueType, int(c.fixed(1).int())
	c.require(from.isNumber() && -18 <= digits && digits <= 22)
	t, factor := from, math.Pow10(max(digits, -digits))
	t.scale = min(from.scale, max(digits, 0))
	return c.strict(t, func(r *row, a []value) value {
		switch f := a[0].float; {
		case !t.isFloat() && digits < from.scale:
			return r.inRange(t, t.fromBig(shift(shift(a[0].exact.BigInt(), digits-from.scale), t.scale-digits)))
		case digits < 0 && !isFinite(f):
			return floatValue(0) // as in DuckDB
		case digits < 0:
			return t.rounded(math.Round(f/factor) * factor)
		case t.isFloat() && isFinite(f*factor):
			return t.rounded(math.Round(f*factor) / factor)
		}
		return a[0]
	})
}

// wholeNumber binds a function that rounds in a direction. 0 is toward zero.
func (c *call) wholeNumber(fn func(float64) float64, direction int) *expr {
	if from := c.takes(anyType).args[0]; !from.isNumber() || from.isInteger() && direction != 0 {
		c.takes(doubleType)
	}
	t, unit := c.args[0].valueType, tenTo(c.args[0].scale)
	t.scale = 0
	return c.strict(t, func(_ *row, a []value) value {
		if t.isFloat() {
			return floatValue(fn(a[0].float))
		}
		n, rest := new(big.Int).QuoRem(a[0].exact.BigInt(), unit, new(big.Int))
		if rest.Sign() == direction {
			n.Add(n, big.NewInt(int64(direction)))
		}
		return t.fromBig(n)
	})
}
