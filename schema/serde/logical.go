package serde

import (
	"math/big"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"tidewater/schema/avro"
)

// Logical is a logical type: what a number, a string or bytes stand for. The zero value means none.
type Logical struct {
	Kind LogicalKind
	// Unit applies to Time, Timestamp and LocalTimestamp.
	Unit TimeUnit
}

// LogicalKind is a logical type without its unit.
type LogicalKind uint8

// The kinds. Dates and timestamps count from the Unix epoch, and times from midnight.
const (
	Date LogicalKind = iota + 1 // in days
	Time
	Timestamp
	LocalTimestamp
	ZonedTimestamp // a string in the form of RFC 3339
	UUID
	Decimal         // unscaled bytes; the schema has the scale
	VariableDecimal // a record of a scale and unscaled bytes
)

// TimeUnit is what a time or timestamp counts.
type TimeUnit uint8

// The units.
const (
	Micros TimeUnit = iota
	Millis
	Nanos
)

// infiniteMicros is the least count that stands for an infinite timestamp, with either sign.
// PostgreSQL's driver for Java uses this one, and others use the limits of 64 bits.
const infiniteMicros = 9_223_372_036_825_200_000

// Micros converts a count to microseconds. It rounds down, also before the epoch. ok is false after
// an overflow, and for an infinite timestamp.
func (u TimeUnit) Micros(count int64) (micros int64, ok bool) {
	switch {
	case u == Micros:
		return count, -infiniteMicros < count && count < infiniteMicros
	case u == Millis:
		return count * 1000, count*1000/1000 == count
	case count%1000 < 0:
		return count/1000 - 1, true
	}
	return count / 1000, true
}

var timeLayouts = [...]string{
	Date: "2006-01-02", Time: "15:04:05.999999", Timestamp: "2006-01-02T15:04:05.999999Z", LocalTimestamp: "2006-01-02T15:04:05.999999",
}

// AppendTime appends a Date, Time, Timestamp or LocalTimestamp in the form of ISO 8601.
func (k LogicalKind) AppendTime(dst []byte, micros int64) []byte {
	return time.UnixMicro(micros).UTC().AppendFormat(dst, timeLayouts[k])
}

// avroLogicals and connectLogicals have the logical types by their underlying type and their name.
var avroLogicals = map[[2]string]Logical{
	{"int", "date"}:                    {Kind: Date},
	{"int", "time-millis"}:             {Time, Millis},
	{"long", "time-micros"}:            {Time, Micros},
	{"long", "timestamp-millis"}:       {Timestamp, Millis},
	{"long", "timestamp-micros"}:       {Timestamp, Micros},
	{"long", "timestamp-nanos"}:        {Timestamp, Nanos},
	{"long", "local-timestamp-millis"}: {LocalTimestamp, Millis},
	{"long", "local-timestamp-micros"}: {LocalTimestamp, Micros},
	{"long", "local-timestamp-nanos"}:  {LocalTimestamp, Nanos},
	{"string", "uuid"}:                 {Kind: UUID},
	{"fixed", "uuid"}:                  {Kind: UUID},
	{"bytes", "decimal"}:               {Kind: Decimal},
	{"fixed", "decimal"}:               {Kind: Decimal},
}

var connectLogicals = map[[2]string]Logical{
	{"int32", "org.apache.kafka.connect.data.Date"}:      {Kind: Date},
	{"int32", "org.apache.kafka.connect.data.Time"}:      {Time, Millis},
	{"int64", "org.apache.kafka.connect.data.Timestamp"}: {Timestamp, Millis},
	{"int32", "io.debezium.time.Date"}:                   {Kind: Date},
	{"int32", "io.debezium.time.Time"}:                   {Time, Millis},
	{"int64", "io.debezium.time.MicroTime"}:              {Time, Micros},
	{"int64", "io.debezium.time.NanoTime"}:               {Time, Nanos},
	{"int64", "io.debezium.time.Timestamp"}:              {LocalTimestamp, Millis},
	{"int64", "io.debezium.time.MicroTimestamp"}:         {LocalTimestamp, Micros},
	{"int64", "io.debezium.time.NanoTimestamp"}:          {LocalTimestamp, Nanos},
	{"string", "io.debezium.time.ZonedTimestamp"}:        {Kind: ZonedTimestamp},
	{"string", "io.debezium.data.Uuid"}:                  {Kind: UUID},
	{"struct", "io.debezium.data.VariableScaleDecimal"}:  {Kind: VariableDecimal},
}

