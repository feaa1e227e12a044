package generator

import (
	"encoding/json"
	"fmt"
	"math"
	"math/bits"
)

// subBits sets the histogram's precision. Values in one bucket differ by at most 1/2^subBits
// (0.8%). Each value below 2^(subBits+1) has its own bucket.
const subBits = 7

// Histogram counts values of any size in buckets whose width grows with the value. It is not safe
// for concurrent use.
type Histogram struct {
	counts []int64
	total  int64
	max    int64
}

// Add counts a value; negative ones count as 0.
func (h *Histogram) Add(v int64) {
	v = max(v, 0)
	b := bucketOf(v)
	for b >= len(h.counts) {
		h.counts = append(h.counts, make([]int64, 1<<subBits)...)
	}
	h.counts[b]++
	h.total++
	h.max = max(h.max, v)
}

// Total returns the number of values counted, and Max returns the largest.
func (h *Histogram) Total() int64 { return h.total }
func (h *Histogram) Max() int64   { return h.max }

// Percentile returns the smallest value that p percent of the values do not exceed, rounded up to
// the end of its bucket. It returns 0 for an empty histogram.
func (h *Histogram) Percentile(p float64) int64 {
	want := int64(math.Ceil(p / 100 * float64(h.total)))
	var seen int64
	for b, n := range h.counts {
		if seen += n; n > 0 && seen >= want {
			return min(lastOf(b), h.max)
		}
	}
	return h.max
}

// bucketOf returns the bucket of v. A small value is its own bucket. For larger values each power
// of two has 2^subBits buckets, and the top subBits+1 bits of v select one.
func bucketOf(v int64) int {
	shift := max(0, bits.Len64(uint64(v))-subBits-1)
	return shift<<subBits + int(v>>shift)
}

// lastOf returns the largest value of a bucket.
func lastOf(b int) int64 {
	if b < 2<<subBits {
		return int64(b)
	}
	shift := b>>subBits - 1
	return int64(b-shift<<subBits+1)<<shift - 1
}

// histogramJSON lists the non-empty buckets, each with its largest value and its count.
type histogramJSON struct {
	Unit   string    `json:"unit"`
	Max    int64     `json:"max"`
	Values []int64   `json:"values"`
	Counts []int64   `json:"counts"`
	P      [4]string `json:"p50_p99_p999_p9999"`
}

// MarshalJSON encodes all non-empty buckets, so that any percentile can be computed from the file.
func (h *Histogram) MarshalJSON() ([]byte, error) {
	out := histogramJSON{Unit: "us", Max: h.max}
	for b, n := range h.counts {
		if n > 0 {
			out.Values, out.Counts = append(out.Values, lastOf(b)), append(out.Counts, n)
		}
	}
	for i, p := range []float64{50, 99, 99.9, 99.99} {
		out.P[i] = fmt.Sprint(h.Percentile(p))
	}
	return json.Marshal(out)
}

// UnmarshalJSON reads what MarshalJSON wrote.
func (h *Histogram) UnmarshalJSON(b []byte) error {
	var in histogramJSON
	if err := json.Unmarshal(b, &in); err != nil {
		return err
	}
	if len(in.Values) != len(in.Counts) {
		return fmt.Errorf("histogram: %d values, %d counts", len(in.Values), len(in.Counts))
	}
	*h = Histogram{}
	for i, v := range in.Values {
		h.Add(v)
		h.counts[bucketOf(v)] += in.Counts[i] - 1
		h.total += in.Counts[i] - 1
	}
	h.max = in.Max
	return nil
}
