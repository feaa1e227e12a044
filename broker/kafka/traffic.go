package kafka

import (
	"tidewater/internal/logio"
	"tidewater/internal/observe/traffic"
	"tidewater/internal/record"
)

// The counters of each topic (Config.Traffic). They are on the path of every Produce and Fetch, so
// counting takes no lock and allocates nothing.

// countRequest counts a Produce request once for each of its topics, and returns the topic's
// counters. The partitions of a topic follow each other in the request.
func (p *produceCall) countRequest(all *traffic.Topics, id record.TopicID) *traffic.Flow {
	flow := &all.Of(id).Produce
	if flow != p.counted {
		p.counted = flow
		flow.Requests.Add(1)
	}
	return flow
}

// countAppend counts the result of an append.
func (c *counters) countAppend(flow *traffic.Flow, bytes, records int32, err error) {
	if err != nil {
		flow.Errors.Add(1)
		return
	}
	flow.Add(int(bytes), int(records))
	c.produceRecords.Add(int64(records))
}

// answeredTopics are the topics with records in one answer. A session returns the partitions of
// its topics in any order. The writer of a connection reuses the set.
type answeredTopics map[*traffic.Flow]struct{}

// add counts records of a topic, and the request if they are the topic's first ones in the answer.
func (a *answeredTopics) add(s *Server, id record.TopicID, bytes, records int) {
	flow := &s.cfg.Traffic.Of(id).Fetch
	flow.Add(bytes, records)
	s.counters.fetchRecords.Add(int64(records))
	if _, again := (*a)[flow]; again {
		return
	}
	if *a == nil {
		*a = answeredTopics{}
	}
	(*a)[flow] = struct{}{}
	flow.Requests.Add(1)
}

// reset prepares the set for the next answer.
func (a *answeredTopics) reset() {
	if len(*a) > fetchKeptBytes/fetchedBytes {
		*a = nil
	}
	clear(*a)
}

// count adds a finished answer to the counters.
func (f *fetch) count(s *Server) {
	for i := range f.parts {
		p := &f.parts[i]
		if p.code != 0 && p.topic != (record.TopicID{}) {
			s.cfg.Traffic.Of(p.topic).Fetch.Errors.Add(1)
		}
		if p.size == 0 {
			continue
		}
		f.answered.add(s, p.topic, p.size, countRecords(p.batches))
		slowest := logio.FromMemory
		for source, n := range p.sources {
			if n > 0 {
				s.counters.fetchSources[source].Add(n)
				slowest = logio.Source(source)
			}
		}
		s.counters.fetchReads[slowest].Add(1)
	}
	f.answered.reset()
}

// countRecords returns the number of records in batches, without transaction markers. It reads
// only their headers.
func countRecords(pieces [][]byte) (n int) {
	for _, rest := range pieces {
		for len(rest) > 0 {
			b, next, err := record.Next(rest)
			if err != nil {
				break // the log has checked its batches, and a counter is no reason to fail
			}
			if rest = next; !b.Control() {
				n += int(b.RecordCount())
			}
		}
	}
	return n
}
