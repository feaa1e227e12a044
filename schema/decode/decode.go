// Package decode turns the keys and values of records into text for people and for filters. It
// detects the format, or uses the one that a person chose.
//
// Every producer controls these bytes, and they are decoded in the broker's process. So the work
// for one value is limited by InputBytesMax, TextBytesMax and a depth, and what cannot be decoded
// within the limits is shown as text or hex, with the reason. Package serde prints the values that
// have a schema, and has such limits.
//
// A Decoder has one caller at a time, and starts no goroutine.
package decode

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"tidewater/internal/guard"
	"tidewater/schema/serde"
)

// Format is a way to read bytes. Its value is the word in a URL.
type Format string

// The formats. Avro, Protobuf and JSONSchema are results of Registry or Auto; the schema decides.
const (
	Auto        Format = "auto"
	Registry    Format = "registry" // a prefix or a header names the schema
	JSON        Format = "json"
	MessagePack Format = "msgpack"
	CBOR        Format = "cbor"
	Long        Format = "long" // as LongSerializer writes it
	Integer     Format = "int"  // as IntegerSerializer writes it
	Text        Format = "text"
	Hex         Format = "hex"

	Avro       Format = "avro"
	Protobuf   Format = "protobuf"
	JSONSchema Format = "jsonschema"
	Null       Format = "null" // Kafka's null: no key, or a tombstone
)

// Choices returns the formats that Decode accepts.
func Choices() []Format {
	return []Format{Auto, Registry, JSON, MessagePack, CBOR, Long, Integer, Text, Hex}
}

var titles = map[Format]string{
	Auto: "Automatic", Registry: "Schema registry", JSON: "JSON", MessagePack: "MessagePack", CBOR: "CBOR", Text: "Text",
	Hex: "Hex", Avro: "Avro", Protobuf: "Protobuf", JSONSchema: "JSON Schema", Null: "null",
	Long: "Long (8 bytes)", Integer: "Integer (4 bytes)",
}

// Title returns the format's name for people.
func (f Format) Title() string { return titles[f] }

const (
	// InputBytesMax is the size of the largest value that is decoded. Of a larger one, so many
	// bytes are shown as text or hex.
	InputBytesMax = 2 << 20
	// TextBytesMax limits Value.Text. A byte of Avro can stand for a name of any length.
	TextBytesMax = 2 * InputBytesMax
	// depthMax limits the nesting of MessagePack and CBOR.
	depthMax = 100
	// problemBytesMax limits Value.Problem, which can quote a schema or a value.
	problemBytesMax = 400
)

// Value is a decoded key or value.
type Value struct {
	Format Format
	// Text is valid UTF-8: JSON if IsJSON, otherwise the text itself or hex digits.
	Text string
	// SchemaID is the id or GUID of the schema, for Avro, Protobuf and JSONSchema.
	SchemaID string
	// Cut reports that Text stands for only the first InputBytesMax bytes.
	Cut bool
	// Problem says why the value is not shown in the format that was chosen or that it seems to
	// have.
	Problem string
}

// IsJSON reports whether Text is JSON.
func (v Value) IsJSON() bool { return v.Format != Text && v.Format != Hex }

// Decoder decodes keys and values. It keeps the schemas that it has read, so use one for a request
// of one person, whose rights the function given to New checks.
type Decoder struct {
	schemas schemaLookups
	// limited is set by LimitGrowth. grown is by how many bytes the texts since then are longer than
	// usual for their inputs.
	limited bool
	grown   int
}

// A text may be growthUsual times as long as its input without counting toward growthBytesMax.
const growthUsual, growthBytesMax = 16, 4 * TextBytesMax

// LimitGrowth limits the work for all further values together, which are those of one page. With a
// schema, a few bytes can stand for megabytes of text.
func (d *Decoder) LimitGrowth() { d.limited, d.grown = true, 0 }

// New returns a decoder that gets schemas from lookup.
func New(lookup Lookup) *Decoder {
	return &Decoder{schemas: schemaLookups{lookup: lookup, known: map[serde.Ref]lookupResult{}}}
}

