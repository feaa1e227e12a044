package server

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Shows that a committed transaction counts after a restore in all its partitions, also
// where the bucket has its records and not its marker: whether the state of transactions
// says so, or ends before it, and the marker elsewhere lies in a sealed segment.
// That needs --keep-partial-transactions. Without it, the restore aborts it in all of them.
func TestRestoreCompletesCommits(t *testing.T) {
	for name, states := range map[string][]kmsg.TransactionState{
		"complete": {kmsg.TransactionStatePrepareCommit, kmsg.TransactionStateCompleteCommit},
		"ongoing":  {kmsg.TransactionStateOngoing},
		"unknown":  nil,
	} {
		t.Run(name, func(t *testing.T) { restoreCompletes(t, states) })
	}
}

func restoreCompletes(t *testing.T, states []kmsg.TransactionState) {
	w := newWorld(t)
	old := openNode(t, w.config())
	old.topic("t", 2, coldOnly())
	coordinators, _ := openClient(t, old.KafkaAddr(), kgo.TransactionalID("makes the topic"))
	producer, _, err := coordinators.ProducerID(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	producer += 1000
	began := time.Now().UnixMilli()
	for p := range int32(2) {
		b := record.Builder{Transactional: true, Producer: &record.Producer{ID: producer, Epoch: 3}}
		b.Add(began, nil, []byte("committed"))
		old.write("t", p, b)
	}
	ended := make(chan error, 1)
	old.coordinators.EndHere("t", 0, logio.Marker{ProducerID: producer, ProducerEpoch: 3, Commit: true, Began: began}, func(err error) { ended <- err })
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	state := kmsg.NewTxnMetadataValue()
	state.Version, state.ProducerID, state.ProducerEpoch, state.TimeoutMillis, state.StartTimestamp = 1, producer, 3, 60_000, began
	state.LastUpdateTimestamp = began
	places := []kmsg.TxnMetadataValueTopic{{Topic: "t", Partitions: []int32{0, 1}}}
	for _, s := range states {
		state.State, state.Topics = s, places
		b := record.Builder{}
		b.Add(0, (&kmsg.TxnMetadataKey{TransactionalID: "id"}).AppendTo(nil), state.AppendTo(nil))
		old.write(cluster.TransactionStateTopic,
			record.KeyedPartition("id", int32(len(old.controller.View().TopicByName(cluster.TransactionStateTopic).Partitions))), b)
		places = nil
	}
	old.untilCold("t", 0, 2)
	old.untilInBucket()
	old.close()

	w.rehearseAborts(0, 1)
	cfg := w.restorePartial()
	n := openNode(t, cfg)
	if got := committedIn(t, n); !slices.Equal(got, []string{"0 committed", "0 end", "1 committed", "1 end"}) {
		t.Errorf("readers of committed data get %q", got)
	}
}
