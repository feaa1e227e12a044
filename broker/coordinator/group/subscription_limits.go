package group

import "github.com/twmb/franz-go/pkg/kerr"

// Each change of a group passes over its subscriptions under the lock of all groups. A group that
// was loaded with more than these limits keeps its members, and cannot grow.
const (
	// groupTopicsMax limits the different topics that the members of a group name, existing or not.
	groupTopicsMax = 32_768
	// subscriptionsMax limits the pairs of a member and a topic that it names or matches.
	subscriptionsMax = 1_000_000
)

var errSubscriptions = refuse(kerr.GroupMaxSizeReached, "A group can name at most %d topics, and its members times their topics may be at most %d. "+
	"Subscribe to fewer topics, or split the group.", groupTopicsMax, subscriptionsMax)

// checkGrowth checks a group in which a member replaces its topics old with next. readers counts
// the members that name each topic. The group has pairs subscriptions, and gets morePairs.
func checkGrowth(readers map[string]int, old, next []string, pairs, morePairs int) *refusal {
	if len(next) > max(groupTopicsMax, len(old)) || morePairs > 0 && pairs+morePairs > subscriptionsMax {
		return errSubscriptions
	}
	if len(readers)+len(next) <= groupTopicsMax {
		return nil
	}
	named, more := make(map[string]bool, len(next)), 0
	for _, t := range next {
		more += flag(!named[t] && readers[t] == 0)
		named[t] = true
	}
	for _, t := range old {
		more -= flag(!named[t] && readers[t] == 1)
	}
	if more > 0 && len(readers)+more > groupTopicsMax {
		return errSubscriptions
	}
	return nil
}

// subscriptions returns what counts against subscriptionsMax.
func (s *consumers) subscriptions() int {
	n := s.named
	for _, p := range s.patterns { // a sum
		n += p.members * len(p.topics)
	}
	return n
}

// checkSubscription checks the new subscription of a consumer. If names or expression is nil, the
// member keeps that part.
func (s *consumers) checkSubscription(cl Client, id string, instance *string, names []string, expression *string) *refusal {
	if names == nil && expression == nil { // as in most heartbeats
		return nil
	}
	m := s.members[id]
	if m == nil && instance != nil {
		m = s.instances[*instance]
	}
	if m == nil {
		m = &consumer{}
	}
	if names == nil {
		names = m.topics
	}
	matched := func(e string) int {
		if p := s.patterns[e]; p != nil {
			return len(p.topics)
		}
		if cl.match != nil && cl.match.expression == e {
			return len(cl.match.topics)
		}
		return 0
	}
	more := len(names) - len(m.topics)
	if expression != nil {
		more += matched(*expression) - matched(m.regex)
	}
	return checkGrowth(s.reads, m.topics, names, s.subscriptions(), more)
}

// checkShareSubscription checks the new subscription of a member of a share group.
func (c *core) checkShareSubscription(groupID, memberID string, names []string) *refusal {
	if len(names) == 0 {
		return nil
	}
	var old []string
	readers, pairs := map[string]int{}, 0
	if g := c.groups[groupID]; g != nil && g.shares() != nil {
		for id, m := range g.shares().members { // sums
			pairs += len(m.topics)
			for _, t := range m.topics {
				readers[t]++
			}
			if id == memberID {
				old = m.topics
			}
		}
	}
	return checkGrowth(readers, old, names, pairs, len(names)-len(old))
}

// decodable reports whether the subscriptions and assignments of a classic group are small enough
// to decode them all under the lock.
func (s *classic) decodable() bool {
	n := 0
	for _, m := range s.members {
		n += countSubscription(m.subscription(s.protocolName)).elements + countAssignment(m.assignment).elements
		if n > subscriptionsMax {
			return false
		}
	}
	return true
}

// subscription returns the member's metadata for the group's protocol. Before its first generation,
// the member may not support that one.
func (m *member) subscription(protocol string) []byte {
	if !m.supports(protocol) && len(m.protocols) > 0 {
		return m.protocols[0].Metadata
	}
	return m.metadata(protocol)
}
