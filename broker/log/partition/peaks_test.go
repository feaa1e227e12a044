package partition

import (
	"runtime"
	"sync/atomic"
	"testing"
	"weak"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// The limits count the lengths of a partition's lists. If these kept their largest size, a client
// could inflate one partition after the other.
func TestListsOfAPartitionDoNotKeepTheirPeak(t *testing.T) {
	const peak = 5000
	for name, capacityAfterPeak := range map[string]func() int{
		"canceled watchers": func() int {
			var w watchers
			for range peak {
				w.add(new(watcher))
			}
			for len(w) > 1 {
				w.remove(w[0])
			}
			return cap(w)
		},
		"called watchers": func() int {
			var w watchers
			for range peak {
				w.add(&watcher{after: -1})
			}
			w.passed(logio.Offsets{})
			return cap(w)
		},
		"transactions that wait for the bucket": func() int {
			var starts transactionStarts
			var all atomic.Int64
			for offset := range record.Offset(peak) {
				starts.begin(logio.OpenTransaction{FirstOffset: offset})
				starts.end(0, offset, &all)
			}
			starts.at(peak, &all)
			return cap(starts.ended)
		},
		"undecided transactions": func() int {
			var txns transactions
			for offset := range record.Offset(peak) {
				txns.begin(1, offset)
				txns.end(1, offset, false)
			}
			txns.commit(peak)
			return cap(txns.undecided)
		},
	} {
		if n := capacityAfterPeak(); n > 16 {
			t.Errorf("%s: the list has room for %d", name, n)
		}
	}
}

func TestTailFreesItsArrayAfterManySmallSteps(t *testing.T) {
	const peak = 4096
	tail := tail{entries: make([]tailEntry, peak), written: peak}
	for i := range tail.entries {
		tail.entries[i].next = record.Offset(i + 1)
	}
	array := weak.Make(&tail.entries[0])
	for left := record.Offset(peak / 2); left >= 8; left /= 2 {
		tail.forget(peak - left)
	}
	if runtime.GC(); array.Value() != nil || len(tail.entries) != 8 {
		t.Errorf("%d entries keep the array of %d", len(tail.entries), peak)
	}
}
