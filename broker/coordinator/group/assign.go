package group

import (
	"cmp"
	"maps"
	"slices"

	"tidewater/internal/record"
)

// The server-side assignors (KIP-848), with Kafka's names. The first is the default.
const (
	assignorUniform = "uniform"
	assignorRange   = "range"
)

// assignor returns a target for each member, in their order.
type assignor func(members []memberSpec, parts layout) [][]ref

func assignorOf(name string) (assignor, bool) {
	switch name {
	case "", assignorUniform:
		return assignUniform, true
	case assignorRange:
		return assignRange, true
	}
	return nil, false
}

// memberSpec is a member as the input of an assignor.
type memberSpec struct {
	id       string
	instance *string
	rack     string           // empty if it is not known
	topics   []record.TopicID // sorted
	had      []ref            // its last target, sorted
}

func (m *memberSpec) reads(topic record.TopicID) bool {
	_, ok := slices.BinarySearchFunc(m.topics, topic, compareTopics)
	return ok
}

// layout describes the topics to assign.
type layout struct {
	partitions map[record.TopicID]int32
	// racks returns the racks of a partition's replicas, nil if they are not known.
	racks func(ref) []string
}

func (l layout) exists(r ref) bool { return r.partition < l.partitions[r.topic] }

// retarget makes new targets for the group's epoch.
func (s *consumerGroup) retarget() {
	topics := s.c.cfg.Topics
	members := sortedByID(s.members)
	subjects := make([]memberSpec, len(members))
	parts := layout{partitions: map[record.TopicID]int32{}}
	for i, m := range members {
		subjects[i] = memberSpec{id: m.id, instance: m.instance, had: m.target}
		if m.rack != nil {
			subjects[i].rack = *m.rack
		}
		if i > 0 && m.regex == members[i-1].regex && slices.Equal(m.topics, members[i-1].topics) { // as in most groups
			subjects[i].topics = subjects[i-1].topics
			continue
		}
		if topics != nil {
			subjects[i].topics = s.topicsOf(m, topics)
			parts.racks = func(r ref) []string { return topics.Racks(r.topic, r.partition) }
		}
		for _, t := range subjects[i].topics {
			if _, have := parts.partitions[t]; !have {
				_, parts.partitions[t], _ = topics.ByID(t)
			}
		}
	}
	assign, _ := assignorOf(s.preferred())
	for i, target := range assign(subjects, parts) {
		if m := members[i]; !slices.Equal(m.target, target) || m.epoch == 0 {
			m.target = target
			s.g.memoryBudget.set(&m.charge, m.client.payer(), m.bytes())
			s.g.touch(targetKey, m.id)
		}
	}
	s.targetEpoch = s.epoch
	s.g.touch(targetEpochKey, "")
}

// preferred returns the assignor that most members want. If several have as many votes, it is the
// first name, and without votes the default.
func (s *consumers) preferred() string {
	votes := map[string]int{}
	for _, m := range s.members {
		if m.assignor != "" {
			votes[m.assignor]++
		}
	}
	best := assignorUniform
	for _, name := range slices.Sorted(maps.Keys(votes)) {
		if votes[name] > votes[best] {
			best = name
		}
	}
	return best
}

// assignRange gives each member a range of each of its topics. So a member gets the partitions with
// the same numbers of several topics.
func assignRange(members []memberSpec, parts layout) [][]ref {
	order := make([]int, len(members))
	readers := map[record.TopicID]int32{}
	for i := range members {
		order[i] = i
		for _, t := range members[i].topics {
			readers[t]++
		}
	}
	slices.SortFunc(order, func(a, b int) int { return compareStatic(&members[a], &members[b]) })
	out := make([][]ref, len(members))
	served := map[record.TopicID]int32{} // members that have their range already
	for _, i := range order {
		for _, t := range members[i].topics {
			n, k := parts.partitions[t], readers[t]
			first := func(member int32) int32 { return member*(n/k) + min(member, n%k) }
			for p := first(served[t]); p < first(served[t]+1); p++ {
				out[i] = append(out[i], ref{t, p})
			}
			served[t]++
		}
	}
	return out
}

// compareStatic puts static members first, so that a restart, which changes
// their ids, does not move ranges.
func compareStatic(a, b *memberSpec) int {
	switch {
	case a.instance != nil && b.instance != nil:
		return cmp.Compare(*a.instance, *b.instance)
	case a.instance != nil:
		return -1
	case b.instance != nil:
		return 1
	}
	return cmp.Compare(a.id, b.id)
}
