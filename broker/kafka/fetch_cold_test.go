package kafka

import (
	"context"
	"net/netip"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/kafka/coldread"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// coldTopic is a topic "t" whose records are in a bucket. That answers one read for each value in
// answers, and all reads once answers is closed.
type coldTopic struct {
	*world
	partitions     int32
	id             record.TopicID
	answers        chan error
	waiting, reads atomic.Int32
}

// coldRecords is the number of records in each partition, each in a batch of its own.
const coldRecords = 4

func openColdTopic(t *testing.T, partitions int32) *coldTopic {
	c := &coldTopic{world: open(t, nil), partitions: partitions, answers: make(chan error)}
	c.id = c.topic(t, "t", partitions).ID
	for i := range partitions {
		log := c.cluster.log("t", i)
		for range coldRecords {
			log.add(t, batchOf(t, 1, record.None))
		}
		log.with(func(l *fakeLog) {
			l.offsets.LocalLogStart, l.bucket, l.searching = coldRecords, c.read, func(ctx context.Context) { _ = c.read(ctx) }
		})
	}
	return c
}

func (c *coldTopic) read(ctx context.Context) error {
	c.reads.Add(1)
	c.waiting.Add(1)
	defer c.waiting.Add(-1)
	select {
	case err := <-c.answers:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (c *coldTopic) awaitReads(t *testing.T, n int32) {
	t.Helper()
	until(t, "the bucket has the expected reads", func() bool { return c.waiting.Load() == n })
}

// request returns a Fetch of all partitions from their start.
func (c *coldTopic) request(waitMs int32) *kmsg.FetchRequest {
	req := fetchOf(11, "t", record.TopicID{}, 0)
	req.MaxWaitMillis, req.MinBytes, req.MaxBytes = waitMs, 1, 50<<20
	for one := req.Topics[0].Partitions[0]; one.Partition+1 < c.partitions; {
		one.Partition++
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, one)
	}
	return req
}

// advanceFetch moves the offsets of a request behind the records of its answer, and counts these.
func advanceFetch(t *testing.T, req *kmsg.FetchRequest, resp kmsg.Response) (records int) {
	t.Helper()
	for _, topic := range resp.(*kmsg.FetchResponse).Topics {
		for _, p := range topic.Partitions {
			at := &req.Topics[0].Partitions[p.Partition].FetchOffset
			for b, err := range record.Batches(p.RecordBatches) {
				if err != nil || int64(b.BaseOffset()) != *at {
					t.Fatalf("partition %d has another batch at offset %d: %v", p.Partition, *at, err)
				}
				*at, records = *at+1, records+1
			}
		}
	}
	return records
}

func TestColdReadsOutlastTheirFetch(t *testing.T) {
	for _, sessionEpoch := range []int32{sessionEpochFinal, sessionEpochFirst} {
		c := openColdTopic(t, 500)
		f, req, got := fetcher{rawConn: c.dial(t)}, c.request(0), 0
		req.SessionEpoch = sessionEpoch
		fetch := func() bool {
			resp := f.fetch(req)
			if req.SessionID = resp.SessionID; req.SessionID != 0 {
				req.SessionEpoch++
			}
			got += advanceFetch(t, req, resp)
			return got == 500*coldRecords
		}
		fetch()
		c.awaitReads(t, 64)
		close(c.answers)
		until(t, "a consumer that never waits has all records", fetch)
		if reads := c.reads.Load(); reads != 500 {
			t.Errorf("%d reads for 500 partitions", reads)
		}
	}
}

// The client always asks for the same offsets, so no partition ever reaches its end.
func TestNoColdPartitionStarves(t *testing.T) {
	c := openColdTopic(t, 200)
	close(c.answers)
	f, served := fetcher{rawConn: c.dial(t)}, map[int32]bool{}
	until(t, "each partition was served", func() bool {
		for _, p := range f.fetch(c.request(60_000)).Topics[0].Partitions {
			if len(p.RecordBatches) > 0 {
				served[p.Partition] = true
			}
		}
		return len(served) == 200
	})
}

func TestColdPartitionDoesNotDelayNewRecords(t *testing.T) {
	c := openColdTopic(t, 2)
	conn, req := c.dial(t), c.request(60_000)
	req.Topics[0].Partitions[1].FetchOffset = coldRecords
	conn.send(frameOf(1, req))
	c.awaitReads(t, 1)
	c.cluster.log("t", 1).add(t, batchOf(t, 1, record.None))
	if got := advanceFetch(t, req, conn.answer(1, req)); got != 1 {
		t.Errorf("%d records", got)
	}
	conn.Close()
	c.awaitReads(t, 0)
	until(t, "the memory is free", func() bool { return c.limits.cold.Used() == 0 })
}

func TestMinBytesWaitsForTheColdReadsThatRun(t *testing.T) {
	c := openColdTopic(t, 3)
	conn, req := c.dial(t), c.request(600_000)
	req.MinBytes = 1 << 20
	conn.send(frameOf(1, req))
	for left := int32(3); left > 0; left-- {
		c.awaitReads(t, left)
		c.answers <- nil
	}
	if got := advanceFetch(t, req, conn.answer(1, req)); got != 3*coldRecords {
		t.Errorf("%d records", got)
	}
}

func TestLogIsCheckedAgainBeforeAColdResultIsServed(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*fakeLog)
		want   *kerr.Error
	}{
		"another leader":  {func(l *fakeLog) { l.readErr = logio.ErrNotLeader }, kerr.NotLeaderForPartition},
		"deleted records": {func(l *fakeLog) { l.offsets.LogStart = 2 }, kerr.OffsetOutOfRange},
		"a new epoch, whose own read fails": {func(l *fakeLog) {
			l.offsets.Epoch++
			l.bucket = func(context.Context) error { return logio.ErrStorage }
		}, kerr.KafkaStorageError},
	} {
		c := openColdTopic(t, 1)
		f := fetcher{rawConn: c.dial(t)}
		f.fetch(c.request(0))
		c.answers <- nil
		c.cluster.log("t", 0).with(test.change)
		if p := f.fetch(c.request(60_000)).Topics[0].Partitions[0]; p.ErrorCode != test.want.Code || len(p.RecordBatches) > 0 {
			t.Errorf("%s: error code %d with %d bytes", name, p.ErrorCode, len(p.RecordBatches))
		}
	}
}

