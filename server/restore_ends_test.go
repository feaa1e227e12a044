package server

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/recovery/offline"
)

// transact writes a record of a transaction of producer 1000, epoch 3.
func (n *node) transact(partition, sequence int32, value string) {
	b := record.Builder{Transactional: true, Producer: &record.Producer{ID: 1000, Epoch: 3, Sequence: sequence}}
	b.Add(time.Now().UnixMilli(), nil, []byte(value))
	n.write("t", partition, b)
}

// mark ends a transaction of producer 1000 in partition 0.
func (n *node) mark(t *testing.T, began int64, commit bool) {
	t.Helper()
	ended := make(chan error, 1)
	n.coordinators.EndHere("t", 0, logio.Marker{ProducerID: 1000, ProducerEpoch: 3, Commit: commit, Began: began}, func(err error) { ended <- err })
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
}

// committedIn gives what readers of committed data get from both partitions.
func committedIn(t *testing.T, n *node) (got []string) {
	t.Helper()
	all := map[int32]kgo.Offset{0: kgo.NewOffset().AtStart(), 1: kgo.NewOffset().AtStart()}
	reader, _ := openClient(t, n.KafkaAddr(), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"t": all}))
	if err := reader.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte("end")},
		&kgo.Record{Topic: "t", Partition: 1, Value: []byte("end")}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	until(t, "all partitions are read", func() error {
		reader.PollFetches(t.Context()).EachRecord(func(r *kgo.Record) { got = append(got, fmt.Sprint(r.Partition, " ", string(r.Value))) })
		if !slices.Contains(got, "0 end") || !slices.Contains(got, "1 end") {
			return fmt.Errorf("read %q", got)
		}
		return nil
	})
	slices.Sort(got)
	return got
}

// A restore finds the commit marker in one log, however many segments follow it. The bucket lacks
// the other marker and the state of transactions. So the restore aborts the transaction everywhere,
// or commits it everywhere if it keeps partial ones.
func TestRestoreFindsMarkersInOlderSegments(t *testing.T) {
	for _, later := range []int{0, 1, 3} {
		t.Run(fmt.Sprint(later, " segments follow"), func(t *testing.T) {
			w := newWorld(t)
			old := openNode(t, w.config())
			old.topic("t", 2, coldOnly())
			old.transact(0, 0, "committed")
			old.transact(1, 0, "committed")
			old.mark(t, time.Now().UnixMilli(), true)
			old.untilCold("t", 0, 2)
			for i := range later {
				b := record.Builder{}
				b.Add(0, nil, []byte("later"))
				old.write("t", 0, b)
				old.untilCold("t", 0, record.Offset(3+i))
			}
			old.untilInBucket()
			old.close()

			w.rehearseAborts(0, 1)
			cfg := w.restorePartial()
			if got := committedIn(t, openNode(t, cfg)); !slices.Contains(got, "0 committed") || !slices.Contains(got, "1 committed") {
				t.Errorf("the transaction is torn: readers of committed data get %q", got)
			}
		})
	}
}

// A restore ends a transaction by its own marker, and not by that of the producer's next one,
// which has the same epoch. The bucket has both markers of partition 0, the first of them in a
// sealed segment, and of partition 1 only the records of the first transaction.
func TestRestoreEndsTransactionsByTheirOwnMarkers(t *testing.T) {
	for _, commit := range []bool{true, false} {
		t.Run(fmt.Sprint("the first is committed: ", commit), func(t *testing.T) {
			w := newWorld(t)
			old := openNode(t, w.config())
			old.topic("t", 2, coldOnly())
			began := time.Now().UnixMilli()
			old.transact(0, 0, "first")
			old.transact(1, 0, "first")
			old.mark(t, began, commit)
			old.untilCold("t", 0, 2)
			old.transact(0, 1, "second")
			old.mark(t, began+1, !commit)
			old.untilInBucket()
			old.close()

			if commit {
				w.rehearseAborts(0, 1)
			} else {
				w.rehearseAborts()
			}
			cfg := w.restorePartial()
			if got := committedIn(t, openNode(t, cfg)); slices.Contains(got, "0 first") != commit || slices.Contains(got, "1 first") != commit {
				t.Errorf("readers of committed data get %q", got)
			}
		})
	}
}

