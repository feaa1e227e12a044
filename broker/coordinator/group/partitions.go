package group

import (
	"bytes"
	"slices"

	"tidewater/internal/record"
)

// ref is a partition by its topic's id, as the consumer protocol names it.
type ref struct {
	topic     record.TopicID
	partition int32
}

func (a ref) compare(b ref) int {
	if c := bytes.Compare(a.topic[:], b.topic[:]); c != 0 {
		return c
	}
	return int(a.partition) - int(b.partition)
}

// ownedPartition is a partition that a member has, and the member epoch in which it
// got it: commits of that epoch and later ones are the owner's.
type ownedPartition struct {
	ref
	since int32
}

func (h ownedPartition) compareRef(r ref) int { return h.ref.compare(r) }

// find returns a member's holding of a partition. Holdings are sorted.
func find(held []ownedPartition, r ref) (ownedPartition, bool) {
	i, ok := slices.BinarySearchFunc(held, r, ownedPartition.compareRef)
	if !ok {
		return ownedPartition{}, false
	}
	return held[i], true
}

func includes(refs []ref, r ref) bool {
	_, ok := slices.BinarySearchFunc(refs, r, ref.compare)
	return ok
}

// byTopic calls each for every topic of sorted partitions.
func byTopic[T any](all []T, of func(T) ref, each func(topic record.TopicID, some []T)) {
	for len(all) > 0 {
		topic, n := of(all[0]).topic, 1
		for n < len(all) && of(all[n]).topic == topic {
			n++
		}
		each(topic, all[:n])
		all = all[n:]
	}
}

func refOf(r ref) ref                   { return r }
func refOfHolding(h ownedPartition) ref { return h.ref }
