package group

import "time"

// How a group of the consumer, streams or share protocol gets into the log. Unlike a transaction or
// a classic generation, its state changes at once, and the records follow:
//
//	heartbeat ▸ change members, targets … ▸ touch their records ▸ persist ─┬─▸ committed ▸ answer
//	                                          ▲                            │
//	                                          └── after a second ◂─────────┴─▸ failed ▸ error
//
// This is safe because a member acts on a change only after its answer. If a write fails, the
// member gets an error. To the member this is the same as a lost answer, which the protocol allows.
// A coordinator that takes over loads the last committed records, so it has the state that members
// know, or a later one.

// persistBytes is the size of one batch of a group's records, unless a single record is larger.
const persistBytes = 256 << 10

// persistAgain is the pause before failed records are written again.
const persistAgain = time.Second

// pendingWrite is a write of a group's records that is on its way, with the callbacks that wait for
// it.
type pendingWrite struct {
	after []func(now time.Time, code int16)
}

// persist writes the touched records of a group, and calls then with the result. Failed records are
// touched again, and written later with the values that they have then.
func (c *core) persist(g *group, now time.Time, then func(now time.Time, code int16)) {
	records := g.records()
	if len(records) == 0 {
		// This request changed nothing. But its answer may contain an earlier change whose records are
		// still on their way, so it waits for them.
		if g.persisting == nil {
			then(now, 0)
		} else {
			g.persisting.after = append(g.persisting.after, then)
		}
		return
	}
	// The log commits in order. Once the last batch is committed, all earlier ones of the group are
	// committed too, or have failed. So the group remembers only its newest write.
	g.touched = nil
	p := &pendingWrite{after: []func(time.Time, int16){then}}
	g.persisting = p
	failed := int16(0)
	for len(records) > 0 {
		n, size := 0, 0
		for n < len(records) && (n == 0 || size+len(records[n].key)+len(records[n].value) <= persistBytes) {
			size += len(records[n].key) + len(records[n].value)
			n++
		}
		last, batch, keys := n == len(records), make([]kv, n), make([]recordKey, n)
		for i, r := range records[:n] {
			batch[i], keys[i] = r.kv, r.recordKey
		}
		c.write(g, now, batch, func(now time.Time, code int16) {
			// Repeat only this batch. If it can never succeed, the others would fill the disk.
			if failed = orCode(failed, code); code != 0 {
				c.retryLater(g, now, keys)
			}
			if last {
				g.persisted(p, now, failed)
			}
		})
		records = records[n:]
	}
}

func (c *core) retryLater(g *group, now time.Time, keys []recordKey) {
	for _, k := range keys {
		g.touch(k.kind, k.name)
	}
	if !c.dropped {
		c.alarms.Set(g, now.Add(persistAgain))
	}
}

func (g *group) persisted(p *pendingWrite, now time.Time, code int16) {
	if g.persisting == p {
		g.persisting = nil
	}
	for _, f := range p.after {
		f(now, code)
	}
}
