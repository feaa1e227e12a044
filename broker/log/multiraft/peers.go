package multiraft

// peer is the state of another broker according to the heartbeats between brokers. A broker without
// a report is neither up nor down: groups do not quiesce if they need it, and do not start an
// election because of it.
type peer struct {
	boot uint64
	up   bool
}

// wakeTicks is the number of ticks over which quiesced groups are woken when a broker is lost or
// comes back. With the default tick it is one second. Thousands of groups at once would overload
// the loop.
const wakeTicks = 20

func (s *shard) isUp(node int32) bool { return node == s.cfg.Node || s.peers[node].up }

// notDown is also true for brokers without a report.
func (s *shard) notDown(node int32) bool {
	p, known := s.peers[node]
	return !known || p.up
}

// peerUp records that a broker answers.
func (s *shard) peerUp(node int32, boot uint64) {
	was, known := s.peers[node]
	if known && was.up && was.boot == boot {
		return
	}
	// Another boot id means that the broker restarted, although nobody noticed that it was down. Its
	// replicas lost their roles.
	if known && was.up {
		s.peerDown(node)
	}
	s.peers[node] = peer{boot: boot, up: true}
	// A quiesced leader did not wait for a replica on a dead broker. That replica may lack entries.
	for _, g := range s.order {
		if g.stopped == nil && g.quiescence.quiesced && g.lead.Leading && g.holds(node) {
			s.wakeLater(g)
		}
	}
	s.spreadWakes()
}

// peerDown records that a broker does not answer. Groups that it led elect another leader: active
// ones at once, quiesced ones spread over wakeTicks.
func (s *shard) peerDown(node int32) {
	if p, known := s.peers[node]; known && !p.up {
		return
	}
	s.peers[node] = peer{boot: s.peers[node].boot}
	for _, g := range s.order {
		switch {
		case g.stopped != nil:
		case g.quiescence.quiesced && !g.lead.Leading && g.lead.Leader == node:
			// The quiesced leader relies on the answers of this broker, which may have answered a heartbeat
			// just now.
			g.promiseLease(g.shortLease())
			s.wakeLater(g)
		default:
			// Something woke this replica already, but its leader may still be quiesced and rely on this
			// broker.
			if g.quiescence.leaderQuiesced && g.lead.Leader == node {
				g.promiseLease(g.shortLease())
			}
			g.losePeer(node)
		}
	}
	s.spreadWakes()
}

// holds reports whether a broker has a replica of the group.
func (g *Group) holds(node int32) bool {
	for _, id := range members(&g.conf) {
		if g.brokerOf(id) == node {
			return true
		}
	}
	return false
}

// wakeLeaders wakes the quiesced leaders of a shard whose disk does not answer. Such a shard
// processes no messages that would wake them. Only with a clock do they notice that they hear
// nobody, and step down.
func (s *shard) wakeLeaders() {
	for _, g := range s.order {
		if g.stopped == nil && g.quiescence.quiesced && g.lead.Leading {
			s.wakeLater(g)
		}
	}
	s.spreadWakes()
}

func (s *shard) wakeLater(g *Group) { s.waking = append(s.waking, g) }

// spreadWakes sets how many groups are woken at each tick.
func (s *shard) spreadWakes() {
	s.wakesPerTick = max((len(s.waking)+wakeTicks-1)/wakeTicks, 1)
	s.tellTicking()
}

// wakeSome wakes the groups whose turn is at this tick.
func (s *shard) wakeSome() {
	n := min(s.wakesPerTick, len(s.waking))
	for _, g := range s.waking[:n] {
		if g.stopped != nil || !g.quiescence.quiesced {
			continue
		}
		// A follower whose leader is lost looks for another one, but not at once: the leader may only be
		// disconnected from here, and notices that later (lateNoticeTicks).
		if !g.lead.Leading && !s.notDown(g.lead.Leader) {
			g.loseLeader(lateNoticeTicks)
			continue
		}
		g.wake()
	}
	clear(s.waking[:n])
	s.waking = s.waking[n:]
}
