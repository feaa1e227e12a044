package generator

import (
	"errors"
	"fmt"
	"time"
)

// The kinds of load.
const (
	Produce = "produce"
	Latency = "latency"
	Fetch   = "fetch"
)

// RecordBytes is the length of a record's value.
const RecordBytes = 1 << 10

// Spec describes the load of one run.
type Spec struct {
	Kind    string   `json:"kind"`
	Brokers []string `json:"brokers"`
	Topic   string   `json:"topic"`
	// BatchBytes is the producer's maximum batch size. LingerMs is how long it waits for a batch to
	// fill.
	BatchBytes int32 `json:"batch_bytes"`
	LingerMs   int   `json:"linger_ms"`
	// Seconds limits the run. A latency run first warms up for WarmSeconds. The records of the
	// warm-up are checked for loss and duplicates, but their latency is not measured.
	Seconds     float64 `json:"seconds"`
	WarmSeconds float64 `json:"warm_seconds,omitempty"`
	// BytesMax ends a produce run, or a fetch run with Round, after this many bytes. 0 means no
	// limit.
	BytesMax int64 `json:"bytes_max,omitempty"`
	// Rate is the target rate of a latency run, in value bytes per second.
	Rate float64 `json:"rate,omitempty"`
	// Round makes a fetch run start again at offset 0 until Seconds have passed. Without it, the run
	// reads the topic once.
	Round bool `json:"round,omitempty"`

	// Values selects what a latency run sends: Random, JSON or Avro. If it is empty, values are cut
	// from Payload. SchemaID is the registry's id of AvroSchema.
	Values   string `json:"values,omitempty"`
	SchemaID int32  `json:"schema_id,omitempty"`
	// FromEnd makes a latency run skip the records that the topic already has.
	FromEnd bool `json:"from_end,omitempty"`
	// KeepAcks makes a latency run return Result.Acks.
	KeepAcks bool `json:"keep_acks,omitempty"`
}

func (s Spec) linger() time.Duration { return time.Duration(s.LingerMs) * time.Millisecond }

func (s Spec) validate() error {
	switch {
	case s.Kind != Produce && s.Kind != Latency && s.Kind != Fetch:
		return fmt.Errorf("kind %q: want %s, %s or %s", s.Kind, Produce, Latency, Fetch)
	case len(s.Brokers) == 0 || s.Topic == "":
		return errors.New("want brokers and a topic")
	case s.Seconds <= 0:
		return errors.New("seconds: want more than 0")
	case s.Kind == Latency && s.Rate < RecordBytes:
		return fmt.Errorf("rate %g: want at least a record a second", s.Rate)
	case s.Kind != Fetch && s.BatchBytes < 2*RecordBytes:
		return fmt.Errorf("batch bytes %d: want at least two records", s.BatchBytes)
	}
	return nil
}

// Result holds the measurements of a run. An MB is 10^6 bytes: of batches in a fetch run, and of
// values otherwise.
type Result struct {
	Kind string `json:"kind"`
	// Seconds is the time from the first record to the last ack, or from the first request to the
	// last byte.
	Seconds float64 `json:"seconds"`
	MB      float64 `json:"mb"`
	Records int64   `json:"records"`
	// CPUSeconds is the generator's own user and system CPU time.
	CPUSeconds float64 `json:"cpu_seconds"`
	// PerSecond is the MB acked or read in each second.
	PerSecond []float64 `json:"mb_per_second"`

	// EndToEnd and Ack are the microseconds from when a record was due until it was read or acked.
	EndToEnd *Histogram `json:"end_to_end,omitempty"`
	Ack      *Histogram `json:"ack,omitempty"`
	// GapMs is the longest time in which a partition with records due acked nothing.
	GapMs float64 `json:"gap_ms,omitempty"`
	// Lost counts acked records that were never read, Doubled counts records read more than once, and
	// Refused counts records that the producer failed to write.
	Lost    int64 `json:"lost"`
	Doubled int64 `json:"doubled"`
	Refused int64 `json:"refused"`
	// Fault explains why the run is invalid. It is empty for a valid run.
	Fault string `json:"fault,omitempty"`

	Acks *Acks `json:"acks,omitempty"`
}

// MBps returns the throughput of the run in MB/s.
func (r Result) MBps() float64 { return r.MB / r.Seconds }
