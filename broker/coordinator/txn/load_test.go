package txn

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// A load adds several commits at a time. It must end with the list that the coordinator has built
// one by one, and must not pass over a long list for each small record.
func TestLoadAddsCommitsInBatches(t *testing.T) {
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		l, changes := loader{lists: commitLists{max: 1 << 20}}, 0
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
			value, before := encodeValue(&live), l.byID["t"]
			if n == 0 || n == 123 { // a renewal
				value = encodeWhole(&live)
			}
			if err := l.put(encodeKey("t"), value, false); err != nil {
				t.Fatal(err)
			}
			if before != nil && &before.commits[0] != &l.byID["t"].commits[0] {
				changes++
			}
		}
		if err := l.Finish(); err != nil || changes > 5 {
			t.Errorf("seed %d: the list has changed %d times: %v", seed, changes, err)
		}
		got := l.byID["t"]
		if fmt.Sprint(got.commits, got.forgotten) != fmt.Sprint(live.commits, live.forgotten) || l.lists.bytes != got.commitsSize() {
			t.Fatalf("seed %d: %d commits that count %d bytes, want %d", seed, len(got.commits), l.lists.bytes, len(live.commits))
		}
		// The rule itself: each partition that the last transaction wrote is only in its commit.
		for _, c := range got.commits[:len(got.commits)-1] {
			if c.producer == live.producer && slices.ContainsFunc(c.places, func(p TopicPartition) bool { return slices.Contains(live.places, p) }) {
				t.Errorf("seed %d: an older commit keeps %v", seed, c.places)
			}
		}
		if err := l.put(encodeKey("t"), nil, false); err != nil || l.lists.bytes != 0 || len(l.backlogs) != 0 {
			t.Errorf("seed %d: a deleted id counts %d bytes: %v", seed, l.lists.bytes, err)
		}
	}
}

// A renewal's record has the whole list. An older commit that still waits must not follow that
// list, or it would replace the newer commit of its partition.
func TestRenewalReplacesTheCommitsThatWait(t *testing.T) {
	l := loader{lists: commitLists{max: 1 << 20}}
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
	if err := l.Finish(); err != nil || fmt.Sprint(l.byID["t"].commits) != fmt.Sprint(live.commits) {
		t.Errorf("got %v, %v; want %v", l.byID["t"].commits, err, live.commits)
	}
}
