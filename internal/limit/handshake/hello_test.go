package handshake

import (
	"bytes"
	"slices"
	"testing"
)

func TestEachListOfEachHelloIsLimited(t *testing.T) {
	vector := func(b []byte) []byte { return append([]byte{byte(len(b) >> 8), byte(len(b))}, b...) }
	for name, tt := range map[string]struct {
		extension     byte
		before, entry []byte
	}{
		"names":      {extensionALPN, nil, []byte{1, 'a'}},
		"key shares": {extensionKeyShare, nil, []byte{0, 29, 0, 1, 7}},
		"tickets":    {extensionPreSharedKey, nil, []byte{0, 1, 7, 0, 0, 0, 0}},
		"binders":    {extensionPreSharedKey, []byte{0, 0}, []byte{1, 7}},
	} {
		var s helloScanner
		for _, n := range []int{helloEntriesMax, helloEntriesMax + 1} {
			data := slices.Concat(tt.before, vector(bytes.Repeat(tt.entry, n)))
			body := slices.Concat(make([]byte, 38), vector(slices.Concat([]byte{0, tt.extension}, vector(data))))
			ok := s.scan([]byte{20, 3, 3, 0, 1, 1}) // ChangeCipherSpec
			// The hello spans records, and each record spans reads.
			for part := range slices.Chunk(slices.Concat([]byte{messageClientHello, 0}, vector(body)), 7) {
				for read := range slices.Chunk(slices.Concat([]byte{recordHandshake, 3, 3}, vector(part)), 3) {
					ok = ok && s.scan(read)
				}
			}
			if ok != (n == helloEntriesMax) {
				t.Errorf("%d %s: accepted is %v", n, name, ok)
			}
		}
	}
}
