package auditlog

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const patience = 10 * time.Second

// change makes one change as a server does, with an event of about the given size.
func change(ctx context.Context, l *Log, principal string, operator bool, bytes int) *ThrottledError {
	e := deletion(principal, "t", Success)
	e.Details = Details{"text": strings.Repeat("x", bytes-250)}
	done, refusal := l.Admit(ctx, Change{Actor: e.Actor, Operator: operator, Patience: patience})
	if refusal == nil {
		l.Record(e)
		done()
	}
	return refusal
}

// countingLog returns a log that only adds up the sizes of its events.
func countingLog(bytesPerDay int64) (*Log, *atomic.Int64) {
	bytes := new(atomic.Int64)
	return New(Config{BytesPerDay: bytesPerDay, Now: time.Now, Fallback: func(event string) { bytes.Add(int64(len(event))) }}), bytes
}

// The work of real tools never waits, with the default budget.
func TestLegitimateLoadsDoNotWait(t *testing.T) {
	for _, c := range []struct {
		name           string
		changes, bytes int // of one round
		rounds         int
		every          time.Duration
	}{
		{"1,000 topics, then Terraform with 5,000 ACLs, three times", 6000, 500, 3, time.Minute},
		{"Kafka Streams purges 100 repartition topics for a day", 100, 350, 2880, 30 * time.Second},
		{"MirrorMaker syncs 1,000 topics and 500 ACLs for a day", 1500, 500, 144, 10 * time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			l, _ := countingLog(0)
			who := Actor{Principal: "User:tool"}
			for round := range c.rounds {
				l.budgets.charge(clientOf(who), c.changes*c.bytes, time.Now())
				if debt := l.Debt(who); debt > 0 {
					t.Fatalf("%s: a debt of %s in round %d", c.name, debt, round)
				}
				time.Sleep(c.every)
			}
		})
	}
}

// A flood over many connections gets its budget and no more. Meanwhile another user does not wait.
func TestFloodOfChangesIsSlowedDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const bytesPerDay, lasts, size = 32 << 20, time.Hour, 4 << 10
		l, bytes := countingLog(bytesPerDay)
		ctx, stop := context.WithTimeout(t.Context(), lasts)
		defer stop()
		var flood sync.WaitGroup
		for range 50 {
			flood.Go(func() {
				for ctx.Err() == nil {
					if refusal := change(ctx, l, "User:eve", false, size); refusal != nil {
						time.Sleep(refusal.RetryAfter)
					}
				}
			})
		}
		time.Sleep(lasts / 2)
		began := time.Now()
		if refusal := change(ctx, l, "User:bob", false, 300); refusal != nil || time.Since(began) != 0 {
			t.Errorf("another user has waited %s: %v", time.Since(began), refusal)
		}
		flood.Wait()
		allowed := int64(bytesPerDay * (burst + lasts).Hours() / 24)
		if got := bytes.Load(); got < allowed-size || got > allowed+50*size || l.delayed.Load() == 0 || l.refused.Load() == 0 {
			t.Errorf("%d bytes, want about %d; %d requests delayed, %d refused", got, allowed, l.delayed.Load(), l.refused.Load())
		}
	})
}

// A large request that is under way holds back the next one, until it turns out to have no events.
func TestRequestsReserveTheirEvents(t *testing.T) {
	l, _ := countingLog(0)
	large := Change{Actor: Actor{Principal: "User:eve"}, Named: 300_000}
	done, first := l.Admit(t.Context(), large)
	if _, second := l.Admit(t.Context(), large); first != nil || second == nil {
		t.Fatalf("first: %v; second: %v", first, second)
	}
	if done(); l.Debt(large.Actor) != 0 {
		t.Errorf("a debt of %s remains", l.Debt(large.Actor))
	}
}

// While the topic has no leader, a user who fills its part of the queue is refused before an event
// is dropped. An operator goes on without end, and still leaves room for other users.
func TestLateTopicStopsOnlyTheFlood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 16 << 10
		w := newWorld(t)
		w.breakTopic(errors.New("no leader"))
		made := 0
		for made < queueBytesMax/size && change(t.Context(), w.Log, "User:eve", false, size) == nil {
			made++
		}
		if made > partBytes/size+1 || w.overflowed.Load() != 0 {
			t.Errorf("%d changes made, %d events dropped", made, w.overflowed.Load())
		}
		began := time.Now()
		for range queueBytesMax / size {
			if refusal := change(t.Context(), w.Log, "User:admin", true, size); refusal != nil {
				t.Fatal(refusal)
			}
		}
		if refusal := change(t.Context(), w.Log, "User:bob", false, size); refusal != nil || time.Since(began) != 0 {
			t.Errorf("the operator and another user have waited %s: %v", time.Since(began), refusal)
		}
		w.breakTopic(nil)
		time.Sleep(retryPause)
		for principal, want := range map[string]int{"eve": made, "bob": 1} {
			if found, _ := w.events(Filter{Principal: principal}); len(found) != want {
				t.Errorf("%d events of %s, want %d", len(found), principal, want)
			}
		}
		if refusal := change(t.Context(), w.Log, "User:eve", false, size); refusal != nil || len(w.parts) != 0 {
			t.Errorf("after the repair: %v; parts: %v", refusal, w.parts)
		}
	})
}

func TestOperatorInDebtWaitsBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _ := countingLog(BytesPerDayMin)
		change(t.Context(), l, "User:admin", true, BytesPerDayMin)
		began := time.Now()
		if refusal := change(t.Context(), l, "User:admin", true, 300); refusal != nil || time.Since(began) != operatorWait {
			t.Errorf("waited %s: %v", time.Since(began), refusal)
		}
	})
}

func TestCrowdOfClientsCancelsNoDebt(t *testing.T) {
	l, _ := countingLog(0)
	eve, now := client{principal: "User:eve"}, time.Now()
	l.budgets.charge(eve, BytesPerDayDefault, now)
	for i := range 2 * budgetsMax {
		l.budgets.charge(client{principal: fmt.Sprint(i)}, eventBytes, now)
	}
	if len(l.budgets.of) != budgetsMax || l.budgets.debt(eve, now) != 24*time.Hour-burst {
		t.Errorf("%d budgets; debt %s", len(l.budgets.of), l.budgets.debt(eve, now))
	}
}

// Each repetition of a partition has an event of its own.
func TestRequestReservesAllItsEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, eve := newWorld(t), Actor{Principal: "User:eve"}
		admitted := func(times int) bool {
			req := &kmsg.OffsetDeleteRequest{Group: "g",
				Topics: []kmsg.OffsetDeleteRequestTopic{{Topic: "t", Partitions: make([]kmsg.OffsetDeleteRequestTopicPartition, times)}}}
			_, refusal := w.AdmitKafka(t.Context(), Change{Actor: eve}, KafkaCall{Actor: eve, Request: req})
			if refusal != nil && refusal.TooLarge != (times == 250_000) {
				t.Errorf("%d partitions: %v", times, refusal)
			}
			return refusal == nil
		}
		if admitted(250_000) || !admitted(70_000) {
			t.Fatal("want only the smaller request")
		}
		if second, third := admitted(70_000), admitted(70_000); second && third {
			t.Error("three running requests share the rest of one budget")
		}
	})
}
