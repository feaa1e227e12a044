package auditlog

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/testwait"
)

// world is a running Log with a topic that can fail. Its tests run in a synctest bubble.
type world struct {
	*Log
	fallback   testwait.Buffer
	stop       func()
	writeTakes time.Duration // set it before the first event

	mu     sync.Mutex
	broken error
	topic  []Event
}

func newWorld(t *testing.T) *world {
	w := &world{}
	fallback := func(event string) { fmt.Fprintln(&w.fallback, "audit event", event) }
	w.Log = New(Config{Node: 1, Now: time.Now, Fallback: fallback, Write: func(_ context.Context, texts []string) error {
		time.Sleep(w.writeTakes)
		w.mu.Lock()
		defer w.mu.Unlock()
		for _, text := range texts {
			e, err := Decode([]byte(text))
			if err != nil {
				t.Errorf("%s: %v", text, err)
			}
			if w.broken == nil {
				w.topic = append(w.topic, e)
			}
		}
		return w.broken
	}})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { w.Run(ctx) })
	w.stop = func() { cancel(); running.Wait() }
	t.Cleanup(w.stop)
	return w
}

func (w *world) breakTopic(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.broken = err
}

// events returns the events in the topic that a filter selects, and the requests that they stand
// for.
func (w *world) events(f Filter) (found []Event, requests int) {
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, e := range w.topic {
		if f.Matches(&e) {
			found, requests = append(found, e), requests+max(e.Count, 1)
		}
	}
	return found, requests
}

func (w *world) loggedEvents() int { return strings.Count(w.fallback.String(), "audit event") }

func deletion(principal, topic string, o Outcome) Event {
	return Event{Actor: Actor{Principal: principal, Address: netip.MustParseAddr("10.0.0.7"), Interface: Kafka},
		Action: "topic.delete", Resource: Resource{"topic", topic}, Outcome: o}
}

// The bytes are those of docs/formats/audit-log.md.
func TestEventKeepsItsBytes(t *testing.T) {
	const golden = `{"version":1,"id":"K5TQ3ZJ7MXW2RB4NHD6YFLCVAE","time":"2026-01-31T06:00:00.25Z","broker":2,"principal":"User:alice",` +
		`"address":"10.0.0.7","interface":"kafka","client_id":"adminclient-1","action":"topic.alter-configs",` +
		`"resource":{"type":"topic","name":"orders"},"details":{"set":{"retention.ms":"3600000"}},"outcome":"denied",` +
		`"error":"TOPIC_AUTHORIZATION_FAILED","count":3}`
	e, err := Decode([]byte(golden))
	if got := string(marshal(e)); err != nil || got != golden {
		t.Errorf("%s, %v", got, err)
	}
	if got := e.Summary(); got != "3 more in one minute; set=(retention.ms=3600000) TOPIC_AUTHORIZATION_FAILED" {
		t.Errorf("summary: %s", got)
	}
}

// While the topic fails, every change is in the broker's log before its answer, and only the first
// answer waits. The topic gets the events later, in order.
func TestEventsSurviveAFailingTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.Record(deletion("User:a", "0", Success))
		if w.written.Load() != 1 || w.loggedEvents() != 0 {
			t.Fatalf("Record has returned with %d events written and %d logged", w.written.Load(), w.loggedEvents())
		}
		w.breakTopic(errors.New("no leader"))
		began := time.Now()
		for i := 1; i <= 3; i++ {
			if w.Record(deletion("User:a", fmt.Sprint(i), Success)); w.loggedEvents() != i {
				t.Fatalf("after change %d the log has: %s", i, &w.fallback)
			}
		}
		if waited := time.Since(began); waited != answerWait || w.Problems(time.Now()) != nil {
			t.Errorf("waited %s; problems: %v", waited, w.Problems(time.Now()))
		}
		time.Sleep(problemAfter)
		if p := w.Problems(time.Now()); len(p) != 1 || !strings.Contains(p[0].Cause, "no leader") {
			t.Errorf("problems: %v", p)
		}
		w.breakTopic(nil)
		time.Sleep(retryPause)
		found, _ := w.events(Filter{})
		inOrder := slices.IsSortedFunc(found, func(a, b Event) int { return strings.Compare(a.Resource.Name, b.Resource.Name) })
		if len(found) != 4 || !inOrder || w.Problems(time.Now()) != nil {
			t.Errorf("topic: %v; problems: %v", found, w.Problems(time.Now()))
		}
		if w.Record(deletion("User:a", "4", Success)); w.loggedEvents() != 3 {
			t.Errorf("the topic works again, but the log has: %s", &w.fallback)
		}
	})
}

// A full queue keeps its events, and the broker's log gets the others. So it does at the end.
func TestFullQueueOverflowsIntoTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.breakTopic(errors.New("no leader"))
		w.LoginFailed(Kafka, "eve", netip.MustParseAddr("10.0.0.9"), errors.New("wrong"))
		time.Sleep(answerWait + retryPause)
		if synctest.Wait(); w.loggedEvents() != 1 {
			t.Errorf("a refusal that waits is not in the log: %s", &w.fallback)
		}
		const changes = queueBytesMax/(detailsBytesMax/2) + 10
		for i := range changes {
			e := deletion("User:a", fmt.Sprint(i), Success)
			e.Details = Details{"text": strings.Repeat("x", detailsBytesMax/2)}
			w.Record(e)
		}
		w.stop()
		w.Record(deletion("User:a", "after the end", Success))
		if w.bytes > queueBytesMax || w.overflowed.Load() < 10 || w.loggedEvents() != changes+2 {
			t.Errorf("%d bytes queued, %d events dropped, %d of %d logged", w.bytes, w.overflowed.Load(), w.loggedEvents(), changes+2)
		}
	})
}

