package main

import (
	"testing"
	"time"
)

// Shows that each compaction anomaly is reported, and that removing only superseded or deleted
// records is not an anomaly.
func TestCompactionAnomaliesAreFound(t *testing.T) {
	// read makes a pass over records of Kafka key 0. Each record's offset is its sequence number.
	read := func(r *register, records ...uint64) {
		p := r.pass()
		for _, n := range records {
			p.poll(0, int64(n), makeKey(0, n))
		}
		p.end()
	}
	for name, c := range map[string]struct {
		want  anomaly
		wrote int
		run   func(r *register)
	}{
		"all is there":                    {"", 4, func(r *register) { read(r, 1, 2, 3, 4) }},
		"old ones are gone":               {"", 4, func(r *register) { read(r, 4) }},
		"the newest is gone":              {lost, 4, func(r *register) { read(r, 1, 2, 3) }},
		"the key is gone":                 {lost, 4, func(r *register) { read(r) }},
		"what was read is gone":           {lost, 1, func(r *register) { r.next(0, 0); read(r, 2); read(r, 1) }},
		"the key was written meanwhile":   {"", 4, func(r *register) { p := r.pass(); r.next(0, 0); p.end() }},
		"the tombstone is there":          {"", 5, func(r *register) { read(r, 4, 5) }},
		"key and tombstone are gone":      {"", 5, func(r *register) { read(r) }},
		"the tombstone went meanwhile":    {"", 5, func(r *register) { read(r, 4); read(r) }},
		"a value outlives its tombstone":  {revived, 5, func(r *register) { read(r, 4); read(r, 4) }},
		"the key goes back":               {reordered, 4, func(r *register) { p := r.pass(); p.poll(0, 1, makeKey(0, 4)); p.poll(0, 2, makeKey(0, 3)) }},
		"an offset changes its record":    {inconsistent, 4, func(r *register) { read(r, 4); r.pass().poll(0, 4, makeKey(0, 3)) }},
		"a poll goes back":                {nonMonotonic, 4, func(r *register) { p := r.pass(); p.poll(0, 4, makeKey(0, 3)); p.poll(0, 3, makeKey(0, 4)) }},
		"a value that nobody wrote":       {unexpected, 4, func(r *register) { read(r, 4, 5) }},
		"a value of a key that is no key": {unexpected, 4, func(r *register) { r.pass().poll(0, 0, makeKey(9, 1)) }},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRegister(newTally(time.Now), "register", 1, 1)
			for range c.wrote {
				r.know(r.next(0, 0))
			}
			c.run(r)
			r.only(t, c.want)
		})
	}
}
