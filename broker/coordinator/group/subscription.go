package group

import (
	"encoding/binary"
	"errors"
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator"
	"tidewater/internal/observe/loglimit"
	"tidewater/internal/record"
)

const (
	// patternEvery is how often patterns are matched again at most, when topics
	// came or went: it costs a match for each topic of the cluster.
	patternEvery = 10 * time.Second
	// patternLasts is how long a match holds when none did: what clients may see can
	// have changed (group.consumer.regex.refresh.interval.ms).
	patternLasts = 10 * time.Minute
	// matchTimeMax limits the match of one expression against all topics. A limit on the worst case of
	// its steps would refuse long lists of alternatives, which are fast. One topic counts for at most
	// topicMatchTimeMax, so that a pause of the process refuses no member.
	matchTimeMax      = 2 * time.Second
	topicMatchTimeMax = 50 * time.Millisecond
)

var errSlowMatch = errors.New("matching it against all topics takes too long; use a simpler expression")

// pattern is a regular expression that members subscribe with, and the topics
// it stands for.
type pattern struct {
	members int
	topics  []string // sorted
	matched bool
	at      int64 // when it was matched, milliseconds since the Unix epoch

	// seen is the version of the cluster's topics in the last match, and seenAt its time.
	seen   uint64
	seenAt time.Time
	charge memoryCharge // of topics
}

// due reports whether the pattern has to be matched against this version of the topics.
func (p *pattern) due(now time.Time, version uint64) bool {
	return !now.Before(p.seenAt.Add(patternLasts)) || version != p.seen && !now.Before(p.seenAt.Add(patternEvery))
}

// patternMatch has the topics that match a regular expression, of those that a client sees.
type patternMatch struct {
	expression string
	version    uint64   // of the cluster's topics
	topics     []string // sorted
	err        error    // the expression is invalid
	skipped    []string // sorted; the topics for which no time was left
}

// beat handles ConsumerGroupHeartbeat. Matching an expression against all topics can take seconds.
// So a heartbeat matches at most one, and does so without the lock of the cores.
func (c *Coordinator) beat(now time.Time, cl Client, req *kmsg.ConsumerGroupHeartbeatRequest, done func(kmsg.Response)) {
	expression := ""
	c.withMember(cl, req.Group, req.MemberID, req.SubscribedTopicNames, func(k *core) {
		if expression, cl.classic = k.dueExpression(now, req), k.rightsToUpgrade(req); expression == "" && cl.classic == nil {
			k.beat(now, cl, req, done)
		}
	})
	if expression != "" {
		cl.match = c.match(cl, expression)
	}
	if expression != "" || cl.classic != nil {
		cl.classic.check(cl)
		c.With(req.Group, cl.timed(charged(cl.payer(), req.Group, func(k *core) { k.beat(c.cfg.Now(), cl, req, done) })))
		cl.classic.report(cl)
	}
}

// dueExpression returns the expression that a heartbeat has to match, or "". That is its own if the
// group does not have it yet, else the due one with the oldest match.
func (c *core) dueExpression(now time.Time, req *kmsg.ConsumerGroupHeartbeatRequest) (expression string) {
	if c.cfg.Topics == nil || c.blocked(req.Group) != 0 || req.MemberEpoch < joining {
		return ""
	}
	var patterns map[string]*pattern
	if s := c.modern(req.Group); s != nil {
		patterns = s.patterns
	}
	if e := req.SubscribedTopicRegex; e != nil && *e != "" && patterns[*e] == nil {
		return *e
	}
	var oldest *pattern
	version := c.cfg.Topics.Version()
	for e, p := range patterns { // a minimum
		if p.due(now, version) && (oldest == nil || p.seenAt.Before(oldest.seenAt) || p.seenAt.Equal(oldest.seenAt) && e < expression) {
			expression, oldest = e, p
		}
	}
	return expression
}

// checkExpression returns why the expression of a heartbeat is invalid. Coordinator.beat has
// compiled it without the lock, unless the group has it already or the member leaves.
func (c *core) checkExpression(cl Client, expression string) (err error) {
	if c.cfg.Topics == nil { // nothing is matched then
		_, err = coordinator.Expression(expression)
	} else if cl.match != nil && cl.match.expression == expression {
		err = cl.match.err
	}
	return err
}

// match matches an expression against all topics. Client.Turn limits how many matches run at once.
func (c *Coordinator) match(cl Client, expression string) *patternMatch {
	re, err := coordinator.Expression(expression)
	found := &patternMatch{expression: expression, version: c.cfg.Topics.Version(), err: err}
	if err != nil {
		return found
	}
	var spent time.Duration
	for _, t := range c.cfg.Topics.Names() {
		if cl.hides(t) {
			continue
		}
		if spent > matchTimeMax {
			found.skipped, found.err = append(found.skipped, t), errSlowMatch
			continue
		}
		start := c.cfg.Now()
		if re.MatchString(t) {
			found.topics = append(found.topics, t)
		}
		spent += min(c.cfg.Now().Sub(start), topicMatchTimeMax)
	}
	return found
}

