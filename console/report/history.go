package report

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// The series of the whole cluster.
const (
	Written     = "written"      // bytes per second from producers
	Read        = "read"         // bytes per second to consumers
	Records     = "records"      // records per second from producers
	AckMedian   = "ack-p50"      // seconds that a Produce takes
	AckP99      = "ack-p99"      // likewise
	DiskBytes   = "disk-bytes"   // of all replicas
	BucketBytes = "bucket-bytes" // in segments and tail objects
	BucketLag   = "bucket-lag"   // seconds
	ReplicaLag  = "replica-lag"  // seconds, on a read replica
	WatchedLag  = "watched-lag"  // seconds, of the slowest read replica that the console watches
	GroupLag    = "group-lag"    // records
	TableLag    = "table-lag"    // records
)

// peaks are the series whose values do not add up. Over brokers and over time, the highest counts.
var peaks = map[string]bool{AckMedian: true, AckP99: true, BucketLag: true, ReplicaLag: true, WatchedLag: true}

// TopicRecords is the series of the records per second that are written to a topic.
func TopicRecords(topic string) string { return "topic/" + topic }

// LagOf is the series of a group's lag in records.
func LagOf(group string) string { return "group/" + group }

// named reports whether a series belongs to a topic or a group. Such a series exists only if it has
// had a value above 0.
func named(series string) bool { return strings.Contains(series, "/") }

const (
	// Points is how many values a series has in each span.
	Points = 180
	// Gap stands for a time without a value. Values are never negative.
	Gap = -1
	// namedMax limits the series of each kind: topics, groups, and groups in partitions. A series takes
	// about 2 KB.
	namedMax = 1000
	// nameBytesMax limits the name of a series. Clients choose the names of groups.
	nameBytesMax = 300
)

// Span is how far a series goes back.
type Span int

// The spans.
const (
	QuarterHour Span = iota
	Hour
	Day
	spans
)

// step returns the seconds between two values.
func (s Span) step() int64 { return [spans]int64{5, 20, 480}[s] }

// ring has the values of one span. Slot n covers the step that begins at n*step.
type ring struct {
	values  [Points]float32
	slot    int64 // of the newest value
	samples int   // in that slot; 0 while the ring is empty
}

// add adds a sample. A slot has the mean of its samples, or the highest if peak is set.
func (r *ring) add(slot int64, value float32, peak bool) {
	if r.samples > 0 && slot <= r.slot { // the clock may have been set back
		at := &r.values[r.slot%Points]
		r.samples++
		if peak {
			*at = max(*at, value)
		} else {
			*at += (value - *at) / float32(r.samples)
		}
		return
	}
	// Samples come a little less often than the shortest step. So a single slot without one is no gap.
	skipped := float32(Gap)
	if slot == r.slot+2 {
		skipped = value
	}
	for n := max(r.slot+1, slot-Points+1); n < slot; n++ {
		r.values[n%Points] = skipped
	}
	r.values[slot%Points], r.slot, r.samples = value, slot, 1
}

// at returns the value of a slot. The newest value also stands for the slot after it, whose sample
// may not be due yet.
func (r *ring) at(slot int64) float64 {
	if r.samples == 0 || slot <= r.slot-Points || slot > r.slot+1 {
		return Gap
	}
	return float64(r.values[min(slot, r.slot)%Points])
}

type series struct {
	rings  [spans]ring
	active int64 // when it last had a value above 0, in Unix seconds
}

// history has the series of one broker, by name.
type history map[string]*series

// add adds a sample that was taken at a time in Unix seconds.
func (h history) add(now int64, values map[string]float64) {
	h.admit(now, values)
	for name, s := range h {
		value, ok := values[name]
		if !ok && !named(name) {
			continue
		}
		if value > 0 {
			s.active = now
		}
		for span := range spans {
			s.rings[span].add(now/span.step(), float32(value), peaks[name])
		}
	}
}

// admit creates the series that a sample begins, the highest values first. If topics or groups have
// reached their limit, it drops those that were idle for an hour. The partitions that lag change
// often, so there it drops all that the sample lacks.
func (h history) admit(now int64, values map[string]float64) {
	var wanted []string
	for name, value := range values {
		if h[name] == nil && (value > 0 || !named(name)) && len(name) <= nameBytesMax {
			wanted = append(wanted, name)
		}
	}
	if len(wanted) == 0 {
		return
	}
	kindOf := func(name string) string { kind, _, _ := strings.Cut(name, "/"); return kind }
	count := map[string]int{}
	for name := range h {
		count[kindOf(name)]++
	}
	maps.DeleteFunc(h, func(name string, s *series) bool {
		return count[kindOf(name)] >= namedMax && (now-s.active > 3600 || kindOf(name) == partitionLags && values[name] == 0)
	})
	clear(count)
	for name := range h {
		count[kindOf(name)]++
	}
	slices.SortFunc(wanted, func(a, b string) int { return cmp.Compare(values[b], values[a]) })
	for _, name := range wanted {
		if count[kindOf(name)]++; count[kindOf(name)] <= namedMax {
			h[name] = &series{active: now}
		}
	}
}

// read returns the values of some series, up to the time end in Unix seconds.
func (h history) read(names []string, span Span, end int64) map[string][]float64 {
	out := map[string][]float64{}
	if span < 0 || span >= spans || end < Points*Day.step() {
		return out
	}
	at := func(name string, slot int64) float64 {
		if s := h[name]; s != nil {
			return s.rings[span].at(slot)
		}
		return Gap
	}
	for _, name := range names {
		values := make([]float64, Points)
		for i := range values {
			slot := end/span.step() - Points + 1 + int64(i)
			if values[i] = at(name, slot); values[i] == Gap && named(name) {
				values[i] = min(at(Records, slot), 0) // 0 if the broker was running
			}
		}
		out[name] = values
	}
	return out
}
