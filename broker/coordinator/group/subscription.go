package group

import (
	"encoding/binary"
	"hash/fnv"
	"maps"
	"slices"
	"time"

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
)

// pattern is a regular expression that members subscribe with, and the topics
// it stands for.
type pattern struct {
	members int
	topics  []string // sorted
	matched bool
	at      int64 // when it was matched, milliseconds since the Unix epoch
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
	old := len(s.patterns) > 0 && !now.Before(s.seenAt.Add(patternLasts))
	if version == s.seen && !force && !old {
		return false
	}
	again := old || version != s.seen && !now.Before(s.seenAt.Add(patternEvery))
	for _, expression := range slices.Sorted(maps.Keys(s.patterns)) {
		if p := s.patterns[expression]; !p.matched || again {
			s.match(now, cl, expression, p)
		}
	}
	if len(s.patterns) == 0 || again || s.seenAt.IsZero() {
		s.seen, s.seenAt = version, now
	}
	hash := s.hashTopics(topics)
	if hash == s.hash {
		return false
	}
	s.hash = hash
	return true
}

func (s *consumerGroup) match(now time.Time, cl Client, expression string, p *pattern) {
	found, err := matching(s.c.cfg.Topics, expression, cl)
	if err != nil { // of a member that another build let in
		s.c.cfg.Log.Warn("invalid regular expression in a group subscription", "group", s.g.id, "expression", loglimit.Cut(expression), "error", err)
	}
	if !p.matched || !slices.Equal(found, p.topics) {
		p.at = now.UnixMilli()
		s.g.touch(patternKey, expression)
	}
	p.topics, p.matched = found, true
}

// matching returns the topics that a regular expression stands for, of those that a client sees.
func matching(topics Topics, expression string, cl Client) ([]string, error) {
	re, err := coordinator.Expression(expression)
	if err != nil || topics == nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Clone(topics.Names()), func(t string) bool { return !re.MatchString(t) || cl.hides(t) }), nil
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
	for _, name := range slices.Sorted(maps.Keys(names)) {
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
