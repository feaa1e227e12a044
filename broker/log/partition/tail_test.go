package partition

import (
	"math"
	"slices"
	"sync"
	"testing"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/record"
)

// tailOf has an entry for each count of records. One without records is a command.
func tailOf(t *testing.T, counts ...int) (tl tail, end record.Offset) {
	for _, n := range counts {
		e := tailEntry{base: end, next: end + record.Offset(n)}
		if n > 0 {
			var b record.Builder
			for range n {
				b.Add(0, nil, nil)
			}
			built, err := b.Build(end)
			if err != nil {
				t.Fatal(err)
			}
			e.Entry = multiraft.Entry{Data: built}
		}
		tl.add(e)
		end = e.next
	}
	return tl, end
}

func TestCollectSkipsOnlyCommands(t *testing.T) {
	tl, end := tailOf(t, 0, 0, 2, 0, 1, 1, 0, 0, 0, 3, 1, 0)
	for from := range end + 1 {
		for limit := range end + 1 {
			var want [][]byte
			for _, e := range tl.entries {
				if e.Data != nil && from < e.next && e.next <= limit {
					want = append(want, e.Data)
				}
			}
			if got := tl.collect(from, limit, math.MaxInt, false); !slices.EqualFunc(got, want, slices.Equal) {
				t.Errorf("[%d, %d) has %d batches, want %d", from, limit, len(got), len(want))
			}
		}
	}
}

// A search looks for older records on the disk, so it would miss those in a gap.
func TestBatchesInMemoryHaveNoGapWhileTheTailShrinks(t *testing.T) {
	full, end := tailOf(t, slices.Repeat([]int{1}, 40*collectedMax)...)
	for range 50 {
		p := &Partition{tail: tail{entries: slices.Clone(full.entries), written: len(full.entries)}}
		var shrinker sync.WaitGroup
		shrinker.Go(func() {
			for next := record.Offset(0); next < end; next += 4 * collectedMax {
				p.lockForClient()
				p.tail.forget(next)
				p.mu.Unlock()
			}
		})
		all := p.inMemory(0, end)
		shrinker.Wait()
		if first := record.Batch(all[0]).BaseOffset(); len(all) != int(end-first) {
			t.Fatalf("[%d, %d) has %d batches", first, end, len(all))
		}
	}
}
