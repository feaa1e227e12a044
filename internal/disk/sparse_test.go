package disk

import (
	"bytes"
	"errors"
	"slices"
	"testing"
)

// Allocate and Punch change no byte outside a hole, on the real disk as in memory.
func TestHolesReadAsZeros(t *testing.T) {
	for name, d := range map[string]FS{"OS": newOS(t), "Mem": NewMem(0)} {
		if !d.Sparse() {
			t.Logf("%s: the file system has no holes", name)
			continue
		}
		f, err := d.Create("f")
		must(t, err)
		write(t, f, fillBlock(7, 3), 0)
		must(t, f.Allocate(5*BlockBytes))
		must(t, f.Punch(BlockBytes, BlockBytes))
		must(t, f.Allocate(BlockBytes))
		must(t, f.Close())
		if want := slices.Concat(fillBlock(7, 1), fillBlock(0, 1), fillBlock(7, 1), fillBlock(0, 2)); !bytes.Equal(readAll(t, d, "f"), want) {
			t.Errorf("%s: the file has other bytes", name)
		}
	}
}

// A hole frees space, and filling it again needs that space.
func TestHolesTakeNoSpace(t *testing.T) {
	d := NewMem(4 * BlockBytes)
	f, err := d.Create("f")
	must(t, err)
	must(t, f.Allocate(4*BlockBytes))
	must(t, f.Punch(BlockBytes, 2*BlockBytes))
	other, err := d.Create("other")
	must(t, err)
	write(t, other, fillBlock(1, 2), 0)
	if _, err := f.WriteAt(fillBlock(1, 1), BlockBytes); !errors.Is(err, ErrFull) {
		t.Errorf("a write into a hole of a full disk: %v", err)
	}
	if err := f.Allocate(4 * BlockBytes); !errors.Is(err, ErrFull) {
		t.Errorf("allocating the holes of a full disk: %v", err)
	}
	must(t, d.Remove("other"))
	must(t, f.Allocate(4*BlockBytes))
	if free, _ := d.Free(); free != 0 {
		t.Errorf("%d bytes are free, want none", free)
	}
}