func TestEachPartOfAColdResultListsItsOwnAbortedTransactions(t *testing.T) {
	c := openColdTopic(t, 1)
	close(c.answers)
	c.cluster.log("t", 0).with(func(l *fakeLog) { l.aborted = []logio.AbortedTxn{{ProducerID: 9, FirstOffset: 1, LastOffset: 2}} })
	f, req := fetcher{rawConn: c.dial(t)}, c.request(60_000)
	req.IsolationLevel, req.MaxBytes = 1, 1
	for offset, want := range []int{0, 1, 1, 0} {
		resp := f.fetch(req)
		if got := resp.Topics[0].Partitions[0].AbortedTransactions; advanceFetch(t, req, resp) != 1 || len(got) != want {
			t.Errorf("offset %d has the aborted transactions %v", offset, got)
		}
	}
}

// Connections of one client start all the reads that they can, and never fetch the results.
func TestUnfetchedColdResultsDoNotKeepOthersOut(t *testing.T) {
	c := openColdTopic(t, 100)
	limit := c.limits.cold
	for limit.Waiting() == 0 {
		(&fetcher{rawConn: c.dial(t)}).fetch(c.request(0))
	}
	if limit.Used() >= limit.Max() {
		t.Errorf("one address has all %d bytes", limit.Used())
	}
	close(c.answers)
	f, req := fetcher{rawConn: c.dial(t)}, c.request(20_000)
	if advanceFetch(t, req, f.fetch(req)) == 0 {
		t.Error("no records")
	}
}

