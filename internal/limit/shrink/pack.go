package shrink

import "strings"

// Strings moves the texts of a list into one allocation, and returns the list.
//
// A decoder allocates each string by itself. A client can arrange that each of them is the last
// object in a span of 8 KiB. A packed list keeps one span, however many strings it has.
func Strings(list []string) []string {
	all := strings.Join(list, "")
	for i, s := range list {
		list[i], all = all[:len(s)], all[len(s):]
	}
	return list
}

// Properties returns a copy of a map whose keys and values share one allocation; see Strings. It
// returns nil for nil.
func Properties(m map[string]string) map[string]string {
	if m == nil {
		return nil
	}
	pairs := make([]string, 0, 2*len(m))
	for key, value := range m {
		pairs = append(pairs, key, value)
	}
	packed := make(map[string]string, len(m))
	for pairs = Strings(pairs); len(pairs) > 0; pairs = pairs[2:] {
		packed[pairs[0]] = pairs[1]
	}
	return packed
}
