package record

import (
	"bytes"
	"encoding/binary"
	"errors"
	"runtime"
	"testing"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"

	"tidewater/internal/testalloc"
	"tidewater/internal/testrace"
)

// Each codec's output comes back, appended to what was there, and the bound on
// the decompressed size holds to the byte.
func TestCompressAndBack(t *testing.T) {
	src := bytes.Repeat([]byte("tide "), 1000)
	for _, c := range codecs {
		z, err := Compress([]byte("before"), src, c)
		if err != nil || !bytes.HasPrefix(z, []byte("before")) {
			t.Fatalf("%s: %v", c, err)
		}
		z = z[len("before"):]
		got, err := Decompress([]byte("x"), z, c, len(src))
		if err != nil || string(got) != "x"+string(src) {
			t.Errorf("%s: %d bytes came back, %v", c, len(got), err)
		}
		if c == None {
			continue // its size is its input's
		}
		if _, err := Decompress(nil, z, c, len(src)-1); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s over its bound: %v", c, err)
		}
		if _, err := Decompress(nil, z[:len(z)/2], c, 0); !errors.Is(err, ErrCorrupt) {
			t.Errorf("half of %s: %v", c, err)
		}
	}
	if _, err := Compress(nil, src, 5); !errors.Is(err, ErrCodec) {
		t.Errorf("codec 5: %v", err)
	}
	if _, err := Decompress(nil, src, 5, 0); !errors.Is(err, ErrCodec) {
		t.Errorf("codec 5: %v", err)
	}
}

// Kafka's Java producers frame snappy blocks; each is bounded by what is left.
func TestXerialSnappy(t *testing.T) {
	framed := append(append([]byte{}, xerialMagic...), 0, 0, 0, 1, 0, 0, 0, 1)
	for _, part := range []string{"hello ", "", "world"} {
		z := snappy.Encode(nil, []byte(part))
		framed = binary.BigEndian.AppendUint32(framed, uint32(len(z)))
		framed = append(framed, z...)
	}
	if got, err := Decompress(nil, framed, Snappy, 11); err != nil || string(got) != "hello world" {
		t.Errorf("%q, %v", got, err)
	}
	if _, err := Decompress(nil, framed, Snappy, 10); !errors.Is(err, ErrCorrupt) {
		t.Errorf("over its bound: %v", err)
	}
	for n := len(xerialMagic); n < 16; n++ {
		if _, err := Decompress(nil, framed[:n], Snappy, 0); !errors.Is(err, ErrCorrupt) {
			t.Errorf("cut to %d: %v", n, err)
		}
	}
}

// Zstd streams of several frames and of unknown size come back; a few bytes
// that claim or hold far more than the bound cost little memory.
func TestZstdFrames(t *testing.T) {
	one, err := Compress(nil, []byte("one"), Zstd)
	if err != nil {
		t.Fatal(err)
	}
	big, err := Compress(nil, make([]byte, 64<<20), Zstd)
	if err != nil {
		t.Fatal(err)
	}
	var stream bytes.Buffer
	w, err := zstd.NewWriter(&stream)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write([]byte("streamed")); err != nil || w.Close() != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		in   []byte
		want string
	}{{append(bytes.Clone(one), one...), "oneone"}, {stream.Bytes(), "streamed"}} {
		if got, err := Decompress(nil, c.in, Zstd, 100); err != nil || string(got) != c.want {
			t.Errorf("%q, %v; want %q", got, err, c.want)
		}
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if _, err := Decompress(nil, append(bytes.Clone(one), big...), Zstd, 1<<20); !errors.Is(err, ErrCorrupt) {
		t.Errorf("second frame over the bound: %v", err)
	}
	runtime.ReadMemStats(&after)
	if used := after.TotalAlloc - before.TotalAlloc; used > 32<<20 {
		t.Errorf("%d bytes allocated for a bound of 1 MiB", used)
	}
}

// A large body of unknown size gets a buffer that fits, and its bound holds to the byte.
func TestLargeStreamGetsABufferThatFits(t *testing.T) {
	src := bytes.Repeat([]byte("tide"), PromptBytes)
	for _, c := range []Codec{Gzip, LZ4} {
		z, err := Compress(nil, src, c)
		if err != nil {
			t.Fatal(err)
		}
		got, err := Decompress([]byte("x"), z, c, len(src))
		if err != nil || got[0] != 'x' || !bytes.Equal(got[1:], src) || cap(got) > len(src)+1<<20 {
			t.Errorf("%s: %d bytes in a buffer of %d, %v", c, len(got), cap(got), err)
		}
		if got, err := Decompress(nil, z, c, len(src)-1); !errors.Is(err, ErrLarge) || cap(got) >= len(src) {
			t.Errorf("%s over its bound: a buffer of %d bytes, %v", c, cap(got), err)
		}
		if _, err := Decompress(nil, z[:len(z)*3/5], c, 0); !errors.Is(err, ErrCorrupt) {
			t.Errorf("a part of %s: %v", c, err)
		}
	}
}

