package broker

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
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
