package upsert

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"tidewater/iceberg/mode"
)

// layoutsMax limits the layouts of keys that a table keeps.
const layoutsMax = 2 * mode.RoundLayoutsMax

// keptValuesMax is about twice the number of JSON values in the largest property that a round
// writes.
const keptValuesMax = 1 << 19

// decodeKept decodes a property in which a table keeps state between rounds, and reports success.
// In an external catalog, users can set it to any text, and two bytes of it can take 90 in memory.
func decodeKept(text string, into any) bool {
	return strings.Count(text, ",") < keptValuesMax && json.Unmarshal([]byte(text), into) == nil
}

// notedLayout is a layout of keys, and the first record of the round that has it.
type notedLayout struct {
	Layout *mode.KeyLayout
	First  RowID
}

// noteLayout returns the value of event.layout.
func (r *Round) noteLayout(l *mode.KeyLayout, row RowID) uint32 {
	i := slices.IndexFunc(r.layouts, func(n notedLayout) bool { return n.Layout == l })
	if l != nil && i < 0 {
		i, r.layouts = len(r.layouts), append(r.layouts, notedLayout{l, row})
	}
	return uint32(i + 1)
}

// parseLayouts reads a result of CheckLayouts. A damaged text counts as none.
func parseLayouts(text string) (all []*mode.KeyLayout) {
	damaged := func(l *mode.KeyLayout) bool { return l == nil || len(l.Fields) > mode.KeyFieldsMax }
	if !decodeKept(text, &all) || len(all) > layoutsMax || slices.ContainsFunc(all, damaged) {
		return nil
	}
	return all
}

// NewAmbiguousField compares two results of CheckLayouts. It returns a field of keys in which two
// different texts may count as one in next, but not in kept.
func NewAmbiguousField(kept, next string) (name string, found bool) {
	if kept == next {
		return "", false
	}
	known := ambiguousFields(parseLayouts(kept))
	for _, name := range ambiguousFields(parseLayouts(next)) {
		if !slices.Contains(known, name) {
			return name, true
		}
	}
	return "", false
}

// ambiguousFields compares each field with itself, also under its other names.
func ambiguousFields(all []*mode.KeyLayout) (names []string) {
	for _, l := range all {
		related := slices.DeleteFunc(slices.Clone(all), func(other *mode.KeyLayout) bool { return !l.Renames(other) })
		for i, f := range l.Fields {
			if slices.ContainsFunc(related, func(other *mode.KeyLayout) bool { return f.Fractions.MayEqual(other.Fields[i].Fractions) }) {
				names = append(names, f.Name)
			}
		}
	}
	return names
}

// CheckLayouts returns an error if the round has keys that cannot be compared with earlier ones.
// kept is the last result for the table, or empty. With the result next, the same round passes.
//
// A table keeps several layouts, because a partition may lag, and Connect may repeat old events.
func (r *Round) CheckLayouts(kept string) (next string, conflict error) {
	if len(r.layouts) == 0 {
		return kept, nil
	}
	all := parseLayouts(kept)
	// Known layouts come first, because their last rows may have the column that becomes the key.
	var unknown []notedLayout
	for _, n := range r.layouts {
		if i := slices.IndexFunc(all, func(l *mode.KeyLayout) bool { return l.Merge(n.Layout) }); i >= 0 {
			all = slices.Concat(all[:i], all[i+1:], all[i:i+1]) // the limit drops the least recently used
		} else {
			unknown = append(unknown, n)
		}
	}
	for _, n := range unknown {
		switch renamed := slices.ContainsFunc(all, n.Layout.Renames); {
		case renamed && len(n.Layout.Columns) == 0:
			continue // deletes have no row, so check again when one comes
		case !renamed && len(all) > 0 && conflict == nil:
			conflict = fmt.Errorf("the key at partition %d offset %d is %s, but other events have the key %s",
				n.First.Partition, n.First.Offset, n.Layout, all[len(all)-1])
		}
		all = append(all, n.Layout)
	}
	text, _ := json.Marshal(all[max(len(all)-layoutsMax, 0):]) // texts and numbers never fail
	return string(text), conflict
}
