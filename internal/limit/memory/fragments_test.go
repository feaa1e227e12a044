package memory

import "testing"

func TestDataMoveOnlyWhenGapsGrowInShortMemory(t *testing.T) {
	b := New(1<<30, nil)
	g := NewGovernor(b)
	var gaps, after int64
	moved := false
	b.OnFragmented(func() { moved = true })
	for i, step := range []struct {
		short       bool
		gaps, after int64 // in MiB
		want        bool
	}{
		{false, 300, 0, false}, {true, 63, 0, false}, {true, 300, 200, true},
		{true, 263, 0, false}, // these gaps have another cause
		{true, 264, 200, true}, {false, 10, 0, false}, {true, 74, 10, true},
	} {
		b.short.Store(step.short)
		gaps, after, moved = step.gaps*mib, step.after*mib, false
		if g.closeGaps(func() int64 { return gaps }, func() { gaps = after }); moved != step.want {
			t.Errorf("step %d: moved is %t", i, moved)
		}
	}
}
