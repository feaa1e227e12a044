package txn

import (
	"encoding/binary"
	"slices"
)

// partitionSet is the set of partitions that a transaction wrote to, as far as a marker or record
// names them. A restore needs it to find out which transaction a log lacks the marker of (ends.go).
type partitionSet struct {
	places []TopicPartition // sorted
	// complete: the transaction wrote nowhere else.
	complete bool
}

// partitionSetBytesMax bounds the list in a marker, whose record has room for 4 KiB. Of a larger
// transaction, the marker names only some of the partitions.
const partitionSetBytesMax = 3 << 10

// encodePlaces encodes sorted partitions in at most bytesMax bytes, as in logio.Marker.Places:
//
//	complete (1 byte) { length of the topic's name, name, number of runs { gap, length - 1 } }
//
// All numbers except the first byte are uvarints. A run is a sequence of consecutive partitions.
// Its gap is the number of partitions between the run before it, or partition 0, and this one.
func encodePlaces(places []TopicPartition, bytesMax int) string {
	out := []byte{1}
	for len(places) > 0 {
		topic := places[0].Topic
		n := slices.IndexFunc(places, func(p TopicPartition) bool { return p.Topic != topic })
		if n < 0 {
			n = len(places)
		}
		var runs []byte
		count, next := uint64(0), int32(0)
		for i := 0; i < n; {
			end := i + 1
			for end < n && places[end].Partition == places[end-1].Partition+1 {
				end++
			}
			runs = binary.AppendUvarint(runs, uint64(places[i].Partition-next))
			runs = binary.AppendUvarint(runs, uint64(end-i-1))
			next = places[end-1].Partition + 1
			count, i = count+1, end
		}
		one := binary.AppendUvarint(nil, uint64(len(topic)))
		one = binary.AppendUvarint(append(one, topic...), count)
		if len(out)+len(one)+len(runs) > bytesMax {
			out[0] = 0 // not complete; a later topic may still fit
		} else {
			out = append(append(out, one...), runs...)
		}
		places = places[n:]
	}
	return string(out)
}

// decodePlaces decodes what encodePlaces has encoded. A list that cannot be decoded counts as
// empty: a restore must end the transaction all the same.
func decodePlaces(text string) partitionSet {
	if text == "" {
		return partitionSet{}
	}
	// The list may be damaged, so each number is checked against the largest value that is possible
	// there.
	r, b := partitionSet{complete: text[0] == 1}, []byte(text[1:])
	bad := false
	number := func(most uint64) uint64 {
		v, n := binary.Uvarint(b)
		if n <= 0 || v > most {
			bad = true
			return 0
		}
		b = b[n:]
		return v
	}
	for len(b) > 0 && !bad {
		length := int(number(uint64(len(b))))
		if bad || length > len(b) {
			return partitionSet{}
		}
		topic := string(b[:length])
		b = b[length:]
		next := uint64(0)
		for range number(uint64(len(b))) {
			first := next + number(partitionsMax)
			next = first + number(partitionsMax) + 1
			if bad || next > partitionsMax || len(r.places) > partitionsMax {
				return partitionSet{}
			}
			for p := first; p < next; p++ {
				r.places = append(r.places, TopicPartition{topic, int32(p)})
			}
		}
	}
	if bad {
		return partitionSet{}
	}
	return r
}

// partitionsMax is larger than the number of partitions in any transaction. It bounds the memory
// for a damaged list.
const partitionsMax = 1 << 20

// learn adds the partitions that another source names.
func (r *partitionSet) learn(o partitionSet) {
	if r.complete {
		return
	}
	if !o.complete {
		o.places = append(slices.Clone(o.places), r.places...)
		slices.SortFunc(o.places, comparePlaces)
		o.places = slices.Compact(o.places)
	}
	*r = o
}

// has reports whether the transaction is known to have written to a partition.
func (r *partitionSet) has(at TopicPartition) bool {
	_, found := slices.BinarySearchFunc(r.places, at, comparePlaces)
	return found
}

// may reports whether the transaction may have written to a partition.
func (r *partitionSet) may(at TopicPartition) bool {
	// Without a complete list, any partition is possible.
	return r.has(at) || !r.complete
}
