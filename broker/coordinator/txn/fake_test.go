package txn

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/logtest"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
)

// world is a coordinator of one partition, stepped by hand, whose answers and
// markers are told as lines.
type world struct {
	t     testing.TB
	c     *Coordinator
	log   *logtest.Log
	now   time.Time
	ids   int64 // producer ids given
	lines []string
	// idsBytes is Config.IDsBytesMax.
	idsBytes  int64
	producers ProducersConfig
	// deaf: nobody answers markers; unmarked are their ends.
	deaf     bool
	unmarked []func()
	began    int64 // what the newest markers say
	// records is from how many records on the log is shortened; 0 is the default.
	records int
}

var start = time.UnixMilli(1_000_000_000_000)

func newWorld(t testing.TB) *world {
	w := &world{t: t, log: &logtest.Log{}, now: start, ids: 1000}
	w.lead()
	return w
}

// lead begins a coordinator in the next leader epoch, as after a failover.
func (w *world) lead() {
	var err error
	w.c, err = Open(Config{
		Partitions: func() int32 { return 1 },
		OffsetsPlace: func(group string) (TopicPartition, bool) {
			return TopicPartition{"__consumer_offsets", int32(len(group))}, group != "none"
		},
		ProducerID: func(context.Context) (int64, error) { w.ids++; return w.ids, nil },
		Mark:       w.mark, LogRecords: w.records, IDsBytesMax: w.idsBytes, Producers: w.producers,
		Now: func() time.Time { return w.now }, Log: slog.New(slog.NewTextHandler(io.Discard, nil)),
	})
	if err != nil {
		w.t.Fatal(err)
	}
	w.log.Epoch++
	w.c.Lead(0, w.log.Epoch, w.log)
	w.settle()
}

func (w *world) mark(m logio.Marker, places []TopicPartition, done func([]TopicPartition)) {
	outcome := "abort"
	if m.Commit {
		outcome = "commit"
	}
	w.say("marker: %s producer=%d epoch=%d coordinator=%d raised=%t %s", outcome, m.ProducerID, m.ProducerEpoch, m.CoordinatorEpoch, m.Raised, names(places))
	w.began = m.Began
	if w.deaf {
		w.unmarked = append(w.unmarked, func() { done(places[1:]) }) // the first was reached
		return
	}
	done(nil)
}

// answerMarkers ends those that wait; deaf: the next ones wait.
func (w *world) answerMarkers(deaf bool) {
	w.deaf = deaf
	ends := w.unmarked
	w.unmarked = nil
	for _, end := range ends {
		end()
	}
	w.settle()
}

func names(places []TopicPartition) string {
	var out []string
	for _, p := range places {
		out = append(out, fmt.Sprintf("%s/%d", p.Topic, p.Partition))
	}
	return "[" + strings.Join(out, " ") + "]"
}

// settle steps until nothing more is due now.
func (w *world) settle() {
	for range 1000 { // a log is loaded one batch at a time
		if next := w.c.Step(context.Background(), w.now); next.After(w.now) && len(w.c.Woken()) == 0 {
			return
		}
		select {
		case <-w.c.Woken():
		default:
		}
	}
	w.t.Fatal("the coordinator has always something to do")
}

func (w *world) advance(d time.Duration) {
	for end := w.now.Add(d); ; {
		w.settle()
		next := w.c.Step(context.Background(), w.now)
		if next.After(end) {
			w.now = end
			w.settle()
			return
		}
		w.now = next
	}
}

func (w *world) say(format string, args ...any) {
	w.lines = append(w.lines, fmt.Sprintf(format, args...))
}

// told returns the lines since the last call.
func (w *world) told() string {
	out := strings.Join(w.lines, "\n")
	w.lines = nil
	if out == "" {
		return "(nothing)\n"
	}
	return out + "\n"
}

func code(c int16) string {
	if c == 0 {
		return "ok"
	}
	var e *kerr.Error
	if errors.As(kerr.ErrorForCode(c), &e) {
		return e.Message
	}
	return fmt.Sprint(c)
}

func (w *world) submit(req kmsg.Request) {
	fresh := int64(-1)
	if w.c.wantsID(req) {
		w.ids++
		fresh = w.ids
	}
	answered := false
	w.c.submit(fair.Client{}, req, time.Time{}, fresh, func(r kmsg.Response) {
		if answered {
			w.t.Errorf("a %T is answered twice", req)
		}
		answered = true
		w.tell(r)
	})
	w.settle()
}

func (w *world) tell(resp kmsg.Response) {
	switch r := resp.(type) {
	case *kmsg.InitProducerIDResponse:
		w.say("init: %s producer=%d epoch=%d", code(r.ErrorCode), r.ProducerID, r.ProducerEpoch)
	case *kmsg.EndTxnResponse:
		w.say("end: %s producer=%d epoch=%d", code(r.ErrorCode), r.ProducerID, r.ProducerEpoch)
	case *kmsg.AddOffsetsToTxnResponse:
		w.say("offsets: %s", code(r.ErrorCode))
	case *kmsg.AddPartitionsToTxnResponse:
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				w.say("add: %s/%d %s", t.Topic, p.Partition, code(p.ErrorCode))
			}
		}
		for _, x := range r.Transactions {
			for _, t := range x.Topics {
				for _, p := range t.Partitions {
					w.say("%s: %s/%d %s", x.TransactionalID, t.Topic, p.Partition, code(p.ErrorCode))
				}
			}
		}
	case *kmsg.DescribeTransactionsResponse:
		for _, s := range r.TransactionStates {
			w.say("%s: %s %s producer=%d epoch=%d timeout=%d %v",
				s.TransactionalID, code(s.ErrorCode), s.State, s.ProducerID, s.ProducerEpoch, s.TimeoutMillis, s.Topics)
		}
	case *kmsg.ListTransactionsResponse:
		w.say("list: %s unknown=%v", code(r.ErrorCode), r.UnknownStateFilters)
		for _, s := range r.TransactionStates {
			w.say("  %s %s producer=%d", s.TransactionalID, s.TransactionState, s.ProducerID)
		}
	}
}
