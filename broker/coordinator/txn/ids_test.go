package txn

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/fair"
)

// Each transactional id stays in memory for a week, and comes back with each start. Shows that a
// client which creates one after another leaves room for those of other clients, that ids which
// exist go on, and that new ones are possible again after others have expired.
func TestMemoryOfTransactionalIDsIsBounded(t *testing.T) {
	const limit, each = 1_000_000, 30_000
	w := newWorld(t)
	w.idsBytes = limit
	w.lead()
	used := func() (n int64) {
		w.c.With("", func(c *core) { n = c.ids.Used() })
		return n
	}
	greedy, other := fair.Client{User: "greedy"}, fair.Client{Address: netip.MustParseAddr("10.0.0.2"), User: "other"}
	begin := func(from fair.Client, id string) (code int16) {
		id += strings.Repeat("x", each)
		req := &kmsg.InitProducerIDRequest{Version: 4, TransactionalID: &id, TransactionTimeoutMillis: 1000, ProducerID: -1, ProducerEpoch: -1}
		if err := w.c.Submit(t.Context(), from, req, func(r kmsg.Response) { code = r.(*kmsg.InitProducerIDResponse).ErrorCode }); err != nil {
			t.Fatal(err)
		}
		w.settle()
		return code
	}
	ids, code := 0, int16(0)
	for ; code == 0 && ids <= limit/each; ids++ {
		code = begin(greedy, fmt.Sprint("id", ids))
	}
	if code != kerr.PolicyViolation.Code || ids < limit/each*3/4 {
		t.Errorf("one client alone can create %d ids, and then gets code %d", ids, code)
	}
	if code := begin(greedy, "id0"); code != 0 {
		t.Errorf("an id that exists gets code %d", code)
	}
	if code := begin(other, "other"); code != 0 {
		t.Errorf("another client's id gets code %d", code)
	}
	before := used()
	if w.c.Resign(0); used() != 0 {
		t.Errorf("%d bytes are counted where the ids are no more", used())
	}
	w.log.Epoch++
	w.c.Lead(0, w.log.Epoch, w.log)
	w.settle()
	if after := used(); after != before {
		t.Errorf("%d bytes are counted, and %d when the ids are loaded", before, after)
	}
	for i := range ids - 1 {
		if code := begin(greedy, fmt.Sprint("id", i)); code != 0 {
			t.Errorf("id %d that was loaded gets code %d", i, code)
		}
	}
	if code := begin(greedy, "one more"); code != kerr.PolicyViolation.Code {
		t.Errorf("after a start, a client that has most ids gets code %d for a new one", code)
	}
	w.now = w.now.Add(8 * 24 * time.Hour)
	w.settle()
	w.c.Each(func(c *core) {
		if len(c.txns) != 0 || c.ids.Used() != 0 {
			t.Errorf("%d ids are left and %d bytes counted", len(c.txns), c.ids.Used())
		}
	})
}

// Open transactions with many partitions take memory, too. Shows that one client cannot take all of
// it, that ordinary transactions go on, and that the memory is free again when transactions end.
func TestMemoryOfOpenTransactionsIsBounded(t *testing.T) {
	const limit, many = 1_000_000, 2000
	w := newWorld(t)
	w.idsBytes = limit
	w.lead()
	used := func() (n int64) {
		w.c.With("", func(c *core) { n = c.ids.Used() })
		return n
	}
	ask := func(from fair.Client, req kmsg.Request) (answer kmsg.Response) {
		if err := w.c.Submit(t.Context(), from, req, func(r kmsg.Response) { answer = r }); err != nil {
			t.Fatal(err)
		}
		w.settle()
		return answer
	}
	greedy, other := fair.Client{User: "greedy"}, fair.Client{Address: netip.MustParseAddr("10.0.0.2"), User: "other"}
	begin := func(from fair.Client, id string) *kmsg.InitProducerIDResponse {
		return ask(from, &kmsg.InitProducerIDRequest{Version: 4, TransactionalID: &id, TransactionTimeoutMillis: 1000,
			ProducerID: -1, ProducerEpoch: -1}).(*kmsg.InitProducerIDResponse)
	}
	add := func(from fair.Client, id string, p *kmsg.InitProducerIDResponse, partitions int) int16 {
		if p.ErrorCode != 0 {
			return p.ErrorCode
		}
		topic := kmsg.AddPartitionsToTxnRequestTopic{Topic: "t"}
		for p := range int32(partitions) {
			topic.Partitions = append(topic.Partitions, p)
		}
		added := ask(from, &kmsg.AddPartitionsToTxnRequest{Version: 3, TransactionalID: id, ProducerID: p.ProducerID,
			ProducerEpoch: p.ProducerEpoch, Topics: []kmsg.AddPartitionsToTxnRequestTopic{topic}})
		return added.(*kmsg.AddPartitionsToTxnResponse).Topics[0].Partitions[0].ErrorCode
	}
	ordinary := begin(greedy, "ordinary")
	var producers []*kmsg.InitProducerIDResponse
	for id := range 100 {
		producers = append(producers, begin(greedy, fmt.Sprint("id", id)))
	}
	ids, code := 0, int16(0)
	for ; code == 0 && ids < len(producers); ids++ {
		code = add(greedy, fmt.Sprint("id", ids), producers[ids], many)
	}
	if most := limit / (many * commitPlaceBytes); code != kerr.PolicyViolation.Code || ids > most+1 {
		t.Errorf("one client opens %d transactions with %d partitions each, and then gets code %d", ids, many, code)
	}
	if code := add(greedy, "ordinary", ordinary, placesFree); code != 0 {
		t.Errorf("an ordinary transaction of the same client gets code %d", code)
	}
	if code := add(other, "other", begin(other, "other"), 100); code != 0 {
		t.Errorf("another client's transaction gets code %d", code)
	}
	full := used()
	w.now = w.now.Add(time.Minute) // they time out
	w.settle()
	if now := used(); now > full/2 {
		t.Errorf("%d bytes are counted after the transactions have ended, %d before", now, full)
	}
}

func TestPartitionsKeepOnlyCountedMemory(t *testing.T) {
	var f stateRecord
	if all, _ := f.with(make([]TopicPartition, 1000)); cap(all) > 2 {
		t.Errorf("one partition keeps the memory of %d", cap(all))
	}
	for i := range placesFree {
		f.places, _ = f.with([]TopicPartition{{Topic: fmt.Sprintf("%0249d", i)}})
	}
	if n := f.listsSize(); n < placesFree*200 {
		t.Errorf("long names count as %d bytes", n)
	}
}

func TestOpenTransactionCountsItsMarkers(t *testing.T) {
	var f stateRecord
	for i := range 240 {
		f.places, _ = f.with([]TopicPartition{{Topic: fmt.Sprintf("%0245d", i%12), Partition: int32(i / 12)}})
	}
	if n := f.listsSize(); n < 240*12*245/2 {
		t.Errorf("240 markers with 12 long names each count as %d bytes", n)
	}
}
