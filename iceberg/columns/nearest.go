package columns

import (
	"math"
	"math/big"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
	ice "github.com/apache/iceberg-go"

	"tidewater/schema/serde"
)

// This file finds the nearest value that a column holds, for all encodings.

// Infinite dates and timestamps become the first and the last microsecond of the years 1 to 9999.
// Many engines and languages cannot read others.
const momentMin, momentMax = -62_135_596_800_000_000, 253_402_300_799_999_999

// nearestCount converts a count of time units to the value of a column: days for a Date, and
// microseconds for other times. A number of any other kind stays as it is.
func nearestCount(count int64, unit serde.TimeUnit, kind Kind) (v int64, exact bool) {
	v, exact = unit.Micros(count)
	limit := int64(momentMax)
	if count < 0 {
		limit = momentMin
	}
	switch kind {
	case Date:
		// Debezium sends an infinite date as one that is millions of years away.
		if count*microsPerDay/microsPerDay != count {
			return limit / microsPerDay, false
		}
	case Time:
		if !exact || v < 0 || v >= microsPerDay {
			return min(max(limit, 0), microsPerDay-1), false
		}
		return v, true
	case Timestamp, LocalTimestamp:
		if !exact {
			return limit, false
		}
		return v, true
	}
	return count, true
}

// nearestLong returns the long that is nearest to a whole number.
func nearestLong(n *big.Int) int64 {
	switch {
	case n.IsInt64():
		return n.Int64()
	case n.Sign() < 0:
		return math.MinInt64
	}
	return math.MaxInt64
}

// decimalLimit returns the largest or the smallest unscaled decimal of that many digits.
func decimalLimit(precision int, negative bool) decimal128.Num {
	limit := decimal128.GetMaxValue(int32(precision))
	if negative {
		return limit.Negate()
	}
	return limit
}

// nearestDecimal decodes a big-endian number, and limits it to that many digits.
func nearestDecimal(unscaled []byte, precision int) (v decimal128.Num, exact bool) {
	// The smallest number of 128 bits has no absolute value, and FitsInPrecision would accept it.
	if v, ok := ParseDecimal(unscaled); ok && v.HighBits() != math.MinInt64 && v.FitsInPrecision(int32(precision)) {
		return v, true
	}
	return decimalLimit(precision, unscaled[0] >= 0x80), false
}

// roundDecimal returns the unscaled decimal that is nearest to a number.
func roundDecimal(d *serde.Number, precision, scale int) (v decimal128.Num, exact bool) {
	unscaled, exact := d.Scaled(scale)
	if limit := decimalLimit(precision, unscaled.Sign() < 0); unscaled.CmpAbs(limit.BigInt()) > 0 {
		return limit, false
	}
	return decimal128.FromBigInt(unscaled), exact
}

// nearestMoment reads a legal date or timestamp that parseMoment refuses: an infinite one, one
// whose year has a sign, a leap second, or the hour 24.
func nearestMoment(b []byte) (micros int64, ok bool) {
	switch text := string(b); {
	case text == "infinity" || hasSignedYear(b) && b[0] == '+':
		return momentMax, true
	case text == "-infinity" || hasSignedYear(b):
		return momentMin, true
	case len(b) <= dateBytes:
		return 0, false
	}
	days, okDate := parseDate(b[:dateBytes])
	micros, ok = nearestClock(b[dateBytes+1:])
	return int64(days)*microsPerDay + micros, ok && okDate
}

// hasSignedYear reports whether a text begins as Java writes a date before the year 0 or after the
// year 9999: -0044-03-15 or +10000-01-01.
func hasSignedYear(b []byte) bool {
	end := 1
	for end < len(b) && b[end]-'0' <= 9 {
		end++
	}
	if len(b) < end+len("-01-01") || !(b[0] == '-' && end > 4 || b[0] == '+' && end > 5 && b[1] != '0') {
		return false
	}
	_, ok := parseDate(b[end-4:][:dateBytes])
	return ok
}

// nearestClock is clockInUTC for a leap second and for 24:00. It returns the microsecond before.
func nearestClock(b []byte) (micros int64, ok bool) {
	const minute, secondAt = 60_000_000, len("23:59:")
	var buffer [64]byte
	if len(b) < len("24:00") || len(b) > len(buffer) {
		return 0, false
	}
	// Both are read as a legal time in the minute before their end.
	switch b = append(buffer[:0], b...); {
	case string(b[:5]) == "24:00":
		copy(b, "23:59")
	case len(b) >= secondAt+2 && string(b[secondAt-1:][:3]) == ":60":
		copy(b[secondAt:], "00")
	default:
		return 0, false
	}
	micros, ok = clockInUTC(b)
	return floorDiv(micros, minute)*minute + minute - 1, ok
}

// textFallback has the kinds of plain JSON whose nearest value is their text. If a field's first
// column is text, these are numbers and booleans, unless the field has a column for them.
type textFallback struct {
	kinds   kindSet
	columns int
}

// add notes the next column of the field.
func (t *textFallback) add(c *ice.NestedField) {
	t.columns++
	switch kind, _ := KindOf(c.Type); {
	case numberKinds.has(kind) || kind == String && hasReplaced(c, &Type{Kind: Long}):
		t.kinds &^= numberKinds
	case kind == Bool:
		t.kinds &^= 1 << Bool
	case kind == String && t.columns == 1:
		t.kinds = numberKinds | 1<<Bool
	}
}

// takes reports whether a JSON value that begins with c is stored as text.
func (t *textFallback) takes(c byte) bool {
	return (c == '-' || c-'0' <= 9) && t.kinds.has(Double) || (c == 't' || c == 'f') && t.kinds.has(Bool)
}

// floorDiv divides by a positive number, and rounds down.
func floorDiv(n, by int64) int64 {
	if n%by < 0 {
		return n/by - 1
	}
	return n / by
}
