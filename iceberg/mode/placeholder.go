package mode

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"

	"tidewater/schema/serde"
)

// PostgreSQL stores large values outside their rows (TOAST), and does not send one that an update
// has left alone. Debezium puts a placeholder in its place, whose form depends on the column:
//
//	text, json, bytea           the text or its bytes; base64 in JSON without a schema
//	hstore                      a map from the text to the text, or that as JSON
//	arrays of these, of uuids   one element; the uuid is the MD5 of the text
//	arrays of integers          an element for each byte

// placeholderSigns has a part of each form in JSON and in Avro.
var placeholderSigns = func() [][]byte {
	var numbers, optional []byte
	for _, b := range []byte(serde.Placeholder) {
		numbers = binary.AppendVarint(numbers, int64(b))
		optional = binary.AppendVarint(append(optional, 2), int64(b)) // after the index of a union's branch
	}
	list := strings.ReplaceAll(fmt.Sprint([]byte(serde.Placeholder)), " ", ",")
	return [][]byte{[]byte(serde.PlaceholderTexts[0]), []byte(serde.PlaceholderTexts[1]), []byte(serde.PlaceholderTexts[2]), numbers, optional, []byte(list)}
}()

// hasPlaceholder reports whether an encoded row may have a placeholder.
func hasPlaceholder(row []byte) bool {
	return slices.ContainsFunc(placeholderSigns, func(sign []byte) bool { return bytes.Contains(row, sign) })
}

// placeholderValues has each form as a value in JSON.
var placeholderValues = func() map[string]bool {
	all := map[string]bool{string(placeholderSigns[len(placeholderSigns)-1]): true}
	for _, text := range serde.PlaceholderTexts {
		quoted := string(serde.AppendQuoted(nil, text))
		all[quoted], all["["+quoted+"]"], all["{"+quoted+":"+quoted+"}"] = true, true, true
	}
	return all
}()

// IsPlaceholderJSON is IsPlaceholder for a member of columns.ColumnOverflow.
func IsPlaceholderJSON(value []byte) bool { return placeholderValues[string(value)] }

// IsPlaceholder reports whether element i of a column stands for the value that the row had before.
func IsPlaceholder(column arrow.Array, i int) bool {
	if column.IsNull(i) {
		return false
	}
	switch a := column.(type) {
	case array.ExtensionArray:
		return IsPlaceholder(a.Storage(), i)
	case *array.FixedSizeBinary:
		return bytes.Equal(a.Value(i), serde.PlaceholderUUID[:])
	case *array.Binary:
		return string(a.Value(i)) == serde.Placeholder
	case *array.String:
		return slices.Contains(serde.PlaceholderTexts, a.Value(i))
	case *array.Map:
		from, to := a.ValueOffsets(i)
		return to-from == 1 && IsPlaceholder(a.Keys(), int(from))
	case array.ListLike:
		from, to := a.ValueOffsets(i)
		if to-from == 1 {
			return IsPlaceholder(a.ListValues(), int(from))
		}
		return to-from == int64(len(serde.Placeholder)) && spellsPlaceholder(a.ListValues(), int(from))
	}
	return false
}

// spellsPlaceholder reports whether the integers from an index on are the bytes of the placeholder.
// Their column may have a wider type.
func spellsPlaceholder(numbers arrow.Array, from int) bool {
	if t := numbers.DataType().ID(); !arrow.IsInteger(t) && !arrow.IsFloating(t) && !arrow.IsDecimal(t) && t != arrow.STRING {
		return false // the text of another value can be far larger than the value
	}
	for i, b := range []byte(serde.Placeholder) {
		if numbers.ValueStr(from+i) != strconv.Itoa(int(b)) {
			return false
		}
	}
	return true
}