// ConnectLogical returns the logical type of a named type of Kafka Connect or Debezium. base is the
// type of Connect that it is made of.
func ConnectLogical(base, name string) Logical { return connectLogicals[[2]string{base, name}] }

// connectBases are the types of Connect that Avro's types stand for.
var connectBases = map[string]string{"int": "int32", "long": "int64", "string": "string", "record": "struct"}

// AvroLogical returns the logical type of t. It ignores unknown and invalid ones, as Avro requires.
// With connect, the name that Connect's Avro converter has given the type takes precedence.
func AvroLogical(t *avro.Type, connect bool) Logical {
	if connect && t.ConnectName != "" {
		l, f := ConnectLogical(connectBases[t.Kind], t.ConnectName), t.Fields
		if l.Kind != 0 && (l.Kind != VariableDecimal || len(f) == 2 && f[0].Type.Kind == "int" && f[1].Type.Kind == "bytes") {
			return l
		}
	}
	if t.Logical == "" {
		return Logical{}
	}
	l := avroLogicals[[2]string{t.Kind, t.Logical}]
	if l.Kind == Decimal && t.Precision <= 0 || l.Kind == UUID && t.Kind == "fixed" && t.Size != len(uuid.Nil) {
		return Logical{}
	}
	return l
}

const (
	// DecimalDigitsMax limits the digits of a decimal column, as in Iceberg.
	DecimalDigitsMax = 38
	// unscaledBytesMax holds the 147,455 digits that a numeric of PostgreSQL can have.
	unscaledBytesMax = 64 << 10
	// plainScaleMax limits the zeros that a short value can put into its text.
	plainScaleMax = 100
)

// Unscaled returns the digits of a decimal, which b has in big-endian two's complement.
func Unscaled(b []byte) *big.Int {
	n := new(big.Int).SetBytes(b)
	if len(b) > 0 && b[0] >= 0x80 {
		n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(8*len(b))))
	}
	return n
}

// AvroUnscaled returns the bytes of a number as a decimal of type t, and false unless t holds it
// exactly. The work grows with the number's exponent, and with the scale and size of t.
func AvroUnscaled(text string, t *avro.Type) ([]byte, bool) {
	r, ok := new(big.Rat).SetString(text)
	factor, okScale := new(big.Rat).SetString("1e" + strconv.Itoa(t.Scale)) // the scale may be negative
	if !ok || !okScale || !r.Mul(r, factor).IsInt() {
		return nil, false
	}
	// In two's complement, a negative number has the inverted bits of -n-1, and one bit is the sign.
	n, digits := r.Num(), len(new(big.Int).Abs(r.Num()).String())
	negative := n.Sign() < 0
	if negative {
		n.Not(n)
	}
	b := n.FillBytes(make([]byte, max(n.BitLen()/8+1, t.Size)))
	for i := 0; negative && i < len(b); i++ {
		b[i] = ^b[i]
	}
	return b, digits <= t.Precision
}

// AppendDecimal appends all digits of a decimal that r has read, scale of them after the point. It
// fails if that would take too long.
func (r *Reader) AppendDecimal(dst, unscaled []byte, scale int64) ([]byte, bool) {
	if len(unscaled) > unscaledBytesMax || scale != int64(int32(scale)) {
		return dst, r.Fail("a number of %d bytes with the scale %d is too large", len(unscaled), scale)
	}
	digits, negative := strings.CutPrefix(Unscaled(unscaled).String(), "-")
	if negative {
		dst = append(dst, '-')
	}
	// Oracle's NUMBER has the scale 127 if it was declared without one. Its zeros mean nothing.
	if scale > plainScaleMax {
		zeros := min(int64(len(digits)-len(strings.TrimRight(digits, "0"))), scale)
		digits, scale = digits[:int64(len(digits))-zeros], scale-zeros
	}
	switch {
	case digits == "" || digits == "0" && scale < 0:
		digits = "0"
	case scale < 0 && scale >= -plainScaleMax:
		digits += strings.Repeat("0", int(-scale))
	case scale < 0 || scale > plainScaleMax:
		digits += "E" + strconv.FormatInt(-scale, 10)
	case scale > 0:
		digits = strings.Repeat("0", max(int(scale)+1-len(digits), 0)) + digits
		digits = digits[:len(digits)-int(scale)] + "." + digits[len(digits)-int(scale):]
	}
	return append(dst, digits...), true
}