// A restore that keeps partial transactions commits what was committed, however long the markers
// had to wait for the leaders of its partitions. The bucket has the records and the decision.
func TestRestoreKeepsCommitsOfAnyAge(t *testing.T) {
	for _, ago := range []time.Duration{0, 2 * time.Minute, 2 * time.Hour} {
		t.Run(fmt.Sprint("decided ", ago, " ago"), func(t *testing.T) {
			w := newWorld(t)
			old := openNode(t, w.config())
			old.topic("t", 2, coldOnly())
			coordinators, _ := openClient(t, old.KafkaAddr(), kgo.TransactionalID("makes the topic"))
			if _, _, err := coordinators.ProducerID(t.Context()); err != nil {
				t.Fatal(err)
			}
			began := time.Now().Add(-ago).UnixMilli()
			old.transact(0, 0, "committed")
			old.transact(1, 0, "committed")
			state := kmsg.NewTxnMetadataValue()
			state.Version, state.ProducerID, state.ProducerEpoch, state.TimeoutMillis = 1, 1000, 3, 60_000
			state.State, state.StartTimestamp, state.LastUpdateTimestamp = kmsg.TransactionStatePrepareCommit, began, began
			state.Topics = []kmsg.TxnMetadataValueTopic{{Topic: "t", Partitions: []int32{0, 1}}}
			b := record.Builder{}
			b.Add(0, (&kmsg.TxnMetadataKey{TransactionalID: "id"}).AppendTo(nil), state.AppendTo(nil))
			old.write(cluster.TransactionStateTopic,
				record.KeyedPartition("id", int32(len(old.controller.View().TopicByName(cluster.TransactionStateTopic).Partitions))), b)
			old.untilInBucket()
			old.close()

			if ago == 0 { // else the bucket has the logs up to long after the commit
				w.rehearseAborts(0, 1)
			}
			cfg := w.restorePartial()
			if got := committedIn(t, openNode(t, cfg)); !slices.Contains(got, "0 committed") || !slices.Contains(got, "1 committed") {
				t.Errorf("a committed transaction is lost: readers of committed data get %q", got)
			}
		})
	}
}

// The bucket has lost an old segment in which a restore looks for the end of a transaction. The
// restore says what to do, and then brings back the rest.
func TestRestoreGoesOnWithoutLostSegment(t *testing.T) {
	w := newWorld(t)
	old := openNode(t, w.config())
	old.topic("t", 2, coldOnly())
	old.transact(0, 0, "committed")
	old.transact(1, 0, "committed")
	old.mark(t, time.Now().UnixMilli(), true)
	old.untilCold("t", 0, 2)
	first := w.objects(".segment")
	if len(first) == 0 {
		t.Fatal("there is no segment to lose")
	}
	for i := range 3 {
		b := record.Builder{}
		b.Add(0, nil, []byte("later"))
		old.write("t", 0, b)
		old.untilCold("t", 0, record.Offset(3+i))
	}
	old.untilInBucket()
	old.close()
	for _, path := range first {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}

	cfg := w.config()
	if _, err := Restore(t.Context(), cfg, takeOver, nil); err == nil || !strings.Contains(err.Error(), "--end-at-damage") {
		t.Fatalf("restore without a segment: %v", err)
	}
	// The restore ends while it reports. It can be repeated, and reports the same.
	opts := offline.RestoreOptions{TakeOver: true, EndAtDamage: true}
	var reports []offline.RestoreReport
	killed := errors.New("killed")
	for _, end := range []error{killed, nil} {
		if _, err := Restore(t.Context(), cfg, opts, func(r *offline.RestoreReport) error {
			reports = append(reports, *r)
			return end
		}); !errors.Is(err, end) {
			t.Fatal(err)
		}
	}
	if len(reports) != 2 || reports[0].Records != reports[1].Records || !slices.Equal(reports[0].Cut, reports[1].Cut) ||
		!slices.Equal(reports[0].LeftOut, reports[1].LeftOut) {
		t.Errorf("%+v", reports)
	}
	openNode(t, cfg)
}
