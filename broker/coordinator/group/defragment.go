package group

import (
	"slices"
	"strings"
	"unique"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Defragment moves what requests can replace in groups to new memory (memory.Budget.OnFragmented).
// Groups wait meanwhile, one partition of __consumer_offsets at a time.
//
// Answers and writes may still read the old slices, so it copies them and changes none in place.
// An assignment to an entry of a map also replaces its key, and so frees the key's old text.
func (c *Coordinator) Defragment() {
	for n := range c.cfg.Partitions() {
		c.WithPartition(n, func(k *core) {
			k.open.defragment()
			for _, g := range k.groups { // order does not matter
				for p, o := range g.offsets {
					o.metadata = strings.Clone(o.metadata)
					g.offsets[p.cloned()] = o
				}
				g.protocolType = strings.Clone(g.protocolType)
				g.protocol.defragment()
			}
		})
	}
}

// cloned returns p with a new name, which the other partitions of its topic share.
func (p topicPartition) cloned() topicPartition {
	return topicPartition{unique.Make(p.topic).Value(), p.partition}
}

func (t *openOffsets) defragment() {
	for _, offsets := range t.byProducer { // each by itself
		for at, o := range offsets {
			at.topicPartition = at.topicPartition.cloned()
			o.topicPartition, o.offset.metadata = at.topicPartition, strings.Clone(o.offset.metadata)
			offsets[at] = o
			replaceKey(t.producers.of, at)
			replaceKey(o.g.unstable, o.topicPartition)
		}
	}
}

func (s *classicGroup) defragment() {
	s.protocolName = strings.Clone(s.protocolName)
	for _, m := range s.members {
		m.client.ID, m.protocols, m.assignment = strings.Clone(m.client.ID), cloneProtocols(m.protocols), slices.Clone(m.assignment)
		for _, p := range m.protocols {
			replaceKey(s.knows, p.Name)
		}
	}
}

func (s *consumerGroup) defragment() {
	for _, m := range s.members { // each by itself
		m.client.ID, m.rack, m.topics = strings.Clone(m.client.ID), cloneOptional(m.rack), cloneStrings(m.topics)
		m.regex, m.assignor = strings.Clone(m.regex), strings.Clone(m.assignor)
		m.held, m.revoking, m.target = slices.Clone(m.held), slices.Clone(m.revoking), slices.Clone(m.target)
		if m.classic != nil {
			m.classic = &classicMetadata{session: m.classic.session, protocols: cloneProtocols(m.classic.protocols)}
		}
		replaceKey(s.patterns, m.regex)
		for _, t := range m.topics {
			replaceKey(s.reads, t)
		}
	}
}

func (s *shareGroup) defragment() {
	for _, m := range s.members { // each by itself
		m.client.ID, m.rack, m.topics = strings.Clone(m.client.ID), cloneOptional(m.rack), cloneStrings(m.topics)
		m.has, m.target = slices.Clone(m.has), slices.Clone(m.target)
	}
}

func (s *streamsGroup) defragment() {
	// The description is only for tools, and a member sends it again.
	s.g.grow(-s.description.bytes)
	s.description.graph, s.description.bytes = nil, 0
	for _, m := range s.members { // each by itself
		m.client.ID, m.rack, m.process = strings.Clone(m.client.ID), cloneOptional(m.rack), strings.Clone(m.process)
		if m.endpoint != nil {
			m.endpoint = &endpoint{strings.Clone(m.endpoint.host), m.endpoint.port}
		}
		m.tags = slices.Clone(m.tags)
		for i, t := range m.tags {
			m.tags[i] = keyValue{strings.Clone(t.key), strings.Clone(t.value)}
		}
	}
}

// replaceKey makes a map that has a key use this copy of it.
func replaceKey[K comparable, V any](m map[K]V, key K) {
	if v, ok := m[key]; ok {
		m[key] = v
	}
}

func cloneOptional(s *string) *string {
	if s == nil {
		return nil
	}
	return new(strings.Clone(*s))
}

func cloneStrings(all []string) []string {
	all = slices.Clone(all)
	for i, s := range all {
		all[i] = strings.Clone(s)
	}
	return all
}

func cloneProtocols(all []kmsg.JoinGroupRequestProtocol) []kmsg.JoinGroupRequestProtocol {
	all = slices.Clone(all)
	for i, p := range all {
		all[i].Name, all[i].Metadata = strings.Clone(p.Name), slices.Clone(p.Metadata)
	}
	return all
}