// Floods of refusals from one user and from many addresses cost a bounded number of bytes, are
// counted exactly, and hide nothing of other users.
func TestFloodsAreCountedAndHideNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		long := strings.Repeat("\"\x00", 500)
		for i := range 1000 {
			e := deletion("User:eve", fmt.Sprint(i, long), Denied)
			e.Details, e.Error, e.ClientID = Details{"text": long}, long, long
			w.Record(e)
			w.LoginFailed(Console, long, netip.AddrFrom4([4]byte{10, 1, byte(i / 250), byte(i % 250)}), errors.New("wrong"))
			w.Record(deletion("User:loop", "same", Success))
		}
		w.Record(deletion("User:bob", "orders", Denied))
		w.Record(deletion("User:eve", "hers", Success))
		time.Sleep(window)
		for _, c := range []struct {
			Filter
			events, requests int
		}{
			{Filter{Principal: "eve", Outcome: Denied}, refusalsPerClientMax + 1, 1000},
			{Filter{Principal: anonymous}, clientsMax + 1, 1000},
			{Filter{Principal: "loop", Action: "topic", Resource: "same"}, 1000, 1000},
			{Filter{Principal: "bob", Resource: "orders"}, 1, 1},
			{Filter{Principal: "eve", Resource: "hers"}, 1, 1},
		} {
			found, requests := w.events(c.Filter)
			if len(found) != c.events || requests != c.requests {
				t.Errorf("%+v: %d events for %d requests", c, len(found), requests)
			}
			if size := len(marshal(found[0])); size > 3<<10 {
				t.Errorf("%+v: an event has %d bytes", c, size)
			}
		}
		w.Record(deletion("User:eve", "next minute", Denied))
		if found, _ := w.events(Filter{Resource: "next minute"}); len(found) != 1 {
			t.Error("the limit has not ended with its window")
		}
	})
}

// No number of harmless changes turns a later one into a count. That is also so for a change that
// only may have been made.
func TestEachChangeHasItsOwnEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		const changes = 200
		for _, kind := range []Event{
			{Actor: Actor{Principal: "User:eve"}, Action: "topic.alter-configs", Outcome: Success},
			{Actor: Actor{Principal: "User:eve"}, Action: "acl.create", Outcome: Success},
			{Actor: Actor{Principal: "User:eve"}, Action: "group.set-offsets", Outcome: Success},
			{Actor: Actor{Principal: "User:eve"}, Action: "delegation-token.create", Outcome: Success},
			{Actor: Actor{Principal: anonymous}, Action: "topic.delete", Outcome: Unknown},
		} {
			for i := range changes {
				kind.Details = Details{"n": i, "padding": strings.Repeat("x", 2<<10)}
				w.Record(kind)
			}
			found, _ := w.events(Filter{Action: kind.Action})
			if len(found) != changes || fmt.Sprint(found[changes-1].Details["n"]) != fmt.Sprint(changes-1) {
				t.Errorf("%d events of %s, or the last lacks its details", len(found), kind.Action)
			}
		}
	})
}

// Padding does not push a detail out of the audit log.
func TestLongDetailsAreSplit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		e := deletion("User:eve", "t", Success)
		e.Details = Details{"a": strings.Repeat("€", detailsBytesMax), "z": "the real change"}
		w.Record(e)
		found, _ := w.events(Filter{})
		var joined strings.Builder
		for i, part := range found {
			d := part.Details
			if d["part_of"] != found[0].Details["part_of"] || fmt.Sprint(d["part"]) != fmt.Sprint(i+1) || d["last"] != (i == len(found)-1) {
				t.Errorf("event %d is part %v of %v, last: %v", i, d["part"], d["part_of"], d["last"])
			}
			fmt.Fprint(&joined, d["text"])
		}
		if len(found) != 4 || joined.String() != string(marshal(e.Details)) {
			t.Errorf("%d parts with %d bytes are not the details", len(found), joined.Len())
		}
	})
}

// The topic gets all events of a request that has more than the queue holds.
func TestLargeRequestWaitsForRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.writeTakes = 10 * time.Millisecond
		e := deletion("User:a", "t", Success)
		e.Details = Details{"text": strings.Repeat("x", 16<<10)}
		events := slices.Repeat([]Event{e}, queueBytesMax/(16<<10)+10)
		var large sync.WaitGroup
		large.Go(func() { w.RecordAll(slices.Values(events)) })
		synctest.Wait()
		began := time.Now()
		if w.Record(deletion("User:b", "t", Success)); time.Since(began) > 10*w.writeTakes {
			t.Errorf("another user has waited %s", time.Since(began))
		}
		large.Wait()
		if found, _ := w.events(Filter{Principal: "a"}); len(found) != len(events) || w.loggedEvents() != 0 {
			t.Errorf("of %d events, the topic has %d and the log %d", len(events), len(found), w.loggedEvents())
		}
	})
}
