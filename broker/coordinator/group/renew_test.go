package group

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// Whatever happens while a log is shortened, coordinators that read it know what
// they would know had it never been.
func TestShortLogSaysTheSame(t *testing.T) {
	const seeds = 300
	shortened := 0
	for seed := range uint64(seeds) {
		random := rand.New(rand.NewPCG(seed, 1))
		steps := make([]byte, 200)
		for i := range steps {
			steps[i] = byte(random.Uint32())
			if random.IntN(3) == 0 {
				steps[i] = 51 // 5 s pass
			}
		}
		long, short := newWorld(t), newWorld(t)
		short.open(4)
		long.open(0) // both have made one more
		long.anySteps(t, steps)
		short.anySteps(t, steps)
		if short.log.Start > 0 {
			shortened++
		}
		if long, short := long.state(), short.state(); long != short {
			t.Fatalf("seed %d: the shortened log says\n%s\nand would have said\n%s", seed, short, long)
		}
	}
	if shortened < seeds/2 {
		t.Errorf("%d of %d logs were shortened", shortened, seeds)
	}
}

// state tells all that the coordinator would write.
func (w *world) state() string {
	var out strings.Builder
	w.c.With("g", func(k *core) {
		for _, id := range slices.Sorted(maps.Keys(k.groups)) {
			g := k.groups[id]
			for _, p := range g.places() {
				o := g.offsets[p]
				o.at = 0
				fmt.Fprintf(&out, "%s %v: %+v, %d unstable\n", id, p, o, g.unstable[p])
			}
			g.touchAll()
			for _, r := range g.records() {
				fmt.Fprintf(&out, "%s %x = %x\n", id, r.key, r.value)
			}
		}
	})
	return out.String()
}
