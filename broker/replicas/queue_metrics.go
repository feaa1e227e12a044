package replicas

import (
	"strconv"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/record"
)

// queueMetrics returns what waits in the Raft groups, and how far followers and committed readers
// are behind.
func (ps *Set) queueMetrics() metrics.Collector {
	queue := func(name, help string, length func(multiraft.Queues) int) metrics.Family {
		return metrics.Gauges(name, help, []string{"dir"}, func() (out []metrics.Sample) {
			for _, d := range ps.dirs.all {
				out = append(out, metrics.Of(float64(length(d.Host.Queues())), d.Path))
			}
			return out
		})
	}
	r := ps.dirs.Stats
	return metrics.Collector{
		queue("raft_queued_calls", "Appends and other calls that wait for the Raft loops of a data directory.",
			func(q multiraft.Queues) int { return q.Calls }),
		queue("raft_queued_messages", "Messages of other brokers that wait for the Raft loops of a data directory.",
			func(q multiraft.Queues) int { return q.Messages }),
		queue("journal_queued_batches", "Batches of writes that wait for the next flush of a data directory's journal.",
			func(q multiraft.Queues) int { return q.Batches }),
		metrics.Gauge("raft_uncommitted_bytes", "Bytes of entries that wait for their commit.", func() float64 { return float64(r().Uncommitted) }),
		metrics.Counter("raft_dropped_messages_total", "Messages of other brokers that were dropped because a queue was full; Raft sends them again.",
			func() float64 { return float64(r().Dropped) }),
		metrics.Counter("raft_throttled_seconds_total", "Time that the busiest clients have waited because Raft was overloaded. Larger batches help.",
			func() float64 { return float64(r().Throttled) / 1e9 }),
		metrics.Counter("raft_snapshot_installs_total", "Replicas that began to copy a partition, because they were new or too far behind.",
			func() float64 { return float64(r().Installs) }),
		metrics.Gauges("follower_lag_entries", "Committed entries, about one per record batch, "+
			"that another broker lacks in the partitions that this broker leads. Checked every ten seconds; 0 for a broker that is down.",
			[]string{"peer"}, ps.followerLags),
		metrics.Gauge("unstable_records",
			"Records that read_committed consumers cannot read yet because of open transactions, in the partitions that this broker leads.",
			sum(ps, func(r *Replica) int {
				if o, leading := r.Marks(); leading {
					return int(max(o.HighWatermark-o.LastStable, 0))
				}
				return 0
			})),
	}
}

// followerLags returns a sample for each other broker.
func (ps *Set) followerLags() (out []metrics.Sample) {
	v := ps.view()
	byNode := map[int32]record.Index{}
	for f, entries := range ps.followers.lags() {
		if p := v.PartitionOf(f.id); p != nil {
			if node, ok := p.NodeOf(f.replica); ok {
				byNode[node] += entries
			}
		}
	}
	for _, b := range v.Brokers() {
		if b.ID != ps.cfg.Node {
			out = append(out, metrics.Of(float64(byNode[b.ID]), strconv.Itoa(int(b.ID))))
		}
	}
	return out
}

// lags returns how many committed entries each follower lacked at the last look.
func (f *followers) lags() map[follower]record.Index {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := make(map[follower]record.Index, len(f.behind))
	for key, s := range f.behind {
		out[key] = s.lacking
	}
	return out
}
