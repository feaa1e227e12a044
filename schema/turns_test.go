package schema

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
)

func TestSlowSchemaDelaysOnlyItsUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &Registry{reading: fair.NewTurns(readersMax, 1)}
		free, err := take(fair.WithClient(t.Context(), fair.Client{User: "eve"}), r.reading)
		if err != nil {
			t.Fatal(err)
		}
		defer free()
		for user, want := range map[string]error{"eve": context.DeadlineExceeded, "bob": nil} {
			ctx, stop := context.WithTimeout(fair.WithClient(t.Context(), fair.Client{User: user}), time.Second)
			if err := r.work(ctx, func() error { return nil }); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", user, err, want)
			}
			stop()
		}
	})
}

// A listing holds the state while it sorts all subjects. A producer's lookup gives up after 3 s.
func TestSlowListingsDelayOthersByOneTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := New(Config{Log: func() (Log, error) { return nil, nil }})
		look := func(user string, lasts time.Duration) {
			if err := r.look(fair.WithClient(t.Context(), fair.Client{User: user}), func(*state) error { time.Sleep(lasts); return nil }); err != nil {
				t.Error(err)
			}
		}
		var eve sync.WaitGroup
		defer eve.Wait()
		for range 60 {
			eve.Go(func() { look("eve", time.Second) })
		}
		for range 10 {
			synctest.Wait()
			began := time.Now()
			if look("bob", 0); time.Since(began) > time.Second {
				t.Errorf("bob has waited for %v", time.Since(began))
			}
		}
	})
}

func TestWriterDoesNotQueueBehindItsOwnReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := New(Config{Memory: memory.New(0, nil), Log: func() (Log, error) { return nil, nil }, Create: func(context.Context) error { return nil }})
		ctx := fair.WithClient(t.Context(), fair.Client{User: "eve"})
		var readers sync.WaitGroup
		defer readers.Wait()
		for range 10 {
			readers.Go(func() { _ = r.look(ctx, func(*state) error { <-time.After(time.Second); return nil }) })
		}
		synctest.Wait()
		began := time.Now()
		if err := r.writeDecided(ctx, func(*state) ([]pendingRecord, error) { return nil, errIDTaken }); !errors.Is(err, errIDTaken) {
			t.Fatal(err)
		}
		if waited := time.Since(began); waited > 2*time.Second {
			t.Errorf("all changes have waited for %v", waited)
		}
	})
}
