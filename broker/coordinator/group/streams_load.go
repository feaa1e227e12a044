package group

import (
	"cmp"
	"slices"
	"time"
)

// loadedStreams are the newest records of a streams group, by key.
type loadedStreams map[recordKey]*streamsRecord

// restoreStreams restores a group from its records. If there is also the record of a classic group,
// the group was changing from one protocol to the other. Then its streams records are removed
// (restoreKind).
func (c *core) restoreStreams(id string, now time.Time, classic bool, l loadedStreams) {
	g := c.groupOf(id, payer{}, now)
	if classic {
		for k := range l { // a set
			g.touch(k.kind, k.name)
		}
		c.alarms.Set(g, now)
		return
	}
	s := newStreams(now)
	g.speak(&streamsGroup{c, g, s}, streamsProtocolType)
	if r := l[recordKey{kind: streamsEpochKey}]; r != nil {
		s.epoch, s.hash, s.validated, s.standbys = r.group.epoch, r.group.hash, r.group.validated, r.group.standbys
	}
	if r := l[recordKey{kind: streamsTargetEpochKey}]; r != nil {
		s.targetEpoch = r.group.targetEpoch
	}
	if r := l[recordKey{kind: streamsTopologyKey}]; r != nil {
		if s.topology = r.group.topology; checkTopology(s.topology) != nil {
			c.cfg.Log.Warn("stored streams topology is invalid; waiting for a member to send it again", "group", id)
			s.topology = nil
		}
		g.grow(topologyBytes(s.topology))
	}
	for k, r := range l { // each by itself: the order shows nowhere
		if k.kind != streamsMemberKey {
			continue
		}
		m := r.member
		m.id = k.name
		if t := l[recordKey{streamsTargetKey, m.id}]; t != nil {
			m.target = t.member.target
		}
		if t := l[recordKey{streamsCurrentKey, m.id}]; t != nil {
			m.epoch, m.previous, m.state, m.has, m.revoking = t.member.epoch, t.member.previous, t.member.state, t.member.has, t.member.revoking
		}
		s.members[m.id] = m
	}
	s.settleOwners()
	for _, m := range s.members {
		g.memoryBudget.set(&m.charge, m.client.payer(), m.bytes())
		m.session = now.Add(c.cfg.streamsSession(id))
		if m.state == memberUnrevoked {
			m.actBy = now.Add(m.rebalance)
		}
	}
	g.protocol.rearm()
	g.state = s.state()
}

// settleOwners decides which member has an active task that the records of two members name: the
// one that got it later. The record with which the old owner gave it up did not get into the log.
func (s *streams) settleOwners() {
	newest := map[task]task{}
	all := sortedByID(s.members)
	for _, m := range all {
		for _, t := range slices.Concat(m.has[activeRole], m.revoking[activeRole]) {
			if have, ok := newest[t.plain()]; !ok || cmp.Less(have.since, t.since) {
				newest[t.plain()] = t
			}
		}
	}
	given := map[task]bool{}
	for _, m := range all {
		for _, list := range []*[]task{&m.has[activeRole], &m.revoking[activeRole]} {
			*list = slices.DeleteFunc(*list, func(t task) bool {
				keeps := newest[t.plain()] == t && !given[t.plain()]
				given[t.plain()] = given[t.plain()] || keeps
				return !keeps
			})
		}
	}
}
