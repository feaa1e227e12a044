package server

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Shows what a restore makes of transactions: one that was decided is completed as it
// was decided where it has no marker yet, one that was open is aborted, and their
// producers are fenced. The next producer with the same transactional id starts with a new
// producer id. A partition whose log goes further may have the marker already, and the
// producer's next transaction in the same epoch: that one is aborted, too.
// Without --keep-partial-transactions, the restore also aborts the decided one.
func TestRestoreEndsTransactions(t *testing.T) {
	w := newWorld(t)
	old := openNode(t, w.config())
	old.topic("t", 3, coldOnly())
	open, _ := openClient(t, old.KafkaAddr(), kgo.TransactionalID("open"))
	if err := open.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	if err := open.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Partition: 1, Value: []byte("open")}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	decided, err := old.controller.NextProducerID(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	began := time.Now().UnixMilli()
	batch := func(partition, sequence int32, value string) {
		b := record.Builder{Transactional: true, Producer: &record.Producer{ID: decided, Epoch: 3, Sequence: sequence}}
		b.Add(time.Now().UnixMilli(), nil, []byte(value)) // or retention takes it
		old.write("t", partition, b)
	}
	batch(0, 0, "decided")
	batch(2, 0, "decided")
	ended := make(chan error, 1)
	old.coordinators.EndHere("t", 2, logio.Marker{ProducerID: decided, ProducerEpoch: 3, Commit: true, Began: began}, func(err error) { ended <- err })
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	batch(2, 1, "next")
	state := kmsg.NewTxnMetadataValue()
	state.Version, state.State, state.ProducerID, state.ProducerEpoch, state.TimeoutMillis = 1, kmsg.TransactionStatePrepareCommit, decided, 3, 60_000
	state.StartTimestamp, state.LastUpdateTimestamp = began, began
	state.Topics = []kmsg.TxnMetadataValueTopic{{Topic: "t", Partitions: []int32{0, 2}}}
	b := record.Builder{}
	b.Add(0, (&kmsg.TxnMetadataKey{TransactionalID: "decided"}).AppendTo(nil), state.AppendTo(nil))
	old.write(cluster.TransactionStateTopic,
		record.KeyedPartition("decided", int32(len(old.controller.View().TopicByName(cluster.TransactionStateTopic).Partitions))), b)
	old.untilInBucket()
	id, epoch, err := open.ProducerID(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	old.close()

	w.rehearseAborts(0, 2)
	cfg := w.restorePartial()
	openNode(t, cfg).close() // whatever it has come to
	cfg = w.restorePartial()
	n := openNode(t, cfg)
	until(t, "nothing of before is open", func() error {
		for p := range int32(3) {
			h, err := n.partitions.Get(record.PartitionID{Topic: n.controller.View().TopicByName("t").ID, Partition: p})
			if err != nil {
				return err
			}
			if o, err := h.Offsets(); err != nil || o.LastStable != o.HighWatermark {
				return fmt.Errorf("partition %d: %+v, %v", p, o, err)
			}
		}
		if n.coordinators.Transactions.Past() {
			return errors.New("there are transactional ids of before")
		}
		return nil
	})
	end := kmsg.NewPtrEndTxnRequest()
	end.TransactionalID, end.ProducerID, end.ProducerEpoch, end.Commit = "open", id, epoch, true
	if r, err := end.RequestWith(t.Context(), n.client); err != nil || r.ErrorCode != kerr.InvalidProducerIDMapping.Code {
		t.Errorf("the producer of before commits: %v, %v", r, err)
	}
	for p, id := range []string{"decided", "open", "another"} {
		c, _ := openClient(t, n.KafkaAddr(), kgo.TransactionalID(id))
		if err := errors.Join(c.BeginTransaction(), c.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Partition: int32(p), Value: []byte("end")}).FirstErr(),
			c.EndTransaction(t.Context(), kgo.TryCommit)); err != nil {
			t.Fatal(err)
		}
	}
	all := map[int32]kgo.Offset{0: kgo.NewOffset().AtStart(), 1: kgo.NewOffset().AtStart(), 2: kgo.NewOffset().AtStart()}
	reader, _ := openClient(t, n.KafkaAddr(), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"t": all}))
	var got []string
	until(t, "all partitions are read", func() error {
		reader.PollFetches(t.Context()).EachRecord(func(r *kgo.Record) { got = append(got, fmt.Sprint(r.Partition, " ", string(r.Value))) })
		if !slices.Contains(got, "0 end") || !slices.Contains(got, "1 end") || !slices.Contains(got, "2 end") {
			return fmt.Errorf("read %q", got)
		}
		return nil
	})
	if slices.Sort(got); !slices.Equal(got, []string{"0 decided", "0 end", "1 end", "2 decided", "2 end"}) {
		t.Errorf("readers of committed data get %q", got)
	}
}

// write has a batch appended as a coordinator's is, past what checks clients.
func (n *node) write(topic string, partition int32, b record.Builder) {
	n.t.Helper()
	n.epochOf(topic, partition) // waits until this broker leads it
	h, err := n.partitions.Get(record.PartitionID{Topic: n.controller.View().TopicByName(topic).ID, Partition: partition})
	if err != nil {
		n.t.Fatal(err)
	}
	batch, err := b.Build(0)
	if err != nil {
		n.t.Fatal(err)
	}
	done := make(chan error, 1)
	h.Append(logio.AppendRequest{Batch: batch, Acks: logio.AcksAll, Internal: true, Done: func(r logio.AppendResult) { done <- r.Err }})
	if err := <-done; err != nil {
		n.t.Fatal(err)
	}
}
