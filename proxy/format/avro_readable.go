package format

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"tidewater/schema/avro"
	"tidewater/schema/serde"
)

// This file reads the JSON that people write, and that serde.Readable prints.

// notation is a way to write an Avro value as JSON.
type notation uint8

const (
	// standard is Avro's JSON encoding: a union names its branch, and all fields are present.
	standard notation = iota
	// asDefault is how a schema writes a default: a union is its plain value.
	asDefault
	// readable also has times, decimals and UUIDs as people write them, and bytes in base64.
	readable
)

const (
	// tryCost is the work to try a branch or to use a default, in units of comparedMax.
	tryCost = 20
	// decimalCharsMax limits a decimal's text, scale and fixed size, and so the work for it.
	decimalCharsMax = 200
)

var errWork = errors.New("its unions, enums and defaults take too much work")

// branchRank orders the branches that could take the same value. Those that keep it exact go first.
var branchRank = map[string]int{"double": 1, "float": 2, "bytes": 3, "fixed": 3}

// anyBranch writes a value with the first branch of a union that takes it.
func (w *avroWriter) anyBranch(t *avro.Type, j JSON) (why error) {
	order, start := make([]int, len(t.Branches)), len(w.out)
	for i := range order {
		order[i] = i
	}
	if w.notation == readable {
		slices.SortStableFunc(order, func(a, b int) int { return branchRank[t.Branches[a].Kind] - branchRank[t.Branches[b].Kind] })
	}
	for _, i := range order {
		if j.IsNull() != (t.Branches[i].Kind == "null") {
			continue
		}
		w.long(int64(i))
		err := w.value(t.Branches[i], j)
		if err == nil {
			return nil
		}
		// Unions inside unions multiply the tries, so each failed one counts with its input.
		if w.compared += tryCost + len(j); w.compared > comparedMax {
			return errWork
		}
		w.out, why = w.out[:start], cmp.Or(why, err)
	}
	// Other tools write {"TYPE": value}.
	if j.IsObject() && w.union(t, j) == nil {
		return nil
	}
	return cmp.Or(why, errors.New("the union has no type for this value"))
}

// missing writes a field that the JSON lacks.
func (w *avroWriter) missing(f *avro.Field) error {
	if w.notation == standard {
		return fmt.Errorf("field %.200s is missing", f.Name)
	}
	if f.Default == "" {
		return fmt.Errorf("field %.200s is missing, and has no default", f.Name)
	}
	outer := w.notation
	w.notation, w.compared = asDefault, w.compared+tryCost+len(f.Default)
	defer func() { w.notation = outer }()
	return w.value(f.Type, JSON(f.Default))
}

// readableScalar is scalar for the notation readable. It rounds no decimal and no time.
func (w *avroWriter) readableScalar(t *avro.Type, j JSON) bool {
	text, isText := j.Text()
	switch l := serde.AvroLogical(t, true); {
	case l.Kind == serde.Decimal && isText:
		return w.decimal(t, text)
	case l.Kind == serde.Decimal:
		return w.decimal(t, j)
	case !isText:
	case l.Kind == serde.UUID && t.Kind == "fixed":
		id, err := uuid.ParseBytes(text)
		return err == nil && w.opaque(t, id[:])
	case l.Kind != 0 && t.Kind != "string":
		return w.moment(l, string(text))
	case t.Kind == "bytes" || t.Kind == "fixed":
		raw, err := base64.StdEncoding.AppendDecode(nil, text)
		return err == nil && w.opaque(t, raw)
	}
	return w.scalar(t, j)
}

func (w *avroWriter) decimal(t *avro.Type, text []byte) bool {
	// An exponent would let a short text take long.
	if max(len(text), t.Scale, -t.Scale, t.Size) > decimalCharsMax || len(bytes.Trim(text, "-.0123456789")) > 0 {
		return false
	}
	unscaled, ok := serde.AvroUnscaled(string(text), t)
	return ok && w.opaque(t, unscaled)
}

var (
	momentLayouts = map[serde.LogicalKind]string{
		serde.Date: time.DateOnly, serde.Time: time.TimeOnly, serde.Timestamp: time.RFC3339, serde.LocalTimestamp: "2006-01-02T15:04:05",
	}
	momentUnits = map[serde.TimeUnit]time.Duration{serde.Millis: time.Millisecond, serde.Micros: time.Microsecond, serde.Nanos: time.Nanosecond}
)

// moment writes a date or time from its text in ISO 8601.
func (w *avroWriter) moment(l serde.Logical, text string) bool {
	// SQL prints a space after the date, and a zone without minutes.
	if text = strings.Replace(text, " ", "T", 1); strings.HasSuffix(text, "+00") {
		text += ":00"
	}
	at, err := time.Parse(momentLayouts[l.Kind], text)
	unit := momentUnits[l.Unit]
	switch l.Kind {
	case serde.Date:
		unit = 24 * time.Hour
	case serde.Time: // Parse has chosen the year 0
		at = at.AddDate(1970, 0, 0)
	}
	// Nanoseconds fit 64 bits only for the years 1678 to 2262.
	nanos := big.NewInt(at.Unix())
	nanos.Mul(nanos, big.NewInt(int64(time.Second))).Add(nanos, big.NewInt(int64(at.Nanosecond())))
	count, rest := nanos.QuoRem(nanos, big.NewInt(int64(unit)), new(big.Int))
	w.long(count.Int64())
	return err == nil && count.IsInt64() && rest.Sign() == 0
}

// unreadable says what readableScalar wants.
func unreadable(t *avro.Type) error {
	switch l := serde.AvroLogical(t, true); {
	case l.Kind == serde.Decimal:
		return fmt.Errorf("want a number of at most %d digits, %d of them after the point, without an exponent", t.Precision, t.Scale)
	case momentLayouts[l.Kind] != "":
		return fmt.Errorf("want a %.50s, as a whole number or a text like %q, with no more digits than its unit has",
			cmp.Or(t.Logical, "time"), l.Kind.AppendTime(nil, 0))
	case t.Kind == "enum":
		return fmt.Errorf("want a symbol of %.200s, such as %.50q", t.Name, t.Symbols[:min(len(t.Symbols), 5)])
	case l.Kind == 0 && (t.Kind == "bytes" || t.Kind == "fixed"):
		return fmt.Errorf("%w, in base64", mismatch(t))
	}
	return mismatch(t)
}
