package decode

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"strconv"

	"github.com/fxamacker/cbor/v2"
	"github.com/tinylib/msgp/msgp"
)

// The libraries read the single values of MessagePack and CBOR. Maps and arrays are walked here and
// written as JSON at once: a tree of Go values would lose the order of keys, and take a hundred
// times the memory of its input.

// valueHead is the start of a value: a map, an array, or a whole scalar.
type valueHead struct {
	open   byte  // '{', '[', or 0 for a scalar
	count  int64 // entries or elements; untilBreak if a break byte ends them
	scalar any
}

const (
	untilBreak = -1
	cborBreak  = 0xff
)

var (
	errDeep = fmt.Errorf("it is nested deeper than %d levels", depthMax)
	errLong = fmt.Errorf("its JSON has more than %d bytes", TextBytesMax)
)

type transcoder struct {
	next    func(in []byte) (it valueHead, rest []byte, err error) // uses at least one byte
	in      []byte
	out     bytes.Buffer
	encoder *json.Encoder
	inKey   bool // what is being written is part of a key
}

func transcode(b []byte, next func([]byte) (valueHead, []byte, error)) ([]byte, error) {
	t := &transcoder{next: next, in: b}
	t.encoder = json.NewEncoder(&t.out)
	t.encoder.SetEscapeHTML(false)
	switch err := t.value(0); {
	case err != nil:
		return nil, err
	case len(t.in) > 0:
		return nil, fmt.Errorf("%d bytes follow the value", len(t.in))
	case t.out.Len() > TextBytesMax:
		return nil, errLong
	}
	return t.out.Bytes(), nil
}

func (t *transcoder) value(depth int) (err error) {
	if depth > depthMax {
		return errDeep
	}
	if t.out.Len() > TextBytesMax {
		return errLong
	}
	var it valueHead
	if it, t.in, err = t.next(t.in); err != nil {
		return err
	}
	if it.open == 0 {
		return t.scalar(it.scalar)
	}
	t.out.WriteByte(it.open)
	for i := int64(0); i != it.count; i++ {
		if it.count == untilBreak && len(t.in) > 0 && t.in[0] == cborBreak {
			t.in = t.in[1:]
			break
		}
		if i > 0 {
			t.out.WriteByte(',')
		}
		if it.open == '{' {
			if err := t.key(depth + 1); err != nil {
				return err
			}
		}
		if err := t.value(depth + 1); err != nil {
			return err
		}
	}
	t.out.WriteByte(it.open + 2) // in ASCII, that is the closing bracket of both kinds
	return nil
}

// key writes the key of a map. JSON has only strings there, so any other key is quoted. A
// key inside such a key is not: each quoting can double the text.
func (t *transcoder) key(depth int) error {
	start, nested := t.out.Len(), t.inKey
	t.inKey = true
	err := t.value(depth)
	if t.inKey = nested; err != nil {
		return err
	}
	if written := t.out.Bytes()[start:]; written[0] != '"' && !nested {
		text := string(written)
		t.out.Truncate(start)
		if err := t.scalar(text); err != nil {
			return err
		}
	}
	return t.out.WriteByte(':')
}

// scalar writes bytes as base64, and numbers that JSON does not have as strings.
func (t *transcoder) scalar(v any) error {
	switch n := v.(type) {
	case float32:
		if f := float64(n); math.IsNaN(f) || math.IsInf(f, 0) {
			return t.scalar(f)
		}
	case float64:
		if math.IsNaN(n) || math.IsInf(n, 0) {
			v = strconv.FormatFloat(n, 'g', -1, 64)
		}
	case big.Int:
		v = &n
	}
	if err := t.encoder.Encode(v); err != nil {
		return err
	}
	t.out.Truncate(t.out.Len() - len("\n"))
	return nil
}

func isMessagePackContainer(first byte) bool {
	kind := msgp.NextType([]byte{first})
	return kind == msgp.MapType || kind == msgp.ArrayType
}

