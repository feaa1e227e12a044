package server

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/record"
)

// Shows that each topic has its own counters, that a refused batch counts only as an error, and
// that a deleted topic leaves the metrics.
func TestTopicTrafficIsMeasured(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	n.topic("a", 2, nil)
	n.topic("b", 1, map[string]string{"max.message.bytes": "1000"})
	n.fill("a", 0, 0, 5)
	n.fill("a", 1, 0, 2)
	batch := batchOf(t, nil, []byte("v"))
	until(t, "b has a leader", func() error { return n.holds("b", 0, 0) })
	if err := code(n.produce("b", 0, batch).ErrorCode); err != nil {
		t.Fatal(err)
	}
	wantCode(t, "a large batch", n.produce("b", 0, batchOf(t, nil, make([]byte, 2000))).ErrorCode, kerr.MessageTooLarge)
	if _, err := n.read("a", 0, 0); err != nil {
		t.Fatal(err)
	}
	until(t, "the counters are right", n.measures(
		`tidewater_topic_produce_records_total{topic="a"} 7`, `tidewater_topic_fetch_records_total{topic="a"} 5`,
		`tidewater_topic_produce_records_total{topic="b"} 1`, `tidewater_topic_fetch_records_total{topic="b"} 0`,
		`tidewater_topic_produce_requests_total{topic="b"} 2`, `tidewater_topic_produce_errors_total{topic="b"} 1`,
		fmt.Sprintf(`tidewater_topic_produce_bytes_total{topic="b"} %d`, len(batch)), "tidewater_produce_records_total 8"))
	if _, err := n.admin.DeleteTopic(t.Context(), "a"); err != nil {
		t.Fatal(err)
	}
	if got := n.values("topic_produce_bytes_total"); len(got) != 1 {
		t.Errorf("after a was deleted: %v, want only b", got)
	}
}

// Shows that the calls of uploads and tables reach the metrics with their cost, and that an outage
// shows as retries.
func TestStoreCallsAreMeasured(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	cfg.BucketPricesFile = filepath.Join(t.TempDir(), "prices.yaml")
	if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), "bucket-prices-file") {
		t.Errorf("a missing price file: %v", err)
	}
	if err := os.WriteFile(cfg.BucketPricesFile, []byte("currency: USD\nper-gib-month: 1\nper-1000-puts: 5\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	n := openNode(t, cfg)
	n.topic("t", 1, tiered())
	n.fill("t", 0, 0, 10)
	until(t, "a segment is counted", n.positive("bucket_transferred_bytes_total", "put_stream"))
	until(t, "requests have a cost", n.positive("bucket_request_cost_total", "USD put"))
	until(t, "segments have a cost", n.positive("bucket_segments_monthly_cost", "USD"))
	w.way.set(func(*http.Request) mishap { return busy })
	n.fill("t", 0, 10, 11)
	until(t, "retries are counted", n.positive("bucket_request_retries_total", "put"))
	w.way.set(nil)
}

// positive waits for a metric with these label values to be above 0.
func (n *node) positive(name, labels string) func() error {
	return func() error {
		if got := n.values(name); got[labels] <= 0 {
			return fmt.Errorf("%s is %v", name, got)
		}
		return nil
	}
}

// Shows that a read from the bucket is a miss and the same read again a hit, and that an open
// transaction shows as unstable records.
func TestCacheHitsAndUnstableRecordsAreMeasured(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	id := record.PartitionID{Topic: n.topic("t", 1, coldOnly())}
	n.fill("t", 0, 0, 10)
	read := func(counter string) func() error {
		return func() error { return errors.Join(n.holds("t", 0, 10), n.positive(counter, "bucket")()) }
	}
	until(t, "the records leave the disk", func() error {
		if h, err := n.partitions.Get(id); err == nil {
			if o, _ := h.Marks(); o.LocalLogStart == 10 {
				return nil
			}
		}
		return errors.New("not yet")
	})
	until(t, "a read misses", read("cache_misses_total"))
	until(t, "a read hits", read("cache_hits_total"))

	client, _ := openClient(t, n.KafkaAddr(), kgo.TransactionalID("open"))
	if err := errors.Join(client.BeginTransaction(), client.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr()); err != nil {
		t.Fatal(err)
	}
	until(t, "the record is unstable", n.measures("tidewater_unstable_records 1"))
	if err := client.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
		t.Fatal(err)
	}
	until(t, "the record is stable", n.measures("tidewater_unstable_records 0"))
}
