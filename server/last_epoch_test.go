package server

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/test/testclient"
	"tidewater/transform/api"
)

// presetEpoch stores an epoch and a new producer id, which it returns, for a transactional id. The
// coordinator reads the epoch at its next start.
func (n *node) presetEpoch(id string, epoch int16) int64 {
	n.t.Helper()
	k, _ := openClient(n.t, n.KafkaAddr(), kgo.TransactionalID("unused "+id)) // no client may use a transform's id
	producer, _, err := k.ProducerID(n.t.Context())
	if err != nil {
		n.t.Fatal(err)
	}
	state, now := kmsg.NewTxnMetadataValue(), time.Now().UnixMilli()
	state.Version, state.ProducerID, state.ProducerEpoch, state.TimeoutMillis = 1, producer, epoch, 60_000
	state.StartTimestamp, state.LastUpdateTimestamp = -1, now
	var b record.Builder
	b.Add(now, (&kmsg.TxnMetadataKey{TransactionalID: id}).AppendTo(nil), state.AppendTo(nil))
	partitions := len(n.controller.View().TopicByName(cluster.TransactionStateTopic).Partitions)
	n.write(cluster.TransactionStateTopic, record.KeyedPartition(id, int32(partitions)), b)
	return producer
}

// Clients and a transform continue with a new producer id after their last epoch, whether that ends
// with a commit or an abort. No record is lost or doubled.
func TestProducersOutliveTheirEpochs(t *testing.T) {
	n := openNode(t, newWorld(t).config())
	n.topic("in", 1, tiered())
	n.topic("aborts", 1, nil)
	x := transformsAt(t, n, "upper")
	x.deploy(upperScript, "", api.Deployment{})
	x.do(api.Pause, "")
	old := map[string]int64{ // by the topic that the producer writes
		"in": n.presetEpoch("in", math.MaxInt16-3), "aborts": n.presetEpoch("aborts", math.MaxInt16-3),
		"out": n.presetEpoch(n.controller.View().Transform("upper").Group()+".0", math.MaxInt16-7), // a resume takes epochs, too
	}
	cfg := n.cfg
	n.close()
	n = openNode(t, cfg)
	x = transformsAt(t, n, "upper")
	x.do(api.Resume, "")
	for _, topic := range []string{"in", "aborts"} {
		k, _ := openClient(t, n.KafkaAddr(), kgo.TransactionalID(topic))
		for i, value := range strings.Fields("a b c d e f g") {
			if err := testclient.Transact(t.Context(), k, topic, 1, value, topic == "in" || value != "b"); err != nil {
				t.Fatalf("%s: transaction %s: %v", topic, value, err)
			}
			n.untilEnds(topic, 2*(i+1))
			x.untilDone()
		}
	}
	for topic, want := range map[string]string{"in": "a b c d e f g", "aborts": "a c d e f g", "out": "A B C D E F G"} {
		wantOutput(t, n, topic, 0, want)
		all := committedRecords(t, n, topic, 0)
		if first, last := all[0].ProducerID, all[len(all)-1].ProducerID; first != old[topic] || last == first {
			t.Errorf("%s begins with producer %d and ends with %d, want %d and a new one", topic, first, last, old[topic])
		}
	}
}
