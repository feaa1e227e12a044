package group

// storedGeneration counts the last complete generation of a classic group. During a rebalance,
// members leave or shrink, but the log keeps that generation, and the next coordinator loads it. So
// a group counts at least as much as its record does when it is loaded.
type storedGeneration struct {
	bytes  int64
	payer  payer
	excess memoryCharge // the part of bytes that the present members do not count
}

// noteStoredGeneration updates the charge of a group after g.classicRecord has changed.
func (c *core) noteStoredGeneration(g *group) {
	s := g.classic()
	if s == nil || c.dropped || c.groups[g.id] != g {
		return
	}
	s.stored.bytes = 0
	if r := g.classicRecord; r.members > 0 {
		s.stored.bytes = int64(r.bytes + r.members*memberBytes)
	}
	s.chargeStoredGeneration()
}

// chargeStoredGeneration updates the charge of a group after its members have changed.
func (s *classic) chargeStoredGeneration() {
	excess := s.stored.bytes
	for i := 0; i < len(s.members) && excess > 0; i++ {
		excess -= s.members[i].charge.bytes
	}
	if len(s.members) > 0 {
		s.stored.payer = s.members[0].client.payer()
	}
	s.memoryBudget.set(&s.stored.excess, s.stored.payer, max(excess, 0))
}
