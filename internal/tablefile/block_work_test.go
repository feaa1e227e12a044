package tablefile

import (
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
	block := []byte(strings.Repeat("\x00\x00\x00\xff\xff", 300_000) + "\x01\x00\x00\xff\xff")
	var d blockDecoder
	for _, ok := range []bool{true, false} {
		if _, err := d.decompress("deflate", block, 1); ok != (err == nil) {
			t.Errorf("got %v, want success: %v", err, ok)
		}
	}
}
