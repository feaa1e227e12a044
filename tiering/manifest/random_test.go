package manifest_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Three leaders write and delete manifests in a random interleaving, each assuming that it is the
// newest. Any of them may pause before or after any request. A write that returned no error must be
// in all later manifests.
func TestConfirmedWritesStay(t *testing.T) {
	seeds := 4000
	if testing.Short() {
		seeds = 500
	}
	counted, fenced := 0, 0
	for seed := range uint64(seeds) {
		rng := rand.New(rand.NewPCG(seed, 1))
		mem := objstore.NewMem(time.Now)
		keep := 1 + rng.Uint64N(3)
		var told []string
		type writer struct {
			wakes, waits chan bool // waits receives true when the writer sleeps, false when it has ended
		}
		var awake []*writer
		for n := range 3 {
			w := &writer{make(chan bool), make(chan bool)}
			turn := func(objstore.Call) { w.waits <- true; <-w.wakes }
			store := &objstore.Fault{Store: mem, Before: turn, After: turn}
			if rng.IntN(2) == 0 {
				store.After = nil
			}
			go func() {
				defer func() { w.waits <- false }()
				<-w.wakes
				m, err := manifest.OpenWriter(t.Context(),
					manifest.WriterConfig{Store: store, Dir: testDir(), Epoch: record.LeaderEpoch(5 + n), Name: fmt.Sprint("w", n), Keep: keep})
				for i := 0; i < 12 && !errors.Is(err, manifest.ErrFenced); i++ {
					next := m.Current().Clone()
					key := fmt.Sprintf("%d-%d", n, i)
					_ = next.Append(manifest.Entry{Kind: manifest.KindSegment, Key: key, Length: 1, Base: next.End,
						Last: next.End, FirstEpoch: 0, MaxTimestamp: -1, MaxProducerID: -1})
					if err = m.Write(t.Context(), next, 1); err == nil {
						told = append(told, key)
						err = m.Collect(t.Context())
					}
				}
				if errors.Is(err, manifest.ErrFenced) {
					fenced++
				}
			}()
			awake = append(awake, w)
		}
		for at := 0; len(awake) > 0; {
			if at >= len(awake) || rng.IntN(12) == 0 { // one continues for a while, and the others sleep
				at = rng.IntN(len(awake))
			}
			awake[at].wakes <- true
			if !<-awake[at].waits {
				awake = append(awake[:at], awake[at+1:]...)
			}
		}
		r := manifest.NewReader(mem, testDir())
		must(t, r.Load(t.Context()))
		there := map[string]bool{}
		for _, e := range r.Current().Entries {
			there[e.Key] = true
		}
		for _, key := range told {
			if !there[key] {
				t.Fatalf("seed %d: write %s was confirmed, but manifest %d lacks it", seed, key, r.Current().Number)
			}
		}
		counted += len(told)
	}
	if counted < seeds || fenced < seeds {
		t.Errorf("%d writes counted and %d writers were fenced in %d seeds: this test shows little", counted, fenced, seeds)
	}
}
