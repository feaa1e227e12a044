package restore

import (
	"maps"
	"testing"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Each tail object repeats all open transactions. The time from the newest leader counts.
func TestRepeatedOpenTransactionsAreKeptOnce(t *testing.T) {
	all := newTails(Config{}, manifest.Layout{}, nil)
	for object := range uint32(100) {
		epoch := record.LeaderEpoch(object % 2)
		open := []logio.OpenTransaction{{ProducerID: 1, FirstOffset: 5, Began: 10 + int64(epoch)}, {ProducerID: 2, FirstOffset: 6, Began: 20}}
		if err := all.add(object, &manifest.Tail{Extents: []manifest.Extent{{Epoch: epoch, Open: open}}}, []int64{-1}); err != nil {
			t.Fatal(err)
		}
	}
	l, err := all.take(record.PartitionID{})
	if err != nil {
		t.Fatal(err)
	}
	kept := 0
	for _, x := range l.extents {
		kept += cap(x.Open)
	}
	if got := began(l.extents); kept != 4 || !maps.Equal(got, map[TransactionStart]int64{{1, 5}: 11, {2, 6}: 20}) {
		t.Errorf("%d entries are kept for two transactions and two leaders, with the times %v", kept, got)
	}
}

func TestSavingKeepsNoOpenTransactions(t *testing.T) {
	all := newTails(Config{}, manifest.Layout{}, nil)
	all.onlySaves = true
	err := all.add(0, &manifest.Tail{Extents: []manifest.Extent{{Open: make([]logio.OpenTransaction, 5000)}}}, []int64{-1})
	if err != nil || all.pendingBytes > 100 {
		t.Errorf("one extent takes %d bytes of scratch space: %v", all.pendingBytes, err)
	}
}
