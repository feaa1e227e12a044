package deadletters

import (
	"fmt"
	"testing"

	"tidewater/broker/coordinator/share"
	"tidewater/internal/record"
)

func keyOf(group string, partition int) share.Key {
	return share.Key{Group: group, PartitionID: record.PartitionID{Partition: int32(partition)}}
}

// A thousand share-partitions whose steps hang do not stop another user, or another group of their
// own user.
func TestSlowLettersDelayNoOthers(t *testing.T) {
	for name, c := range map[string]struct {
		groups int
		user   string
	}{"another user": {1000, "other"}, "another group": {1, "slow"}} {
		all := &fairQueue{known: map[share.Key]bool{}}
		for i := range 1000 {
			all.add("slow", keyOf(fmt.Sprint(i%c.groups), i))
		}
		for all.start() != nil {
		}
		for range 10 {
			all.add(c.user, keyOf("quick", 0))
			l := all.start()
			if l == nil || l.name != keyOf("quick", 0) || all.start() != nil {
				t.Fatalf("%s does not get the one free worker", name)
			}
			all.end(l)
		}
	}
}

// Each share-partition gets one turn, and nothing of it stays.
func TestUsersAndGroupsTakeTurns(t *testing.T) {
	all := &fairQueue{known: map[share.Key]bool{}}
	for i, group := range []string{"a1", "a1", "a1", "a2", "b1", "b1"} {
		all.add(group[:1], keyOf(group, i))
	}
	var order []int32
	for l := all.start(); l != nil; l = all.start() {
		order = append(order, l.name.(share.Key).Partition)
		all.end(l)
	}
	if fmt.Sprint(order) != "[0 4 3 5 1 2]" || len(all.known)+len(all.root.members)+all.root.running > 0 {
		t.Errorf("the order is %v, and %+v is left", order, all)
	}
}