func TestSnappyNeedsNoSecondCopyOfALargeBody(t *testing.T) {
	const blocks = 24
	piece := bytes.Repeat([]byte("abcdefg"), 150_000)
	body, block := bytes.Repeat(piece, blocks), snappy.Encode(nil, piece)
	var plain []byte
	testalloc.Within(4<<20, func(*testing.T) { plain = appendSnappy(make([]byte, 0, 2<<20), body) })(t)
	framed := append(bytes.Clone(xerialMagic), make([]byte, 8)...)
	for range blocks {
		framed = append(binary.BigEndian.AppendUint32(framed, uint32(len(block))), block...)
	}
	for _, packed := range [][]byte{plain, framed} {
		// With the race detector, slices.Grow allocates twice.
		testalloc.Within(2*uint64(len(body)), func(t *testing.T) {
			if got, err := Decompress(nil, packed, Snappy, 0); err != nil || !bytes.Equal(got, body) {
				t.Errorf("%d of %d bytes: %v", len(got), len(body), err)
			}
		})(t)
	}
}

func TestPanicOfADecompressorIsAnError(t *testing.T) {
	broken := &stream{z: lz4Reader{}} // the library dereferences nil
	if _, err := readBounded(nil, broken, LZ4, 100); !errors.Is(err, ErrCorrupt) {
		t.Errorf("got %v", err)
	}
}

func TestLZ4RefusesASeriesOfEmptyLegacyFrames(t *testing.T) {
	if _, err := Decompress(nil, bytes.Repeat([]byte(lz4LegacyMagic), 1000), LZ4, 0); !errors.Is(err, ErrCorrupt) {
		t.Errorf("got %v", err)
	}
}

func TestLZ4CannotCopyFromAnEarlierBatch(t *testing.T) {
	const linked, end = "\x04\x22\x4d\x18\x40\x40\xc0", "\x00\x00\x00\x00"
	if got, err := Decompress(nil, []byte(linked+"\x06\x00\x00\x80secret"+end), LZ4, 0); err != nil || string(got) != "secret" {
		t.Fatalf("%q, %v", got, err)
	}
	// The block copies the six bytes before its start, and then has twelve literals.
	if got, err := Decompress(nil, []byte(linked+"\x10\x00\x00\x00\x02\x06\x00\xc0twelve bytes"+end), LZ4, 0); !errors.Is(err, ErrCorrupt) {
		t.Errorf("%q, %v", got, err)
	}
}

func TestZstdFrameBeyondItsDeclaredSizeGetsNoSecondBuffer(t *testing.T) {
	const size = 3 * PromptBytes
	frame := binary.LittleEndian.AppendUint32([]byte("\x28\xb5\x2f\xfd\xa0"), size)
	// Each block repeats a byte 128 Ki times. The last block is one too many.
	frame = append(frame, bytes.Repeat([]byte{2, 0, 0x10, 'x'}, size/zstdBlockBytesMax)...)
	frame = append(frame, 3, 0, 0x10, 'x')
	buf := make([]byte, 0, size+1<<20)
	testalloc.Bounded(func(t *testing.T) {
		if _, err := Decompress(buf, frame, Zstd, 0); !errors.Is(err, ErrCorrupt) {
			t.Errorf("got %v", err)
		}
	})(t)
}

func TestLargeBufferGrowsToTheExactSize(t *testing.T) {
	if got := cap(grow(make([]byte, 0, PromptBytes), PromptBytes+1)); got != PromptBytes+1 {
		t.Errorf("the buffer has %d bytes", got)
	}
}

// A client chooses the codec of its topic, and can send thousands of tiny batches a second.
func TestCompressingLittleAllocatesLittle(t *testing.T) {
	testrace.SkipAllocations(t)
	const batches = 1000
	src := bytes.Repeat([]byte("tide "), 40)
	for _, c := range codecs {
		total := testalloc.Allocated(func() {
			for range batches {
				Compress(nil, src, c)
			}
		})
		if total/batches > 64<<10 {
			t.Errorf("%s allocates %d bytes for each batch", c, total/batches)
		}
	}
}
