package txn

import (
	"fmt"
	"slices"
	"testing"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/testalloc"
)

// Shows how the transactions end that a restore finds open, by what the logs and the
// state of transactions say. Producer 7 wrote to partitions 0 and 1, and partition 1
// has no marker of it.
func TestEndsOfRestoredTransactions(t *testing.T) {
	const newest = 100_000
	a, b := TopicPartition{"t", 0}, TopicPartition{"t", 1}
	both := []TopicPartition{a, b}
	of := func(s state, epoch, version int16, began int64, places ...TopicPartition) *stateRecord {
		return &stateRecord{state: s, producer: 7, epoch: epoch, version: version, started: began, updated: newest, places: places, previous: -1, next: -1}
	}
	commits := logio.Marker{ProducerID: 7, ProducerEpoch: 2, Commit: true, Began: 20, Places: encodePlaces(both, partitionSetBytesMax)}
	elsewhere := logio.Marker{ProducerID: 7, ProducerEpoch: 2, Commit: true, Began: 15, Places: encodePlaces(both[:1], partitionSetBytesMax)}
	old := of(prepareCommit, 2, 0, 10, both...)
	old.updated = 10
	yesterday := of(prepareCommit, 2, 0, 10, both...)
	yesterday.updated = newest - forgottenMs - 1
	for _, c := range []struct {
		name    string
		states  []*stateRecord
		ended   int64 // in partition 0
		markers []logio.Marker
		want    string
	}{
		{"open everywhere", []*stateRecord{of(ongoing, 2, 0, 10, both...)}, 0, nil, "abort 10"},
		{"decided, and no log has the marker", []*stateRecord{of(ongoing, 2, 0, 10, both...), of(prepareCommit, 2, 0, 10, both...)}, 0, nil, "commit 10"},
		{"decided, and partition 0 has the marker", []*stateRecord{of(ongoing, 2, 0, 10, both...), of(prepareCommit, 2, 0, 10, both...)}, 10, nil, "commit 10"},
		{"complete", []*stateRecord{of(prepareCommit, 2, 0, 10, both...), of(completeCommit, 2, 0, 10)}, 10, nil, "commit 10"},
		{"the outcome is in partition 0 only", []*stateRecord{of(ongoing, 2, 0, 20, both...)}, 20, []logio.Marker{commits}, "commit 20"},
		{"aborted, then another one of the same epoch is committed", []*stateRecord{of(prepareAbort, 2, 0, 10, both...), of(ongoing, 2, 0, 20, both...),
			of(prepareCommit, 2, 0, 20, both...)}, 20, []logio.Marker{commits}, "abort 10"},
		{"another one was committed elsewhere before", []*stateRecord{of(prepareCommit, 2, 0, 20, a), of(ongoing, 2, 0, 30, both...)},
			20, []logio.Marker{commits}, "abort 30"},
		{"its end raised the epoch", []*stateRecord{of(ongoing, 2, 2, 10, both...), of(prepareCommit, 3, 2, 10, both...)}, 10, nil, "commit 10"},
		{"it is in the marker of partition 0 only", []*stateRecord{of(prepareCommit, 2, 0, 10, a)}, 20, []logio.Marker{commits, elsewhere}, "commit 20"},
		{"all that is known was written elsewhere", nil, 15, []logio.Marker{elsewhere}, "abort 0"},
		{"committed long ago, and no log has the marker", []*stateRecord{old}, 0, nil, "commit 10"},
		{"committed yesterday, so the log has forgotten the producer", []*stateRecord{yesterday}, 0, nil, "abort 0"},
		{"complete, and all before was removed", []*stateRecord{of(completeCommit, 2, 0, 10), of(ongoing, 2, 0, 20, both...)}, 10, nil, "abort 20"},
		{"complete, all before was removed, and partition 0 has the marker", []*stateRecord{of(completeCommit, 2, 0, 10)}, 10,
			[]logio.Marker{{ProducerID: 7, ProducerEpoch: 2, Commit: true, Began: 10, Places: encodePlaces(both, partitionSetBytesMax)}}, "commit 10"},
		{"one was committed before the topic was made again", []*stateRecord{old, of(ongoing, 2, 0, 20, both...)}, 10, nil, "abort 20"},
		{"committed, then its producer gave an empty one up", []*stateRecord{of(prepareCommit, 3, 2, 10, both...), of(prepareAbort, 4, 2, 10)}, 10, nil,
			"commit 10"},
		{"only its marker is known, which raised the epoch", nil, 0, []logio.Marker{{ProducerID: 7, ProducerEpoch: 3, Commit: true, Raised: true}}, "commit 0"},
	} {
		p := NewRestoreResolver(map[TopicPartition]Log{
			a: {End: 5, Producers: []logio.ProducerState{{ID: 7, Epoch: 2, TxnStart: -1, Ended: c.ended}}, Markers: c.markers},
			b: {End: 5, Producers: []logio.ProducerState{{ID: 7, Epoch: 2, TxnStart: 3}}},
		}, newest)
		for i, f := range c.states {
			var one record.Builder
			one.Add(0, encodeKey("id"), encodeValue(f))
			batch, err := one.Build(record.Offset(i))
			if err != nil {
				t.Fatal(err)
			}
			if err := p.Take(batch); err != nil {
				t.Fatal(err)
			}
		}
		ends, cut := p.Ends()
		if len(ends) != 1 || ends[0].TopicPartition != b {
			t.Errorf("%s: markers for %+v", c.name, ends)
			continue
		}
		got := fmt.Sprint("abort ", ends[0].Marker.Began)
		if ends[0].Marker.Commit {
			got = fmt.Sprint("commit ", ends[0].Marker.Began)
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
		if told := len(cut) > 0 && cut[0] == (TruncatedWrite{b, 7, 3, 5}); told != ends[0].Marker.Commit {
			t.Errorf("%s: may lack records: %+v", c.name, cut)
		}
	}
}

// Shows that a marker decides nothing about a transaction in another partition, whichever that
// is: the producer's next transaction there is still open, and nobody has decided it.
func TestMarkerOfAnotherPartitionDecidesNothing(t *testing.T) {
	for _, other := range []TopicPartition{{"t", 1}, {"t", 64}, {"u", 0}} {
		at := TopicPartition{"t", 0}
		commit := logio.Marker{ProducerID: 7, ProducerEpoch: 2, Commit: true, Began: 15, Places: encodePlaces([]TopicPartition{at}, partitionSetBytesMax)}
		p := NewRestoreResolver(map[TopicPartition]Log{
			at:    {End: 5, Producers: []logio.ProducerState{{ID: 7, Epoch: 2, TxnStart: -1, Ended: 15}}, Markers: []logio.Marker{commit}},
			other: {End: 5, Producers: []logio.ProducerState{{ID: 7, Epoch: 2, TxnStart: 3}}},
		}, 100_000)
		if ends, _ := p.Ends(); len(ends) != 1 || ends[0].TopicPartition != other || ends[0].Marker.Commit {
			t.Errorf("%v: %+v, want an abort", other, ends)
		}
	}
}

// Shows that partitions without their part of a committed transaction are reported, whether the
// state of transactions names them or only a marker elsewhere does.
func TestMissingPartsAreReported(t *testing.T) {
	a, b, c := TopicPartition{"t", 0}, TopicPartition{"t", 1}, TopicPartition{"u", 0}
	all := []TopicPartition{a, b, c}
	commit := logio.Marker{ProducerID: 7, ProducerEpoch: 2, Commit: true, Began: 15, Written: 16, Places: encodePlaces(all, partitionSetBytesMax)}
	next := logio.Marker{ProducerID: 7, ProducerEpoch: 2, Commit: true, Began: 17, Written: 18, Places: encodePlaces(all[:1], partitionSetBytesMax)}
	for _, known := range []bool{true, false} {
		p := NewRestoreResolver(map[TopicPartition]Log{
			a: {End: 5, Producers: []logio.ProducerState{{ID: 7, Epoch: 2, TxnStart: -1, Ended: 17}}, Markers: []logio.Marker{commit, next}},
			b: {End: 6},
			c: {End: 7, Producers: []logio.ProducerState{{ID: 7, Epoch: 2, TxnStart: -1, Ended: 14}}},
		}, 20)
		if known {
			p.put(&stateRecord{state: prepareCommit, producer: 7, epoch: 2, started: 15, updated: 16, places: all})
			p.put(&stateRecord{state: prepareCommit, producer: 7, epoch: 2, started: 17, updated: 18, places: all[:1]})
		}
		if _, cut := p.Ends(); !slices.Equal(cut, []TruncatedWrite{{b, 7, 6, 6}, {c, 7, 7, 7}}) {
			t.Errorf("state of transactions known: %v: the restore reports %+v", known, cut)
		}
	}
}

// Shows that a missing part is reported, too, where an older transaction of the producer is open
// and is aborted.
func TestMissingPartBehindAnAbortIsReported(t *testing.T) {
	a, b := TopicPartition{"t", 0}, TopicPartition{"t", 1}
	p := NewRestoreResolver(map[TopicPartition]Log{
		a: {End: 5, Producers: []logio.ProducerState{{ID: 7, Epoch: 2, TxnStart: -1, Ended: 20}}},
		b: {End: 6, Producers: []logio.ProducerState{{ID: 7, Epoch: 2, TxnStart: 3, Ended: 5}}},
	}, 30)
	p.put(&stateRecord{state: prepareAbort, producer: 7, epoch: 2, started: 10, updated: 11, places: []TopicPartition{b}})
	p.put(&stateRecord{state: prepareCommit, producer: 7, epoch: 2, started: 20, updated: 21, places: []TopicPartition{a, b}})
	if ends, cut := p.Ends(); len(ends) != 1 || ends[0].Marker.Commit || !slices.Equal(cut, []TruncatedWrite{{b, 7, 6, 6}}) {
		t.Errorf("ends %+v, reported %+v", ends, cut)
	}
}

// Shows which producers are looked for in older parts of a log: those whose marker may say how
// an open transaction ended, and those with transactions that the restored state of
// transactions lacks.
func TestOlderMarkersAreSought(t *testing.T) {
	const newest = 10 * reportedMs
	a, b := TopicPartition{"t", 0}, TopicPartition{"t", 1}
	for _, c := range []struct {
		name   string
		ended  int64 // in partition 0
		open   bool  // in partition 1
		states []*stateRecord
		want   bool
	}{
		{"open, and nothing is known", newest - 5, true, nil, true},
		{"open, and decided", newest - 5, true, []*stateRecord{{state: prepareCommit, started: newest - 5, updated: newest,
			places: []TopicPartition{a, b}}}, false},
		{"open, and partition 0 has nothing as young", newest - 9, true,
			[]*stateRecord{{state: ongoing, started: newest - 5, updated: newest, places: []TopicPartition{a, b}}}, false},
		{"not open, and the decision is restored", newest - 5, false,
			[]*stateRecord{{state: prepareCommit, started: newest - 5, updated: newest, places: []TopicPartition{a, b}}}, false},
		{"not open, and the decision is not restored", newest - 5, false,
			[]*stateRecord{{state: ongoing, started: newest - 5, updated: newest, places: []TopicPartition{a}}}, true},
		{"not open, and long ago", newest - 2*reportedMs, false, nil, false},
	} {
		x := logio.ProducerState{TxnStart: -1}
		if c.open {
			x.TxnStart = 3
		}
		p := NewRestoreResolver(map[TopicPartition]Log{
			a: {End: 5, Producers: []logio.ProducerState{{TxnStart: -1, Ended: c.ended}}},
			b: {End: 5, Producers: []logio.ProducerState{x}},
		}, newest)
		for _, f := range c.states {
			p.put(f)
		}
		list := p.Sought()
		if got := slices.ContainsFunc(list, func(s MarkerSearch) bool { return s.TopicPartition == a && s.In(p.logs[a].Producers) }); got != c.want {
			t.Errorf("%s: sought %+v", c.name, list)
		}
		for _, s := range list {
			if s.In(nil) || s.began > 1 && s.In([]logio.ProducerState{{TxnStart: -1, Ended: s.began - 1}}) {
				t.Errorf("%s: %+v is sought where the producer had not come that far", c.name, s)
			}
		}
	}
}

// Shows that markers of earlier epochs are sought, too, if the restored state of transactions does
// not know the producer: the log says only that there was a marker, not when. The search ends where
// no epoch was before.
func TestMarkersOfEarlierEpochsAreSought(t *testing.T) {
	a, b := TopicPartition{"t", 0}, TopicPartition{"t", 1}
	for _, c := range []struct {
		epoch       int16
		coordinator int32         // epoch of the newest marker, -1 for none
		open        record.Offset // where a transaction is open, -1 for none
		want        bool
	}{{2, 5, 4, true}, {2, 5, -1, false}, {2, -1, 4, false}, {0, -1, 4, false}} {
		p := NewRestoreResolver(map[TopicPartition]Log{
			a: {End: 5, Producers: []logio.ProducerState{{ID: 7, Epoch: c.epoch, CoordinatorEpoch: c.coordinator, TxnStart: c.open}}},
			b: {End: 5},
		}, 10*reportedMs)
		list := p.Sought()
		if len(list) > 0 != c.want {
			t.Errorf("%+v: sought %+v", c, list)
		}
		for _, s := range list {
			if s.TopicPartition != a || !s.In(p.logs[a].Producers) || s.In([]logio.ProducerState{{ID: 7, TxnStart: -1}}) {
				t.Errorf("%+v: the search for %+v ends at the wrong place", c, s)
			}
		}
	}
}

// Shows that the search goes on where a producer has a new epoch and no end in it: what ended
// before is not known there.
func TestNewEpochHidesOlderMarkers(t *testing.T) {
	s := MarkerSearch{ProducerID: 7, epoch: 1, began: 10}
	for want, list := range map[bool][]logio.ProducerState{
		true:  {{ID: 7, Epoch: 2}, {ID: 7, Epoch: 2, Ended: 10}, {ID: 7, Epoch: 1, Ended: 11}},
		false: {{ID: 7, Epoch: 1}, {ID: 7, Epoch: 2, Ended: 9}, {ID: 8, Epoch: 2, Ended: 11}},
	} {
		for _, x := range list {
			if s.In([]logio.ProducerState{x}) != want {
				t.Errorf("%+v: %t, want %t", x, !want, want)
			}
		}
	}
}

// Shows that markers name partitions exactly, also of many topics, within their bounds, and that a
// list with more than fits says so.
func TestMarkersNamePartitions(t *testing.T) {
	var many, few []TopicPartition
	for n := range 2000 {
		many = append(many, TopicPartition{fmt.Sprintf("topic %05d", n/4), int32(n % 4 * 3)})
	}
	for n := range int32(5000) {
		few = append(few, TopicPartition{"t", n})
	}
	for _, places := range [][]TopicPartition{nil, {{"a", 0}, {"a", 1}, {"a", 7}, {"b", 64}}, few, many} {
		text := encodePlaces(places, partitionSetBytesMax)
		r := decodePlaces(text)
		if len(text) > partitionSetBytesMax || r.complete != (len(places) < len(many) || len(places) == len(few)) || r.complete &&
			!slices.Equal(r.places, places) {
			t.Errorf("%d partitions in %d bytes came back as %d, complete: %t", len(places), len(text), len(r.places), r.complete)
		}
		if r.may(TopicPartition{"other", 0}) == r.complete {
			t.Errorf("%d partitions: another one may be in the transaction: %t", len(places), !r.complete)
		}
	}
}

// A committed transaction wrote to a topic that was created after the metadata had been saved. The
// restored cluster does not know the topic, and its records are reported as lost. Those of deleted
// topics and of topics without tiering are not.
func TestPartsInTopicsWithoutMetadataAreReported(t *testing.T) {
	here, there := TopicPartition{"t", 0}, TopicPartition{"u", 0}
	for _, c := range []struct {
		name     string
		listed   bool
		savedAt  int64
		reported int
	}{
		{"created since", false, 10, 1},
		{"deleted before", false, 30, 0},
		{"not tiered", true, 10, 0},
	} {
		marker := logio.Marker{ProducerID: 7, ProducerEpoch: 2, Commit: true, Began: 20, Written: 21,
			Places: encodePlaces([]TopicPartition{here, there}, partitionSetBytesMax)}
		p := NewRestoreResolver(map[TopicPartition]Log{
			here: {End: 5, Producers: []logio.ProducerState{{ID: 7, Epoch: 2, TxnStart: -1, Ended: 20}}, Markers: []logio.Marker{marker}},
		}, 100_000)
		p.Metadata(c.savedAt, func(at TopicPartition) bool { return at == here || c.listed })
		if ends, cut := p.Ends(); len(ends) != 0 || len(cut) != c.reported || c.reported == 1 &&
			cut[0] != (TruncatedWrite{TopicPartition: there, ProducerID: 7}) {
			t.Errorf("%s: %+v %+v", c.name, ends, cut)
		}
	}
}

// Shows that what is open in a log is told from the producer's next transaction by when it began,
// although the bucket has no marker and no decision of it: the next one wrote to partition 1, too.
func TestOpenTransactionIsKnownByItsBegin(t *testing.T) {
	a, b := TopicPartition{"t", 0}, TopicPartition{"t", 1}
	next := logio.Marker{ProducerID: 7, ProducerEpoch: 2, Commit: true, Began: 20, Written: 21,
		Places: encodePlaces([]TopicPartition{a, b}, partitionSetBytesMax)}
	for began, want := range map[int64]bool{10: false, 20: true} {
		p := NewRestoreResolver(map[TopicPartition]Log{
			a: {End: 5, Producers: []logio.ProducerState{{ID: 7, Epoch: 2, TxnStart: -1, Ended: 20}}, Markers: []logio.Marker{next}},
			b: {End: 5, Producers: []logio.ProducerState{{ID: 7, Epoch: 2, TxnStart: 3, Began: began}}},
		}, 100_000)
		if ends, _ := p.Ends(); len(ends) != 1 || ends[0].Marker.Commit != want || ends[0].Marker.Began != began {
			t.Errorf("open since %d: %+v", began, ends)
		}
	}
}

// The record with the partitions of a committed transaction was removed. The marker that a restore
// writes must not say that it names all of them: a later restore would rely on it.
func TestMarkerClaimsNoPartitionsOfRemovedRecords(t *testing.T) {
	at := TopicPartition{"t", 0}
	p := NewRestoreResolver(map[TopicPartition]Log{at: {End: 5, Producers: []logio.ProducerState{{ID: 7, Epoch: 2, TxnStart: 3, Began: 10}}}}, 20)
	p.put(&stateRecord{state: completeCommit, producer: 7, epoch: 2, started: 10, updated: 11})
	if ends, _ := p.Ends(); len(ends) != 1 || !ends[0].Marker.Commit || decodePlaces(ends[0].Marker.Places).complete {
		t.Errorf("%+v, want a commit that does not name all partitions", ends)
	}
}

// Shows that a commit marker ends a transaction elsewhere although all that came before the marker
// was deleted, and with it the epoch that the transaction had: the marker has the next one.
func TestMarkerBehindDeletedRecordsEndsTransactions(t *testing.T) {
	a, b := TopicPartition{"t", 0}, TopicPartition{"t", 1}
	for _, c := range []struct {
		name     string
		mayRaise bool
		began    int64
		commit   bool
	}{
		{"its own marker", true, 20, true},
		{"the marker of the next transaction", true, 10, false},
		{"a marker that did not raise the epoch", false, 20, false},
	} {
		marker := logio.Marker{ProducerID: 7, ProducerEpoch: 3, Commit: true, MayRaise: c.mayRaise, Began: 20,
			Written: 21, Places: encodePlaces([]TopicPartition{a, b}, partitionSetBytesMax)}
		p := NewRestoreResolver(map[TopicPartition]Log{
			a: {End: 5, Producers: []logio.ProducerState{{ID: 7, Epoch: 3, TxnStart: -1, Ended: 20}}, Markers: []logio.Marker{marker}},
			b: {End: 5, Producers: []logio.ProducerState{{ID: 7, Epoch: 2, TxnStart: 3, Began: c.began}}},
		}, 100_000)
		if ends, _ := p.Ends(); len(ends) != 1 || ends[0].TopicPartition != b || ends[0].Marker.Commit != c.commit {
			t.Errorf("%s: %+v, want commit %t", c.name, ends, c.commit)
		}
	}
}

func FuzzMarkerPlaces(f *testing.F) {
	f.Add(encodePlaces([]TopicPartition{{"a", 0}, {"a", 1}, {"b", 64}}, partitionSetBytesMax))
	f.Fuzz(testalloc.Bounded(func(t *testing.T, text string) {
		r := decodePlaces(text)
		if len(text) < 1<<10 && len(r.places) < 100 && r.complete && slices.IsSortedFunc(r.places, comparePlaces) {
			if again := decodePlaces(encodePlaces(r.places, partitionSetBytesMax)); !slices.Equal(again.places, r.places) {
				t.Errorf("%q is %v, and then %v", text, r.places, again.places)
			}
		}
	}))
}

// __transaction_state has only the last record of a committed transaction, and no log has its
// marker. Partition 0 knows when its open transaction began, partition 1 does not. Shows that the
// transaction is committed in both. If one was aborted before, partition 1 may have that one open.
// It is aborted there, and the committed one is reported.
func TestTransactionIsCommittedWhereItsStartIsUnknown(t *testing.T) {
	a, b := TopicPartition{"t", 0}, TopicPartition{"t", 1}
	for _, c := range []struct {
		aborted, ended int64
		want           bool
	}{{0, 0, true}, {5, 0, false}, {5, 5, true}, {5, 4, false}} {
		p := NewRestoreResolver(map[TopicPartition]Log{
			a: {End: 5, Producers: []logio.ProducerState{{ID: 7, Epoch: 2, TxnStart: 2, Began: 10, Ended: c.ended}}},
			b: {End: 9, Producers: []logio.ProducerState{{ID: 7, Epoch: 2, TxnStart: 3, Ended: c.ended}}},
		}, 100)
		f := &stateRecord{state: completeCommit, producer: 7, epoch: 2, started: 10, updated: 100, previous: -1, next: -1, aborted: c.aborted,
			commits: []commit{{identity: identity{7, 2}, began: 10, decided: 99, aborted: c.aborted, places: []TopicPartition{a, b}}}}
		var one record.Builder
		one.Add(0, encodeKey("id"), encodeWhole(f))
		if batch, err := one.Build(0); err != nil || p.Take(batch) != nil {
			t.Fatal(err)
		}
		ends, cut := p.Ends()
		if len(ends) != 2 || !ends[0].Marker.Commit || ends[1].Marker.Commit != c.want {
			t.Errorf("%+v: markers %+v", c, ends)
		}
		if !slices.ContainsFunc(cut, func(c TruncatedWrite) bool { return c.TopicPartition == b }) {
			t.Errorf("%+v: partition 1 is not reported: %+v", c, cut)
		}
	}
}

// A transaction is open in many logs, and many others may have its marker. Each needs one search.
func TestSearchesDoNotMultiply(t *testing.T) {
	const half = 100
	logs := map[TopicPartition]Log{}
	for i := range int32(half) {
		logs[TopicPartition{"open", i}] = Log{Producers: []logio.ProducerState{{ID: 7, Ended: int64(half - i), CoordinatorEpoch: -1}}}
		logs[TopicPartition{"other", i}] = Log{Producers: []logio.ProducerState{{ID: 7, Epoch: 1, TxnStart: -1, CoordinatorEpoch: -1}}}
	}
	list := slices.DeleteFunc(NewRestoreResolver(logs, 2*reportedMs).Sought(), func(s MarkerSearch) bool { return s.Topic != "other" })
	if len(list) != half || list[0].began != 2 {
		t.Errorf("%d searches in %d logs; the first is %+v", len(list), half, list[0])
	}
}
