package sql

import (
	"slices"
	"unicode/utf8"
)

// top keeps the first rows in the order of ORDER BY. It collects up to twice as many as it needs,
// then sorts them and drops the rest.
type top struct {
	*plan
	row    *row
	budget *budget
	size   int // includes the rows of OFFSET
	// cellBytes is how much of a text the result shows.
	cellBytes int
	rows      [][]value
	// last is the last row of a full result so far. Only a row before it can enter.
	last []value
}

// add keeps a copy of a row if it can be in the result. It returns errEnough when no further row
// can.
func (t *top) add(outputs []value) error {
	if t.last != nil && t.compare(outputs, t.last) >= 0 {
		return nil
	}
	kept := slices.Clone(outputs)
	for i := range kept {
		// A long text is kept whole only if it is sorted. One more character shows that it was cut.
		if v := &kept[i]; !slices.ContainsFunc(t.orderBy, func(k sortKey) bool { return k.output == i }) {
			v.bytes = v.bytes[:min(len(v.bytes), t.cellBytes+2*utf8.UTFMax)]
		}
		if err := t.budget.add(valueBytes + len(kept[i].bytes)); err != nil {
			return err
		}
		kept[i] = kept[i].clone()
	}
	if t.rows = append(t.rows, kept); len(t.orderBy) == 0 && len(t.rows) == t.size {
		return errEnough
	}
	if len(t.rows) == 2*t.size {
		t.trim()
	}
	return nil
}

// trim drops the rows after the first size ones.
func (t *top) trim() {
	if t.size == 0 || len(t.rows) < t.size {
		return
	}
	slices.SortStableFunc(t.rows, t.compare)
	for _, dropped := range t.rows[t.size:] {
		for i := range dropped {
			t.budget.bytes -= valueBytes + len(dropped[i].bytes)
		}
	}
	t.rows = slices.Delete(t.rows, t.size, len(t.rows))
	t.last = t.rows[t.size-1]
}

// sorted returns the result, without the rows of OFFSET.
func (t *top) sorted() [][]value {
	slices.SortStableFunc(t.rows, t.compare)
	return t.rows[min(len(t.rows), t.offset):min(len(t.rows), t.size)]
}

func (t *top) compare(a, b []value) int { return t.row.compareRows(t.orderBy, a, b) }

// compareRows orders two rows. The place of NULL does not depend on the direction. In a cancelled
// query all rows are equal, which ends a sort.
func (r *row) compareRows(keys []sortKey, a, b []value) int {
	for i := 0; i < len(keys) && !r.cancelled.Load(); i++ {
		x, y := &a[keys[i].output], &b[keys[i].output]
		switch k := keys[i]; {
		case x.set != y.set:
			return signOf(x.set == k.nullsFirst)
		case k.descending:
			x, y = y, x
		}
		if c := compare(x, y); c != 0 {
			return c
		}
	}
	return 0
}

// possible reports whether a row with these statistics can enter the result of a query without
// groups. So ORDER BY kafka_timestamp DESC LIMIT 10 reads only the newest files.
func (t *top) possible(stats []statistics) bool {
	if t.last == nil || len(t.orderBy) == 0 || !t.last[t.orderBy[0].output].set {
		return true
	}
	k := t.orderBy[0]
	slot := t.outputs[k.output].slot
	if slot < 0 || k.nullsFirst && !stats[slot].noNulls {
		return true
	}
	before := comparison{slot, less | equal, operand{value: t.last[k.output]}}
	if k.descending {
		before.accepts = greater | equal
	}
	return before.possible(stats)
}
