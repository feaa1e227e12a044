package schema

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/limit/fair"
)

func TestSlowSchemaDelaysOnlyItsUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &Registry{reading: fair.NewTurns(readersMax, 1)}
		free, err := r.toRead(fair.WithClient(t.Context(), fair.Client{User: "eve"}))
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
