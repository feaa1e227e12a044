package setting

import "testing"

// Shows that numbers of bytes are read with their units, written in the largest
// that fits, and refused where they do not fit 64 bits.
func TestByteCount(t *testing.T) {
	for text, want := range map[string]struct {
		bytes int64
		shown string
	}{"0": {0, "0"}, "1000": {1000, "1000"}, "2048": {2048, "2KiB"}, "512MiB": {512 << 20, "512MiB"}, "1024 GiB": {1 << 40, "1TiB"}} {
		var b Bytes
		if err := b.Set(text); err != nil || int64(b) != want.bytes || b.String() != want.shown {
			t.Errorf("%s is %d, shown as %s, %v", text, b, &b, err)
		}
	}
	for _, text := range []string{"", "MiB", "1.5GiB", "9000000TiB", "12 apples"} {
		if err := new(Bytes).Set(text); err == nil {
			t.Errorf("%q is taken", text)
		}
	}
}