// Decode decodes a value in one of Choices. It never fails: see Value.Problem.
func (d *Decoder) Decode(ctx context.Context, e serde.Encoded, as Format) Value {
	b := e.Data
	switch {
	case b == nil:
		return Value{Format: Null, Text: "null"}
	case as == Hex:
		return plain(b, false)
	case as == Text:
		return plain(b, true)
	}
	var v Value
	err := guard.Call(func() (err error) {
		v, err = d.structured(ctx, e, as)
		return err
	})
	made := len(v.Text)
	if errors.Is(err, serde.ErrTooMuchText) {
		made = TextBytesMax
	}
	d.grown += max(made-growthUsual*len(b), 0)
	if err == nil && v.Format != "" {
		return v
	}
	v = Plain(b)
	if err != nil {
		v.Problem = strings.ToValidUTF8(fmt.Sprintf("%.*s", problemBytesMax, err), "")
	}
	return v
}

// DecodeKey is Decode for a key. Most keys are texts, so Auto does not take 123, true or null for
// JSON.
func (d *Decoder) DecodeKey(ctx context.Context, e serde.Encoded, as Format) Value {
	v := d.Decode(ctx, e, as)
	if as == Auto && v.Format == JSON && !strings.ContainsAny(v.Text, `{["`) {
		v.Format = Text
	}
	return v
}

// structured returns the zero Value if as is Auto and e has no known structure.
func (d *Decoder) structured(ctx context.Context, e serde.Encoded, as Format) (Value, error) {
	b := e.Data
	if len(b) > InputBytesMax {
		return Value{}, fmt.Errorf("it has %d bytes, and at most %d are decoded; download it instead", len(b), InputBytesMax)
	}
	switch {
	case d.limited && d.grown >= growthBytesMax:
		return Value{}, errors.New("the values before it on this page have become very long; open the message to decode it")
	case as == Registry, as == Auto && e.HasSchema():
		return d.schemas.decode(ctx, e)
	case as == Auto:
		return detect(b), nil
	}
	read := readers[as]
	if read == nil {
		return Value{}, fmt.Errorf("there is no format %q", as)
	}
	text, err := read(b)
	if err != nil {
		return Value{}, fmt.Errorf("it is not %s: %w", as.Title(), err)
	}
	return Value{Format: as, Text: string(text)}, nil
}

var readers = map[Format]func([]byte) ([]byte, error){JSON: checkJSON, MessagePack: messagePackJSON, CBOR: cborJSON,
	Long: integerJSON(8), Integer: integerJSON(4)}

// detect tries the formats without a schema. Nearly any short run of bytes is a number or a string
// in MessagePack and CBOR, so only their maps and arrays count.
func detect(b []byte) Value {
	try := []Format{JSON}
	if len(b) > 1 && !printable(b) {
		if isMessagePackContainer(b[0]) {
			try = append(try, MessagePack)
		}
		if isCBORContainer(b) {
			try = append(try, CBOR)
		}
	}
	for _, f := range try {
		if text, err := readers[f](b); err == nil {
			return Value{Format: f, Text: string(text)}
		}
	}
	return Value{}
}

func checkJSON(b []byte) ([]byte, error) {
	if serde.CheckJSON(b) != nil {
		return nil, errors.New("its syntax is wrong")
	}
	return b, nil
}

// head returns the first InputBytesMax bytes, or up to three less so that no character is split.
func head(b []byte) []byte {
	n := min(len(b), InputBytesMax)
	for n < len(b) && n > InputBytesMax-utf8.UTFMax+1 && !utf8.RuneStart(b[n]) {
		n--
	}
	return b[:n]
}

func plain(b []byte, text bool) Value {
	shown := head(b)
	if text {
		// Each run of invalid bytes becomes three bytes, so the text at most doubles, plus one.
		s := strings.ToValidUTF8(string(shown), "\uFFFD")
		return Value{Format: Text, Text: Clip(s, TextBytesMax), Cut: len(shown) < len(b) || len(s) > TextBytesMax}
	}
	return Value{Format: Hex, Text: hex.EncodeToString(shown), Cut: len(shown) < len(b)}
}

func printable(b []byte) bool {
	for _, c := range b {
		if c < ' ' && !unicode.IsSpace(rune(c)) || c == 0x7f {
			return false
		}
	}
	return utf8.Valid(b)
}

// Clip returns the longest start of s that has at most n bytes and ends with a whole character.
func Clip(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for n > 0 && !utf8.RuneStart(s[n]) {
		n--
	}
	return s[:n]
}

// Plain returns b as text if it is printable, and otherwise as hex.
func Plain(b []byte) Value {
	if b == nil {
		return Value{Format: Null, Text: "null"}
	}
	return plain(b, printable(head(b)))
}
