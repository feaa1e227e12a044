package testalloc

import (
	"runtime"
	"strings"
	"unsafe"
	"weak"
)

// Texts makes strings, and tells which of them are still in memory. The zero value is ready for
// use.
type Texts struct {
	names []string
	bytes []weak.Pointer[byte]
}

// New returns a new copy of a padded name. Short strings would share their allocation.
func (t *Texts) New(name string) string {
	text := name + strings.Repeat("x", 32)
	t.names, t.bytes = append(t.names, name), append(t.bytes, weak.Make(unsafe.StringData(text)))
	return text
}

// Kept collects the garbage, and returns the names of the copies that remain.
func (t *Texts) Kept() (names []string) {
	runtime.GC()
	for i, p := range t.bytes {
		if p.Value() != nil {
			names = append(names, t.names[i])
		}
	}
	return names
}
