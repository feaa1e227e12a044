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
	fallback testwait.Buffer
	stop     func()

	mu     sync.Mutex
	broken error
	topic  []Event
}

func newWorld(t *testing.T) *world {
	w := &world{}
	fallback := func(event string) { fmt.Fprintln(&w.fallback, "audit event", event) }
	w.Log = New(Config{Node: 1, Now: time.Now, Fallback: fallback, Write: func(_ context.Context, texts []string) error {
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
	return Event{Actor: Actor{Principal: principal, Address: netip.MustParseAddr("10.0.0.7"), Interface: Kafka}, Action: "topic.delete", Resource: Resource{"topic", topic}, Outcome: o}
}

// The bytes are those of docs/formats/audit-log.md.
func TestEventKeepsItsBytes(t *testing.T) {
	const golden = `{"version":1,"id":"K5TQ3ZJ7MXW2RB4NHD6YFLCVAE","time":"2026-01-31T06:00:00.25Z","broker":2,"principal":"User:alice",` +
		`"address":"10.0.0.7","interface":"kafka","client_id":"adminclient-1","action":"topic.alter-configs",` +
		`"resource":{"type":"topic","name":"orders"},"details":{"set":{"retention.ms":"3600000"}},"outcome":"denied",` +
		`"error":"TOPIC_AUTHORIZATION_FAILED","count":3}`
	e, err := Decode([]byte(golden))
	if got := string(e.encode()); err != nil || got != golden {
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
			{Filter{Principal: "loop", Action: "topic", Resource: "same"}, repeatsMax + 1, 1000},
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

// A consumer that commits to ever new groups adds a bounded number of bytes, and does not wait for
// the events that are only counted. It hides neither its other changes nor the resets of others.
func TestCommitsToManyGroupsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		commit := func(principal, group string, detailBytes int) {
			w.Record(Event{Actor: Actor{Principal: principal}, Action: "group.set-offsets", Resource: Resource{"group", group},
				Details: Details{"offsets": strings.Repeat("x", detailBytes)}, Outcome: Success})
		}
		const commits = 100
		for i := range commits {
			commit("User:eve", fmt.Sprint(i), 30<<10)
		}
		commit("User:admin", "billing", 30<<10)
		w.Record(deletion("User:eve", "hers", Success))
		w.breakTopic(errors.New("no leader"))
		began := time.Now()
		if commit("User:eve", "last", 1); time.Since(began) != 0 {
			t.Error("a commit without an event has waited for the topic")
		}
		w.breakTopic(nil)
		time.Sleep(window)
		found, requests := w.events(Filter{Principal: "eve", Action: "group.set-offsets", Outcome: Success})
		if size := len(marshal(found)); size > 300<<10 || requests != commits+1 {
			t.Errorf("%d bytes stand for %d requests", size, requests)
		}
		commit("User:eve", "next minute", 1)
		for _, resource := range []string{"billing", "hers", "next minute"} {
			if found, _ := w.events(Filter{Resource: resource}); len(found) != 1 {
				t.Errorf("%d events for %s", len(found), resource)
			}
		}
	})
}

// Harmless changes to the rights on a resource cannot turn a later grant into a mere count.
func TestEachChangeOfRightsHasAnEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		for _, action := range []string{"acl.create", "role.add-member"} {
			for i := range repeatsMax + 1 {
				w.Record(Event{Actor: Actor{Principal: "User:eve"}, Action: action, Details: Details{"n": i}, Outcome: Success})
			}
			if found, _ := w.events(Filter{Action: action}); len(found) != repeatsMax+1 {
				t.Errorf("%d events of %s", len(found), action)
			}
		}
	})
}
