package wire_test

import (
	"bytes"
	"encoding/binary"
	"math"
	"testing"

	"tidewater/internal/testalloc"
	"tidewater/internal/wire"
)

// sample has one field of each form.
func sample() []byte {
	b := []byte{7}
	b = binary.BigEndian.AppendUint16(b, 0x0102)
	b = binary.BigEndian.AppendUint32(b, 0x03040506)
	b = binary.BigEndian.AppendUint64(b, 1<<63|5)
	b = binary.BigEndian.AppendUint64(b, math.MaxUint64)
	b = append(b, "sixteen bytes id"...)
	b = binary.AppendUvarint(b, math.MaxUint64)
	b = binary.AppendVarint(b, math.MinInt64)
	b = wire.AppendBytes(b, "text")
	b = wire.AppendBool(wire.AppendBool(b, true), false)
	b = binary.BigEndian.AppendUint32(b, 2)
	return append(b, "rest"...)
}

// TestFieldsComeBack reads each form, and nothing is left.
func TestFieldsComeBack(t *testing.T) {
	r := wire.NewReader(sample())
	if v := r.Uint8(); v != 7 {
		t.Errorf("Uint8 is %d", v)
	}
	if v := r.Uint16(); v != 0x0102 {
		t.Errorf("Uint16 is %#x", v)
	}
	if v := r.Uint32(); v != 0x03040506 {
		t.Errorf("Uint32 is %#x", v)
	}
	if v := r.Uint64(); v != 1<<63|5 {
		t.Errorf("Uint64 is %#x", v)
	}
	if v := r.Int64(); v != -1 {
		t.Errorf("Int64 is %d", v)
	}
	if v := r.ID(); string(v[:]) != "sixteen bytes id" {
		t.Errorf("ID is %q", v)
	}
	if v := r.Uvarint(); v != math.MaxUint64 {
		t.Errorf("Uvarint is %d", v)
	}
	if v := r.Varint(); v != math.MinInt64 {
		t.Errorf("Varint is %d", v)
	}
	if v := r.Bytes(); string(v) != "text" {
		t.Errorf("Bytes is %q", v)
	}
	if yes, no := r.Uint8(), r.Uint8(); yes != 1 || no != 0 {
		t.Errorf("true is %d, false is %d", yes, no)
	}
	if v := r.Count32(2); v != 2 {
		t.Errorf("Count32 is %d", v)
	}
	if v := r.Rest(); string(v) != "rest" || r.Len() != 0 {
		t.Errorf("Rest is %q, then %d bytes are left", v, r.Len())
	}
	if err := r.End(); err != nil {
		t.Error(err)
	}
}

// TestFailures shows which input fails, and that nothing can be read after a failure.
func TestFailures(t *testing.T) {
	for name, c := range map[string]struct {
		in   []byte
		read func(*wire.Reader)
		want string
	}{
		"short number":           {[]byte{1, 2, 3}, func(r *wire.Reader) { r.Uint32() }, "cut short"},
		"negative length":        {[]byte{1, 2, 3}, func(r *wire.Reader) { r.Take(-1) }, "cut short"},
		"short id":               {make([]byte, 15), func(r *wire.Reader) { r.ID() }, "cut short"},
		"short varint":           {[]byte{0x80}, func(r *wire.Reader) { r.Uvarint() }, "cut short"},
		"varint over 64 bits":    {bytes.Repeat([]byte{0xff}, 11), func(r *wire.Reader) { r.Uvarint() }, "a number is over 64 bits"},
		"more items than fit":    {[]byte{2, 1, 1, 1}, func(r *wire.Reader) { r.Count(2) }, "a count is larger than what follows"},
		"four billion items":     {[]byte{0xff, 0xff, 0xff, 0xff, 1}, func(r *wire.Reader) { r.Count32(1) }, "a count is larger than what follows"},
		"bytes longer than rest": {[]byte{3, 'a', 'b'}, func(r *wire.Reader) { r.Bytes() }, "a count is larger than what follows"},
		"bytes after the end":    {[]byte{1, 2, 3}, func(r *wire.Reader) { r.Uint8() }, "2 bytes are left over"},
		"invalid for the caller": {[]byte{1, 2}, func(r *wire.Reader) { r.Fail("first"); r.Fail("second") }, "first"},
	} {
		r := wire.NewReader(c.in)
		c.read(&r)
		if err := r.End(); err == nil || err.Error() != c.want {
			t.Errorf("%s: error is %v, expected %q", name, err, c.want)
		}
		if r.Uint8() != 0 || r.Count(1) != 0 || r.Rest() != nil || r.Err().Error() != c.want {
			t.Errorf("%s: reads on after the failure, error is %v", name, r.Err())
		}
	}
}

// TestAppendToTakenBytes shows that appending to a field leaves the next one alone.
func TestAppendToTakenBytes(t *testing.T) {
	r := wire.NewReader([]byte("ab"))
	_ = append(r.Take(1), 'x')
	if v := r.Uint8(); v != 'b' {
		t.Errorf("the next field is %q", v)
	}
}

// FuzzReader reads any input in any order of fields: it stays inside the input, and what is read
// can be appended again, to equal bytes or to a shorter form of the same numbers.
func FuzzReader(f *testing.F) {
	f.Add([]byte{0, 1, 2, 3, 4, 5, 6, 7, 7, 0, 0, 8}, sample())
	f.Add([]byte{6, 7, 8}, []byte{0x80, 0, 0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(testalloc.Bounded(func(t *testing.T, order, in []byte) {
		r := wire.NewReader(in)
		var out []byte
		for _, form := range order {
			before, at := r.Len(), len(out)
			switch form % 9 {
			case 0:
				out = append(out, r.Uint8())
			case 1:
				out = binary.BigEndian.AppendUint16(out, r.Uint16())
			case 2:
				out = binary.BigEndian.AppendUint32(out, r.Uint32())
			case 3:
				out = binary.BigEndian.AppendUint64(out, r.Uint64())
			case 4:
				id := r.ID()
				out = append(out, id[:]...)
			case 5:
				out = binary.AppendUvarint(out, r.Uvarint())
			case 6:
				out = binary.AppendVarint(out, r.Varint())
			case 7:
				out = wire.AppendBytes(out, r.Bytes())
			case 8:
				n := r.Count(3)
				if n*3 > r.Len() {
					t.Fatalf("%d items of 3 bytes in %d bytes", n, r.Len())
				}
				out = binary.AppendUvarint(out, uint64(n))
			}
			if r.Err() != nil {
				if r.Len() != 0 {
					t.Fatalf("%d bytes are left after a failure", r.Len())
				}
				return
			}
			read := in[len(in)-before : len(in)-r.Len()]
			if again := out[at:]; len(again) > len(read) || len(again) == len(read) && !bytes.Equal(again, read) {
				t.Fatalf("form %d: read %x, appended %x", form%9, read, again)
			}
		}
	}))
}
