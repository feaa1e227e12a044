package txn

import (
	"math"
	"slices"
	"testing"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// A restore aborts a producer's transactions from the first one on that a log may lack. Log a has
// the commit markers of three, which began at 1, 2 and 3 s. The first two also wrote to log b.
func TestUnprovenCommitsAreAborted(t *testing.T) {
	a, b := TopicPartition{"t", 0}, TopicPartition{"t", 1}
	state := func(ended int64) []logio.ProducerState {
		return []logio.ProducerState{{ID: 7, Epoch: 2, TxnStart: -1, Ended: ended}}
	}
	open := []logio.ProducerState{{ID: 7, Epoch: 2, TxnStart: 4, Ended: 1000, Began: 2000}}
	for _, c := range []struct {
		name     string
		b        Log
		listMax  int  // room for partitions in a marker
		complete bool // b is known to have all records
		keep     int64
		judged   int64 // Past.JudgedEnd
		whole    logio.TxnPosition
		want     []int64
		torn     bool
	}{
		{name: "b has all markers", b: Log{Producers: state(2000)}},
		{name: "b lacks the second", b: Log{Producers: state(1000)}, want: []int64{2000, 3000}},
		{name: "b lacks only its marker", b: Log{Producers: open}, want: []int64{2000, 3000}},
		{name: "b has nothing", want: []int64{1000, 2000, 3000}},
		{name: "a late clock proves nothing against the log", b: Log{Producers: state(1000), Until: 900_000}, want: []int64{2000, 3000}},
		{name: "b has forgotten the producer", b: Log{Until: 900_000}, torn: true},
		{name: "b was uploaded a minute later", b: Log{Until: 60_000}, want: []int64{1000, 2000, 3000}},
		{name: "the records of b were deleted", b: Log{Until: 60_000, Gap: true}, torn: true},
		{name: "b has a gap, and ends at about the second", b: Log{Until: 3500, Gap: true}, want: []int64{2000, 3000}, torn: true},
		{name: "the topic of b was created again", b: Log{Until: 60_000, Created: 50_000}, torn: true},
		{name: "an earlier restore has kept them", b: Log{Until: 60_000}, judged: 8, torn: true},
		{name: "an earlier restore knew only older producers", judged: 7, want: []int64{1000, 2000, 3000}},
		{name: "a promote had all of them", whole: logio.TxnPosition{Epoch: 2, Began: 3000}},
		{name: "a promote had the first", whole: logio.TxnPosition{Epoch: 2, Began: 1000}, want: []int64{2000, 3000}},
		{name: "a promote had the second without its marker", b: Log{Producers: open}, whole: logio.TxnPosition{Epoch: 2, Began: 2000}},
		{name: "a promote had an older epoch, by a clock that was ahead", whole: logio.TxnPosition{Epoch: 1, Began: 9000}, want: []int64{1000, 2000, 3000}},
		{name: "b is complete", b: Log{Producers: open}, complete: true, torn: true},
		{name: "the second cannot be undone", b: Log{Producers: state(1000)}, keep: 2000, want: []int64{3000}, torn: true},
		{name: "no list is complete", b: Log{Producers: state(2000)}, listMax: 1, want: []int64{1000, 2000, 3000}},
	} {
		var markers []logio.Marker
		for i, places := range [][]TopicPartition{{a, b}, {a, b}, {a}} {
			began, room := int64(1000*(i+1)), partitionSetBytesMax
			if c.listMax > 0 {
				room = c.listMax
			}
			markers = append(markers, logio.Marker{ProducerID: 7, ProducerEpoch: 2, Commit: true, Began: began,
				Written: began + 1, Places: encodePlaces(places, room)})
		}
		p := NewRestoreResolver(map[TopicPartition]Log{a: {Producers: state(3000), Markers: markers}, b: c.b}, 4000)
		p.JudgedEnd, p.Whole = c.judged, map[int64]logio.TxnPosition{7: c.whole}
		p.AbortUnproven(func(TopicPartition, int64) bool { return c.complete })
		if c.keep > 0 {
			p.Keep(Txn{7, c.keep})
		}
		var got []int64
		for _, d := range p.aborted(7) {
			got = append(got, d.began)
		}
		ends, cut := p.Ends()
		if !slices.Equal(got, c.want) || len(cut) > 0 != c.torn || len(ends) > 0 && ends[0].Marker.Commit != (c.want == nil) {
			t.Errorf("%s: aborts %v, want %v; names %+v, writes %+v", c.name, got, c.want, cut, ends)
		}
	}
}

// Producer 7 used up its epochs with a transaction that log b lacks, and continued as producer 8.
// One record that names both ids is enough to abort the later transaction, too.
func TestAbortsFollowANewProducerID(t *testing.T) {
	a, b := TopicPartition{"t", 0}, TopicPartition{"t", 1}
	both := []TopicPartition{a, b}
	for name, value := range map[string][]byte{
		"the log ends during the change": encodeValue(&stateRecord{state: prepareCommit, producer: 7, epoch: math.MaxInt16, version: 2,
			started: 1000, updated: 1001, places: both, previous: -1, next: 8}),
		"the log begins after the change": encodeValue(&stateRecord{state: ongoing, producer: 8, epoch: 1, version: 2,
			started: 3000, updated: 3000, places: both[:1], previous: 7, next: -1}),
	} {
		p := NewRestoreResolver(map[TopicPartition]Log{b: {}, a: {
			Producers: []logio.ProducerState{{ID: 7, Epoch: math.MaxInt16, TxnStart: -1, Ended: 1000}, {ID: 8, Epoch: 1, TxnStart: -1, Ended: 2000}},
			Markers: []logio.Marker{{ProducerID: 7, ProducerEpoch: math.MaxInt16, Commit: true, Raised: true, Began: 1000, Written: 1001,
				Places: encodePlaces(both, partitionSetBytesMax)}},
		}}, 4000)
		var one record.Builder
		one.Add(0, encodeKey("id"), value)
		batch, err := one.Build(0)
		if err != nil {
			t.Fatal(err)
		}
		if err := p.Take(batch); err != nil {
			t.Fatal(err)
		}
		incomplete := func(TopicPartition, int64) bool { return false }
		p.AbortUnproven(incomplete)
		if !slices.ContainsFunc(p.SoughtToAbort(), func(s MarkerSearch) bool { return s.ProducerID == 8 }) {
			t.Errorf("%s: the markers of the new id are not sought", name)
		}
		p.See([]logio.Marker{{ProducerID: 8, ProducerEpoch: 1, Commit: true, Raised: true, Began: 2000, Written: 2001,
			Places: encodePlaces(both[:1], partitionSetBytesMax)}})
		p.AbortUnproven(incomplete)
		if got := p.AbortedWithMarker(a); !slices.Equal(got, []Txn{{7, 1000}, {8, 2000}}) {
			t.Errorf("%s: aborts %v", name, got)
		}
	}
}
