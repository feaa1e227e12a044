package tablefile

import (
	"context"
	"errors"
	"strings"
	"testing"

	"tidewater/internal/testalloc"
)

// A small file reserves no memory, and about 60 jobs can each read one.
func TestDeclaredWindowTakesNoMemory(t *testing.T) {
	frame := []byte("\x28\xb5\x2f\xfd\x00\x78\x09\x00\x00x") // declares a window of 32 MiB
	testalloc.Within(1<<20, func(t *testing.T) {
		var d blockDecoder
		for range 20 {
			if got, err := d.decompress("zstandard", frame, 1); err != nil || string(got) != "x" {
				t.Fatalf("%q, %v", got, err)
			}
		}
	})(t)
}

func TestBlocksOfAFileShareOneLimitOfWork(t *testing.T) {
	block := func(parts int) []byte {
		return []byte(strings.Repeat("\x00\x00\x00\xff\xff", parts) + "\x01\x00\x00\xff\xff")
	}
	if _, err := new(blockDecoder).decompress("deflate", block(20_000), 1); err == nil {
		t.Error("one block can have any number of parts")
	}
	var d blockDecoder
	accepted := 0
	for range 100 {
		if _, err := d.decompress("deflate", block(10_000), 1); err == nil {
			accepted++
		}
	}
	if accepted < 10 || accepted > 60 {
		t.Errorf("%d blocks were accepted", accepted)
	}
}

// The garbage of 60 jobs that each read such a file took a broker beyond its memory.
func TestEmptyBlocksShareOneDecoder(t *testing.T) {
	testalloc.Within(2<<20, func(t *testing.T) {
		var d blockDecoder
		for range 1000 {
			if got, err := d.decompress("deflate", []byte{3, 0}, 1); err != nil || len(got) > 0 {
				t.Fatalf("%q, %v", got, err)
			}
		}
	})(t)
}

func TestOpenEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	file := PlainAvro([][2]string{{"avro.schema", `{"type":"record","name":"r","fields":[{"name":"a","type":"int"}]}`}}, 1, []byte{0})
	if _, err := NewBudget(DecodedMin).Open(ctx, file); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}
