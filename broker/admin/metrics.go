package admin

import (
	"sort"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/kafka"
	"tidewater/broker/peer"
	"tidewater/internal/logio"
	"tidewater/internal/observe/metrics"
	"tidewater/security/quota"
)

// KafkaMetrics are about requests and connections of Kafka clients.
func KafkaMetrics(k func() kafka.Stats) metrics.Collector {
	return metrics.Collector{
		metrics.Counters("kafka_requests_total", "Kafka requests answered, by API.", "api", func() []metrics.Sample { return byAPI(k().Requests) }),
		metrics.Counters("kafka_request_errors_total", "Kafka requests with an error code in the answer, by API.",
			"api", func() []metrics.Sample { return byAPI(k().Errors) }),
		metrics.Counter("kafka_received_bytes_total", "Bytes received in Kafka requests.", func() float64 { return float64(k().BytesIn) }),
		metrics.Counter("kafka_sent_bytes_total", "Bytes sent in Kafka responses.", func() float64 { return float64(k().BytesOut) }),
		metrics.Counter("produce_bytes_total", "Bytes of produced record batches.", func() float64 { return float64(k().ProduceBytes) }),
		metrics.Counter("produce_records_total", "Records that all topics accepted.", func() float64 { return float64(k().ProduceRecords) }),
		metrics.Counter("fetch_records_total", "Records of all topics that were sent to consumers and share groups.",
			func() float64 { return float64(k().FetchRecords) }),
		metrics.Counters("fetch_bytes_total", "Bytes of record batches sent to consumers, by where they were read.", "source", func() []metrics.Sample {
			var out []metrics.Sample
			for i, n := range k().FetchSources {
				out = append(out, metrics.Of(float64(n), logio.Source(i).String()))
			}
			return out
		}),
		metrics.Counters("cache_hits_total", "Reads of a partition by consumers that a cache served. log: recent records in memory. "+
			"bucket: chunks of the bucket in memory or on disk, also those that were read ahead.", "cache",
			func() []metrics.Sample { return byCache(k(), logio.FromMemory, logio.FromCache) }),
		metrics.Counters("cache_misses_total", "Reads of a partition by consumers that needed a segment on disk (log) or a request to the store (bucket).",
			"cache",
			func() []metrics.Sample { return byCache(k(), logio.FromDisk, logio.FromBucket) }),
		metrics.Gauge("kafka_pending_requests", "Requests that were read and not answered yet, including Fetch requests that wait for records.",
			func() float64 { return float64(k().PendingRequests) }),
		metrics.Gauge("kafka_request_bytes", "Bytes of requests in memory.", func() float64 { return float64(k().RequestBytes) }),
		metrics.Gauge("kafka_fetch_sessions", "Fetch sessions in the cache.", func() float64 { return float64(k().FetchSessions) }),
		metrics.Counter("kafka_fetch_session_evictions_total", "Fetch sessions that were removed to make room for others.",
			func() float64 { return float64(k().FetchSessionEvictions) }),
		metrics.Gauge("kafka_connections", "Open client connections.", func() float64 { return float64(k().Connections) }),
		metrics.Counter("kafka_denied_total", "Failed logins, and connections closed because the client did not log in.",
			func() float64 { return float64(k().Denied) }),
		metrics.Counter("kafka_stuck_total", "Connections closed because the client kept the broker waiting while others waited for the memory that it used.",
			func() float64 { return float64(k().StalledClosed) }),
		metrics.Counter("kafka_refused_total", "Connections closed because the client had too many, or did not log in in time.",
			func() float64 { return float64(k().Refused) }),
		metrics.Counter("kafka_memory_waits_total", "Requests that waited because their client, or all clients together, used the memory for requests.",
			func() float64 { return float64(k().MemoryWaits) }),
		metrics.Gauge("kafka_answer_bytes", "Bytes of responses that clients have not read yet.", func() float64 { return float64(k().AnswerBytes) }),
		metrics.Counter("kafka_malformed_total", "Connections closed because of malformed requests.", func() float64 { return float64(k().Malformed) }),
		metrics.Counters("kafka_throttled_total", "Requests after which a client had to wait, and connections that came too soon, "+
			"by the quota that was used up.", "quota", func() []metrics.Sample { return byQuota(k().Throttled, 1) }),
		metrics.Counters("kafka_throttled_seconds_total", "How long clients had to wait, by the quota that was used up.",
			"quota", func() []metrics.Sample { return byQuota(k().ThrottledMs, 1000) }),
	}
}

// byCache labels the reads from two sources with the cache in front of them.
func byCache(s kafka.Stats, log, bucket logio.Source) []metrics.Sample {
	return []metrics.Sample{metrics.Of(float64(s.FetchReads[log]), "log"), metrics.Of(float64(s.FetchReads[bucket]), "bucket")}
}

