package sim

import (
	"fmt"
	"hash"
	"hash/fnv"
	"time"
)

// trace keeps a hash of everything that happened in a history, and its last lines as text.
type trace struct {
	hash hash.Hash64
	ring [traceLines]string
	n    int
	all  func(string) // receives every line; may be nil
}

// traceLines is the number of lines that a failure report shows.
const traceLines = 40

func newTrace(all func(string)) trace { return trace{hash: fnv.New64a(), all: all} }

// note adds to the hash without a line of text, for frequent events.
func (t *trace) note(parts ...string) {
	for _, p := range parts {
		_, _ = t.hash.Write([]byte(p))
		_, _ = t.hash.Write([]byte{0})
	}
}

func (t *trace) line(at time.Duration, format string, args ...any) {
	s := fmt.Sprintf("%9.3f ", at.Seconds()) + fmt.Sprintf(format, args...)
	t.note(s)
	t.ring[t.n%traceLines] = s
	t.n++
	if t.all != nil {
		t.all(s)
	}
}

func (t *trace) last() []string {
	var out []string
	for i := max(0, t.n-traceLines); i < t.n; i++ {
		out = append(out, t.ring[i%traceLines])
	}
	return out
}