func TestRelayedFetchWaitsTwiceForTheBucket(t *testing.T) {
	c := openColdTopic(t, 40)
	size := make(chan int, 1)
	go func() {
		answer, _ := c.AnswerRelayed(t.Context(), &auth.Client{Principal: auth.Anonymous}, frameOf(1, c.request(0)))
		size <- len(answer)
	}()
	c.answers <- nil
	c.awaitReads(t, 39)
	close(c.answers)
	if got := <-size; got < 40*coldRecords*len(batchOf(t, 1, record.None)) {
		t.Errorf("the answer has %d bytes", got)
	}
}

func TestColdPartitionsAreSearchedConcurrently(t *testing.T) {
	for _, timestamp := range []int64{0, logio.TimeMaxTimestamp} {
		c := openColdTopic(t, 500)
		req := kmsg.NewPtrListOffsetsRequest()
		req.Version, req.Topics = 7, []kmsg.ListOffsetsRequestTopic{{Topic: "t"}}
		for i := range c.partitions {
			req.Topics[0].Partitions = append(req.Topics[0].Partitions,
				kmsg.ListOffsetsRequestTopicPartition{Partition: i, Timestamp: timestamp, CurrentLeaderEpoch: -1})
		}
		conn := c.dial(t)
		conn.send(frameOf(1, req))
		c.awaitReads(t, 30) // the rest of helpersMax is for other clients
		close(c.answers)
		for i, p := range conn.answer(1, req).(*kmsg.ListOffsetsResponse).Topics[0].Partitions {
			if p.Partition != int32(i) || p.ErrorCode != 0 || p.LeaderEpoch != 7 {
				t.Fatalf("answer %d is %+v", i, p)
			}
		}
	}
}

func TestShareFetchReadsColdPartitionsConcurrently(t *testing.T) {
	c := openColdTopic(t, 100)
	m := &sharer{c: c.dial(t), name: "a", topic: c.id}
	m.fetch(100, func(req *kmsg.ShareFetchRequest) { req.MaxWaitMillis = 0 })
	c.awaitReads(t, 16)
	close(c.answers)
	got := int64(0)
	until(t, "the member has all records", func() bool {
		for _, topic := range m.fetch(0, func(req *kmsg.ShareFetchRequest) { req.MaxRecords = 3 }).Topics {
			for _, p := range topic.Partitions {
				for _, acquired := range p.AcquiredRecords {
					got += acquired.LastOffset - acquired.FirstOffset + 1
				}
			}
		}
		return got == 100*coldRecords
	})
	if reads := c.reads.Load(); reads != 100 {
		t.Errorf("%d reads for 100 partitions", reads)
	}
}

// A client comes back only after its result was dropped, and another partition always has records.
func TestColdPartitionDoesNotStarveNextToLocalRecords(t *testing.T) {
	c := openColdTopic(t, 2)
	c.cluster.log("t", 0).with(func(l *fakeLog) { l.offsets.LocalLogStart = 0 })
	f := fetcher{rawConn: c.dial(t)}
	f.fetch(c.request(0))
	c.awaitReads(t, 1)
	close(c.answers)
	// Other clients use most of the memory, each less than this one, so results wait only briefly.
	limit := c.limits.cold
	for n := 0; limit.Used() < limit.Max()/16*13; n++ {
		var other fair.Share
		limit.Join(&other, fair.Client{Address: netip.AddrFrom4([4]byte{10, 0, byte(n >> 8), byte(n)})})
		other.Add(coldread.ReadBytes / 2)
		defer other.Add(-coldread.ReadBytes / 2)
	}
	others := limit.Used() - coldread.ReadBytes
	until(t, "the cold partition is served", func() bool {
		return limit.Used() <= others && len(f.fetch(c.request(0)).Topics[0].Partitions[1].RecordBatches) > 0
	})
}
