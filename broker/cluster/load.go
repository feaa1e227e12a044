package cluster

import "maps"

// Load is a broker's part of the cluster's partitions.
type Load struct {
	Replicas int // number of replicas, including those that move to it or away
	First    int // number of partitions of which it is the preferred leader
}

// Load returns the load of a broker.
func (v *View) Load(node int32) Load { return v.loads[node] }

// count adds a topic's partitions to the loads n times; n is 1 or -1.
func (s *state) count(t *Topic, n int) {
	if s.sharedLoads {
		s.v.loads, s.sharedLoads = maps.Clone(s.v.loads), false
	}
	s.v.partitions += n * len(t.Partitions)
	if t.Followed() {
		return
	}
	for i := range t.Partitions {
		if t.Partitions[i].Move != nil {
			s.v.moves += n
		}
		for _, r := range t.Partitions[i].Replicas {
			l := s.v.loads[r.Node]
			l.Replicas += n
			s.v.loads[r.Node] = l
		}
		if rs := t.Partitions[i].Replicas; len(rs) > 0 {
			l := s.v.loads[rs[0].Node]
			l.First += n
			s.v.loads[rs[0].Node] = l
		}
	}
}
