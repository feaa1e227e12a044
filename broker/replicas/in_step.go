package replicas

import (
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/multiraft"
	"tidewater/internal/record"
)

const (
	// stepEvery is for how long the last answer of a group is used.
	stepEvery = time.Second
	// StepEntries is how many entries a replica may be behind its leader and still serve
	// consumers. A busy partition has as many in some hundred milliseconds.
	StepEntries = 1000
)

// inSyncFollowers are the brokers whose replica keeps up with the leader, as the group last
// answered.
type inSyncFollowers struct {
	mu    sync.Mutex // guards what follows
	asked time.Time
	nodes map[int32]bool
}

// Follows reports whether the replica of a partition on node keeps up with its leader, which is
// this broker. Consumers may then read from it.
func (ps *Set) Follows(id record.PartitionID, node int32) bool {
	h, err := ps.Get(id)
	return err == nil && ps.cfg.Network != nil && h.inStep(node, ps.view().PartitionOf(id))
}

// inStep reports whether the replica on node keeps up. It uses the last answer of the group, and
// asks again if that is old, without waiting for the new answer.
func (h *Replica) inStep(node int32, p *cluster.Partition) bool {
	s := &h.followers
	s.mu.Lock()
	defer s.mu.Unlock()
	if p == nil {
		return false
	}
	if time.Since(s.asked) > stepEvery {
		s.asked = time.Now()
		// If the group is too busy to answer, the old answer stays.
		_ = h.on.Host.Do(h.ID(), func(g *multiraft.Group) { s.update(g, p) })
	}
	return s.nodes[node]
}

// keepsUp reports whether a member can serve consumers, and can form a majority with the leader.
func keepsUp(g *multiraft.Group, m *multiraft.Member) bool {
	return m.Voter && m.Active && !m.Copying && !m.MayNeedCopy && m.Match+StepEntries >= g.Committed()
}

// update runs on the group's loop.
func (s *inSyncFollowers) update(g *multiraft.Group, p *cluster.Partition) {
	nodes := map[int32]bool{}
	for _, m := range g.Members() {
		if node, ok := p.NodeOf(m.Replica); ok && keepsUp(g, &m) {
			nodes[node] = true
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.nodes = nodes
}
