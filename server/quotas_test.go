package server

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// quota is what is set for a client id.
func (n *node) quota(clientID string) string {
	n.t.Helper()
	found, err := n.admin.DescribeClientQuotas(n.t.Context(), true, []kadm.DescribeClientQuotaComponent{{Type: "client-id", MatchName: &clientID}})
	if err != nil || len(found) != 1 {
		n.t.Fatalf("quotas of %s: %+v, %v", clientID, found, err)
	}
	return fmt.Sprint(found[0].Values)
}

// throttleHook adds up how long a client was told to wait.
type throttleHook struct{ atomic.Int64 }

func (h *throttleHook) OnBrokerThrottle(_ kgo.BrokerMetadata, wait time.Duration, after bool) {
	if after {
		h.Add(int64(wait))
	}
}

// Shows that a quota outlives a restart, and that a client which uses more is told to
// wait, while what it sent is there, and others are not.
func TestQuotaHoldsAfterARestart(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t.TempDir())
	n := openNode(t, cfg)
	n.topic("t", 1, nil)
	n.clients().SetQuota("slow", "producer_byte_rate", 1000)
	n.close()
	cfg.KafkaAddr = n.cfg.KafkaAddr
	n = openNode(t, cfg)
	if got := n.quota("slow"); got != "[producer_byte_rate=1000.000000]" {
		t.Errorf("after the restart it is %s", got)
	}
	for id, slowed := range map[string]bool{"slow": true, "fast": false} {
		var waits throttleHook
		client, _ := openClient(t, n.KafkaAddr(), kgo.ClientID(id), kgo.WithHooks(&waits), kgo.ProducerBatchCompression(kgo.NoCompression()))
		if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: make([]byte, 100_000)}).FirstErr(); err != nil {
			t.Fatalf("%s: %v", id, err)
		}
		if waited := time.Duration(waits.Load()); (waited > 0) != slowed {
			t.Errorf("%s waited %v", id, waited)
		}
	}
	if end, err := n.admin.ListEndOffsets(t.Context(), "t"); err != nil || end["t"][0].Offset != 2 {
		t.Errorf("the log ends at %v, %v", end, err)
	}
}
