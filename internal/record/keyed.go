package record

import (
	"math"
	"unicode/utf16"
)

// KeyedPartition is the partition, out of n, of the internal topic that holds
// what a coordinator knows under a key (a group id, a transactional id): the
// absolute value of Java's String.hashCode of the key (0 for the one number that
// has none), modulo n. Kafka's tools reckon the same.
func KeyedPartition(key string, n int32) int32 {
	var h int32
	var units [2]uint16
	for _, r := range key {
		for _, u := range utf16.AppendRune(units[:0], r) {
			h = 31*h + int32(u)
		}
	}
	switch {
	case h == math.MinInt32:
		h = 0
	case h < 0:
		h = -h
	}
	return h % n
}
