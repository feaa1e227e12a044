package fair

import (
	"context"
	"testing"
	"testing/synctest"
)

// One person cannot take all turns, and cannot fill the queue for them either.
func TestTurnsAreSharedAmongPeople(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limit, finish, running := NewTurns(2, 1), make(chan struct{}), make(chan string, 10)
		ctx, cancel := context.WithCancel(t.Context())
		for _, person := range []string{"a", "a", "a", "b", "c"} {
			go limit.Do(ctx, Client{User: person}, func() {
				running <- person
				<-finish
			})
			synctest.Wait()
		}
		started := func() (people string) {
			for synctest.Wait(); len(running) > 0; {
				people += <-running
			}
			return people
		}
		if got := started(); got != "ab" {
			t.Errorf("running: %q, want a and b", got)
		}
		finish <- struct{}{}
		if got := started(); got != "c" {
			t.Errorf("next: %q, want c", got)
		}
		cancel()
		synctest.Wait()
		close(finish)
		if got := started(); got != "" || len(limit.clients) > 0 || limit.Used() > 0 {
			t.Errorf("after the cancel %q ran, and %d people and %d turns are left", got, len(limit.clients), limit.Used())
		}
	})
}
