package server

import (
	"net/http"
	"testing"
)

// The console and the metrics show the same lag, and the same bytes in the bucket.
func TestConsoleAndMetricsAgree(t *testing.T) {
	n := openNode(t, newWorld(t).config())
	n.topic("t", 2, tiered())
	n.fill("t", 0, 0, 10)
	n.fill("t", 1, 0, 20)
	b := newBrowser(n)
	b.Await("/topics/t/partitions", "Offsets 30", "!In the bucket 0 B")
	b.Await("/topics", " in the bucket, 0 B only on brokers")
	b.Want("/", "", http.StatusOK, "Where the data lies", "!In the bucket 0 B", "!Memory")
	if n.values("topic_bucket_bytes")["t"] == 0 {
		t.Error("the metric lacks the records that the bucket has")
	}

	until(t, "commit", func() error { return n.commitOffset("g", "t", 4) })
	b.Want("/topics/t/trim", "partition=1&offset=5&confirm=t", http.StatusOK)
	b.Await("/groups", " g 21 ")
	b.Await("/group?id=g", "a lag of 21 records")
	n.coordinators.UpdateLags(t.Context())
	if got := n.values("group_lag_records")["g t"]; got != 6+15 {
		t.Errorf("the metric has a lag of %v", got)
	}
}
