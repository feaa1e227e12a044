// Package shrink frees the unused room of slices and maps. Go keeps their largest size, whereas
// limits count their length. So a client could inflate one partition or group after the other.
package shrink

import (
	"maps"
	"slices"
)

// few is how many unused elements are not worth a copy.
const few = 8

// Slice returns list, or a copy if about three quarters of its capacity are unused. Elements that
// were cut from the front (list[n:]) are not in the capacity, so it cannot detect them.
func Slice[S ~[]E, E any](list S) S {
	if cap(list) <= 4*len(list)+few {
		return list
	}
	return slices.Concat(list) // an empty result of Clone may keep the array
}

// DeleteKey deletes a key, and replaces the map with a smaller one after many deletions, which it
// counts in deleted.
func DeleteKey[M ~map[K]V, K comparable, V any](m *M, key K, deleted *int) {
	delete(*m, key)
	if *deleted++; *deleted > len(*m)+few {
		smaller := make(M, len(*m))
		maps.Copy(smaller, *m)
		*m, *deleted = smaller, 0
	}
}
