package group

import (
	"cmp"
	"maps"
	"slices"

	"tidewater/internal/record"
)

// openOffsets are the offsets of transactions that have no marker yet. They belong to one core.
// Each makes its partition unstable (group.unsettle), and counts as memory of the client that
// committed it.
type openOffsets struct {
	storage    *memoryBudget // nil counts no memory
	byProducer map[int64][]openOffset
}

type openOffset struct {
	g              *group
	topicPartition topicPartition
	offset         offset
	host           string // of the client that committed it, empty if it was loaded
}

// count adds an open offset to what its client has stored, or removes it if sign is -1.
func (o openOffset) count(storage *memoryBudget, sign int64) {
	if storage != nil {
		storage.Add(clientAt(o.host), sign*offsetBytes(o.topicPartition, o.offset))
	}
}

// add adds an offset to the transaction of a producer.
func (t *openOffsets) add(producer int64, o openOffset) {
	if t.byProducer == nil {
		t.byProducer = map[int64][]openOffset{}
	}
	o.count(t.storage, 1)
	list := append(t.byProducer[producer], o)
	if mayRepeat(len(list)) {
		// A producer may commit the same partition any number of times before its transaction ends. Only
		// the newest offset has a use.
		newest := map[groupPartition]openOffset{}
		for _, o := range list {
			at := groupPartition{o.g.id, o.topicPartition}
			if have, known := newest[at]; !known {
				newest[at] = o
			} else if have.offset.newer(o.offset) {
				t.drop(o)
			} else {
				t.drop(have)
				newest[at] = o
			}
		}
		list = slices.SortedFunc(maps.Values(newest), func(a, b openOffset) int { return cmp.Compare(a.offset.at, b.offset.at) })
	}
	t.byProducer[producer] = list
}

// groupPartition is a partition for which a group commits offsets.
type groupPartition struct {
	group          string
	topicPartition topicPartition
}

// mayRepeat says when to look for repeated partitions in a list of open offsets that grows:
// whenever it has doubled.
func mayRepeat(length int) bool { return length >= 1024 && length&(length-1) == 0 }

// drop makes the partition of an offset stable again, unless it has other open offsets.
func (t *openOffsets) drop(o openOffset) {
	o.g.unsettle(o.topicPartition, -1)
	o.count(t.storage, -1)
}

// end removes the transaction of a producer, and returns its offsets. The caller drops each of
// them.
func (t *openOffsets) end(producer int64) []openOffset {
	list := t.byProducer[producer]
	delete(t.byProducer, producer)
	return list
}

// forget drops the offsets of a group for a partition.
func (t *openOffsets) forget(g *group, p topicPartition) {
	for producer, list := range t.byProducer { // the order does not matter
		t.byProducer[producer] = slices.DeleteFunc(list, func(o openOffset) bool {
			gone := o.g == g && o.topicPartition == p
			if gone {
				t.drop(o)
			}
			return gone
		})
	}
}

// anyBefore reports whether a record with an open offset lies below before in the log.
func (t *openOffsets) anyBefore(before record.Offset) bool {
	for _, list := range t.byProducer {
		if slices.ContainsFunc(list, func(o openOffset) bool { return o.offset.at < before }) {
			return true
		}
	}
	return false
}

// release releases the memory of all offsets. From then on none is counted.
func (t *openOffsets) release() {
	for _, list := range t.byProducer { // each by itself
		for _, o := range list {
			o.count(t.storage, -1)
		}
	}
	t.storage = nil
}
