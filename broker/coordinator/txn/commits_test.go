package txn

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// commit has the producer of an id write to some partitions and commit.
func (w *world) commit(id string, producer int64, in ...kmsg.AddPartitionsToTxnRequestTopic) {
	add := kmsg.NewPtrAddPartitionsToTxnRequest()
	add.Version, add.TransactionalID, add.ProducerID, add.Topics = 3, id, producer, in
	w.submit(add)
	end := kmsg.NewPtrEndTxnRequest()
	end.Version, end.TransactionalID, end.ProducerID, end.Commit = 4, id, producer, true
	w.submit(end)
	w.now = w.now.Add(time.Second)
}

// restore returns what a restore reports if orders-0 has all transactions of a producer, and
// orders-1 none.
func (w *world) restore(producer int64) (cut []TruncatedWrite) {
	whole, empty := TopicPartition{"orders", 0}, TopicPartition{"orders", 1}
	p := NewRestoreResolver(map[TopicPartition]Log{
		whole: {End: 50, Producers: []logio.ProducerState{{ID: producer, TxnStart: -1, Ended: w.began}}},
		empty: {End: 7},
	}, w.now.UnixMilli())
	for _, b := range w.log.Batches {
		if b.BaseOffset() >= w.log.Start {
			if err := p.Take(b); err != nil {
				w.t.Fatal(err)
			}
		}
	}
	_, cut = p.Ends()
	return cut
}

// A broker has not reached the bucket since before the producer's last 30 transactions, and
// __transaction_state no longer has the record of the only one that wrote to its partition. A
// restore still reports the partition, also after the coordinator has moved in between.
func TestPartitionsOfRemovedDecisionsAreReported(t *testing.T) {
	for _, fails := range []int{0, 10, 20} { // after so many transactions
		w := newWorld(t)
		w.records = 4
		w.lead()
		id := "t"
		begin := kmsg.NewPtrInitProducerIDRequest()
		begin.Version, begin.TransactionalID, begin.TransactionTimeoutMillis, begin.ProducerID = 4, &id, 60_000, -1
		w.submit(begin)
		topic := func(partitions ...int32) kmsg.AddPartitionsToTxnRequestTopic {
			return kmsg.AddPartitionsToTxnRequestTopic{Topic: "orders", Partitions: partitions}
		}
		w.commit(id, w.ids, topic(0, 1))
		first := w.log.End
		for n := range 30 {
			if n == fails {
				w.lead()
			}
			w.commit(id, w.ids, topic(0))
			w.advance(10 * time.Second)
		}
		if w.log.Start <= first {
			t.Fatalf("the log still begins at %d, and the decision is before %d", w.log.Start, first)
		}
		if cut := w.restore(w.ids); !slices.Equal(cut, []TruncatedWrite{{TopicPartition{"orders", 1}, w.ids, 7, 7}}) {
			t.Errorf("the restore reports %+v", cut)
		}
	}
}

// Shows that the list of commits stays small whatever a producer does, comes back from its record,
// and says up to when it lacks commits.
func TestCommitsAreBounded(t *testing.T) {
	f := stateRecord{state: prepareCommit, producer: 7, forgotten: 5}
	for n := range int64(400) {
		f.started, f.updated, f.places = 1000+n, 2000+n, nil
		for p := range int32(100) {
			f.places = append(f.places, TopicPartition{fmt.Sprintf("a topic with a long name %03d", n), p * 2})
		}
		f.remember()
	}
	if n := len(f.commits); n != commitPlacesMax/100 || f.forgotten != 2000+400-int64(n)-1 {
		t.Errorf("%d commits are left, others were forgotten up to %d", n, f.forgotten)
	}
	var again stateRecord
	list := f.encodeCommits()
	again.decodeCommits(list)
	if len(list) > commitsBytesMax*11/10 || fmt.Sprint(again.commits) != fmt.Sprint(f.commits) || again.forgotten != f.forgotten {
		t.Errorf("%d commits come back from %d bytes as %d, forgotten up to %d", len(f.commits), len(list), len(again.commits), again.forgotten)
	}
	for i := range f.commits { // longer names, which do not fit
		for p := range f.commits[i].places {
			f.commits[i].places[p].Topic = fmt.Sprintf("%0200d", i*100+p)
		}
	}
	list = f.encodeCommits()
	again.decodeCommits(list)
	if newest := &f.commits[len(f.commits)-1]; len(list) > commitsBytesMax*11/10 || again.forgotten < newest.decided-5 {
		t.Errorf("%d bytes have %d commits, forgotten up to %d", len(list), len(again.commits), again.forgotten)
	}
	for n := range int32(2 * commitsMax) { // each transaction writes to another partition
		f.updated++
		f.places = []TopicPartition{{"a", n}}
		f.remember()
	}
	if n := len(f.commits); n != commitsMax || f.forgotten != f.updated-commitsMax {
		t.Errorf("%d commits of one partition each are left, others were forgotten up to %d, want %d", n, f.forgotten, f.updated-commitsMax)
	}
	f.started, f.updated, f.places = 9000, f.updated+reportedMs+1, []TopicPartition{{"b", 0}}
	if f.remember(); len(f.commits) != 1 {
		t.Errorf("%d commits are left after an hour", len(f.commits)-1)
	}
}