func messagePackJSON(b []byte) ([]byte, error) { return transcode(b, nextMessagePack) }

func nextMessagePack(in []byte) (valueHead, []byte, error) {
	switch msgp.NextType(in) {
	case msgp.MapType:
		n, rest, err := msgp.ReadMapHeaderBytes(in)
		return valueHead{open: '{', count: int64(n)}, rest, err
	case msgp.ArrayType:
		n, rest, err := msgp.ReadArrayHeaderBytes(in)
		return valueHead{open: '[', count: int64(n)}, rest, err
	case msgp.ExtensionType, msgp.TimeType, msgp.Complex64Type, msgp.Complex128Type:
		if at, rest, err := msgp.ReadTimeBytes(in); err == nil {
			return valueHead{scalar: at.UTC().Format("2006-01-02T15:04:05.999999999Z")}, rest, nil
		}
		// Only the application knows what another extension means: show all its bytes.
		rest, err := msgp.Skip(in)
		if err != nil {
			return valueHead{}, nil, err
		}
		return valueHead{scalar: in[:len(in)-len(rest)]}, rest, nil
	}
	v, rest, err := msgp.ReadIntfBytes(in)
	return valueHead{scalar: v}, rest, err
}

// The major types of CBOR (RFC 8949, 3.1) that have other values inside.
const (
	cborArray = 4
	cborMap   = 5
	cborTag   = 6
)

// cborMagic is the tag that marks bytes as CBOR (RFC 8949, 3.4.6).
var cborMagic = []byte{0xd9, 0xd9, 0xf7}

func isCBORContainer(b []byte) bool {
	return b[0]>>5 == cborArray || b[0]>>5 == cborMap || bytes.HasPrefix(b, cborMagic)
}

func cborJSON(b []byte) ([]byte, error) { return transcode(b, nextCBOR) }

func nextCBOR(in []byte) (valueHead, []byte, error) {
	for len(in) > 0 && in[0]>>5 >= cborArray && in[0]>>5 <= cborTag {
		major := in[0] >> 5
		n, rest, err := cborArgument(in)
		switch {
		case err != nil:
			return valueHead{}, nil, err
		case major == cborArray:
			return valueHead{open: '[', count: n}, rest, nil
		case major == cborMap:
			return valueHead{open: '{', count: n}, rest, nil
		case n == untilBreak:
			return valueHead{}, nil, errCBORHead
		}
		// A tag is left out, and its content shown. That includes big numbers: the time to print
		// one in decimal grows faster than its size.
		in = rest
	}
	var v any
	rest, err := cbor.UnmarshalFirst(in, &v)
	return valueHead{scalar: v}, rest, err
}

var errCBORHead = errors.New("a length or tag is invalid")

// cborArgument reads the number in the head of a value (RFC 8949, 3).
func cborArgument(in []byte) (n int64, rest []byte, err error) {
	info, in := in[0]&0x1f, in[1:]
	switch {
	case info < 24:
		return int64(info), in, nil
	case info == 31:
		return untilBreak, in, nil
	case info > 27 || len(in) < 1<<(info-24):
		return 0, nil, errCBORHead
	}
	size := 1 << (info - 24)
	for _, c := range in[:size] {
		n = n<<8 | int64(c)
	}
	if n < 0 {
		return 0, nil, errCBORHead
	}
	return n, in[size:], nil
}

// integerJSON returns a reader of a signed big-endian number, as Kafka's serializers write it.
func integerJSON(size int) func([]byte) ([]byte, error) {
	return func(b []byte) ([]byte, error) {
		if len(b) != size {
			return nil, fmt.Errorf("it has %d bytes, not %d", len(b), size)
		}
		n := int64(int8(b[0]))
		for _, c := range b[1:] {
			n = n<<8 | int64(c)
		}
		return strconv.AppendInt(nil, n, 10), nil
	}
}
