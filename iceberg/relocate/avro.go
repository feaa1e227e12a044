package relocate

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strings"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
)

// An Avro file is edited in its binary form. Decoding it into values and encoding those again could
// change logical types, and the fields of newer Iceberg versions.

const (
	avroMagic = "Obj\x01"
	syncBytes = 16
	// blockBytesMax bounds a decompressed block, depthMax the nesting of a value, and valuesPerByte the
	// work for values that take no bytes.
	blockBytesMax = 256 << 20
	depthMax      = 32
	valuesPerByte = 16
)

var errAvro = errors.New("not a valid Avro file: if no table needs it, delete it")

// edits return the new values of strings and of ints and longs. field is the path from the top
// record, with dots.
type edits struct {
	text   func(field, value string) string
	number func(field string, value int64) (int64, error)
}

// editAvro returns an Avro container file with edited values. Header and blocks stay as they are.
func editAvro(file []byte, e edits) ([]byte, error) {
	in := &cursor{rest: file}
	if string(in.take(int64(len(avroMagic)))) != avroMagic {
		return nil, errAvro
	}
	header := map[string]string{}
	for n := in.count(); n > 0 && in.err == nil; n = in.count() {
		for ; n > 0 && in.err == nil; n-- {
			key := string(in.bytes())
			header[key] = string(in.bytes())
		}
	}
	in.take(syncBytes)
	w := &walker{edits: e, named: map[string]any{}}
	var schema any
	if in.err != nil || json.Unmarshal([]byte(header["avro.schema"]), &schema) != nil {
		return nil, errAvro
	}
	w.define(schema)
	out := bytes.Clone(file[:len(file)-len(in.rest)])
	for len(in.rest) > 0 {
		records, packed, sync := in.long(), in.bytes(), in.take(syncBytes)
		if in.err != nil {
			return nil, in.err
		}
		block, err := decompress(header["avro.codec"], packed)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", errAvro, err)
		}
		w.cursor, w.out, w.budget = cursor{rest: block}, nil, valuesPerByte*(len(block)+1)
		for i := int64(0); i < records && w.err == nil; i++ {
			w.value(schema, "", 0)
		}
		if len(w.rest) > 0 {
			w.fail(errAvro)
		}
		if w.err != nil {
			return nil, w.err
		}
		if packed, err = compress(header["avro.codec"], w.out); err != nil {
			return nil, err
		}
		out = append(appendBytes(binary.AppendVarint(out, records), packed), sync...)
	}
	return out, nil
}

func appendBytes(out, b []byte) []byte { return append(binary.AppendVarint(out, int64(len(b))), b...) }

// cursor reads Avro's primitives. After an error it returns zero values.
type cursor struct {
	rest []byte
	err  error
}

func (c *cursor) fail(err error) {
	if c.err == nil {
		c.err, c.rest = err, nil
	}
}

func (c *cursor) long() int64 {
	v, n := binary.Varint(c.rest)
	if n <= 0 {
		c.fail(errAvro)
		return 0
	}
	c.rest = c.rest[n:]
	return v
}

func (c *cursor) take(n int64) (b []byte) {
	if n < 0 || n > int64(len(c.rest)) {
		c.fail(errAvro)
		return nil
	}
	b, c.rest = c.rest[:n], c.rest[n:]
	return b
}

func (c *cursor) bytes() []byte { return c.take(c.long()) }

// count reads the number of items in a block of an array or map, and skips its optional size.
func (c *cursor) count() int64 {
	n := c.long()
	if n < 0 {
		c.long()
		return -n
	}
	return n
}

// walker copies values from its cursor to out.
type walker struct {
	cursor
	edits
	named  map[string]any // schemas by their name without a namespace
	out    []byte
	budget int
}

func shortName(name string) string { return name[strings.LastIndexByte(name, '.')+1:] }

// define collects the named types of a schema.
func (w *walker) define(schema any) {
	switch s := schema.(type) {
	case []any:
		for _, inner := range s {
			w.define(inner)
		}
	case map[string]any:
		if name, ok := s["name"].(string); ok && (s["type"] == "record" || s["type"] == "fixed" || s["type"] == "enum") {
			w.named[shortName(name)] = s
		}
		for _, part := range []string{"type", "fields", "items", "values"} {
			w.define(s[part])
		}
	}
}

