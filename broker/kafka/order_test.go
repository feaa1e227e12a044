package kafka

import (
	"context"
	"errors"
	"io"
	"math"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Shows pipelining: while the first Produce waits for its commit the next is
// appended, in order; answers come in the order of the requests even when a
// later one was ready first.
func TestProducesOfOneConnectionArePipelined(t *testing.T) {
	w := open(t, nil)
	w.topic(t, "slow", 1)
	w.topic(t, "fast", 1)
	slow := w.cluster.log("slow", 0)
	slow.setHolding()
	c := w.dial(t)
	var reqs []*kmsg.ProduceRequest
	for i := range int32(6) {
		topic := "slow"
		if i == 3 {
			topic = "fast"
		}
		b := record.Builder{Producer: &record.Producer{ID: 5, Epoch: 0, Sequence: i}}
		if topic == "fast" {
			b.Producer = nil
		} else if i > 3 {
			b.Producer.Sequence--
		}
		b.Add(1, nil, []byte("v"))
		batch, err := b.Build(0)
		if err != nil {
			t.Fatal(err)
		}
		reqs = append(reqs, produceOf(9, topic, record.TopicID{}, 0, -1, batch))
		c.send(frameOf(i, reqs[i]))
	}
	until(t, "all are appended although none is committed", func() bool { return slow.heldCount() == 5 })
	slow.release()
	for i, req := range reqs {
		p := c.answer(int32(i), req).(*kmsg.ProduceResponse).Topics[0].Partitions[0]
		want := int64(i)
		if i == 3 {
			want = 0
		} else if i > 3 {
			want--
		}
		if p.ErrorCode != 0 || p.BaseOffset != want {
			t.Errorf("answer %d: %+v, want offset %d", i, p, want)
		}
	}
}

// Shows that the read-ahead of a connection is bounded.
func TestReadAheadIsBounded(t *testing.T) {
	w := open(t, func(c *Config) { c.PipelineMax = 4 })
	w.topic(t, "t", 1)
	log := w.cluster.log("t", 0)
	log.setHolding()
	c := w.dial(t)
	req := produceOf(9, "t", record.TopicID{}, 0, -1, batchOf(t, 1, record.None))
	for i := range int32(20) {
		c.send(frameOf(i, req))
	}
	// One is being answered, four are queued, one is in the reader's hand.
	until(t, "read-ahead is full", func() bool { return log.heldCount() == 6 })
	log.release()
	for i := range int32(20) {
		c.answer(i, req)
	}
}

// A connection whose batches wait for room sends no more to the log, which would have to refuse
// them. The reader continues as the log makes room.
func TestReaderPausesWhileBatchesWaitForRoom(t *testing.T) {
	const requests, waitingMax = 40, 4
	w := open(t, nil)
	w.topic(t, "t", 1)
	log := w.cluster.log("t", 0)
	log.full = true
	log.setHolding()
	var b record.Builder
	b.Add(1, nil, make([]byte, backlogBytesMax/waitingMax))
	batch, err := b.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	c, req := w.dial(t), produceOf(9, "t", record.TopicID{}, 0, -1, batch)
	var sender sync.WaitGroup
	defer sender.Wait()
	sender.Go(func() {
		for i := range int32(requests) {
			c.send(frameOf(i, req))
		}
	})
	for i := range requests {
		until(t, "the reader has caught up", func() bool { return log.heldCount() >= min(waitingMax, requests-i) })
		log.mu.Lock()
		if len(log.held) > waitingMax {
			t.Errorf("%d batches wait", len(log.held))
		}
		log.held[0]()
		log.held = log.held[1:]
		log.mu.Unlock()
		c.answer(int32(i), req)
	}
}

// Shows that a Produce that is not committed in its time is told so, and that
// the late commit disturbs nothing.
func TestProduceTimesOut(t *testing.T) {
	w := open(t, nil)
	w.topic(t, "t", 1)
	log := w.cluster.log("t", 0)
	log.setHolding()
	c := w.dial(t)
	req := produceOf(9, "t", record.TopicID{}, 0, -1, batchOf(t, 1, record.None))
	req.TimeoutMillis = 10
	c.send(frameOf(1, req))
	if p := c.answer(1, req).(*kmsg.ProduceResponse).Topics[0].Partitions[0]; p.ErrorCode != kerr.RequestTimedOut.Code || p.BaseOffset != -1 {
		t.Errorf("%+v", p)
	}
	log.release()
	c.send(frameOf(2, req))
	if p := c.answer(2, req).(*kmsg.ProduceResponse).Topics[0].Partitions[0]; p.ErrorCode != 0 || p.BaseOffset != 1 {
		t.Errorf("%+v", p)
	}
}

// Shows acks=0: no answer when all is well, the end of the connection when not.
func TestProduceWithoutAcks(t *testing.T) {
	w := open(t, nil)
	w.topic(t, "t", 1)
	c := w.dial(t)
	c.send(frameOf(1, produceOf(9, "t", record.TopicID{}, 0, 0, batchOf(t, 1, record.None))))
	req := produceOf(9, "t", record.TopicID{}, 0, 1, batchOf(t, 1, record.None))
	c.send(frameOf(2, req))
	if p := c.answer(2, req).(*kmsg.ProduceResponse).Topics[0].Partitions[0]; p.BaseOffset != 1 {
		t.Errorf("%+v", p)
	}
	c.send(frameOf(3, produceOf(9, "absent", record.TopicID{}, 0, 0, batchOf(t, 1, record.None))))
	c.closed()
}

// Shows that Close lets what is under way be answered: a Produce gets its
// commit, a waiting Fetch what there is, and then the connections end.
func TestCloseFinishesWhatIsUnderWay(t *testing.T) {
	w := open(t, nil)
	w.topic(t, "t", 1)
	log := w.cluster.log("t", 0)
	fetcher, producer := w.dial(t), w.dial(t)
	fetch := fetchOf(11, "t", record.TopicID{}, 0)
	fetch.MaxWaitMillis = 60_000
	fetcher.send(frameOf(1, fetch))
	until(t, "the fetch waits", func() bool { return log.waiting() == 1 })
	w.topic(t, "held", 1)
	held := w.cluster.log("held", 0)
	held.setHolding()
	produce := produceOf(9, "held", record.TopicID{}, 0, -1, batchOf(t, 1, record.None))
	producer.send(frameOf(1, produce))
	until(t, "the produce waits", func() bool { return held.heldCount() == 1 })
	closed := make(chan error, 1)
	go func() { closed <- w.Close(within(t)) }()
	if r := fetcher.answer(1, fetch).(*kmsg.FetchResponse); r.ErrorCode != 0 || len(r.Topics) != 1 {
		t.Errorf("fetch: %+v", r)
	}
	held.release()
	if r := producer.answer(1, produce).(*kmsg.ProduceResponse); r.Topics[0].Partitions[0].ErrorCode != 0 {
		t.Errorf("produce: %+v", r)
	}
	fetcher.closed()
	producer.closed()
	if err := <-closed; err != nil {
		t.Error(err)
	}
}

// Shows that a client whose new connection meets a broker that closes finds it
// broken, and tries again, rather than ended in order, which clients take for
// a refusal: one that was told nothing yet, or only what versions there are.
func TestCloseIsNoRefusal(t *testing.T) {
	w := open(t, nil)
	fresh, greeted, served := w.dial(t), w.dial(t), w.dial(t)
	versions, metadata := kmsg.NewPtrApiVersionsRequest(), kmsg.NewPtrMetadataRequest()
	greeted.send(frameOf(1, versions))
	greeted.answer(1, versions)
	served.send(frameOf(1, metadata))
	served.answer(1, metadata)
	until(t, "all are in", func() bool { return w.Stats().Connections == 3 })
	if err := w.Close(within(t)); err != nil {
		t.Error(err)
	}
	for c, want := range map[rawConn]error{fresh: syscall.ECONNRESET, greeted: syscall.ECONNRESET, served: io.EOF} {
		if n, err := c.Read(make([]byte, 1)); n != 0 || !errors.Is(err, want) {
			t.Errorf("%d bytes, %v, want %v", n, err, want)
		}
	}
}

// Shows that Close is bounded: with a commit that never comes it cuts.
func TestCloseIsBounded(t *testing.T) {
	w := open(t, nil)
	w.topic(t, "t", 1)
	log := w.cluster.log("t", 0)
	log.setHolding()
	c := w.dial(t)
	c.send(frameOf(1, produceOf(9, "t", record.TopicID{}, 0, -1, batchOf(t, 1, record.None))))
	until(t, "the produce waits", func() bool { return log.heldCount() == 1 })
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if err := w.Close(ctx); err != nil {
		t.Error(err)
	}
	log.release() // the log answers after all
}

// Each append of a slowed client waits. Close must not wait for all partitions of its request.
func TestCloseDropsTheRestOfASlowedRequest(t *testing.T) {
	const partitions = 1000
	w := open(t, nil)
	w.topic(t, "t", partitions)
	var appends atomic.Int32
	produce := produceOf(9, "t", record.TopicID{}, 0, -1, batchOf(t, 1, record.None))
	part := produce.Topics[0].Partitions[0]
	produce.Topics[0].Partitions = nil
	for part.Partition = range int32(partitions) {
		produce.Topics[0].Partitions = append(produce.Topics[0].Partitions, part)
		log := w.cluster.log("t", part.Partition)
		log.mu.Lock()
		log.appending = func() { appends.Add(1); time.Sleep(10 * time.Millisecond) }
		log.mu.Unlock()
	}
	w.dial(t).send(frameOf(1, produce))
	until(t, "the first batch waits", func() bool { return appends.Load() > 0 })
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := w.Close(ended); err != nil || appends.Load() == partitions {
		t.Errorf("Close returned %v after %d appends, want no error and fewer than all", err, appends.Load())
	}
}

// Shows that a member that waits in JoinGroup is let go when its client leaves.
func TestJoinEndsWithItsClient(t *testing.T) {
	w := open(t, nil)
	w.groups.block = make(chan struct{})
	c := w.dial(t)
	join := kmsg.NewPtrJoinGroupRequest()
	join.Version, join.Group = 5, "g"
	c.send(frameOf(1, join))
	until(t, "the join is under way", func() bool { return w.Stats().Requests[int16(kmsg.JoinGroup)] == 1 })
	c.Close()
	until(t, "the connection is over", func() bool { return w.Stats().Connections == 0 })
}

// Shows the limits of connections: over them a client is closed at once, and
// there is room again when another leaves.
func TestConnectionLimits(t *testing.T) {
	for name, limit := range map[string]func(*Config){
		"all":    func(c *Config) { c.ConnectionsMax = 2 },
		"per ip": func(c *Config) { c.ConnectionsPerIPMax = 2 },
	} {
		t.Run(name, func(t *testing.T) {
			w := open(t, limit)
			first := w.dial(t)
			w.dial(t)
			until(t, "both are in", func() bool { return w.Stats().Connections == 2 })
			w.dial(t).closed()
			first.Close()
			until(t, "one has left", func() bool { return w.Stats().Connections == 1 })
			c := w.dial(t)
			req := kmsg.NewPtrApiVersionsRequest()
			c.send(frameOf(1, req))
			c.answer(1, req)
			if w.Stats().Refused != 1 {
				t.Error(w.Stats().Refused)
			}
		})
	}
}

// Shows that an idle connection is closed, but not one that waits for an answer.
func TestIdleConnections(t *testing.T) {
	w := open(t, func(c *Config) { c.IdleTimeout = 2 * time.Second })
	w.topic(t, "t", 1)
	waiting := w.dial(t)
	fetch := fetchOf(11, "t", record.TopicID{}, 0)
	fetch.MaxWaitMillis = 60_000
	waiting.send(frameOf(1, fetch))
	for _, idle := range []rawConn{w.dial(t), w.dial(t)} {
		idle.closed()
	}
	w.cluster.log("t", 0).Append(logio.AppendRequest{Batch: batchOf(t, 1, record.None), Done: func(logio.AppendResult) {}})
	if r := waiting.answer(1, fetch).(*kmsg.FetchResponse); len(r.Topics[0].Partitions[0].RecordBatches) == 0 {
		t.Error("no records")
	}
	if w.Stats().IdleClosed < 2 {
		t.Error(w.Stats().IdleClosed)
	}
}

// Shows that a client that does not take its answer is closed, and that the
// memory of the answer comes back.
func TestClientThatDoesNotRead(t *testing.T) {
	w := open(t, func(c *Config) { c.WriteTimeout = 50 * time.Millisecond })
	w.topic(t, "t", 1)
	log := w.cluster.log("t", 0)
	b := record.Builder{}
	b.Add(1, nil, make([]byte, 20<<20))
	large, _ := b.Build(0)
	log.Append(logio.AppendRequest{Batch: large, Done: func(logio.AppendResult) {}})
	c := w.dial(t)
	c.send(frameOf(1, fetchOf(11, "t", record.TopicID{}, 0)))
	until(t, "the client is given up", func() bool { return w.Stats().Connections == 0 && w.Stats().Accepted == 1 })
}

// Shows that near the bound of request memory connections wait, and go on when
// there is room.
func TestRequestMemoryIsBounded(t *testing.T) {
	w := open(t, func(c *Config) { c.Memory = requestPools(4000) })
	w.topic(t, "t", 1)
	log := w.cluster.log("t", 0)
	log.setHolding()
	first, second := w.dial(t), w.dial(t)
	b := record.Builder{}
	b.Add(1, nil, make([]byte, 2*trustBytesMin))
	batch, _ := b.Build(0)
	req := produceOf(9, "t", record.TopicID{}, 0, -1, batch)
	first.send(frameOf(1, req))
	until(t, "memory is used up", func() bool { return log.heldCount() == 1 })
	second.send(frameOf(1, req))
	until(t, "the second waits", func() bool { return w.limits.large.Waiting() > 0 })
	if log.heldCount() != 1 {
		t.Error("the second was read")
	}
	small := kmsg.NewPtrMetadataRequest()
	third := w.dial(t)
	third.send(frameOf(1, small))
	third.answer(1, small) // large ones keep nobody from asking
	log.release()
	first.answer(1, req)
	second.answer(1, req)
	if w.Stats().MemoryWaits != 1 {
		t.Error(w.Stats().MemoryWaits)
	}
}

func TestRequestReservesAllItsBytesWhileMemoryIsExhausted(t *testing.T) {
	w := open(t, func(*Config) {})
	w.limits.exhausted = func() bool { return true }
	b := record.Builder{}
	b.Add(1, nil, make([]byte, 8*trustBytesMin))
	batch, _ := b.Build(0)
	sent := frameOf(1, produceOf(9, "t", record.TopicID{}, 0, -1, batch))
	w.dial(t).send(sent[:100])
	until(t, "the whole request is reserved", func() bool { return w.limits.large.Used() == int64(len(sent)-4) })
}

// Two bytes of a request can take fifty once they are decoded. Shows that these are counted
// while the request waits for its turn, and that another one is decoded after it.
func TestDecodedNamesAreCounted(t *testing.T) {
	const names = 100_000
	w := open(t, func(c *Config) { c.Memory, c.FetchWaitMax = requestPools(names*namedBytes), time.Hour })
	w.topic(t, "t", 1)
	wait := fetchOf(11, "t", record.TopicID{}, 0)
	wait.MaxWaitMillis = math.MaxInt32
	many := kmsg.NewPtrMetadataRequest()
	many.Version, many.Topics = 9, make([]kmsg.MetadataRequestTopic, names)
	w.suspendCloseStalled() // only the end of its connection ends the Fetch
	first, second := w.dial(t), w.dial(t)
	first.send(append(frameOf(1, wait), frameOf(2, many)...))
	until(t, "the first is held", func() bool { return w.limits.decoded.Used() == names*namedBytes })
	second.send(frameOf(1, many))
	until(t, "the second waits", func() bool { return w.limits.decoded.Waiting() > 0 })
	first.Close()
	second.answer(1, many)
	until(t, "all is given back", func() bool { return w.limits.decoded.Used() == 0 })
}

// A client begins many large requests while there is room, and sends all but their last byte.
// Shows that it is cut before they take much more memory than they may, and that those which
// are left are answered.
func TestHalfRequestsTakeBoundedMemory(t *testing.T) {
	const room, many = 256 << 10, 12
	w := open(t, func(c *Config) { c.Memory, c.HalfTimeout = requestPools(room), time.Hour })
	w.topic(t, "t", 1)
	b := record.Builder{}
	b.Add(1, nil, make([]byte, 2*room))
	batch, _ := b.Build(0)
	req := produceOf(9, "t", record.TopicID{}, 0, -1, batch)
	bytes := frameOf(1, req)
	resume := w.suspendCloseStalled()
	var all []rawConn
	for range many {
		c := w.dial(t)
		c.send(bytes[:100])
		all = append(all, c)
	}
	until(t, "as many have begun as there is room for, and the others wait", func() bool {
		return int(w.limits.large.Used()/trustBytesMin)+w.limits.large.Waiting() == many
	})
	resume()
	for _, c := range all {
		c.Write(bytes[100 : len(bytes)-1]) // an error is a connection that was cut
	}
	until(t, "some are cut", func() bool { return w.Stats().Connections < many && w.limits.large.Used() < (overloadFactor+2)*room })
	for _, c := range all {
		c.Write(bytes[len(bytes)-1:])
	}
	answered := 0
	for _, c := range all {
		if n, _ := c.Read(make([]byte, 1)); n == 1 {
			answered++
		}
	}
	if answered == 0 || answered == many {
		t.Errorf("%d of %d are answered", answered, many)
	}
}

// A batch that is dropped with its connection must get an error, and not reach the log.
func TestDroppedBatchIsNotAcked(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	log := newFakeLog()
	call := &produceCall{pending: 1, done: make(chan struct{}), parts: []producedPartition{{log: log, records: batchOf(t, 1, record.None)}}}
	new(Server).appendPart(call, fair.Client{}, &conn{readerLife: ended}, 0)
	if p := call.parts[0]; !errors.Is(p.err, logio.ErrClosed) || len(log.batches) > 0 {
		t.Errorf("the batch gets %v, and the log has %d batches", p.err, len(log.batches))
	}
}
