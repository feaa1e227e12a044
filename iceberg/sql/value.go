package sql

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
	"github.com/google/uuid"

	"tidewater/iceberg/columns"
)

const (
	// digitsMax is the precision of exact numbers and of their sums.
	digitsMax = 38
	// valueBytes is the memory of a value without its bytes.
	valueBytes = 56
)

// value is a value of any column. A type uses one of exact, float and bytes, and the others are 0.
type value struct {
	// exact is for integers, booleans, dates (days), times (microseconds), and decimals without
	// their point.
	exact decimal128.Num
	float float64
	bytes []byte
	set   bool // false for NULL
	// months and days are those parts of an interval. exact has its whole length.
	months int16
	days   int32
}

func exactValue(n int64) value   { return value{exact: decimal128.FromI64(n), set: true} }
func floatValue(f float64) value { return value{float: f, set: true} }
func bytesValue(b []byte) value  { return value{bytes: b, set: true} }
func (v value) clone() value     { v.bytes = bytes.Clone(v.bytes); return v }

func textValue(s string) value { return bytesValue([]byte(s)) }

// int returns an exact value for which isInt is true. It is 0 for NULL.
func (v value) int() int64  { return int64(v.exact.LowBits()) }
func (v value) isInt() bool { return v.exact.HighBits() == v.int()>>63 }

// hasBits reports whether an exact value needs at most n bits and a sign.
func (v value) hasBits(n int) bool { return v.exact.HighBits() == v.int()>>n && v.isInt() }
func (v value) isShort() bool      { return v.hasBits(31) }

func boolValue(b bool) value {
	if b {
		return exactValue(1)
	}
	return exactValue(0)
}

// compare orders two values of one type, neither of which is NULL.
func compare(a, b *value) int {
	switch {
	case a.exact != b.exact:
		return a.exact.Cmp(b.exact)
	case a.float != b.float:
		return cmp.Compare(-b.float, -a.float) // Go puts NaN first, and SQL last
	}
	return bytes.Compare(a.bytes, b.bytes)
}

// appendKey appends bytes that are equal exactly for the values that belong to one group.
func (v *value) appendKey(key []byte) []byte {
	if !v.set {
		return append(key, 0)
	}
	bits := math.Float64bits(v.float)
	if v.float == 0 {
		bits = 0 // also -0
	} else if math.IsNaN(v.float) {
		bits = math.MaxUint64
	}
	key = binary.AppendUvarint(binary.AppendVarint(append(key, 1), v.exact.HighBits()), v.exact.LowBits())
	return append(binary.AppendUvarint(binary.AppendUvarint(key, bits), uint64(len(v.bytes))), v.bytes...)
}

// operand is a literal in the type of a column. If above is set, the literal lies between value and
// the next value of the type, as 2.5 does for integers.
type operand struct {
	value
	above bool
}

// rank returns less, equal or greater for a value that is not NULL.
func (o *operand) rank(v *value) orderingSet {
	switch c := compare(v, &o.value); {
	case c > 0:
		return greater
	case c < 0 || o.above:
		return less
	}
	return equal
}

// exactOperand returns false if the number has too many digits.
func exactOperand(number *big.Rat, scale int) (operand, bool) {
	scaled := new(big.Rat).Mul(number, new(big.Rat).SetInt(tenTo(scale)))
	floor := new(big.Int).Div(scaled.Num(), scaled.Denom())
	if floor.CmpAbs(tenTo(digitsMax)) >= 0 {
		return operand{}, false
	}
	return operand{value{exact: decimal128.FromBigInt(floor), set: true}, !scaled.IsInt()}, true
}

const secondsPerDay = 24 * 60 * 60

