package group

import (
	"maps"
	"slices"
	"time"

	"tidewater/internal/record"
)

// LowerOffsets lowers committed offsets that are above the end of their log, after a restore.
// Otherwise the group would skip the next records. Offsets that were committed after the restore
// (Config.Past) stay. Call it again until it returns true.
func (c *Coordinator) LowerOffsets(end func(topic string, partition int32) (record.Offset, bool)) (done bool) {
	done = true
	c.Each(func(k *core) { done = k.lowerOffsets(c.cfg.Now(), end) && done })
	return done
}

func (c *core) lowerOffsets(now time.Time, end func(topic string, partition int32) (record.Offset, bool)) (none bool) {
	none = !c.loading && !c.dropped
	for _, id := range slices.Sorted(maps.Keys(c.groups)) {
		g := c.groups[id]
		if s := g.shares(); s != nil && !s.lower(now, end) {
			none = false
		}
		for _, p := range g.places() {
			o, committed := g.offsets[p]
			last, known := end(p.topic, p.partition)
			if !committed || !o.past {
				continue
			}
			if !known || record.Offset(o.offset) <= last {
				o.past = false
				g.offsets[p] = o
				continue
			}
			if none = false; g.committing[p] > 0 || g.unstable[p] > 0 {
				continue // the next call sees what came of it
			}
			before := o.at
			o.offset, o.epoch = int64(last), -1
			g.committing[p]++
			var w *write
			w = c.write(g, now, []kv{offsetRecord(g.id, p, o)}, func(_ time.Time, code int16) {
				g.committed(p)
				if have, ok := g.offsets[p]; ok && code == 0 && have.at == before {
					o.at, o.past = w.base, false
					g.offsets[p] = o
				}
			})
		}
	}
	return none
}

// restoredAbove reports whether an offset from before a restore may still lie above the end
// of its log. A consumer that got such an offset would reset it by its own policy, and skip
// records or read all of them again.
func (g *group) restoredAbove() bool {
	for _, o := range g.offsets { // whichever it is
		if o.past {
			return true
		}
	}
	return false
}
