package record

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
)

// zstdTables are the sequences of a block: one match of three bytes, with three new tables.
const zstdTables = "\x01\xa8\xe4\xff\xe3\x7f\xe4\xff\x00\x00\x00\x04"

func TestTooManyBlocksAreRefused(t *testing.T) {
	for c, body := range map[Codec]string{
		Zstd: "\x28\xb5\x2f\xfd\x00\x00\x40\x00\x00eight by" + strings.Repeat("\x6c\x00\x00\x00"+zstdTables, workMax/zstdTablesWork) + "\x01\x00\x00",
		Gzip: "\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\x00" + strings.Repeat("\x00\x00\x00\xff\xff", workMax/deflateBlockWork) +
			"\x01\x00\x00\xff\xff" + strings.Repeat("\x00", 8),
	} {
		b := append(make(Batch, HeaderBytes), body...)
		b[22], b[60] = byte(c), 1 // the codec and the number of records
		var whole, streamed Reader
		for range streamed.LargeHeads(b, DecompressedBytesMax) {
			t.Errorf("%s: got a record", c)
		}
		for _, err := range []error{whole.Reset(b, PromptBytes), streamed.Err()} {
			if !errors.Is(err, ErrCorrupt) || !strings.Contains(err.Error(), errBlocks.Error()) {
				t.Errorf("%s: %v", c, err)
			}
		}
	}
	src := &lz4Source{src: strings.NewReader("\x04\x22\x4d\x18\x40\x40\xc0" + strings.Repeat("\x01\x00\x00\x80x", 100)), work: Work{spent: workMax - 100}}
	if _, err := io.ReadAll(lz4.NewReader(src)); !errors.Is(err, errBlocks) {
		t.Errorf("lz4: %v", err)
	}
}

func TestZstdTablesAreFoundAfterAllKindsOfLiterals(t *testing.T) {
	for _, literals := range []string{
		"\x00", "\x08x", "\x24\x00xx", "\x2c\x00\x00xx", "\x11x", "\x25\x00x", "\x2d\x00\x00x",
		"\x03\x80\x00xx", "\x07\x80\x00xx", "\x0b\x00\x08\x00xx", "\x0f\x00\x80\x00\x00xx",
	} {
		for sequences, want := range map[string]bool{zstdTables: true, "\x80\x01\x20": true, "\xff\x00\x00\x08": true, "\x01\x1c": false, "\x00\xa8": false} {
			if zstdHasTables([]byte(literals+sequences)) != want {
				t.Errorf("%q, %q: want %v", literals, sequences, want)
			}
		}
	}
}

func TestEncodersMayFlushAfterEachRecord(t *testing.T) {
	var packed bytes.Buffer
	z, err := zstd.NewWriter(&packed, zstd.WithEncoderConcurrency(1))
	if err != nil {
		t.Fatal(err)
	}
	type flusher interface {
		io.WriteCloser
		Flush() error
	}
	for c, w := range map[Codec]flusher{Zstd: z, Gzip: gzip.NewWriter(&packed), LZ4: lz4.NewWriter(&packed)} {
		var want bytes.Buffer
		packed.Reset()
		for i := range 10_000 {
			if _, err := fmt.Fprintf(io.MultiWriter(w, &want), `{"id":%d,"state":"shipped"}`, i); err != nil || w.Flush() != nil {
				t.Fatal(c, err)
			}
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		if got, err := Decompress(nil, packed.Bytes(), c, PromptBytes); err != nil || !bytes.Equal(got, want.Bytes()) {
			t.Errorf("%s: %d bytes, %v", c, len(got), err)
		}
	}
}

func TestLargeGzipInputIsReadAndChecked(t *testing.T) {
	var packed bytes.Buffer
	w, _ := gzip.NewWriterLevel(&packed, gzip.NoCompression)
	want := bytes.Repeat([]byte("tide"), gzipUncountedBytes/4)
	for piece := range slices.Chunk(want, 20) {
		if _, err := w.Write(piece); err != nil || w.Flush() != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	two, _ := Compress(packed.Bytes(), want, Gzip)
	if got, err := Decompress(nil, two, Gzip, 0); err != nil || !bytes.Equal(got, slices.Concat(want, want)) {
		t.Errorf("%d bytes, %v", len(got), err)
	}
	two[len(two)-8]++ // the checksum
	for _, bad := range [][]byte{two, two[:len(two)-8], two[:len(two)-20]} {
		if _, err := Decompress(nil, bad, Gzip, 0); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%d of %d bytes: %v", len(bad), len(two), err)
		}
	}
}
