package fetcher

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/link/source"
)

// newLoop returns a loop on a broker that delays the producers of topic "a".
func newLoop(from kmsg.Requestor, delay time.Duration) *brokerLoop {
	cfg := &Config{Delay: func(_, topic string, _ record.PartitionID, _, _ int) time.Duration {
		return map[string]time.Duration{"a": delay}[topic]
	}}
	l := &linkFetcher{cfg: cfg, link: &cluster.Link{Name: "old"}, memory: fair.NewTurns(1<<30, 1<<30), turns: make(chan struct{}, logsAtOnce)}
	return &brokerLoop{link: l, source: from}
}

// endlessSource always has one more record, and counts them by topic.
type endlessSource map[string]int

func (s endlessSource) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	resp := &kmsg.FetchResponse{Version: 12}
	for _, t := range req.(*kmsg.FetchRequest).Topics {
		s[t.Topic]++
		p := answer(plain(record.Offset(t.Partitions[0].FetchOffset), 1))
		resp.Topics = append(resp.Topics, kmsg.FetchResponseTopic{Topic: t.Topic, Partitions: []kmsg.FetchResponseTopicPartition{*p}})
	}
	return resp, nil
}

// fullLog never takes an append.
type fullLog struct{ Log }

func (fullLog) Append(logio.AppendRequest) {}

// The rate slows the whole link. A table or a full log slows only its own topic.
func TestFetchesAreSlowed(t *testing.T) {
	for name, c := range map[string]struct {
		batchesPerSecond int
		delay            time.Duration
		log              Log
		aMin, aMax, bMin int // batches in ten seconds
	}{
		"rate":     {4, 0, endsAt20(), 20, 24, 20},
		"table":    {0, time.Second, endsAt20(), 9, 11, 900},
		"full log": {0, 0, fullLog{endsAt20()}, 1, 1, 900},
	} {
		synctest.Test(t, func(t *testing.T) {
			sent := endlessSource{}
			b := newLoop(sent, c.delay)
			b.link.limiter.set(float64(c.batchesPerSecond * len(plain(20, 1))))
			b.feeds = []*feed{newFeed(t, "a"), newFeed(t, "b")}
			b.feeds[0].cfg.Log = c.log
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			if b.run(ctx); sent["a"] < c.aMin || sent["a"] > c.aMax || sent["b"] < c.bMin {
				t.Errorf("%s: the source has sent %v", name, sent)
			}
		})
	}
}

func TestClientsOfALinkShareTheirMemory(t *testing.T) {
	f := New(Config{})
	release, err := f.Admit("old")(int(f.cfg.Memory.Size(memory.LinkFetches)) + source.ResponseBytesMax)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Admit("old")(1); err == nil {
		t.Error("a second client exceeds the limit")
	}
	if release(); f.memory.Used() != 0 {
		t.Errorf("%d bytes stay reserved", f.memory.Used())
	}
}

func TestLinksShareTheMemoryOfTheirBroker(t *testing.T) {
	f := New(Config{})
	arriving, decoded := int(f.cfg.Memory.Size(memory.LinkFetches))/2+source.ResponseBytesMax, int(f.cfg.Memory.Size(memory.LinkMetadata))/2
	for _, link := range []string{"a", "b", "refused"} {
		_, arrivingErr := f.Admit(link)(arriving)
		_, decodedErr := f.AdmitDecoded(link)(decoded)
		if want := link == "refused"; (arrivingErr != nil) != want || (decodedErr != nil) != want {
			t.Errorf("link %s: %v, and %v", link, arrivingErr, decodedErr)
		}
	}
}

// stalledLog reports each append, and blocks it until the test ends.
type stalledLog struct {
	Log
	entered chan bool
	ended   <-chan struct{}
}

func (l stalledLog) Append(logio.AppendRequest) {
	l.entered <- true
	<-l.ended
}

func TestFewLoopsHoldConvertedBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		link, log := newLoop(nil, 0).link, stalledLog{entered: make(chan bool, sourceBrokersMax), ended: t.Context().Done()}
		for range sourceBrokersMax {
			b := &brokerLoop{link: link, source: endlessSource{}, feeds: []*feed{newFeed(t, "a")}}
			b.feeds[0].cfg.Log = log
			go b.run(t.Context())
		}
		if synctest.Wait(); len(log.entered) != logsAtOnce {
			t.Errorf("%d loops append at once", len(log.entered))
		}
	})
}

func TestTinyBatchesAreConvertedInParts(t *testing.T) {
	var all []record.Batch
	for i := range record.Offset(batchesMax) {
		all = append(all, plain(2*i+1, 1))
	}
	got, err := convert(position{}, false, answer(all...))
	if checkLog(t, 0, got); err != nil || len(got.batches) != batchesMax {
		t.Errorf("%d batches, %v", len(got.batches), err)
	}
}
