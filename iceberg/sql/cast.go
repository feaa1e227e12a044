package sql

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"tidewater/iceberg/columns"
)

// A conversion returns NULL if DuckDB certainly cannot convert the value. If DuckDB may know a rare
// form that this package does not, it fails, so that TRY_CAST never returns a wrong NULL.
type conversion func(r *row, v value) value

func (b *binder) cast(e *expr, to valueType) *expr { return b.convert(e.span, opCast, e, to) }

// convert binds opCast or opTryCast.
func (b *binder) convert(at span, op string, e *expr, to valueType) *expr {
	from := e.valueType
	widens := from.isExactNumber() && to.isExactNumber() && from.scale == to.scale && from.precision() < to.precision()
	if widens || from.equals(to) || from == nullType || from.isMoment() && to.isMoment() || from.isText() && to == textType ||
		from.isFloat() && to == doubleType && e.column != nil {
		same := *e // the value does not change, so a column stays a column
		same.valueType, same.untyped, same.span = to, false, at
		return &same
	}
	fn := conversionOf(from, to)
	if fn == nil || op == opTryCast && to == blobType { // DuckDB takes only ASCII, and CAST here any text
		at.reject("This subset of SQL cannot convert %s to %s.", from.brief(), to.brief())
	}
	return (&call{b, at, op, []*expr{e}}).strict(to, func(r *row, a []value) value {
		if !r.inCalendar(from, a[0]) {
			return value{}
		}
		v := fn(r, a[0])
		if !v.set && op == opCast {
			r.fail("The value '%s' is no %s.%s TRY_CAST returns NULL for such values.", from.text(&a[0], 60), to.brief(), to.example())
		}
		return v
	})
}

func (t valueType) example() string {
	if t.hasDate() {
		return " Write a time such as '2026-01-31 06:30:00'."
	}
	return ""
}

func conversionOf(from, to valueType) conversion {
	switch {
	case from.whole != nil || to.whole != nil:
	case to == textType:
		return from.toText
	case from == textType:
		return to.parse
	case from.isNumber() && to == boolType:
		return func(_ *row, v value) value { return boolValue(v.float != 0 || v.exact.Sign() != 0) }
	case (from.isNumber() || from == boolType) && to.isNumber():
		return func(r *row, v value) value {
			if off := math.Abs(math.Abs(v.float) - 1<<31); to.kind == columns.Int && 0 < off && off <= 0.5 {
				return r.inRange(to, value{}) // DuckDB checks the range before it rounds, and can wrap around
			}
			return to.fromNumber(from, v)
		}
	case from == dateType && to.isMoment():
		return func(_ *row, v value) value { return exactValue(v.int() * microsPerDay) }
	case from.isMoment() && to == dateType:
		return func(_ *row, v value) value { return exactValue(floorDiv(v.int(), microsPerDay)) }
	}
	return nil
}

// toText returns DuckDB's text for a value. A result shows floats and bytes more briefly.
func (t valueType) toText(r *row, v value) value {
	if t == blobType {
		var text []byte
		for i := 0; i < len(v.bytes) && r.fits(len(text)); i++ {
			if c := v.bytes[i]; c < ' ' || c > '~' || c == '\\' || c == '\'' || c == '"' {
				text = fmt.Appendf(text, `\x%02X`, c)
			} else {
				text = append(text, c)
			}
		}
		return bytesValue(text)
	}
	switch text := t.text(&v, endless); {
	case math.IsNaN(v.float):
		return r.fail("This subset of SQL does not convert NaN to text, because DuckDB shows its sign. Test for it with isnan.")
	case math.IsInf(v.float, 0):
		return textValue(strings.ToLower(strings.TrimPrefix(text, "+")))
	case t.isFloat() && !strings.ContainsAny(text, ".e"):
		return textValue(text + ".0")
	case t.scale > 0 && t.scale == t.digits:
		return textValue(strings.Replace(text, "0.", ".", 1))
	default:
		return textValue(text)
	}
}

// fromNumber converts a number, and returns NULL if it does not fit.
func (t valueType) fromNumber(from valueType, v value) value {
	switch {
	case t == doubleType && !from.isFloat():
		return floatValue(exactToFloat[float64](v, from.scale, 1<<53))
	case t == floatType && !from.isFloat():
		return floatValue(exactToFloat[float32](v, from.scale, 1<<24))
	case t.isFloat():
		if narrow := t.rounded(v.float); isFinite(narrow.float) == isFinite(v.float) {
			return narrow
		}
		return value{}
	case !from.isFloat():
		return t.shifted(v, t.scale-from.scale)
	}
	// A half goes to the even integer, but in a decimal away from zero.
	f := math.RoundToEven(v.float)
	if t.kind == columns.Decimal {
		f = from.rounded(math.Round(v.float * math.Pow10(t.scale))).float
	}
	if !isFinite(f) {
		return value{}
	}
	n, _ := big.NewFloat(f).Int(nil)
	return t.fromBig(n)
}

// exactToFloat rounds in the same steps as DuckDB. F has all integers up to exactMax.
func exactToFloat[F float32 | float64](v value, scale int, exactMax int64) float64 {
	if n := v.int(); v.isInt() && (scale == 0 || -exactMax <= n && n <= exactMax) {
		return float64(F(n) / F(math.Pow10(scale)))
	}
	whole, rest := new(big.Int).QuoRem(v.exact.BigInt(), tenTo(scale), new(big.Int))
	x, _ := whole.Float64()
	y, _ := rest.Float64()
	return float64(F(x) + F(y)/F(math.Pow10(scale)))
}

