package group

import (
	"maps"
	"slices"
	"strings"
	"time"

	"tidewater/broker/coordinator"
	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
)

// renewMax is about how many records one step writes again. A larger group takes several steps, so
// that batches stay far below max.message.bytes.
const renewMax = 10 * tombstonesMax

// renewRecordBytes limits a step by size: larger records count as several towards renewMax.
const renewRecordBytes = 1 << 10

// Live implements coordinator.Core.
func (c *core) Live() int {
	n := 0
	for _, g := range c.groups {
		n += 1 + len(g.offsets) + g.protocol.live()
	}
	return n
}

// LiveBytes implements coordinator.Core. Records take about as much as the state does in memory,
// and each repeats the id of its group.
func (c *core) LiveBytes() (n int64) {
	for _, g := range c.groups { // a sum
		n += g.itself.bytes + size(g.id)*int64(len(g.offsets)+g.protocol.live())
		for p, o := range g.offsets { // a sum
			n += offsetMemory(p, o)
		}
		g.charges(func(m *memoryCharge) { n += m.bytes })
	}
	return n
}

// BeginRenewal implements coordinator.Core.
func (c *core) BeginRenewal() {
	c.writes.BeginRenewal()
	c.renewedAll, c.growth = false, coordinator.Growth{}
}

// Renew implements coordinator.Core. It writes an offset again only if no other record with its key
// is being written. Otherwise the old value could follow the new one in the log, and replace it.
func (c *core) Renew(now time.Time, before record.Offset) (left bool) {
	if c.renewBefore != before {
		c.renewBefore, c.renewSince, c.renewAdvanced = before, now, now
	}
	if now.Sub(c.renewSince) >= blocksAfter {
		c.reportBlockers(now)
	}
	waits := c.dropped || c.writes.Older() || c.open.anyBefore(before)
	if waits && c.renewedAll {
		return true // a transaction may be open for long; its offsets are written again after it has ended
	}
	room := renewMax
	for _, id := range slices.Sorted(maps.Keys(c.groups)) {
		if room <= 0 {
			c.renewAdvanced = now
			return true
		}
		g := c.groups[id]
		stale, own := c.renewOffsets(g, now, before, &room), c.renewOwn(g, now, &room)
		left = left || stale || own
	}
	c.renewedAll = !left
	if !left && !waits {
		c.growth = nil
	}
	return left || waits
}

// blocksAfter is how long a renewal waits for a transaction before its client counts as a blocker.
const blocksAfter = 5 * time.Second

// reportBlockers tells the quota whose open transactions the renewal waits for. Their records are
// below the new start of the log. A transaction also delays the renewal of an offset that it would
// replace, but that counts only when little other work is left.
func (c *core) reportBlockers(now time.Time) {
	blockers, stalled := map[fair.Owner]bool{}, now.Sub(c.renewAdvanced) >= blocksAfter
	for _, offsets := range c.open.byProducer { // a set
		for _, o := range offsets {
			if have, known := o.g.offsets[o.topicPartition]; o.offset.at < c.renewBefore || stalled && known && have.at < c.renewBefore {
				blockers[o.payer.client().Owner()] = true
			}
		}
	}
	for who := range blockers { // the order does not matter
		c.cfg.Quota.Blocks(now, who)
	}
}

// renewOffsets writes those offsets of a group again whose records are below before. It reports
// whether there are any.
func (c *core) renewOffsets(g *group, now time.Time, before record.Offset, room *int) (left bool) {
	var some []commitOffset
	for p, o := range g.offsets {
		if o.at >= before {
			continue
		}
		left = true
		// Skip an offset with an open transaction: of the two records, the later one would count. Skip an
		// offset from before a restore until it was lowered (LowerOffsets): only its place in the log shows
		// that it is one.
		if g.committing[p] == 0 && g.unstable[p] == 0 && !o.past {
			some = append(some, commitOffset{p, o})
		}
	}
	slices.SortFunc(some, func(a, b commitOffset) int { return a.topicPartition.compare(b.topicPartition) })
	some, bytes := firstBatch(some[:min(len(some), *room)], func(o commitOffset) int {
		return offsetRecordBytes(g.id, o.topicPartition, o.offset.metadata)
	})
	*room -= max(len(some), bytes/renewRecordBytes)
	if len(some) == 0 {
		return left
	}
	records := make([]kv, len(some))
	for i, o := range some {
		records[i] = offsetRecord(g.id, o.topicPartition, o.offset)
		g.committing[o.topicPartition]++
	}
	var w *write
	w = c.write(g, now, records, func(_ time.Time, code int16) {
		for i, o := range some {
			g.committed(o.topicPartition)
			if have, ok := g.offsets[o.topicPartition]; ok && code == 0 && have.at == o.offset.at {
				have.at = w.base + record.Offset(i)
				g.offsets[o.topicPartition] = have
			}
		}
	})
	return left
}

// renewalWaitMax is how long transactions may keep a renewal from an offset before new ones have to
// wait. It is Kafka's longest timeout of one transaction.
const renewalWaitMax = 15 * time.Minute

// delaysRenewal reports whether a producer would open an offset for which a renewal has waited too
// long. Transactions that overlap and abort could keep that offset unstable forever.
func (c *core) delaysRenewal(now time.Time, groupID string, producer int64, offsets []commitOffset) bool {
	g := c.groups[groupID]
	if g == nil || now.Sub(c.renewSince) < renewalWaitMax {
		return false
	}
	return slices.ContainsFunc(offsets, func(o commitOffset) bool {
		have, known := g.offsets[o.topicPartition]
		_, open := c.open.byProducer[producer][groupPartition{groupID, o.topicPartition}]
		return known && have.at < c.renewBefore && !have.past && !open
	})
}

// renewOwn writes the other records of a group again. It reports whether there are any left.
func (c *core) renewOwn(g *group, now time.Time, room *int) (left bool) {
	if !g.recorded() || g.renewed == c.writes.Renewal() {
		return false
	}
	if g.state == dead || g.renewing {
		return true
	}
	// Except in a classic group, memory is never older than a write on its way (persist.go). So the
	// renewal does not wait for such writes, which a client could keep up forever.
	if !g.protocol.renewable(len(g.touched) == 0) {
		return g.classic() == nil || c.copyClassicRecord(g, room)
	}
	g.renewing = true
	g.touchAll()
	bytes := g.itself.bytes
	g.charges(func(m *memoryCharge) { bytes += m.bytes })
	*room -= max(len(g.touched), int(bytes/renewRecordBytes))
	renewal := c.writes.Renewal()
	c.persist(g, now, func(_ time.Time, code int16) {
		g.renewing = false
		if code == 0 {
			g.renewed = renewal
		}
	})
	return true
}

// touchAll marks every record of the group except its offsets as changed, so that persist writes
// them again.
func (g *group) touchAll() {
	for _, k := range g.protocol.ownKeys() {
		g.touch(k.kind, k.name)
	}
	g.protocol.touchMembers()
}

func (p topicPartition) compare(q topicPartition) int {
	if c := strings.Compare(p.topic, q.topic); c != 0 {
		return c
	}
	return int(p.partition) - int(q.partition)
}
