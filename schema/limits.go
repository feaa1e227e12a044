package schema

import (
	"encoding/json"
	"reflect"

	"tidewater/schema/language"
)

const (
	// nameBytesMax limits the name of a new subject or reference. The name of a topic has at most 249.
	nameBytesMax = 1 << 10
	// annotationBytesMax and annotationValuesMax limit the metadata of a schema, and also its rules. A
	// decoded value takes up to 200 bytes.
	annotationBytesMax, annotationValuesMax = 512 << 10, 20_000
	// settingBytesMax limits a compatibility level or a mode in a record of another writer.
	settingBytesMax = 64
	// messageRunesMax limits the message of an error, which may repeat parts of the request.
	messageRunesMax = 64 << 10
)

// checkLimits returns an error if the parts around the text are too large for a new schema.
func (s *Schema) checkLimits() error {
	for _, text := range []json.RawMessage{s.Metadata, s.Rules} {
		if len(text) > annotationBytesMax || countValues(text) > annotationValuesMax {
			return fault(codeInvalidSchema, "The metadata and the ruleSet can each have %d bytes and %d JSON values: remove some entries",
				annotationBytesMax, annotationValuesMax)
		}
	}
	for _, r := range s.References {
		if len(r.Name) > nameBytesMax {
			return fault(codeInvalidSchema, "The name of a reference has %d bytes, and the limit is %d: use a shorter name", len(r.Name), nameBytesMax)
		}
	}
	return nil
}

// checkNeeded returns an error if a schema is too large to parse together with its references.
func checkNeeded(text string, sources []language.Source) error {
	size := len(text)
	for _, s := range sources {
		size += len(s.Text)
	}
	if size > neededBytesMax {
		return fault(codeInvalidSchema, "The schema and its references have %d bytes, and the limit is %d", size, neededBytesMax)
	}
	return nil
}

// weight is what JSON counts in the limits on stored and written bytes. These also bound the time
// of a load, and a tiny value takes as long to decode as valueBytes of a text.
func weight[T ~string | ~[]byte](text T) int {
	const valueBytes = 12
	return len(text) + valueBytes*countValues(text)
}

// countValues returns about how many values the arrays and objects of valid JSON have.
func countValues[T ~string | ~[]byte](text T) (n int) {
	inString := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case !inString && (c == ',' || c == '[' || c == '{'):
			n++
		}
	}
	return n
}

// encodedBytes estimates the length of a value as JSON, without encoding it. It counts texts with
// their escapes, and too little for numbers and field names. It stops above AnswerBytesMax.
func encodedBytes(value any) int64 { return addEncoded(0, reflect.ValueOf(value)) }

func addEncoded(n int64, v reflect.Value) int64 {
	switch v.Kind() {
	case reflect.String:
		return n + escapedBytes(v.String(), true)
	case reflect.Pointer, reflect.Interface:
		return addEncoded(n, v.Elem())
	case reflect.Slice:
		if v.Type() == reflect.TypeFor[json.RawMessage]() {
			return n + escapedBytes(v.Bytes(), false)
		}
		for i := 0; i < v.Len() && n <= AnswerBytesMax; i++ {
			n = addEncoded(n+1, v.Index(i))
		}
	case reflect.Map:
		for entry := v.MapRange(); entry.Next(); {
			n = addEncoded(n, entry.Value())
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if field := v.Field(i); field.CanInterface() && !field.IsZero() {
				n = addEncoded(n+int64(len(`"id":,`)), field)
			}
		}
	}
	return n
}

// escapedBytes returns the length of a text after json.Marshal has escaped its characters.
// asString is false for a text that is JSON already.
func escapedBytes[T string | []byte](text T, asString bool) int64 {
	n := int64(len(text))
	for i := range len(text) {
		switch c := text[i]; {
		case asString && (c == '"' || c == '\\' || c == '\n' || c == '\r' || c == '\t' || c == '\b' || c == '\f'):
			n++
		case c < ' ' || c == '<' || c == '>' || c == '&':
			n += int64(len(`\u0000`)) - 1
		case c == 0xE2 && i+2 < len(text) && text[i+1] == 0x80 && text[i+2]&^1 == 0xA8: // U+2028 and U+2029
			n += int64(len(`\u2028`) - len("\u2028"))
		}
	}
	return n
}
