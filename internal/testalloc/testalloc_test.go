package testalloc

import "testing"

type recorder struct {
	testing.TB
	failed bool
}

func (r *recorder) Errorf(string, ...any) { r.failed = true }

func TestDecoderThatTrustsALengthFails(t *testing.T) {
	var kept []byte
	decode := Bounded(func(_ testing.TB, in []byte) { kept = make([]byte, int(in[0])<<20) })
	for length, want := range map[byte]bool{1: false, 64: true} {
		r := &recorder{}
		if decode(r, []byte{length}); r.failed != want {
			t.Errorf("%d bytes: failed is %t", len(kept), r.failed)
		}
	}
}
