package partition

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Admission streams a large body, but tables and compaction decompress it whole.
func TestAckedBatchCanBeDecompressed(t *testing.T) {
	w := newWorld(t)
	w.settings.TrustedProducers = true
	w.open()
	plain := w.batch(1, 400_000, nil)
	copy(plain[1000:], bytes.Repeat([]byte("tide"), 99_000))
	packed, err := plain.WithBody(plain[record.HeaderBytes:], record.Zstd)
	if err != nil {
		t.Fatal(err)
	}
	frame := zstdInSmallBlocks(t, plain[record.HeaderBytes:])
	const skippableFrame = "\x50\x2a\x4d\x18\x00\x00\x00\x00"
	for second, want := range map[string]error{"": nil, skippableFrame: logio.ErrTooLarge} {
		b := slices.Concat(packed[:record.HeaderBytes], frame, []byte(second))
		binary.BigEndian.PutUint32(b[8:], uint32(len(b)-12))
		b.SetCRC()
		unreadable := new(record.Reader).Reset(b, record.DecompressedBytesMax)
		var got *logio.AppendResult
		w.p.Append(logio.AppendRequest{Batch: b, Acks: logio.AcksAll, Done: func(r logio.AppendResult) { got = &r }})
		if w.step(); got == nil || !errors.Is(got.Err, want) || (unreadable == nil) != (want == nil) {
			t.Errorf("second frame %q: the append returns %+v, and a reader %v", second, got, unreadable)
		}
	}
}

// Tables, compaction and a failback read whole records. They must not meet one that they refuse.
func TestBatchThatReadersRefuseIsNotAdmitted(t *testing.T) {
	build := func(valueBytes, headers int, codec record.Codec) record.Batch {
		var builder record.Builder
		builder.Add(1, nil, bytes.Repeat([]byte("tide"), valueBytes/4), make([]record.Header, headers)...)
		b, err := builder.Build(0)
		if err == nil {
			b, err = b.WithBody(b[record.HeaderBytes:], codec)
		}
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	withWindow := func(log byte) record.Batch {
		frame := zstdInSmallBlocks(t, build(20_000, 0, record.None)[record.HeaderBytes:])
		frame[5] = (log - 10) << 3 // RFC 8878, section 3.1.1.1.2
		b := slices.Concat(build(20_000, 0, record.Zstd)[:record.HeaderBytes], frame)
		binary.BigEndian.PutUint32(b[8:], uint32(len(b)-12))
		b.SetCRC()
		return b
	}
	for name, c := range map[string]struct {
		batch record.Batch
		want  error
	}{
		"window of 128 MiB":             {withWindow(27), nil},
		"window of 256 MiB":             {withWindow(28), logio.ErrTooLarge},
		"most headers":                  {build(0, 262_144, record.Gzip), nil},
		"one more":                      {build(0, 262_145, record.Gzip), logio.ErrTooLarge},
		"most headers in a large batch": {build(9<<20, 262_144, record.Gzip), nil},
		"one more in a large batch":     {build(9<<20, 262_145, record.Gzip), logio.ErrTooLarge},
	} {
		var reader record.Reader
		readable := reader.Reset(c.batch, record.DecompressedBytesMax) == nil && reader.Next()
		w := newWorld(t)
		w.open()
		var got *logio.AppendResult
		w.p.Append(logio.AppendRequest{Batch: c.batch, Acks: logio.AcksAll, Done: func(r logio.AppendResult) { got = &r }})
		if w.step(); got == nil || !errors.Is(got.Err, c.want) || readable != (c.want == nil) {
			t.Errorf("%s: the append returns %+v, and a reader %v", name, got, reader.Err())
		}
	}
}

// zstdInSmallBlocks returns one frame that does not declare its size.
func zstdInSmallBlocks(t *testing.T, body []byte) []byte {
	t.Helper()
	var frame bytes.Buffer
	z, _ := zstd.NewWriter(&frame) // it has no options that could be wrong
	for block := range slices.Chunk(body, 200) {
		if _, err := z.Write(block); err != nil || z.Flush() != nil {
			t.Fatal("compress:", err)
		}
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	return frame.Bytes()
}
