package txn

import (
	"encoding/hex"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
	"tidewater/internal/testalloc"
)

// The histories in testdata/history are requests of producers and brokers, the
// passing of time, failures, and what follows, in order. Each file is a world of
// its own; the transactional id is t unless named.
func TestHistories(t *testing.T) {
	datadriven.Walk(t, "testdata/history", func(t *testing.T, path string) {
		w := newWorld(t)
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			w.command(d)
			return w.told()
		})
	})
}

// args are a command's, as name=value or name=(a,b).
type args struct{ d *datadriven.TestData }

func (a args) all(name string) []string {
	for _, c := range a.d.CmdArgs {
		if c.Key == name {
			return c.Vals
		}
	}
	return nil
}

func (a args) get(name, def string) string {
	if v := a.all(name); len(v) > 0 {
		return v[0]
	}
	return def
}

func (a args) num(name string, def int) int {
	n, err := strconv.Atoi(a.get(name, strconv.Itoa(def)))
	if err != nil {
		panic(err)
	}
	return n
}

func (a args) has(name string) bool {
	for _, c := range a.d.CmdArgs {
		if c.Key == name {
			return true
		}
	}
	return false
}

// topics are the partitions of in=(topic/partition,…), a topic for each.
func (a args) topics() (out []kmsg.AddPartitionsToTxnRequestTopic) {
	for _, v := range a.all("in") {
		topic, n, _ := strings.Cut(v, "/")
		p, _ := strconv.Atoi(n)
		out = append(out, kmsg.AddPartitionsToTxnRequestTopic{Topic: topic, Partitions: []int32{int32(p)}})
	}
	return out
}

func (w *world) command(d *datadriven.TestData) {
	a := args{d}
	id, producer, epoch := a.get("id", "t"), int64(a.num("producer", 1001)), int16(a.num("epoch", 0))
	switch d.Cmd {
	case "init":
		req := kmsg.NewPtrInitProducerIDRequest()
		req.Version, req.TransactionalID, req.TransactionTimeoutMillis = int16(a.num("version", 5)), &id, int32(a.num("timeout", 60000))
		if a.has("producer") {
			req.ProducerID, req.ProducerEpoch = producer, epoch
		}
		w.submit(req)
	case "add":
		req := kmsg.NewPtrAddPartitionsToTxnRequest()
		req.Version, req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Topics = int16(a.num("version", 3)), id, producer, epoch, a.topics()
		w.submit(req)
	case "verify", "add-by-leader":
		req := kmsg.NewPtrAddPartitionsToTxnRequest()
		req.Version = 5
		one := kmsg.AddPartitionsToTxnRequestTransaction{TransactionalID: id, ProducerID: producer, ProducerEpoch: epoch, VerifyOnly: d.Cmd == "verify"}
		for _, t := range a.topics() {
			one.Topics = append(one.Topics, kmsg.AddPartitionsToTxnRequestTransactionTopic(t))
		}
		req.Transactions = append(req.Transactions, one)
		w.submit(req)
	case "offsets":
		req := kmsg.NewPtrAddOffsetsToTxnRequest()
		req.Version, req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Group = 3, id, producer, epoch, a.get("group", "g")
		w.submit(req)
	case "commit", "abort":
		req := kmsg.NewPtrEndTxnRequest()
		req.Version, req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Commit = int16(a.num("version", 4)), id, producer, epoch, d.Cmd == "commit"
		w.submit(req)
	case "describe":
		req := kmsg.NewPtrDescribeTransactionsRequest()
		req.TransactionalIDs = []string{id}
		w.submit(req)
	case "list":
		req := kmsg.NewPtrListTransactionsRequest()
		req.Version, req.StateFilters, req.DurationFilterMillis = 2, a.all("state"), int64(a.num("older", -1))
		if p := a.get("pattern", ""); p != "" {
			req.TransactionalIDPattern = &p
		}
		w.submit(ListRequest{req, seesAll})
	default:
		w.happening(a)
	}
}

// happening is what is no request.
func (w *world) happening(a args) {
	switch a.d.Cmd {
	case "pass":
		d, err := time.ParseDuration(a.d.CmdArgs[0].Key)
		if err != nil {
			panic(err)
		}
		w.advance(d)
	case "skip-to": // as after many transactions
		w.c.With("t", func(k *core) { k.txns["t"].epoch = int16(a.num("epoch", 0)) })
	case "markers":
		w.answerMarkers(a.has("unanswered"))
	case "log":
		w.log.Hold, w.log.Fail = a.has("hold"), nil
		if a.has("full") {
			w.log.Fail = logio.ErrBusy
		}
		if a.has("commit") {
			w.log.Release()
		}
		if a.has("lost") {
			w.log.Lose(logio.ErrNotLeader)
		}
		w.settle()
	case "failover":
		w.unmarked = nil
		w.lead()
	case "confirmed": // after others were down, in the same term
		w.c.Lead(0, w.log.Epoch, w.log)
		w.settle()
	case "replaced":
		w.log.Epoch++ // another broker led meanwhile, and the coordinator has not noticed yet
	default:
		w.t.Fatalf("%s: no such command %q", a.d.Pos, a.d.Cmd)
	}
}

