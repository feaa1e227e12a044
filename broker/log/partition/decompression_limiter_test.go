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
	var frame bytes.Buffer
	z, _ := zstd.NewWriter(&frame) // it has no options that could be wrong
	for block := range slices.Chunk(plain[record.HeaderBytes:], 200) {
		if _, err := z.Write(block); err != nil || z.Flush() != nil {
			t.Fatal("compress:", err)
		}
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	const skippableFrame = "\x50\x2a\x4d\x18\x00\x00\x00\x00"
	for second, want := range map[string]error{"": nil, skippableFrame: logio.ErrTooLarge} {
		b := slices.Concat(packed[:record.HeaderBytes], frame.Bytes(), []byte(second))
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
