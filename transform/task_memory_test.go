package transform

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/security/auth"
	"tidewater/transform/guest"
)

func TestLargeOutputsOfOneUserTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Service{outputs: fair.NewTurns(1<<40, outputBytesMax)}
		passes := func(user auth.Principal, bytes int) bool {
			ctx, stop := context.WithTimeout(t.Context(), time.Second)
			defer stop()
			k := &task{r: &runner{s: s, client: &client{s: s, who: auth.Client{Principal: user}}}}
			return k.reserve(ctx, []guest.Output{{Record: guest.Record{Value: make([]byte, bytes)}}})
		}
		const large = 2 * outputBytesMax
		if !passes("eve", large) || passes("eve", large) || !passes("eve", 100) || !passes("bob", large) {
			t.Error("want only the second large output of a user to wait")
		}
	})
}
