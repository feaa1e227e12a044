package txn

import (
	"maps"
	"time"
	"unique"

	"tidewater/internal/limit/fair"
)

const (
	// producerBytes is what a replica counts for a producer (broker/log/partition).
	producerBytes = 600
	// releaseEvery is the least time between two searches for expired reservations.
	releaseEvery = time.Minute
	// unplaced stands for the brokers of a partition that does not exist yet.
	unplaced = -1
)

// markerMemory limits the producers that markers leave in partitions. A partition cannot do that:
// it must accept each marker, and remember its producer to fence late batches and markers. So the
// coordinator reserves the memory before a partition joins a transaction.
//
// Coordinators exchange no reservations. Each has an even share of each broker's limit. With more,
// one user could fill the whole limit through all coordinators.
//
// All cores share one markerMemory, under the Runtime's mutex. Reservations outlast their core and
// their transactional id, as the producers in partitions do. A restart loses them.
type markerMemory struct {
	cfg              *Config
	brokers          map[int32]*fair.StorageLimit
	reserved         map[producerPlace]reservation
	released, warned time.Time
}

type producerPlace struct {
	producer int64
	place    unique.Handle[TopicPartition]
}

type reservation struct {
	from    unique.Handle[fair.Client]
	brokers []int32
	bytes   int64 // on each of the brokers
	untilMs int64
}

func newMarkerMemory(cfg *Config) *markerMemory {
	return &markerMemory{cfg: cfg, brokers: map[int32]*fair.StorageLimit{}, reserved: map[producerPlace]reservation{}}
}

// reserve reserves memory for t's producer in all places or in none, and reports which. The places
// must be distinct. One that the producer has reserved before needs no further memory.
func (m *markerMemory) reserve(now time.Time, t *transaction, places []TopicPartition) bool {
	cfg := &m.cfg.Producers
	if cfg.BytesMax == 0 {
		return true
	}
	m.releaseExpired(now)
	// Counting each producer n times leaves this coordinator one part in n of the limit.
	bytes := producerBytes * int64(max(cfg.Coordinators(), 1))
	// The expiration counts from the marker, which is due by the transaction's timeout.
	untilMs := now.Add(t.timeout).Add(cfg.Expiration()).UnixMilli()
	next, more := make(map[producerPlace]reservation, len(places)), map[int32]int64{}
	for _, p := range places {
		key := producerPlace{t.producer, unique.Make(p)}
		r, ok := m.reserved[key]
		if !ok {
			r = reservation{from: unique.Make(t.from), brokers: cfg.Replicas(p), bytes: bytes}
			if len(r.brokers) == 0 {
				r.brokers = []int32{unplaced}
			}
			for _, broker := range r.brokers {
				more[broker] += bytes
			}
		}
		r.untilMs = untilMs
		next[key] = r
	}
	for broker, n := range more { // each by itself
		if m.brokers[broker] == nil {
			m.brokers[broker] = fair.NewStorageLimit(cfg.BytesMax)
		}
		if !m.brokers[broker].Fits(t.from, n) {
			m.warn(now, t)
			return false
		}
	}
	for broker, n := range more { // each by itself
		m.brokers[broker].Add(t.from, n)
	}
	maps.Copy(m.reserved, next)
	return true
}

func (m *markerMemory) releaseExpired(now time.Time) {
	if now.Sub(m.released).Abs() < releaseEvery {
		return
	}
	m.released = now
	for key, r := range m.reserved { // each by itself
		if r.untilMs < now.UnixMilli() {
			for _, broker := range r.brokers {
				m.brokers[broker].Add(r.from.Value(), -r.bytes)
			}
			delete(m.reserved, key)
		}
	}
}

func (m *markerMemory) warn(now time.Time, t *transaction) {
	if now.After(m.warned.Add(time.Minute)) { // any client may cause this, and often
		m.warned = now
		m.cfg.Log.Warn("refused new partitions for a transaction: partitions remember too many producers; "+
			"reuse transactional ids, lower producer.id.expiration.ms, or raise 'memory'",
			"id", t.id[:min(len(t.id), 100)], "user", t.from.User)
	}
}
