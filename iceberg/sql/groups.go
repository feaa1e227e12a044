package sql

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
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

// entryBytes is the memory of an entry of a map, without the bytes of its key.
const entryBytes = 64

// keyBuffer builds the key of several values.
type keyBuffer struct {
	budget *budget
	key    []byte
}

// build sets the key to a prefix and the values.
func (k *keyBuffer) build(prefix []byte, values []value) error {
	k.key = prefix
	for i := range values {
		if k.key = values[i].appendKey(k.key); len(k.key) > k.budget.bytesMax {
			return k.budget.add(len(k.key))
		}
	}
	return nil
}

// distinctSet has the values that DISTINCT has seen, in any number of scopes.
type distinctSet struct {
	keyBuffer
	seen map[string]struct{}
}

// add reports whether the values are new in their scope.
func (d *distinctSet) add(scope int, values []value) (bool, error) {
	err := d.build(binary.AppendVarint(d.key[:0], int64(scope)), values)
	if _, ok := d.seen[string(d.key)]; ok || err != nil {
		return false, err
	}
	d.seen[string(d.key)] = struct{}{}
	return true, d.budget.add(entryBytes + len(d.key))
}

// groups computes the aggregates of each group.
type groups struct {
	*plan
	keyBuffer
	groupsMax int
	byKey     map[string]*group
	order     []*group // as first seen, so that the same query returns the same rows
	buffer    []value  // for the keys of a row, or the arguments of an aggregate
	distinct  *distinctSet
}

type group struct {
	number int
	keys   []value
	states []state
}

// evalAll returns the values of the expressions. They are valid until the next call.
func (gs *groups) evalAll(r *row, list []*expr) []value {
	if len(list) == 1 && list[0].slot >= 0 {
		return r.values[list[0].slot:][:1]
	}
	clear(gs.buffer) // frees the texts of earlier rows
	gs.buffer = slices.Grow(gs.buffer[:0], len(list))[:len(list)]
	for i, e := range list {
		gs.buffer[i] = e.eval(r)
	}
	return gs.buffer
}

// keep returns a copy of values that counts toward the budget.
func (gs *groups) keep(values []value) ([]value, error) {
	kept := make([]value, len(values))
	for i, v := range values {
		if err := gs.budget.add(valueBytes + len(v.bytes)); err != nil {
			return nil, err
		}
		kept[i] = v.clone()
	}
	return kept, nil
}

// add adds a row. If all aggregates are count(*), it can add many rows at once.
func (gs *groups) add(r *row, rows int64) error {
	g, err := gs.find(r)
	if err != nil {
		return err
	}
	for i, e := range gs.aggregates {
		a, s, args := e.aggregate, &g.states[i], e.args
		if len(args) == 0 {
			s.rows += rows
			continue
		}
		if a.filtered {
			if args = args[:len(args)-1]; !e.args[len(args)].holds(r) {
				continue
			}
		}
		in := gs.evalAll(r, args)
		counts := a.takesNull || a.inputs == 0 || in[0].set && in[a.inputs-1].set // there are at most two
		if counts && a.distinct {
			counts, err = gs.distinct.add(g.number*len(g.states)+i, in[:a.inputs])
		}
		switch {
		case err != nil || !counts:
		case a.orderBy != nil: // the rows wait until all are known
			waiting, grown := extra[[][]value](s)
			in, err = gs.keep(in)
			*waiting, err = append(*waiting, in), cmp.Or(err, gs.budget.add(grown+entryBytes))
		default:
			err = gs.update(r, e, s, in)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (gs *groups) update(r *row, e *expr, s *state, in []value) error {
	if s.rows++; e.aggregate.add != nil {
		r.call = e.span
		if grown := e.aggregate.add(r, s, in); grown != 0 {
			return gs.budget.add(grown)
		}
	}
	return nil
}

// find returns the group of a row, which may be a new one.
func (gs *groups) find(r *row) (*group, error) {
	if len(gs.groupBy) == 0 && len(gs.order) == 1 {
		return gs.order[0], nil
	}
	keys := gs.evalAll(r, gs.groupBy)
	if err := gs.build(gs.key[:0], keys); err != nil {
		return nil, err
	}
	if g := gs.byKey[string(gs.key)]; g != nil {
		return g, nil
	}
	if len(gs.order) == gs.groupsMax {
		return nil, refuse("The query has more than %d groups. Group by other columns, or narrow it with WHERE.", gs.groupsMax)
	}
	const groupBytes, stateBytes = 64 + entryBytes, valueBytes + 24
	keys, err := gs.keep(keys)
	g := &group{len(gs.order), keys, make([]state, len(gs.aggregates))}
	gs.byKey[string(gs.key)], gs.order = g, append(gs.order, g)
	return g, cmp.Or(err, gs.budget.add(groupBytes+len(gs.key)+stateBytes*len(g.states)))
}

// emit sets r to the row of each group that meets HAVING, and calls fn.
func (gs *groups) emit(r *row, fn func() error) error {
	// Without GROUP BY there is one group, even of no rows.
	if len(gs.groupBy) == 0 {
		if _, err := gs.find(r); err != nil {
			return err
		}
	}
	for _, g := range gs.order {
		if r.cancelled.Load() {
			return context.Canceled
		}
		r.values, r.texts = append(r.values[:0], g.keys...), *gs.budget
		for i, e := range gs.aggregates {
			r.values = append(r.values, gs.result(r, e, &g.states[i]))
		}
		if gs.having.holds(r) {
			if err := fn(); err != nil {
				return err
			}
		}
		if r.err != nil {
			return r.err
		}
	}
	return nil
}

func (gs *groups) result(r *row, e *expr, s *state) value {
	a := e.aggregate
	if waiting, ok := s.more.(*[][]value); ok {
		slices.SortFunc(*waiting, func(x, y []value) int { return r.compareRows(a.orderBy, x, y) })
		s.more = nil
		for i := 0; i < len(*waiting) && r.err == nil; i++ {
			err := gs.update(r, e, s, (*waiting)[i])
			r.err = cmp.Or(r.err, err)
		}
	}
	switch r.call = e.span; {
	case a.add == nil:
		return exactValue(s.rows)
	case a.result == nil || s.rows == 0:
		return s.value
	}
	return a.result(r, s)
}
