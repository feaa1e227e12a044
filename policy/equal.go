package policy

import (
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/common/types/traits"
)

// cel-go lets the left side decide a comparison, and its own values know neither our enums nor our
// records. So rules use the functions here for ==, != and in.

// comparedMax limits the nodes that one rule compares for one record. CEL's cost counts only the
// top level of a comparison.
const comparedMax = 20 * nodesMax

// compare counts a comparison of the parts of a node. At the limit it ends the rule as CEL does.
func (d *decoder) compare(at int32) {
	if d.steps += 1 + int(d.nodes[at].number); d.steps > comparedMax {
		stopRule()
	}
}

// equal returns true, false or an error.
func equal(left, right ref.Val) ref.Val {
	left, right = recordAsMap(left), recordAsMap(right)
	switch right.(type) {
	case celEnum, *celMessage:
		return right.Equal(left)
	}
	switch l := left.(type) {
	case traits.Mapper:
		if r, ok := right.(traits.Mapper); ok && l.Size() == r.Size() {
			return equalMaps(l, r)
		}
		return types.False
	case traits.Lister:
		if r, ok := right.(traits.Lister); ok && l.Size() == r.Size() {
			return equalLists(l, r)
		}
		return types.False
	}
	return types.Equal(left, right)
}

func equalMaps(left, right traits.Mapper) ref.Val {
	if o, ok := left.(*celObject); ok {
		o.d.compare(o.at)
	}
	// A lookup reads its whole key, and only the right side has been weighed.
	for keys := right.Iterator(); keys.HasNext() == types.True; {
		key := keys.Next()
		other, found := left.Find(key)
		if !found {
			return types.False
		}
		if same := equal(other, right.Get(key)); same != types.True {
			return same
		}
	}
	return types.True
}

func equalLists(left, right traits.Lister) ref.Val {
	for l, r := comparedItems(left), right.Iterator(); l.HasNext() == types.True; {
		if same := equal(l.Next(), r.Next()); same != types.True {
			return same
		}
	}
	return types.True
}

// comparedItems returns the items of a list, and counts them if they are nodes.
func comparedItems(list traits.Lister) traits.Iterator {
	if l, ok := list.(*celList); ok {
		l.d.compare(l.at)
	}
	return list.Iterator()
}

func notEqual(left, right ref.Val) ref.Val {
	same := equal(left, right)
	if b, ok := same.(types.Bool); ok {
		return !b
	}
	return same
}

// isIn returns whether a list has an item, or a map has a key, or an error.
func isIn(item, container ref.Val) ref.Val {
	switch c := recordAsMap(container).(type) {
	case traits.Mapper:
		if e, ok := item.(celEnum); ok && c.Contains(e.ConvertToType(types.StringType)) == types.True {
			return types.True
		}
		return c.Contains(enumNumber(item))
	case traits.Lister:
		for items := comparedItems(c); items.HasNext() == types.True; {
			if same := equal(item, items.Next()); same != types.False {
				return same
			}
		}
		return types.False
	}
	return types.NoSuchOverloadErr()
}
