package cluster

import (
	"testing"

	"tidewater/internal/record"
)

// A partition that was restored several times knows for each leader epoch the lowest end that a
// later restore gave its log.
func TestPartitionRemembersWhereRestoresEndedIt(t *testing.T) {
	var p Partition
	for _, c := range []LogCut{{Epoch: 1010, End: 100}, {Epoch: 2020, End: 250}, {Epoch: 3030, End: 400}, {Epoch: 4040, End: 250}} {
		p.Cuts = addCut(p.Cuts, c)
	}
	for epoch, want := range map[record.LeaderEpoch]record.Offset{1: 100, 1010: 100, 1011: 250, 3000: 250, 4040: 250} {
		if end, ok := p.LostFrom(epoch); !ok || end != want {
			t.Errorf("epoch %d: records are lost from %d on (%v), want %d", epoch, end, ok, want)
		}
	}
	for _, epoch := range []record.LeaderEpoch{-1, 0, 4041} {
		if end, ok := p.LostFrom(epoch); ok {
			t.Errorf("epoch %d: records are lost from %d on, want none", epoch, end)
		}
	}
	for i := range record.Offset(2 * logCutsMax) {
		p.Cuts = addCut(p.Cuts, LogCut{Epoch: 5000 + record.LeaderEpoch(i), End: 1000 + i})
	}
	if len(p.Cuts) != logCutsMax {
		t.Errorf("%d restores are remembered, want %d", len(p.Cuts), logCutsMax)
	}
}
