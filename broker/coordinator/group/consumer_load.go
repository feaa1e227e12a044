package group

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// loadedConsumers are the newest records of a group of the consumer protocol,
// by key.
type loadedConsumers map[recordKey]*consumerRecord

// restoreConsumers restores a group from its records. Members get a whole session for their next
// heartbeat, and a whole rebalance timeout if they have to give up partitions.
func (c *core) restoreConsumers(g *group, now time.Time, l loadedConsumers) {
	s := newConsumers()
	s.memoryBudget = g.memoryBudget
	is := &consumerGroup{c, g, s}
	g.speak(is, consumerProtocolType)
	if r := l[recordKey{kind: epochKey}]; r != nil {
		s.epoch, s.hash = r.epoch, r.hash
	}
	if r := l[recordKey{kind: targetEpochKey}]; r != nil {
		s.targetEpoch = r.epoch
	}
	s.hashPending = s.epoch > s.targetEpoch
	var members []*consumer
	for k, r := range l {
		if k.kind == memberKey {
			m := r.member
			m.id = k.name
			if t := l[recordKey{targetKey, m.id}]; t != nil {
				m.target = t.member.target
			}
			if t := l[recordKey{currentKey, m.id}]; t != nil {
				m.epoch, m.previous, m.state, m.held, m.revoking = t.member.epoch, t.member.previous, t.member.state, t.member.held, t.member.revoking
			}
			members = append(members, m)
		}
	}
	slices.SortFunc(members, func(a, b *consumer) int { return cmp.Compare(a.id, b.id) })
	for _, m := range members {
		s.settleOwners(m)
		s.add(m)
		m.session = now.Add(is.sessionOf(m))
		c.alarms.Set(g, m.session)
		if m.state == memberUnrevoked {
			m.actBy = now.Add(m.rebalance)
			c.alarms.Set(g, m.actBy)
		}
	}
	for _, expression := range slices.Sorted(maps.Keys(s.patterns)) {
		if r := l[recordKey{patternKey, expression}]; r != nil {
			r.pattern.members, r.pattern.matched = s.patterns[expression].members, true
			s.patterns[expression] = r.pattern
			g.memoryBudget.set(&r.pattern.charge, payer{}, size(r.pattern.topics...))
		}
	}
	g.state = s.state()
}

// settleOwners decides which member has a partition that the records of two members name. The
// record with which the old owner gave it up did not get into the log, but that of the new owner
// did.
func (s *consumers) settleOwners(m *consumer) {
	yields := func(h ownedPartition) bool {
		o := s.owners[h.ref]
		if o == nil {
			return false
		}
		other, ok := find(o.held, h.ref)
		if !ok {
			other, _ = find(o.revoking, h.ref)
		}
		if other.since >= h.since {
			return true
		}
		lose := func(held []ownedPartition) []ownedPartition {
			return slices.DeleteFunc(held, func(x ownedPartition) bool { return x.ref == h.ref })
		}
		o.held, o.revoking = lose(o.held), lose(o.revoking)
		s.memoryBudget.set(&o.charge, o.client.payer(), o.bytes())
		return false
	}
	m.held = slices.DeleteFunc(m.held, yields)
	m.revoking = slices.DeleteFunc(m.revoking, yields)
}

// sessionOf returns how long a member may be silent.
func (s *consumerGroup) sessionOf(m *consumer) time.Duration {
	if m.classic != nil {
		return m.classic.session
	}
	return s.c.cfg.consumerSession(s.g.id)
}
