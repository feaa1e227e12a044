package storemeter

import (
	"github.com/prometheus/client_golang/prometheus"

	"tidewater/internal/observe/metrics"
)

// RequestPrices are what a store charges for requests and traffic. The tags are keys of the price
// file.
type RequestPrices struct {
	Per1000Puts float64 `yaml:"per-1000-puts"`
	// Per1000Gets is also for HEAD requests.
	Per1000Gets    float64 `yaml:"per-1000-gets"`
	Per1000Lists   float64 `yaml:"per-1000-lists"`
	Per1000Deletes float64 `yaml:"per-1000-deletes"`
	// PerGiBRead is for 2^30 bytes that leave the store: its fees for retrieval and traffic together.
	PerGiBRead float64 `yaml:"per-gib-read"`
}

// Prices are the prices for the estimates.
type Prices struct {
	RequestPrices
	Currency    string
	PerGiBMonth float64
}

// sent returns the requests of an operation, including the repeated ones.
func (m *Meter) sent(op operation) float64 {
	return float64(m.of[op].requests.Load() + m.of[op].retries.Load())
}

// requests returns the same with the bytes that were read.
func (m *Meter) requests(op operation) Requests {
	return requestsOf(op, m.sent(op), float64(m.of[op].bytes.Load()))
}

// Metrics returns the counters, and the estimates of cost unless prices is nil. stored returns the
// bytes in the bucket that this broker accounts for.
func (m *Meter) Metrics(prices *Prices, stored func() int64) metrics.Collector {
	each := func(read func(operation) float64, more ...string) (out []metrics.Sample) {
		for op, name := range operationNames {
			out = append(out, metrics.Of(read(operation(op)), append([]string{name}, more...)...))
		}
		return out
	}
	counters := func(name, help string, labels []string, read func() []metrics.Sample) metrics.Family {
		f := metrics.Gauges(name, help, labels, read)
		f.Kind = prometheus.CounterValue
		return f
	}
	return metrics.Collector{
		metrics.Counters("bucket_requests_total",
			"Requests to the store, including retries, by operation: put, put_stream (segments and table files), get, head, list, delete.", "operation",
			func() []metrics.Sample { return each(m.sent) }),
		metrics.Counters("bucket_request_retries_total", "Requests that were repeated because the store throttled, failed or did not answer.", "operation",
			func() []metrics.Sample {
				return each(func(op operation) float64 { return float64(m.of[op].retries.Load()) })
			}),
		metrics.Counters("bucket_transferred_bytes_total", "Bytes of objects that were stored (put, put_stream) or read (get).", "operation",
			func() []metrics.Sample {
				return each(func(op operation) float64 { return float64(m.of[op].bytes.Load()) })[:opGet+1]
			}),
		counters("bucket_request_errors_total", "Calls to the store that failed after all retries, by error: unavailable, denied, other. "+
			"A missing or an existing object is no error.", []string{"operation", "error"},
			func() (out []metrics.Sample) {
				for f, name := range failureNames {
					out = append(out, each(func(op operation) float64 { return float64(m.of[op].errors[f].Load()) }, name)...)
				}
				return out
			}),
		counters("bucket_request_cost_total", "Estimated cost of the requests to the store and of the bytes read. Only with bucket-prices-file.",
			[]string{"operation", "currency"},
			func() []metrics.Sample {
				if prices == nil {
					return nil
				}
				return each(func(op operation) float64 { return m.requests(op).Cost(&prices.RequestPrices) }, prices.Currency)
			}),
		metrics.Gauges("bucket_segments_monthly_cost",
			"Estimated cost per month of storing the segments of the partitions that this broker leads. Only with bucket-prices-file.", []string{"currency"},
			func() []metrics.Sample {
				if prices == nil {
					return nil
				}
				return []metrics.Sample{metrics.Of(float64(stored())/(1<<30)*prices.PerGiBMonth, prices.Currency)}
			}),
	}
}
