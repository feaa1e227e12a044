package txn

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"tidewater/internal/record"
)

// A load adds several commits at a time. It must end with the list that the coordinator has built
// one by one, and must not pass over a long list for each small record.
func TestLoadAddsCommitsInBatches(t *testing.T) {
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		l, changes := loader{ids: idRecords{listBytesMax: 1 << 20}}, 0
		live := stateRecord{state: prepareCommit, previous: -1, next: -1, forgotten: 1}
		const records, partitions = 500, 2000
		for n := range int64(records) {
			live.producer, live.started, live.updated, live.places = n/400, 1000+n, 2000+n, nil
			for p := range int32(partitions) {
				if n == 0 || p%100 == 0 && random.IntN(10) == 0 {
					live.places = append(live.places, TopicPartition{"t", p})
				}
			}
			live.remember()
			value, before := encodeValue(&live), l.ids.newest["t"]
			if n == 0 || n == 123 { // a renewal
				value = encodeWhole(&live)
			}
			if err := l.put(encodeKey("t"), value, false); err != nil {
				t.Fatal(err)
			}
			if before != nil && &before.commits[0] != &l.ids.newest["t"].commits[0] {
				changes++
			}
		}
		if err := l.Finish(); err != nil || changes > 5 {
			t.Errorf("seed %d: the list has changed %d times: %v", seed, changes, err)
		}
		got := l.ids.newest["t"]
		if fmt.Sprint(got.commits, got.forgotten) != fmt.Sprint(live.commits, live.forgotten) || l.ids.listBytes != got.commitsSize() {
			t.Fatalf("seed %d: %d commits that count %d bytes, want %d", seed, len(got.commits), l.ids.listBytes, len(live.commits))
		}
		// The rule itself: each partition that the last transaction wrote is only in its commit.
		for _, c := range got.commits[:len(got.commits)-1] {
			if c.producer == live.producer && slices.ContainsFunc(c.places, func(p TopicPartition) bool { return slices.Contains(live.places, p) }) {
				t.Errorf("seed %d: an older commit keeps %v", seed, c.places)
			}
		}
		if err := l.put(encodeKey("t"), nil, false); err != nil || l.ids.listBytes != 0 || len(l.ids.backlogs) != 0 {
			t.Errorf("seed %d: a deleted id counts %d bytes: %v", seed, l.ids.listBytes, err)
		}
	}
}

// A renewal's record has the whole list. An older commit that still waits must not follow that
// list, or it would replace the newer commit of its partition.
func TestRenewalReplacesTheCommitsThatWait(t *testing.T) {
	l := loader{ids: idRecords{listBytesMax: 1 << 20}}
	live := stateRecord{state: prepareCommit, previous: -1, next: -1, forgotten: 1}
	commitTo := func(encode func(*stateRecord) []byte, partitions int32) {
		live.updated, live.places = live.updated+1000, nil
		for p := range partitions {
			live.places = append(live.places, TopicPartition{"t", p})
		}
		live.remember()
		if err := l.put(encodeKey("t"), encode(&live), false); err != nil {
			t.Fatal(err)
		}
	}
	commitTo(encodeWhole, 100)
	commitTo(encodeValue, 2) // it waits, because it is smaller than the list
	commitTo(func(f *stateRecord) []byte { f.state = completeCommit; return encodeWhole(f) }, 1)
	if err := l.Finish(); err != nil || fmt.Sprint(l.ids.newest["t"].commits) != fmt.Sprint(live.commits) {
		t.Errorf("got %v, %v; want %v", l.ids.newest["t"].commits, err, live.commits)
	}
}

// A restore must report the partitions of a commit that still waits for its list, too.
func TestRestoreAddsCommitsInBatches(t *testing.T) {
	p, changes := NewRestoreResolver(nil, 9000), 0
	live := stateRecord{state: prepareCommit, producer: 7, previous: -1, next: -1}
	for n := range int32(200) {
		live.started, live.updated, live.places = 1000+int64(n), 2000+int64(n), []TopicPartition{{"small", n}}
		for i := int32(0); n == 0 && i < 2000; i++ {
			live.places = append(live.places, TopicPartition{"wide", i})
		}
		live.remember()
		value, before := encodeValue(&live), p.ids.newest["t"]
		if n == 0 { // a renewal
			value = encodeWhole(&live)
		}
		var one record.Builder
		one.Add(0, encodeKey("t"), value)
		if b, err := one.Build(0); err != nil || p.Take(b) != nil {
			t.Fatalf("record %d was not taken: %v", n, err)
		}
		if before != nil && &before.commits[0] != &p.ids.newest["t"].commits[0] {
			changes++
		}
	}
	if got := p.committed(7); changes > 1 || fmt.Sprint(got) != fmt.Sprint(live.commits) {
		t.Errorf("%d commits after %d changes of the list, want %d", len(got), changes, len(live.commits))
	}
}