func parseBytes(text string) (raw []byte, ok bool) {
	for {
		plain, rest, escaped := strings.Cut(text, `\`)
		if raw = append(raw, plain...); !escaped {
			return raw, true
		}
		if len(rest) < 3 || rest[0] != 'x' {
			return nil, false
		}
		var err error
		if raw, err = hex.AppendDecode(raw, []byte(rest[1:3])); err != nil {
			return nil, false
		}
		text = rest[3:]
	}
}

// text returns a value other than NULL as a literal would have it. A text of more than bytesMax
// bytes is cut, and ends with "…".
func (t valueType) text(v *value, bytesMax int) string {
	const clock = "15:04:05.999999"
	n := int64(v.exact.LowBits())
	switch t.kind {
	case columns.Bool:
		return strconv.FormatBool(n != 0)
	case kindInterval:
		return v.interval().String()
	case columns.Int, columns.Long, kindHuge, columns.Decimal:
		if t.scale == 0 && v.exact == decimal128.FromI64(n) {
			return strconv.FormatInt(n, 10)
		}
		return t.rat(v).FloatString(t.scale)
	case columns.Float:
		return formatFloat(v.float, 32)
	case columns.Double:
		return formatFloat(v.float, 64)
	case columns.Date:
		return time.Unix(n*secondsPerDay, 0).UTC().Format(time.DateOnly)
	case columns.Time:
		return time.UnixMicro(n).UTC().Format(clock)
	case columns.Timestamp:
		return time.UnixMicro(n).UTC().Format("2006-01-02 " + clock + "+00")
	case columns.LocalTimestamp:
		return time.UnixMicro(n).UTC().Format("2006-01-02 " + clock)
	case columns.UUID:
		return uuid.UUID(v.bytes).String()
	}
	return formatBytes(v.bytes, t.kind == columns.Binary, bytesMax)
}

// rat returns the value of an exact number.
func (t valueType) rat(v *value) *big.Rat {
	return new(big.Rat).SetFrac(v.exact.BigInt(), tenTo(t.scale))
}

func formatFloat(f float64, bits int) string {
	if size := math.Abs(f); size == 0 || size >= 1e-4 && size < 1e16 {
		return strconv.FormatFloat(f, 'f', -1, bits)
	}
	return strconv.FormatFloat(f, 'g', -1, bits)
}

func formatBytes(b []byte, escape bool, bytesMax int) string {
	var text []byte
	for len(b) > 0 && len(text) < bytesMax {
		r, size := utf8.DecodeRune(b)
		if escape && (r < ' ' || r == '\\' || r == 0x7f || r == utf8.RuneError && size == 1) {
			text = fmt.Appendf(text, `\x%02X`, b[0])
		} else {
			text = append(text, b[:size]...)
		}
		b = b[size:]
	}
	if len(b) > 0 {
		text = append(text, "…"...)
	}
	return string(text)
}

// fromInt32 returns a value that is stored in 32 bits. In a column of timestamps, that is a date
// from before an engine changed the column's type.
func (t valueType) fromInt32(n int32) value {
	if t.kind == columns.LocalTimestamp {
		return exactValue(int64(n) * secondsPerDay * 1e6)
	}
	return exactValue(int64(n))
}

// decode reads a bound in the form that manifests and Parquet's statistics share. The size tells an
// old int or float from the long or double that the column has become. It returns NULL for bytes
// that are no value.
func (t valueType) decode(b []byte) value {
	switch t.kind {
	case columns.String:
		return bytesValue(b)
	case columns.Binary, columns.UUID:
		return value{} // a committer keeps no bounds for these in manifests
	case columns.Decimal:
		n, ok := columns.ParseDecimal(b)
		return value{exact: n, set: ok && len(b) > 0}
	}
	switch {
	case t.kind == columns.Bool && len(b) == 1:
		return boolValue(b[0] != 0)
	case t.isFloat() && len(b) == 4:
		return floatValue(float64(math.Float32frombits(binary.LittleEndian.Uint32(b))))
	case t.isFloat() && len(b) == 8:
		return floatValue(math.Float64frombits(binary.LittleEndian.Uint64(b)))
	case len(b) == 4:
		return t.fromInt32(int32(binary.LittleEndian.Uint32(b)))
	case len(b) == 8:
		return exactValue(int64(binary.LittleEndian.Uint64(b)))
	}
	return value{}
}