func byQuota(counts [quota.Kinds]int64, unit float64) (out []metrics.Sample) {
	for kind, n := range counts {
		out = append(out, metrics.Of(float64(n)/unit, quota.Kind(kind).String()))
	}
	return out
}

// byAPI labels counts by API key with Kafka's names, in order of the keys.
func byAPI(counts map[int16]int64) []metrics.Sample {
	keys := make([]int, 0, len(counts))
	for key := range counts {
		keys = append(keys, int(key))
	}
	sort.Ints(keys)
	out := make([]metrics.Sample, 0, len(keys))
	for _, key := range keys {
		name := kmsg.NameForKey(int16(key))
		if name == "" {
			name = strconv.Itoa(key)
		}
		out = append(out, metrics.Of(float64(counts[int16(key)]), name))
	}
	return out
}

// ClusterMetrics say whether this broker is the controller, and count the partitions of the cluster
// that are not well, as this broker knows them.
func ClusterMetrics(c *cluster.Controller, o cluster.Observer) metrics.Collector {
	number := func(counts func(*cluster.PartitionHealth) bool) func() float64 {
		return func() float64 {
			n := 0
			all := c.View().Health(o)
			for i := range all {
				n += count(counts(&all[i]))
			}
			return float64(n)
		}
	}
	return metrics.Collector{
		metrics.Gauge("controller_leading", "1 while this broker is the controller.", func() float64 { return metrics.Flag(c.Leadership().Leading) }),
		metrics.Gauge("partitions_leaderless", "Partitions of the cluster without a known, reachable leader, as seen by this broker.",
			number((*cluster.PartitionHealth).Leaderless)),
		metrics.Gauge("partitions_under_replicated", "Partitions of the cluster with an unreachable or lost replica, as seen by this broker.",
			number((*cluster.PartitionHealth).UnderReplicated)),
		metrics.Gauge("partitions_lost_majority", "Partitions of the cluster that cannot elect a leader until a lost replica returns, "+
			"as seen by this broker.", number(func(h *cluster.PartitionHealth) bool { return h.Lost })),
	}
}

// PeerMetrics are about the connections to other brokers.
func PeerMetrics(stats func() peer.Stats) metrics.Collector {
	some := func(which func(*peer.PeerStats) bool, value func(*peer.PeerStats) float64) func() []metrics.Sample {
		return func() []metrics.Sample {
			var out []metrics.Sample
			all := stats()
			for i := range all.Peers {
				if p := &all.Peers[i]; which(p) {
					out = append(out, metrics.Of(value(p), strconv.Itoa(int(p.Node))))
				}
			}
			return out
		}
	}
	peers := func(value func(*peer.PeerStats) float64) func() []metrics.Sample {
		return some(func(p *peer.PeerStats) bool { return p.Known }, value)
	}
	links := func(value func(*peer.LinkStats) int64) func() []metrics.Sample {
		return some(func(*peer.PeerStats) bool { return true }, func(p *peer.PeerStats) float64 {
			n := int64(0)
			for i := range p.Links {
				n += value(&p.Links[i])
			}
			return float64(n)
		})
	}
	return metrics.Collector{
		metrics.Counter("peer_rejected_connections_total",
			"Connections to rpc-addr that were refused, for example because they did not authenticate as a broker's.",
			func() float64 { return float64(stats().Refused) }),
		metrics.Gauges("peer_up", "1 while the broker answers.", []string{"peer"}, peers(func(p *peer.PeerStats) float64 { return metrics.Flag(p.Up) })),
		metrics.Gauges("peer_round_trip_seconds", "Smoothed round-trip time of heartbeats to the broker.",
			[]string{"peer"}, peers(func(p *peer.PeerStats) float64 { return p.RoundTrip.Seconds() })),
		metrics.Gauges("peer_queued_bytes", "Bytes of Raft messages and calls that wait to be sent to the broker.",
			[]string{"peer"}, peers(func(p *peer.PeerStats) float64 { return float64(p.QueuedBytes) })),
		metrics.Counters("peer_sent_bytes_total", "Bytes sent to the broker.", "peer", links(func(l *peer.LinkStats) int64 { return l.BytesSent })),
		metrics.Counters("peer_received_bytes_total", "Bytes received from the broker.",
			"peer", links(func(l *peer.LinkStats) int64 { return l.BytesReceived })),
		metrics.Counters("peer_dropped_total", "Raft messages dropped because the queue was full or the broker was not connected; Raft sends them again.",
			"peer", links(func(l *peer.LinkStats) int64 { return l.MessagesDropped })),
		metrics.Counters("peer_connects_total", "Connections made to the broker.", "peer", links(func(l *peer.LinkStats) int64 { return l.Connects })),
	}
}