// The log lacks the older records of an id. Then it is not known where the id's transactions wrote
// before, and the coordinator records that.
func TestRemovedRecordsWithoutCommitsAreForgotten(t *testing.T) {
	for _, c := range []struct {
		name string
		stateRecord
		forgotten int64
	}{
		{"a new id", stateRecord{state: empty, previous: -1, updated: 9}, 0},
		{"its record was written again", stateRecord{state: completeCommit, previous: -1, updated: 9}, 9},
		{"another epoch", stateRecord{state: empty, epoch: 1, previous: -1, updated: 9}, 9},
		{"another producer", stateRecord{state: empty, previous: 6, updated: 9}, 9},
	} {
		l := loader{ids: idRecords{listBytesMax: 1 << 20}}
		if err := l.put(encodeKey("t"), encodeValue(&c.stateRecord), false); err != nil {
			t.Fatal(err)
		}
		next := c.stateRecord
		next.updated = 10
		if err := l.put(encodeKey("t"), encodeValue(&next), false); err != nil {
			t.Fatal(err)
		}
		if f := l.ids.newest["t"]; f.forgotten != c.forgotten {
			t.Errorf("%s: forgotten up to %d, want %d", c.name, f.forgotten, c.forgotten)
		}
		p := NewRestoreResolver(nil, 9)
		var one record.Builder
		one.Add(0, encodeKey("t"), encodeValue(&c.stateRecord))
		if b, err := one.Build(0); err != nil || p.Take(b) != nil || p.Forgotten() != c.forgotten {
			t.Errorf("%s: a restore reports %d as forgotten, want %d (%v)", c.name, p.Forgotten(), c.forgotten, err)
		}
		next.forgotten, next.commits = 3, []commit{{identity: identity{7, 1}, began: 1, decided: 2, places: []TopicPartition{{"a", 1}}}}
		if err := l.put(encodeKey("t"), encodeWhole(&next), false); err != nil {
			t.Fatal(err)
		}
		if f := l.ids.newest["t"]; f.forgotten != 3 || fmt.Sprint(f.commits) != fmt.Sprint(next.commits) {
			t.Errorf("%s: the list of a record comes back as %+v, forgotten up to %d", c.name, f.commits, f.forgotten)
		}
	}
}

// A coordinator loads an id whose list of commits needs more memory than all ids may use together.
// Other clients can still create ids, and a restore reports that the list is missing.
func TestLoadedCommitsLeaveRoomForIDs(t *testing.T) {
	w := newWorld(t)
	begin := func(id string) string {
		req := kmsg.NewPtrInitProducerIDRequest()
		req.Version, req.TransactionalID, req.TransactionTimeoutMillis, req.ProducerID = 4, &id, 60_000, -1
		w.told()
		w.submit(req)
		return w.told()
	}
	begin("t")
	many := kmsg.AddPartitionsToTxnRequestTopic{Topic: "orders"}
	for p := range int32(1000) {
		many.Partitions = append(many.Partitions, p)
	}
	w.commit("t", w.ids, many)
	decided := w.now.Add(-time.Second).UnixMilli()
	w.idsBytes = 1000 * commitPlaceBytes
	w.lead()
	if got := begin("new"); got != fmt.Sprintf("init: ok producer=%d epoch=0\n", w.ids) {
		t.Errorf("a new id gets %q", got)
	}
	w.c.With("t", func(c *core) {
		if f := &c.txns["t"].stateRecord; len(f.commits) != 0 || f.forgotten != decided {
			t.Errorf("%d commits are left, others were forgotten up to %d, want %d", len(f.commits), f.forgotten, decided)
		}
	})
}

// Shows that many ids with many partitions each do not fill memory while a log is read, and that
// what is left out is known.
func TestListsOfManyIDsAreBoundedWhileALogIsRead(t *testing.T) {
	ids := idRecords{listBytesMax: 100_000}
	var places []TopicPartition
	for p := range int32(100) {
		places = append(places, TopicPartition{"t", p})
	}
	for n := range int64(1000) {
		id := fmt.Sprint(n % 500)
		f := &stateRecord{state: prepareCommit, producer: n % 500, started: 1000 + n, updated: 2000 + n, places: places}
		ids.put(id, f)
	}
	sum, forgotten := int64(0), int64(0)
	for _, f := range ids.all() {
		sum += f.commitsSize()
		forgotten = max(forgotten, f.forgotten)
	}
	if sum == 0 || sum > ids.listBytesMax || sum != ids.listBytes || forgotten < 2900 {
		t.Errorf("the lists have %d bytes, counted are %d; commits up to %d are forgotten", sum, ids.listBytes, forgotten)
	}
}
