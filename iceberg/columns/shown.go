package columns

import (
	"errors"
	"fmt"

	"github.com/twmb/avro"

	"tidewater/internal/avroschema"
)

// AvroText writes values of one Avro schema as JSON for people, in the form that tables use for
// values without columns. Fields that can only be null are left out.
type AvroText struct {
	root *layout
	// Parts is the size of the compiled schema, as Compiled.Parts is.
	Parts int
}

// CompileAvroText compiles an Avro schema of any type, not only a record.
func CompileAvroText(text string, references []avroschema.Source) (*AvroText, error) {
	parsed, err := avroschema.Parse(text, references)
	if err != nil {
		return nil, err
	}
	c := avroCompiler{named: map[string]*avro.SchemaNode{}, text: true}
	root, err := c.layout(parsed.Root(), "", nil)
	if err != nil {
		return nil, err
	}
	return &AvroText{root: root, Parts: c.parts}, nil
}

// JSON returns a value in Avro's binary form as JSON of at most bytesMax bytes.
func (a *AvroText) JSON(value []byte, bytesMax int) ([]byte, error) {
	w := avroWalk{textEnd: bytesMax}
	w.begin(value)
	text, ok := w.json(nil, a.root, 0)
	switch {
	case len(text) > bytesMax:
		return nil, tooMuchText(bytesMax)
	case !ok:
		return nil, errors.New(w.reason())
	case w.i < len(value):
		return nil, fmt.Errorf("%d bytes after the value: it was not written with this schema", len(value)-w.i)
	}
	return text, nil
}

// ErrTooMuchText reports that the JSON of a value is longer than its limit.
var ErrTooMuchText = errors.New("its JSON is too long")

func tooMuchText(bytesMax int) error {
	return fmt.Errorf("%w: it has more than %d bytes", ErrTooMuchText, bytesMax)
}
