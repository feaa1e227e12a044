package sql

import (
	"math/big"

	"github.com/apache/arrow-go/v18/arrow/decimal128"

	"tidewater/iceberg/columns"
)

// budget counts the memory of the groups and rows that a query keeps.
type budget struct{ bytes, bytesMax int }

// add counts more bytes, or fewer for a negative number.
func (b *budget) add(bytes int) error {
	if b.bytes += bytes; b.bytes > b.bytesMax {
		return refuse("The query needs more than %d MiB of memory. Select fewer columns, or narrow it with WHERE or LIMIT.", b.bytesMax>>20)
	}
	return nil
}

// groups computes the aggregates of each group.
type groups struct {
	*plan
	budget    *budget
	groupsMax int
	byKey     map[string]*group
	order     []*group // as first seen, so that the same query returns the same rows
	key       []byte
}

// group has the state of each output: its value so far, and how many values it has seen.
type group struct {
	values []value
	counts []int64
}

// add adds a row. If the query reads no columns, it adds that many rows at once.
func (gs *groups) add(row []value, rows int64) error {
	g, err := gs.find(row)
	if err != nil {
		return err
	}
	for i, o := range gs.outputs {
		if o.function == "" || o.column >= 0 && !row[o.column].set {
			continue // aggregates ignore NULL
		}
		g.counts[i] += rows
		if o.function == "count" {
			continue
		}
		have, v := &g.values[i], &row[o.column]
		switch {
		case o.function == "sum" || o.function == "avg":
			have.exact, have.float, have.set = have.exact.Add(v.exact), have.float+v.float, true
			// Two numbers of 38 digits can wrap around, but never as far as back into this range.
			if have.exact.Greater(exactMax) || have.exact.Less(exactMax.Negate()) {
				return refuse("The sum of %s has more than %d digits.", gs.columns[o.column].name, digitsMax)
			}
		case !have.set || o.function == "min" && compare(v, have) < 0 || o.function == "max" && compare(v, have) > 0:
			if err := gs.budget.add(len(v.bytes) - len(have.bytes)); err != nil {
				return err
			}
			*have = v.clone()
		}
	}
	return nil
}

var exactMax = decimal128.GetMaxValue(digitsMax)

// find returns the group of a row, which may be a new one.
func (gs *groups) find(row []value) (*group, error) {
	if len(gs.groupBy) == 0 && len(gs.order) == 1 {
		return gs.order[0], nil
	}
	gs.key = gs.key[:0]
	for _, c := range gs.groupBy {
		if gs.key = row[c].appendKey(gs.key); len(gs.key) > gs.budget.bytesMax {
			return nil, gs.budget.add(len(gs.key))
		}
	}
	if g := gs.byKey[string(gs.key)]; g != nil {
		return g, nil
	}
	if len(gs.order) == gs.groupsMax {
		return nil, refuse("The query has more than %d groups. Group by other columns, or narrow it with WHERE.", gs.groupsMax)
	}
	const groupBytes = 128 // of the group itself, and of its entries in the map and the list
	if err := gs.budget.add(groupBytes + len(gs.key) + (valueBytes+8)*len(gs.outputs)); err != nil {
		return nil, err
	}
	g := &group{make([]value, len(gs.outputs)), make([]int64, len(gs.outputs))}
	for i, o := range gs.outputs {
		if o.function != "" {
			continue
		}
		if err := gs.budget.add(len(row[o.column].bytes)); err != nil {
			return nil, err
		}
		g.values[i] = row[o.column].clone()
	}
	gs.byKey[string(gs.key)], gs.order = g, append(gs.order, g)
	return g, nil
}

// emit calls fn with the outputs of each group.
func (gs *groups) emit(fn func([]value) error) error {
	// Without GROUP BY there is one group, even of no rows.
	if len(gs.groupBy) == 0 {
		if _, err := gs.find(nil); err != nil {
			return err
		}
	}
	for _, g := range gs.order {
		for i, o := range gs.outputs {
			switch v, n := &g.values[i], g.counts[i]; {
			case o.function == "count":
				*v = exactValue(n)
			case o.function != "avg" || n == 0:
			case gs.columns[o.column].isFloat():
				v.float /= float64(n)
			default:
				sum := gs.columns[o.column].rat(v)
				mean, _ := sum.Quo(sum, big.NewRat(n, 1)).Float64()
				*v = floatValue(mean)
			}
		}
		if err := fn(g.values); err != nil {
			return err
		}
	}
	return nil
}

func (p *plan) typeOfOutput(o output) valueType {
	switch {
	case o.function == "count":
		return valueType{kind: columns.Long}
	case o.function == "avg" || o.function == "sum" && p.columns[o.column].isFloat():
		return valueType{kind: columns.Double}
	}
	return p.columns[o.column].valueType
}
