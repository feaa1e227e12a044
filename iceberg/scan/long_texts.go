package scan

import (
	"fmt"
	"unicode/utf8"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"

	"tidewater/internal/tablefile"
)

// Arrow quotes a whole invalid text in its error, and each caller copies that. A value can have
// 128 MiB, so long ones are checked here before Arrow validates or casts them.

// quotedBytesMax is the longest value that is left to Arrow.
const quotedBytesMax = 4 << 10

var errLongText = fmt.Errorf("%w: a long string in it is not valid UTF-8", tablefile.ErrRefused)

// checkLongTexts checks the strings of an array, at any depth. If cast is set, binary values will
// become strings, too.
func checkLongTexts(data arrow.ArrayData, cast bool) error {
	switch t := data.DataType().(type) {
	case arrow.ExtensionType:
		storage := array.NewData(t.StorageType(), data.Len(), data.Buffers(), data.Children(), data.NullN(), data.Offset())
		defer storage.Release()
		return checkLongTexts(storage, cast)
	case *arrow.DictionaryType:
		return checkLongTexts(data.Dictionary(), cast)
	case arrow.BinaryDataType:
		if cast || t.IsUtf8() {
			return checkLongValues(data)
		}
	}
	for _, child := range data.Children() {
		if err := checkLongTexts(child, cast); err != nil {
			return err
		}
	}
	return nil
}

func checkLongValues(data arrow.ArrayData) error {
	values := array.MakeFromData(data)
	defer values.Release()
	var text func(int) string // copies nothing
	switch v := values.(type) {
	case interface{ ValueString(int) string }:
		text = v.ValueString
	case interface{ Value(int) string }:
		text = v.Value
	}
	for i := range values.Len() {
		if s := text(i); len(s) > quotedBytesMax && !utf8.ValidString(s) {
			return errLongText
		}
	}
	return nil
}