var (
	plainNumber = regexp.MustCompile(`^[-+]?(\d+\.?\d*|\.\d+)([eE][-+]?\d+)?$`)
	strayMark   = regexp.MustCompile(`\D_|_(\D|$)`)
	rareNumber  = regexp.MustCompile(`(?i)^[-+]*(0[xb]\w*|nan\(.*|[\d_]*\.?[\d_]*(e[-+\d_.]*)?)$`)
	plainMoment = regexp.MustCompile(`^(\d{4})[-/](\d\d?)[-/](\d\d?)(?:[ T](\d\d?):(\d\d)(?::(\d\d)(?:\.(\d+))?(?:Z| UTC|([-+])(\d\d)(?::?(\d\d))?)?)?)?$`)
	rareMoment  = regexp.MustCompile(`(?i)^-?(\d+[-/\\ ]\d+[-/\\ ]\d|inf|epoch)`)
)

// parse converts a text.
func (t valueType) parse(r *row, v value) value {
	const parsedBytesMax = 256 // of a number or a time; the work on its digits is quadratic
	text := strings.Trim(string(v.bytes), " \t\n\v\f\r")
	start, parsed, certain := text[:min(len(text), parsedBytesMax)], value{}, false
	switch {
	case t == jsonType:
		parsed = value{bytes: v.bytes, set: json.Valid(v.bytes)}
	case t == blobType:
		parsed.bytes, parsed.set = parseBytes(string(v.bytes))
	case t == boolType:
		if word := strings.ToLower(start); len(start) == len(v.bytes) && among(word, "true t yes y 1 false f no n 0") {
			return boolValue(among(word, "true t yes y 1"))
		}
		certain = true
	case t.isNumber():
		parsed, certain = t.parseNumber(start)
	case t.hasDate():
		parsed, certain = t.parseMoment(start), !rareMoment.MatchString(start)
	case t.kind == columns.Time:
		parsed = localType.parseMoment("1970-01-01 " + start)
	case t == intervalType:
		parsed = parseInterval(r, start)
	case t.kind == columns.UUID:
		id, err := uuid.Parse(start)
		parsed = value{bytes: id[:], set: err == nil && len(start) == len(v.bytes) && len(start) <= 36}
	}
	if parsed.set && (start == text || t == jsonType || t == blobType) || !parsed.set && certain {
		return parsed
	}
	return r.fail("This subset of SQL cannot read '%.60s' as %s.%s", text, t.brief(), t.example())
}

// parseNumber reports whether DuckDB certainly agrees with a result that is NULL.
func (t valueType) parseNumber(text string) (_ value, certain bool) {
	if t.isInteger() {
		if n, err := strconv.ParseInt(text, 10, 64); err == nil {
			return t.fromInt(n), true
		}
	}
	switch plain := plainNumber.MatchString(text); {
	case t.isFloat() && (plain || among(strings.ToLower(strings.TrimLeft(text, "+-")), "nan inf infinity")):
		bits := 64
		if t == floatType {
			bits = 32
		}
		f, err := strconv.ParseFloat(text, bits)
		return value{float: f, set: err == nil}, false
	case plain && !strings.ContainsAny(text, "eE"):
		whole, fraction, _ := strings.Cut(text, ".")
		n, _ := new(big.Int).SetString(whole+fraction, 10)
		return t.fromBig(shift(n, t.scale-len(fraction))), t != hugeType
	}
	return value{}, text == "" || !rareNumber.MatchString(text)
}

// parseMoment reads a date or a timestamp. A text without a zone is in UTC.
func (t valueType) parseMoment(text string) value {
	m := plainMoment.FindStringSubmatch(text)
	if m == nil || strings.Count(text, "/") == 1 {
		return value{}
	}
	m[7] = (m[7] + "000000")[:6]
	part := func(i int) int { n, _ := strconv.Atoi(cmp.Or(m[i], "0")); return n }
	at := time.Date(part(1), time.Month(part(2)), part(3), part(4), part(5), part(6), part(7)*1000, time.UTC)
	offset := int64(signOf(m[8] != "-") * (part(9)*60 + part(10)))
	switch {
	case part(1) == 0 || int(at.Month()) != part(2) || part(4) > 23 || max(part(5), part(6)) > 59:
		return value{}
	case t == dateType:
		return exactValue(floorDiv(at.Unix(), secondsPerDay))
	case t == localType && offset != 0: // DuckDB's versions differ in whether they apply it
		return value{}
	}
	return exactValue(at.UnixMicro() - offset*60e6)
}

// number binds a literal. It has the first type that fits, as in DuckDB.
func (b *binder) number(n *node) *expr {
	text, types := strings.ReplaceAll(n.text, "_", ""), []valueType{intType, longType, hugeType}
	if _, fraction, point := strings.Cut(text, "."); strings.Contains(text, "e") || point && len(text) > digitsMax+1 {
		types = []valueType{doubleType}
	} else if point {
		types = []valueType{decimalType(len(text)-1, len(fraction))}
	}
	for _, t := range types {
		if v, _ := t.parseNumber(text); v.set && !strayMark.MatchString(n.text) {
			return b.constant(n.span, t, v)
		}
	}
	panic(n.errorf("Write a number of at most %d digits, or one such as 1.5e300.", digitsMax))
}
