package record

import (
	"bytes"
	"slices"
	"testing"
)

// By its headers, each compressed block of zstd may have 128 KiB. These have nothing.
// The frame declares a window of 256 MiB, which the readers of small and large bodies both accept.
func TestEmptyBlocksGetNoHugeBuffer(t *testing.T) {
	var builder Builder
	builder.Add(1, nil, nil)
	plain, err := builder.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	body, emptyBlock := plain[HeaderBytes:], []byte{2<<3 | 4, 0, 0, 0, 0}
	frame := slices.Concat([]byte{0x28, 0xb5, 0x2f, 0xfd, 0, 0x90}, bytes.Repeat(emptyBlock, 1600), []byte{byte(len(body)<<3 | 1), 0, 0}, body)
	b, err := plain.WithBody(frame, None)
	if err != nil {
		t.Fatal(err)
	}
	b[22] |= byte(Zstd) // the attributes
	if err := new(Reader).Reset(b, DecompressedBytesMax); err != nil {
		t.Error(err)
	}
	got, done, err := b.whole()
	if err != nil {
		t.Fatal(err)
	}
	defer done()
	if !bytes.Equal(got, body) || cap(got) > collectAboveBytes {
		t.Errorf("got %d of %d bytes in a buffer of %d", len(got), len(body), cap(got))
	}
}