// Shows that of two transactions in one epoch the later one began later, by which logs
// tell them apart: also when a request for that epoch comes again between them, and the
// next coordinator's clock is behind.
func TestTransactionsBeginInOrder(t *testing.T) {
	w := newWorld(t)
	id, in := "t", []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "a", Partitions: []int32{0}}}
	begin := func(producer int64, epoch int16) {
		req := kmsg.NewPtrInitProducerIDRequest()
		req.Version, req.TransactionalID, req.TransactionTimeoutMillis, req.ProducerID, req.ProducerEpoch = 5, &id, 60_000, producer, epoch
		w.submit(req)
	}
	commit := func() int64 {
		add := kmsg.NewPtrAddPartitionsToTxnRequest()
		add.Version, add.TransactionalID, add.ProducerID, add.ProducerEpoch, add.Topics = 3, id, 1001, 1, in
		w.submit(add)
		end := kmsg.NewPtrEndTxnRequest()
		end.Version, end.TransactionalID, end.ProducerID, end.ProducerEpoch, end.Commit = 4, id, 1001, 1, true
		w.submit(end)
		return w.began
	}
	begin(-1, -1)
	begin(1001, 0)
	first := commit()
	begin(1001, 0)
	w.now = w.now.Add(-time.Minute)
	w.lead()
	if next := commit(); first != start.UnixMilli() || next <= first {
		t.Errorf("the transaction after that of %d began at %d\n%s", first, next, w.told())
	}
}

// Shows that records are Kafka's, byte by byte: the schema of TransactionLogValue
// with its tagged fields, and that of version 0, which older clusters wrote.
func TestRecordFormat(t *testing.T) {
	f := stateRecord{state: prepareCommit, producer: 7, epoch: 3, timeout: time.Minute, updated: 0x1122, started: 0x1121, version: 2, previous: -1, next: -1,
		places: []TopicPartition{{"a", 0}, {"a", 2}, {"b", 1}}}
	const (
		key   = "0000" + "0002" + "7431"
		value = "0001" + "0000000000000007" + "0003" + "0000ea60" + "02" +
			"03" + "0261" + "03" + "00000000" + "00000002" + "00" + "0262" + "02" + "00000001" + "00" +
			"0000000000001122" + "0000000000001121" + "01" + "02" + "02" + "0002"
		older = "0000" + "0000000000000007" + "0003" + "0000ea60" + "02" +
			"00000002" + "0001" + "61" + "00000002" + "00000000" + "00000002" + "0001" + "62" + "00000001" + "00000001" +
			"0000000000001122" + "0000000000001121"
	)
	if got := hex.EncodeToString(encodeKey("t1")); got != key {
		t.Errorf("key is %s, want %s", got, key)
	}
	if got := hex.EncodeToString(encodeValue(&f)); got != value {
		t.Errorf("value is\n%s, want\n%s", got, value)
	}
	// The first record of a renewal also has the commits.
	f.commits, f.forgotten = []commit{{identity: identity{7, 2}, began: 5, decided: 6, aborted: 3, places: []TopicPartition{{"a", 2}}}}, 4
	f.aborted = 4
	const whole = "02" + "02" + "02" + "0002" + "944e" + "0e" + "04" + "04" + "07" + "02" + "05" + "06" + "03" + "06" + "01" + "01" + "61" + "01" + "02" + "00"
	if got := hex.EncodeToString(encodeWhole(&f)); got != strings.TrimSuffix(value, "01"+"02"+"02"+"0002")+whole {
		t.Errorf("the value with commits is\n%s", got)
	}
	k, _ := hex.DecodeString(key)
	for _, text := range []string{value, older} {
		v, _ := hex.DecodeString(text)
		id, got, known, err := decodeRecord(k, v)
		if err != nil || !known || id != "t1" || got.state != f.state || got.identity() != f.identity() || got.timeout != f.timeout ||
			names(got.places) != names(f.places) || got.updated != f.updated || got.started != f.started || got.previous != -1 || got.next != -1 {
			t.Errorf("%s is read as %q %+v %v", text, id, got, err)
		}
	}
}

// Shows that no record makes the reader panic, and that what it takes is written
// and read again as the same.
func FuzzRecord(f *testing.F) {
	f.Add(encodeKey("t"), encodeValue(&stateRecord{places: []TopicPartition{{"a", 1}}, previous: -1, next: 5}))
	f.Add(encodeKey("t"), encodeWhole(&stateRecord{commits: []commit{{began: 1, decided: 2, places: []TopicPartition{{"a", 1}}}}, previous: -1, next: -1}))
	f.Add([]byte{0, 1}, []byte(nil))
	f.Fuzz(testalloc.Bounded(func(t *testing.T, key, value []byte) {
		id, got, known, err := decodeRecord(key, value)
		if err != nil || !known || got == nil {
			return
		}
		id2, again, _, err := decodeRecord(encodeKey(id), encodeWhole(got))
		if err != nil || id2 != id || again.identity() != got.identity() || names(again.places) != names(got.places) || len(again.commits) > len(got.commits) {
			t.Errorf("%+v is read again as %+v: %v", got, again, err)
		}
	}))
}
