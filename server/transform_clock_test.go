package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/transform/api"
)

// The input has a record whose timestamp the output's leader takes for too late, although both
// topics have the same limit. That is how a wrong clock looks. The transform waits, and then writes
// the record once. Only an output with a stricter limit makes it a bad record.
func TestTransformWaitsForAWrongClock(t *testing.T) {
	t.Parallel()
	n := openNode(t, testConfig(t.TempDir()))
	limit := func(d time.Duration) map[string]string {
		return map[string]string{"message.timestamp.after.max.ms": fmt.Sprint(d.Milliseconds())}
	}
	n.topic("in", 1, limit(24*time.Hour))
	n.topic("out", 1, limit(time.Hour))
	n.topic("strict", 1, limit(time.Minute))
	ahead := &kgo.Record{Topic: "in", Value: []byte("a"), Timestamp: time.Now().Add(4 * time.Hour)}
	if err := n.client.ProduceSync(t.Context(), ahead).FirstErr(); err != nil {
		t.Fatal(err)
	}
	n.setProps("in", limit(time.Hour))

	waits := transformsAt(t, n, "waits")
	waits.deploy(upperScript, "earliest", api.Deployment{})
	got := waits.until("the output has refused the record", func(x api.Transform) bool {
		return x.State == api.Stopped || strings.Contains(fmt.Sprint(x), "check the clocks")
	})
	if got.State == api.Stopped {
		t.Fatalf("the transform has stopped: %s", got.Cause)
	}
	n.setProps("out", limit(24*time.Hour))
	waits.untilDone()
	wantOutput(t, n, "out", 0, "A")

	stops := transformsAt(t, n, "stops")
	stops.deploy(upperScript, "earliest", api.Deployment{Input: "in", Outputs: []string{"strict"}})
	stops.untilStopped("topic strict refuses its output")
}
