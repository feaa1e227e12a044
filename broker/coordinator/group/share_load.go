package group

import (
	"time"

	"tidewater/broker/coordinator/share"
)

// restoreShares restores a share group from its records. Members get a whole session for their next
// heartbeat.
func (c *core) restoreShares(g *group, now time.Time, l loadedShares) {
	s := newShares()
	g.speak(&shareGroup{c, g, s}, shareProtocolType)
	for k, r := range l { // each by itself: the order shows nowhere
		switch k.kind {
		case shareEpochKey:
			s.epoch, s.hash = r.epoch, r.hash
		case shareTargetEpochKey:
			s.targetEpoch = r.epoch
		case shareStateKey:
			g.shares().setState(refOfName(k.name), r.kept)
			if r.past {
				s.past[refOfName(k.name)] = true
			}
		case shareMemberKey:
			m := *r.member
			m.id, m.target = k.name, l.member(shareTargetKey, k.name).target
			now := l.member(shareCurrentKey, k.name)
			m.epoch, m.previous, m.has = now.epoch, now.previous, now.has
			s.members[m.id] = &m
			g.memoryBudget.set(&m.charge, m.client.payer(), m.bytes())
		}
	}
	for _, m := range sortedByID(s.members) {
		m.session = now.Add(c.cfg.shareSession(g.id))
		c.alarms.Set(g, m.session)
	}
	g.state = s.state()
}

// stateOf returns the state of a partition, or a new one.
func (s *shareGroup) stateOf(r ref, now time.Time) *share.State {
	kept := s.kept[r]
	if kept == nil {
		// The epoch differs from that of an earlier group with the same name.
		kept = &share.State{Start: share.Unset, Epoch: int32(now.UnixMilli() & (1<<30 - 1)), Created: now.UnixMilli()}
		s.setState(r, kept)
	}
	return kept
}
