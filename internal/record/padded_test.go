package record

import (
	"bytes"
	"errors"
	"runtime"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"
)

// By its headers, each compressed block of zstd may have 128 KiB. These have nothing.
func TestEmptyBlocksGetNoHugeBuffer(t *testing.T) {
	var builder Builder
	builder.Add(1, nil, nil)
	plain, err := builder.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	body, emptyBlock := plain[HeaderBytes:], []byte{2<<3 | 4, 0, 0, 0, 0}
	frame := slices.Concat([]byte{0x28, 0xb5, 0x2f, 0xfd, 0, 0x58}, bytes.Repeat(emptyBlock, 1600), []byte{byte(len(body)<<3 | 1), 0, 0}, body)
	b, err := plain.WithBody(frame, None)
	if err != nil {
		t.Fatal(err)
	}
	b[22] |= byte(Zstd) // the attributes
	got, done, err := b.whole()
	if err != nil {
		t.Fatal(err)
	}
	defer done()
	if !bytes.Equal(got, body) || cap(got) > collectAboveBytes {
		t.Errorf("got %d of %d bytes in a buffer of %d", len(got), len(body), cap(got))
	}
}

// The decoder must stop within the buffer's spare room. One more block would copy the whole buffer.
func TestOversizedZstdBodyTakesOneBuffer(t *testing.T) {
	var frame bytes.Buffer
	z, _ := zstd.NewWriter(&frame) // it has no options that could be wrong
	if _, err := z.Write(bytes.Repeat([]byte("tide"), (DecompressedBytesMax+1<<20)/4)); err != nil || z.Close() != nil {
		t.Fatal("compress:", err)
	}
	var before, after runtime.MemStats
	buffer := make([]byte, 0, DecompressedBytesMax+1<<20)
	runtime.ReadMemStats(&before)
	_, err := new(Work).Unzstd(buffer, frame.Bytes(), DecompressedBytesMax)
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, ErrLarge) || allocated > DecompressedBytesMax/2 {
		t.Errorf("allocated %d MiB more: %v", allocated>>20, err)
	}
}