// refresh looks whether the topics that the group reads are other than when its
// epoch was made. With force it looks also when no topic of the cluster changed.
// Regular expressions stand only for topics that the client of the request sees.
func (s *consumerGroup) refresh(now time.Time, cl Client, force bool) (changed bool) {
	topics := s.c.cfg.Topics
	if topics == nil {
		return false
	}
	version := topics.Version()
	matched := cl.match != nil && s.applyMatch(now, cl.payer(), cl.match)
	pending := s.hashPending
	if version == s.seen && !force && !matched && !pending {
		return false
	}
	s.seen, s.hashPending = version, false
	hash := s.hashTopics(topics)
	if hash == s.hash {
		return false
	}
	s.hash = hash
	s.g.touch(epochKey, "")
	return !pending // the targets of the current epoch will include the change
}

// applyMatch stores the result of a match, and reports whether it did.
func (s *consumerGroup) applyMatch(now time.Time, who payer, found *patternMatch) bool {
	p := s.patterns[found.expression]
	if p == nil || !p.due(now, found.version) { // another heartbeat came between
		return false
	}
	if found.err != nil { // another build let the member in, or there are more topics since it joined
		s.c.cfg.Log.Warn("invalid regular expression in a group subscription",
			"group", s.g.id, "expression", loglimit.Cut(found.expression), "error", found.err)
	}
	for _, t := range p.topics { // a match that ended early takes no topic away
		if _, skipped := slices.BinarySearch(found.skipped, t); skipped {
			found.topics = append(found.topics, t)
		}
	}
	topics := found.topics
	more := p.members * (len(topics) - len(p.topics))
	tooMany := more > 0 && s.subscriptions()+more > subscriptionsMax
	if !tooMany && s.g.memoryBudget.fits(who, size(topics...)-p.charge.bytes) {
		p.seen = found.version
	} else {
		// New topics wait for a later match. Those that are gone or hidden are removed at once.
		topics = slices.DeleteFunc(slices.Clone(p.topics), func(t string) bool {
			_, stays := slices.BinarySearch(found.topics, t)
			return !stays
		})
		if warn := s.g.memoryBudget.warn(now); warn && tooMany {
			s.c.cfg.Log.Warn("new topics of a group are not assigned yet: its members times their topics exceed the limit; split the group",
				"group", s.g.id, "limit", subscriptionsMax)
		} else if warn {
			s.c.cfg.Log.Warn("new topics of a group are not assigned yet: "+
				"the members of all groups take more than their share of memory; stop members that are not needed, or raise 'memory'",
				"group", s.g.id)
		}
	}
	if !p.matched || !slices.Equal(topics, p.topics) {
		p.at = now.UnixMilli()
		s.g.touch(patternKey, found.expression)
	}
	p.topics, p.matched, p.seenAt = slices.Clone(topics), true, now
	s.g.memoryBudget.set(&p.charge, who, size(topics...))
	return true
}

// readTopics are all topics that some member reads.
func (s *consumers) readTopics() map[string]bool {
	out := make(map[string]bool, len(s.reads))
	for t := range s.reads {
		out[t] = true
	}
	for _, p := range s.patterns {
		for _, t := range p.topics {
			out[t] = true
		}
	}
	return out
}

// hashTopics is that of the topics that are read. The racks of their replicas count
// where a member says in which one it is (KIP-1101): else they change no assignment.
func (s *consumers) hashTopics(topics Topics) uint64 {
	return hashWithRacks(s.readTopics(), topics, s.racked())
}

// hashTopics tells two states of topics apart by their ids and numbers of
// partitions.
func hashTopics(names map[string]bool, topics Topics) uint64 {
	return hashWithRacks(names, topics, false)
}

func hashWithRacks(names map[string]bool, topics Topics, racked bool) uint64 {
	h := fnv.New64a()
	write := func(b []byte) { _, _ = h.Write(b) } // a hash takes everything
	// Members can name far more topics than exist, so only the existing ones are sorted.
	existing := slices.DeleteFunc(slices.Collect(maps.Keys(names)), func(name string) bool {
		_, _, ok := topics.ByName(name)
		return !ok
	})
	slices.Sort(existing)
	for _, name := range existing {
		id, partitions, ok := topics.ByName(name)
		if !ok {
			continue
		}
		write(binary.BigEndian.AppendUint32(id[:], uint32(partitions)))
		for p := int32(0); racked && p < partitions; p++ {
			for _, rack := range slices.Sorted(slices.Values(topics.Racks(id, p))) {
				write(append(binary.BigEndian.AppendUint32(nil, uint32(p)), rack+"\x00"...))
			}
		}
	}
	return h.Sum64()
}

// racked says whether a member names its rack.
func (s *consumers) racked() bool {
	for _, m := range s.members { // whether there is one, not which
		if m.rack != nil {
			return true
		}
	}
	return false
}

// topicsOf are the ids of the topics that a member reads: sorted.
func (s *consumers) topicsOf(m *consumer, topics Topics) []record.TopicID {
	var out []record.TopicID
	add := func(names []string) {
		for _, name := range names {
			if id, _, ok := topics.ByName(name); ok {
				out = append(out, id)
			}
		}
	}
	add(m.topics)
	if p := s.patterns[m.regex]; p != nil {
		add(p.topics)
	}
	slices.SortFunc(out, compareTopics)
	return slices.Compact(out)
}

func compareTopics(a, b record.TopicID) int { return ref{topic: a}.compare(ref{topic: b}) }
