package kafka

import (
	"net/netip"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/fair"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

const largeBatchBytes = 12 << 20

// openLargeTopic returns a topic whose partitions each have one large batch, in the bucket or in
// memory.
func openLargeTopic(t *testing.T, partitions int32, cold bool) *coldTopic {
	c := &coldTopic{world: open(t, nil), partitions: partitions, answers: make(chan error)}
	c.id = c.topic(t, "t", partitions).ID
	var b record.Builder
	b.Add(1000, nil, make([]byte, largeBatchBytes))
	large, err := b.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	for i := range partitions {
		log := c.cluster.log("t", i)
		log.add(t, large)
		if cold {
			log.with(func(l *fakeLog) { l.offsets.LocalLogStart, l.bucket = 1, c.read })
		}
	}
	return c
}

// fillForOthers lets other clients take all of a limit. They leave the test's client an overdraft
// of 1 MiB. Each of them holds less than that, so the test's client counts as the largest.
func fillForOthers(t *testing.T, limit *fair.Limit) (release func()) {
	shares := make([]fair.Share, limit.Max()>>19+1)
	own := &shares[0]
	limit.Join(own, fair.Client{Address: netip.MustParseAddr("127.0.0.1")})
	own.Add(limit.Max()/16 - 1<<20)
	for i := 1; i < len(shares); i++ {
		limit.Join(&shares[i], fair.Client{Address: netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)})})
		shares[i].Add(1 << 19)
	}
	return func() {
		for i := range shares {
			shares[i].Leave()
		}
	}
}

// A Fetch can take long after its first batch, so it must not have that batch before its memory.
func TestFetchWaitsForTheMemoryOfALargeBatch(t *testing.T) {
	for name, cold := range map[string]bool{"from memory": false, "from the bucket": true} {
		t.Run(name, func(t *testing.T) {
			c := openLargeTopic(t, 1, cold)
			close(c.answers)
			release := fillForOthers(t, c.limits.fetched)
			conn, req := c.dial(t), c.request(60_000)
			conn.send(frameOf(1, req))
			until(t, "the Fetch waits for memory", func() bool { return c.limits.fetched.Waiting() == 1 })
			release()
			if got := advanceFetch(t, req, conn.answer(1, req)); got != 1 {
				t.Errorf("%d records", got)
			}
		})
	}
}

func TestFetchGetsALargeBatchWhoseResultExpiredDuringItsWait(t *testing.T) {
	c := openLargeTopic(t, 1, true)
	close(c.answers)
	release := fillForOthers(t, c.limits.fetched)
	conn, req := c.dial(t), c.request(60_000)
	conn.send(frameOf(1, req))
	until(t, "the Fetch waits for memory", func() bool { return c.limits.fetched.Waiting() == 1 })
	defer fillForOthers(t, c.limits.cold)()
	withResult := c.limits.cold.Used()
	until(t, "the result has expired", func() bool { return c.limits.cold.Used() < withResult })
	release()
	if got := advanceFetch(t, req, conn.answer(1, req)); got != 1 {
		t.Errorf("%d records", got)
	}
}

func TestShareFetchWaitsForTheMemoryOfALargeColdBatch(t *testing.T) {
	c := openLargeTopic(t, 1, true)
	close(c.answers)
	m := &sharer{c: c.dial(t), name: "a", topic: c.id}
	release := fillForOthers(t, c.limits.answers)
	unserved := make(chan int64, 1)
	go func() {
		defer release()
		for c.limits.answers.Waiting() == 0 && t.Context().Err() == nil {
			time.Sleep(time.Millisecond)
		}
		unserved <- c.limits.cold.Used()
	}()
	m.fetch(1, func(req *kmsg.ShareFetchRequest) { req.MaxWaitMillis = 60_000 })
	if len(unserved) == 0 || <-unserved < largeBatchBytes {
		t.Error("the ShareFetch has taken the batch before its memory")
	}
}

func TestLargeColdBatchesStayWithinTheirPool(t *testing.T) {
	c := openLargeTopic(t, 8, true)
	limit := c.limits.cold
	for range 16 {
		(&fetcher{rawConn: c.dial(t)}).fetch(c.request(0))
	}
	until(t, "a read waits for memory", func() bool { return limit.Waiting() > 0 })
	if loading := int64(c.waiting.Load()) * largeBatchBytes; loading > limit.Max()+largeBatchBytes {
		t.Errorf("%d bytes are loading, the limit is %d", loading, limit.Max())
	}
	close(c.answers)
	f, req, got := fetcher{rawConn: c.dial(t)}, c.request(100), 0
	until(t, "a consumer has all records", func() bool {
		got += advanceFetch(t, req, f.fetch(req))
		return got == 8
	})
}

// Each waiting read has a goroutine, and no pool counts it.
func TestOneColdReadOfAConnectionWaitsForMemory(t *testing.T) {
	c := openColdTopic(t, 50)
	close(c.answers)
	defer fillForOthers(t, c.limits.cold)()
	var overdraft fair.Share
	c.limits.cold.Join(&overdraft, fair.Client{Address: netip.MustParseAddr("127.0.0.1")})
	overdraft.Add(1 << 20)
	defer overdraft.Leave()
	f, req := fetcher{rawConn: c.dial(t)}, c.request(0)
	all := req.Topics[0].Partitions
	for i := range all {
		req.Topics[0].Partitions = all[i : i+1]
		f.fetch(req)
	}
	until(t, "a read waits", func() bool { return c.limits.cold.Waiting() > 0 })
	if n := c.limits.cold.Waiting(); n > 1 {
		t.Errorf("%d reads wait", n)
	}
}

func TestRelayedFetchWaitsForTheMemoryOfALargeColdBatch(t *testing.T) {
	c := openLargeTopic(t, 1, true)
	close(c.answers)
	release := fillForOthers(t, c.limits.fetched)
	size := make(chan int, 1)
	go func() {
		answer, _ := c.AnswerRelayed(t.Context(), &auth.Client{Principal: auth.Anonymous, Host: "127.0.0.1"}, frameOf(1, c.request(0)))
		size <- len(answer)
	}()
	until(t, "the Fetch waits for memory", func() bool { return c.limits.fetched.Waiting() == 1 })
	if c.reads.Load() > 0 {
		t.Error("the batch was read before its reservation")
	}
	release()
	if got := <-size; got < largeBatchBytes {
		t.Errorf("the answer has %d bytes", got)
	}
}
