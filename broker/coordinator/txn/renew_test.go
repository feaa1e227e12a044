package txn

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/fair"
)

// Whatever happens while a log is shortened, the next coordinator knows what this
// one knew.
func TestShortLogSaysTheSame(t *testing.T) {
	const seeds = 200
	shortened := 0
	for seed := range uint64(seeds) {
		w := newWorld(t)
		w.records = 4
		w.lead()
		w.anySteps(rand.New(rand.NewPCG(seed, 1)))
		if w.log.Start > 0 {
			shortened++
		}
		before := w.state()
		w.lead()
		if after := w.state(); after != before {
			t.Fatalf("seed %d: the log from %d on says\n%s\nbefore it was\n%s", seed, w.log.Start, after, before)
		}
	}
	if shortened < seeds/2 {
		t.Errorf("%d of %d logs were shortened", shortened, seeds)
	}
}

// anySteps has five producers do transactions while markers, the log and time go
// as they like, and lets them end.
func (w *world) anySteps(random *rand.Rand) {
	have := map[string]identity{}
	for range 200 {
		id := string(rune('a' + random.IntN(5)))
		p, some := have[id]
		switch n := random.IntN(10); {
		case !some || n == 0:
			req := kmsg.NewPtrInitProducerIDRequest()
			req.Version, req.TransactionalID, req.TransactionTimeoutMillis = 5, &id, 60_000
			w.ask(req, func(r kmsg.Response) {
				if r := r.(*kmsg.InitProducerIDResponse); r.ErrorCode == 0 {
					have[id] = identity{r.ProducerID, r.ProducerEpoch}
				}
			})
		case n < 4:
			req := kmsg.NewPtrAddPartitionsToTxnRequest()
			req.Version, req.TransactionalID, req.ProducerID, req.ProducerEpoch = 3, id, p.producer, p.epoch
			req.Topics = []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "t", Partitions: []int32{random.Int32N(3)}}}
			w.ask(req, func(kmsg.Response) {})
		case n < 6:
			req := kmsg.NewPtrEndTxnRequest()
			req.Version, req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Commit = 4, id, p.producer, p.epoch, random.IntN(3) > 0
			w.ask(req, func(kmsg.Response) {})
		case n == 6 && w.log.Hold:
			w.log.Release()
		case n == 6:
			w.log.Hold = random.IntN(2) == 0
		case n == 7:
			w.answerMarkers(!w.deaf)
		default:
			w.advance(time.Duration(random.IntN(20)) * time.Second)
		}
		w.settle()
	}
	w.log.Release()
	w.answerMarkers(false)
	w.advance(time.Second)
}

func (w *world) ask(req kmsg.Request, then func(kmsg.Response)) {
	w.ids++
	w.c.submit(fair.Client{}, req, time.Time{}, w.ids, then)
}

// state tells all that the coordinator would write.
func (w *world) state() string {
	var out strings.Builder
	w.c.With("a", func(k *core) {
		for _, id := range slices.Sorted(maps.Keys(k.txns)) {
			fmt.Fprintf(&out, "%s %+v\n", id, k.txns[id].stateRecord)
		}
	})
	return out.String()
}
