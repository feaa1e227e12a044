package kafka

import (
	"sync/atomic"
	"time"

	"tidewater/internal/logio"
	"tidewater/security/quota"
)

// apiKeysMax limits the counters by API key. All supported keys are lower.
const apiKeysMax = 128

// counters are the live counters of a server. Stats copies them.
type counters struct {
	requests [apiKeysMax]atomic.Int64
	errors   [apiKeysMax]atomic.Int64

	bytesIn, bytesOut              atomic.Int64
	produceBytes                   atomic.Int64
	produceRecords, fetchRecords   atomic.Int64
	fetchSources, fetchReads       [logio.SourceCount]atomic.Int64
	connections, accepted          atomic.Int64
	refused, malformed, idleClosed atomic.Int64
	denied, pending                atomic.Int64
	memoryWaits, stalledClosed     atomic.Int64
	throttled, throttledMs         [quota.Kinds]atomic.Int64
}

func (c *counters) throttle(k quota.Kind, wait time.Duration) {
	c.throttled[k].Add(1)
	c.throttledMs[k].Add(wait.Milliseconds())
}

// Stats counts what a server has done since Open. Counts only grow, except those marked with "now".
type Stats struct {
	// Requests and Errors count by API key. A request counts as one error if any part of its answer has
	// an error code.
	Requests, Errors map[int16]int64
	// BytesIn and BytesOut include the length fields of the frames.
	BytesIn, BytesOut int64
	// ProduceBytes counts the record bytes that were passed to the logs. FetchSources counts those
	// that were sent to clients, by where they were read.
	ProduceBytes int64
	FetchSources [logio.SourceCount]int64
	// FetchReads counts the partitions with records in answers, by the slowest source of the records.
	FetchReads [logio.SourceCount]int64
	// ProduceRecords counts the records that the logs accepted, FetchRecords those that were sent.
	ProduceRecords, FetchRecords int64
	Connections                  int64 // now
	Accepted                     int64
	Refused                      int64 // over a connection limit, or without a login for too long
	Malformed                    int64 // closed because the bytes were no valid request
	IdleClosed                   int64
	Denied                       int64 // failed logins, and requests that needed one
	RequestBytes                 int64 // now: bytes of requests in memory
	PendingRequests              int64 // now: read and not yet answered
	MemoryWaits                  int64 // reads that waited for request memory
	AnswerBytes                  int64 // now: bytes of answers in memory, and reserved for answers that are being built
	StalledClosed                int64 // closed because the client had stalled while others waited for memory that it used
	// Throttled counts the requests after which a client had to wait, and the connections before which
	// it had to, by the quota that was used up. ThrottledMs is the total of these waits.
	Throttled, ThrottledMs [quota.Kinds]int64
	FetchSessions          int64 // now
	FetchSessionPartitions int64 // now
	FetchSessionEvictions  int64
}

// Stats returns the counters for the metrics.
func (s *Server) Stats() Stats {
	c := &s.counters
	out := Stats{
		Requests: map[int16]int64{}, Errors: map[int16]int64{},
		BytesIn: c.bytesIn.Load(), BytesOut: c.bytesOut.Load(),
		ProduceBytes:   c.produceBytes.Load(),
		ProduceRecords: c.produceRecords.Load(), FetchRecords: c.fetchRecords.Load(),
		Connections: c.connections.Load(), Accepted: c.accepted.Load(), Refused: c.refused.Load(),
		Malformed: c.malformed.Load(), IdleClosed: c.idleClosed.Load(), Denied: c.denied.Load(),
		RequestBytes: s.limits.large.Used() + s.limits.small.Used() + s.limits.logins.Used(), MemoryWaits: c.memoryWaits.Load(),
		AnswerBytes: s.limits.fetched.Used() + s.limits.cold.Used() + s.limits.answers.Used(), StalledClosed: c.stalledClosed.Load(),
	}
	for i := range c.fetchSources {
		out.FetchSources[i], out.FetchReads[i] = c.fetchSources[i].Load(), c.fetchReads[i].Load()
	}
	for k := range out.Throttled {
		out.Throttled[k], out.ThrottledMs[k] = c.throttled[k].Load(), c.throttledMs[k].Load()
	}
	for key := range s.apis {
		out.Requests[key] = c.requests[key].Load()
		out.Errors[key] = c.errors[key].Load()
	}
	out.PendingRequests = c.pending.Load()
	out.FetchSessions, out.FetchSessionPartitions, out.FetchSessionEvictions = s.sessions.stats()
	return out
}