// value copies one value of a schema.
func (w *walker) value(schema any, field string, depth int) {
	if w.budget--; w.budget < 0 || depth > depthMax {
		w.fail(errAvro)
	}
	if w.err != nil {
		return
	}
	switch s := schema.(type) {
	case string:
		w.primitive(s, field, depth)
	case []any: // a union
		branch := w.long()
		if branch < 0 || branch >= int64(len(s)) {
			w.fail(errAvro)
			return
		}
		w.out = binary.AppendVarint(w.out, branch)
		w.value(s[branch], field, depth+1)
	case map[string]any:
		w.complex(s, field, depth+1)
	default:
		w.fail(errAvro)
	}
}

func (w *walker) primitive(name, field string, depth int) {
	switch name {
	case "null":
	case "boolean":
		w.out = append(w.out, w.take(1)...)
	case "float":
		w.out = append(w.out, w.take(4)...)
	case "double":
		w.out = append(w.out, w.take(8)...)
	case "int", "long":
		v, err := w.number(field, w.long())
		if err != nil {
			w.fail(err)
		}
		w.out = binary.AppendVarint(w.out, v)
	case "bytes":
		w.out = appendBytes(w.out, w.bytes())
	case "string":
		w.out = appendBytes(w.out, []byte(w.text(field, string(w.bytes()))))
	default:
		w.value(w.named[shortName(name)], field, depth+1)
	}
}

func (w *walker) complex(s map[string]any, field string, depth int) {
	switch s["type"] {
	case "record":
		fields, _ := s["fields"].([]any)
		for _, f := range fields {
			f, _ := f.(map[string]any)
			name, _ := f["name"].(string)
			w.value(f["type"], strings.TrimPrefix(field+"."+name, "."), depth)
		}
	case "enum":
		w.out = binary.AppendVarint(w.out, w.long())
	case "fixed":
		size, _ := s["size"].(float64)
		w.out = append(w.out, w.take(int64(size))...)
	case "array", "map":
		for n := w.count(); n > 0 && w.err == nil; n = w.count() {
			for w.out = binary.AppendVarint(w.out, n); n > 0 && w.err == nil; n-- {
				if s["type"] == "array" {
					w.value(s["items"], field+"[]", depth)
					continue
				}
				w.out = appendBytes(w.out, w.bytes())
				w.value(s["values"], field+"[]", depth)
			}
		}
		w.out = append(w.out, 0)
	default: // a primitive with attributes
		w.value(s["type"], field, depth)
	}
}

func decompress(codec string, b []byte) ([]byte, error) {
	var r io.Reader
	switch codec {
	case "", "null":
		return b, nil
	case "deflate":
		r = flate.NewReader(bytes.NewReader(b))
	case "zstandard":
		z, err := zstd.NewReader(bytes.NewReader(b), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(blockBytesMax))
		if err != nil {
			return nil, err
		}
		defer z.Close()
		r = z
	case "snappy": // a checksum of the decompressed bytes follows the block
		if n, err := snappy.DecodedLen(b); err != nil || n > blockBytesMax || len(b) < 4 {
			return nil, errors.New("bad snappy block")
		}
		block, err := snappy.Decode(nil, b[:len(b)-4])
		if err == nil && crc32.ChecksumIEEE(block) != binary.BigEndian.Uint32(b[len(b)-4:]) {
			err = errors.New("bad snappy checksum")
		}
		return block, err
	default:
		return nil, fmt.Errorf("unknown codec %q", codec)
	}
	block, err := io.ReadAll(io.LimitReader(r, blockBytesMax+1))
	if len(block) > blockBytesMax {
		err = errors.New("block is too large")
	}
	return block, err
}

func compress(codec string, b []byte) ([]byte, error) {
	var out bytes.Buffer
	var w io.WriteCloser
	var err error
	switch codec {
	case "deflate":
		w, err = flate.NewWriter(&out, flate.DefaultCompression)
	case "zstandard":
		w, err = zstd.NewWriter(&out, zstd.WithEncoderConcurrency(1))
	case "snappy":
		return binary.BigEndian.AppendUint32(snappy.Encode(nil, b), crc32.ChecksumIEEE(b)), nil
	default:
		return b, nil
	}
	if err != nil {
		return nil, err
	}
	_, err = w.Write(b)
	err = errors.Join(err, w.Close())
	return out.Bytes(), err
}
