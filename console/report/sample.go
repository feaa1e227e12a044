package report

import (
	"context"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/loop"
	"tidewater/security/auth"
)

// sampleEvery is the pause between two samples.
const sampleEvery = 5 * time.Second

// meanSamples is about how many samples count in a mean rate.
const meanSamples = 6

// sample is the state of the broker at one time. Rates are the differences between two samples.
type sample struct {
	at            time.Time
	written, read float64 // bytes since the start
	acks          histogram
	partitions    map[partitionKey]progress // that the broker leads
	values        map[string]float64        // by series
}

type partitionKey struct {
	topic  string
	number int32
}

type progress struct {
	end, earlierEnd int64 // at this sample, and at the one before
	rate, meanRate  float64
}

// Run collects the history until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	s.Sample(time.Now())
	return loop.Every(ctx, sampleEvery, func() { s.Sample(time.Now()) })
}

// Sample adds the state of the broker to the history. It reads no disk and asks no other broker.
func (s *Service) Sample(now time.Time) {
	s.mu.Lock()
	last := s.last
	s.mu.Unlock()
	next := &sample{at: now, written: s.sum("produce_bytes_total"), read: s.sum("fetch_bytes_total"), acks: s.acks()}
	if last == nil {
		last = next // the first sample has rates of 0
	}
	next.partitions = make(map[partitionKey]progress, len(last.partitions))
	seconds := max(now.Sub(last.at).Seconds(), 0.001)
	values := map[string]float64{
		Written: max(next.written-last.written, 0) / seconds, Read: max(next.read-last.read, 0) / seconds,
		BucketLag: s.sum("bucket_lag_seconds"), TableLag: 0,
		Records: 0, DiskBytes: 0, BucketBytes: 0, GroupLag: 0, ReplicaLag: 0,
	}
	if median, ok := next.acks.quantile(last.acks, 0.5); ok {
		values[AckMedian] = median
		values[AckP99], _ = next.acks.quantile(last.acks, 0.99)
	}
	for _, lag := range s.cfg.Metrics.Samples("replica_lag_seconds") {
		values[ReplicaLag] = max(values[ReplicaLag], lag.Value)
	}
	if lag, ok := s.cfg.WatchedLag(); ok {
		values[WatchedLag] = lag
	}
	for _, lag := range s.cfg.Metrics.Samples("group_lag_records") {
		if !auth.OfTransform(auth.Group, lag.Labels[0]) {
			values[GroupLag] += lag.Value
		}
		values[LagOf(lag.Labels[0])] += lag.Value
	}
	for _, r := range s.cfg.Readings() {
		values[PartitionLagOf(r.Group, r.Topic, r.Partition)] = float64(r.Records)
	}
	for _, p := range s.cfg.Partitions("") {
		values[DiskBytes] += float64(p.DiskBytes)
		if !p.Leads {
			continue
		}
		values[BucketBytes] += float64(p.BucketBytes)
		if p.HasTable {
			values[TableLag] += float64(logio.Lag(p.Start, p.End, p.TableEnd))
		}
		key, rate := partitionKey{p.Topic, p.Number}, 0.0
		// A broker that has just begun to lead has no earlier end to compare with.
		before, ok := last.partitions[key]
		if ok && p.End > before.end {
			rate = float64(p.End-before.end) / seconds
			values[Records] += rate
			values[TopicRecords(p.Topic)] += rate
		}
		next.partitions[key] = progress{p.End, before.end, rate, before.meanRate + (rate-before.meanRate)/meanSamples}
	}
	next.values = values
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last = next
	s.history.add(now.Unix(), values)
}

// sum adds up the samples of a metric.
func (s *Service) sum(metric string) (total float64) {
	for _, sample := range s.cfg.Metrics.Samples(metric) {
		total += sample.Value
	}
	return total
}

// histogram counts requests since the start. below[i] of them took at most bounds[i] seconds.
type histogram struct {
	bounds, below []float64
	count         float64
}

// acks returns the durations of Produce requests.
func (s *Service) acks() (h histogram) {
	families, _ := s.requests.Gather() // an error leaves a gap
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if labels := m.GetLabel(); len(labels) != 1 || labels[0].GetValue() != "Produce" {
				continue
			}
			h.count = float64(m.GetHistogram().GetSampleCount())
			for _, b := range m.GetHistogram().GetBucket() {
				h.bounds, h.below = append(h.bounds, b.GetUpperBound()), append(h.below, float64(b.GetCumulativeCount()))
			}
		}
	}
	return h
}

// quantile estimates a quantile of the requests since an earlier histogram, as Prometheus does. It
// returns false if there were none.
func (h histogram) quantile(since histogram, q float64) (float64, bool) {
	rank := q * (h.count - since.count)
	if rank <= 0 {
		return 0, false
	}
	var lowBound, lowCount float64
	for i, bound := range h.bounds {
		count := h.below[i]
		if i < len(since.below) {
			count -= since.below[i]
		}
		if count >= rank {
			return lowBound + (bound-lowBound)*(rank-lowCount)/(count-lowCount), true
		}
		lowBound, lowCount = bound, count
	}
	return lowBound, true
}
