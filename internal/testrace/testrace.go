// Package testrace tells tests whether the race detector is on. With it, code takes about ten times
// the time and the memory.
package testrace

import "testing"

// SkipSlow skips a test under the race detector; `make test` still runs it. It is for a test that
// computes for seconds and shows the detector nothing new: it has one goroutine, or it repeats the
// scenario of another test at many crash points.
func SkipSlow(t testing.TB) {
	t.Helper()
	if Enabled {
		t.Skip("too slow under the race detector; make test runs it without")
	}
}

// SkipAllocations skips a test that measures the heap under the race detector. There, sync.Pool
// drops buffers at random, and tiny objects take more space.
func SkipAllocations(t testing.TB) {
	t.Helper()
	if Enabled {
		t.Skip("the race detector changes allocations; make test runs it without")
	}
}
