package report

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"tidewater/internal/logio"
	"tidewater/internal/observe/metrics"
)

const start = 1_800_000_000 // a multiple of every step

// The history has means and peaks for a day, and gaps where the broker took no sample.
func TestHistoryKeepsADay(t *testing.T) {
	h := history{}
	end := int64(start + 2*86400 - 5)
	for now := int64(start); now <= end; now += 5 {
		if now < end-100 || now > end-50 {
			h.add(now, map[string]float64{Written: float64(now / 5 % 2 * 10), AckP99: float64(now / 5 % 2), Records: 1})
		}
	}
	day := h.read([]string{Written, AckP99}, Day, end)
	if w := day[Written]; slices.Min(w) < 4.9 || slices.Max(w) > 5.1 || slices.Min(day[AckP99]) != 1 {
		t.Errorf("want means of 5 and peaks of 1: %v", day)
	}
	idle := TopicRecords("idle")
	recent := h.read([]string{Written, idle}, QuarterHour, end)
	if recent[Written][Points-1] != 10 || recent[Written][Points-15] != Gap || recent[idle][Points-1] != 0 || recent[idle][Points-15] != Gap {
		t.Errorf("the last quarter of an hour: %v", recent)
	}
}

// Clients cannot make the history grow by creating groups, and groups take no room from topics.
func TestHistoryIsBounded(t *testing.T) {
	h, values := history{}, map[string]float64{}
	for i := range 2 * namedMax {
		values[LagOf(fmt.Sprint(i))] = float64(i)
	}
	h.add(start, values)
	h.add(start+5, map[string]float64{TopicRecords("t"): 1, LagOf("late"): 1})
	if len(h) != namedMax+1 || h[LagOf("1999")] == nil || h[TopicRecords("t")] == nil {
		t.Errorf("%d series, want the %d highest lags and the topic", len(h), namedMax)
	}
	if h.add(start+7200, map[string]float64{LagOf("late"): 1}); h[LagOf("late")] == nil {
		t.Error("idle series keep a new one out")
	}
}

// Rates and quantiles are those of the time between two samples.
func TestSamplesMeasureTheirInterval(t *testing.T) {
	var written float64
	partition := Partition{Topic: "t", Leads: true, End: 1000}
	took := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "took", Buckets: []float64{1, 2, 4}}, []string{"api"})
	s := New(Config{
		Requests: took, Dirs: func() []logio.LogDir { return nil }, Partitions: func(string) []Partition { return []Partition{partition} },
		Readings: func() []GroupProgress { return nil }, WatchedLag: func() (float64, bool) { return 3, true },
		Metrics:   metrics.Collector{metrics.Counter("produce_bytes_total", "", func() float64 { return written })},
		Elsewhere: func(string) map[string]ExternalTable { return nil },
	})
	took.WithLabelValues("Produce").Observe(3)
	s.Sample(time.Unix(start, 0))
	written, partition.End = 500, 1050
	took.WithLabelValues("Produce").Observe(1.5)
	took.WithLabelValues("Fetch").Observe(3)
	s.Sample(time.Unix(start+5, 0))
	rs := s.Ask(t.Context(), Request{Partitions: true})
	rs.Brokers = append(rs.Brokers, rs.Brokers[0]) // rates add up over brokers, and latencies do not
	for series, want := range map[string]float64{Written: 200, TopicRecords("t"): 20, AckMedian: 1.5, AckP99: 1.99, WatchedLag: 3} {
		if got := rs.Latest(series); math.Abs(got-want) > 1e-9 {
			t.Errorf("%s is %v, want %v", series, got, want)
		}
	}
	if got := rs.Topics()["t"]; got.Rate != 10 || got.Offsets != 1050 {
		t.Errorf("a partition that two brokers report counts once: %+v", got)
	}
}
