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

// The records below offset 10 were deleted before their upload, so the replay begins there.
func TestTransactionWhoseStartWasDeletedKeepsItsTime(t *testing.T) {
	all := newTails(Config{}, manifest.Layout{}, nil)
	long := logio.OpenTransaction{ProducerID: 1, FirstOffset: 3, Began: 100}
	for i, x := range []manifest.Extent{
		{Base: 8, Next: 15, Open: []logio.OpenTransaction{long, {ProducerID: 2, FirstOffset: 4, Began: 200}}},
		{Base: 15, Next: 20, Open: []logio.OpenTransaction{long, {ProducerID: 3, FirstOffset: 16, Began: 300}}},
	} {
		if err := all.add(uint32(i), &manifest.Tail{Extents: []manifest.Extent{x}}, []int64{-1}); err != nil {
			t.Fatal(err)
		}
	}
	l, err := all.take(record.PartitionID{})
	if err != nil {
		t.Fatal(err)
	}
	p := Partition{SnapshotAt: 10, Began: began(l.extents), openUntil: l.openUntil}
	// The first transaction of producer 2 has ended, and the time of its second one is not known.
	producers := []logio.ProducerState{{ID: 1, TxnStart: 17}, {ID: 2, TxnStart: 18}, {ID: 3, TxnStart: 16}, {ID: 1, TxnStart: -1}}
	p.DateOpen(producers)
	for i, want := range []int64{100, 0, 300, 0} {
		if producers[i].Began != want {
			t.Errorf("%+v, want the time %d", producers[i], want)
		}
	}
}
