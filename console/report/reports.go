package report

import (
	"slices"
	"time"
)

// Reports are the answers of the cluster's brokers to one request.
type Reports struct {
	Brokers []*Report
	// Missing are the brokers that are down, or did not answer in time.
	Missing []int32

	request Request
}

// combine adds the value of one more broker to that of a series.
func combine(name string, sofar, value float64) float64 {
	if sofar == Gap || value == Gap || peaks[name] {
		return max(sofar, value)
	}
	return sofar + value
}

// Latest returns the newest value of a series for the whole cluster, 0 if there is none.
func (rs *Reports) Latest(name string) (value float64) {
	for _, r := range rs.Brokers {
		value = combine(name, value, r.Latest[name])
	}
	return value
}

// Series returns the Points values of a series for the whole cluster, with Gap where there is none.
func (rs *Reports) Series(name string) []float64 {
	values := make([]float64, Points)
	for i := range values {
		values[i] = Gap
		for _, r := range rs.Brokers {
			if own := r.Series[name]; i < len(own) {
				values[i] = combine(name, values[i], own[i])
			}
		}
	}
	return values
}

// Axis returns the time of a series' first value, and the time between two values, in seconds.
func (rs *Reports) Axis() (first, step int64) {
	step = rs.request.Span.step()
	return (rs.request.End/step - Points + 1) * step, step
}

// Time returns the timestamp of the record at Request.Times[i], and false if no broker knows it.
func (rs *Reports) Time(i int) (time.Time, bool) {
	for _, r := range rs.Brokers {
		if i < len(r.Times) && r.Times[i] > 0 {
			return time.UnixMilli(r.Times[i]), true
		}
	}
	return time.Time{}, false
}

// OnlyMarkers reports whether the log has nothing but markers from Request.Times[i] on.
func (rs *Reports) OnlyMarkers(i int) bool {
	return slices.ContainsFunc(rs.Brokers, func(r *Report) bool { return i < len(r.Times) && r.Times[i] == OnlyMarkers })
}

// Topic is what the reports say about a topic. The bytes on disk are those of all replicas.
type Topic struct {
	// Led has the partitions whose leader has answered.
	Led                           map[int32]*Partition
	Bytes, BucketBytes, DiskBytes int64
	// Offsets counts those from start to end. That is the number of records, unless compaction has
	// removed some or transactions have added markers.
	Offsets int64
	// Rate and MeanRate are the sums of those of its partitions.
	Rate, MeanRate float64
	Files          int64 // of its table
	DeadLetters    int64 // as in Report
	TableFailing   bool
	Elsewhere      ExternalTable

	followers map[int32][]*Partition
}

// LocalOnlyBytes returns the part of Bytes that the bucket lacks.
func (t Topic) LocalOnlyBytes() int64 { return t.Bytes - t.BucketBytes }

// Behind returns the brokers whose replica of a partition lacks records that were committed more
// than five seconds ago, in order.
func (t Topic) Behind(number int32) (nodes []int32) {
	for _, p := range t.followers[number] {
		if leader := t.Led[number]; leader != nil && p.LogEnd < leader.EarlierEnd {
			nodes = append(nodes, p.Node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// Topics returns the topics that have a replica on a broker that answered.
func (rs *Reports) Topics() map[string]Topic {
	topics := map[string]Topic{}
	for _, r := range rs.Brokers {
		for i := range r.Partitions {
			p := &r.Partitions[i]
			p.Node = r.Node
			t := topics[p.Topic]
			if t.Led == nil {
				t.Led, t.followers = map[int32]*Partition{}, map[int32][]*Partition{}
			}
			if !p.Leads {
				t.followers[p.Number] = append(t.followers[p.Number], p)
			}
			t.DiskBytes += p.DiskBytes
			t.TableFailing = t.TableFailing || r.FailingTables[p.Topic]
			t.Files = max(t.Files, r.Files[p.Topic])
			t.DeadLetters = max(t.DeadLetters, r.DeadLetters[p.Topic])
			if e, ok := r.Elsewhere[p.Topic]; ok {
				t.Elsewhere = e
			}
			// While the lead moves, two brokers may report it.
			if p.Leads && t.Led[p.Number] == nil {
				t.Led[p.Number] = p
				t.Bytes += p.Bytes
				t.BucketBytes += p.BucketBytes
				t.Offsets += p.End - p.Start
				t.Rate += p.Rate
				t.MeanRate += p.MeanRate
			}
			topics[p.Topic] = t
		}
	}
	return topics
}
