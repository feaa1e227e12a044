package tables

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestGoalsAreLimitedForEachUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const partitions = goalPartitionsMax / 16
		l := newGoalLimit()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		held := 0
		for range 100 {
			if _, err := l.await(ctx, "eve", partitions); err == nil {
				held++
			}
		}
		if _, err := l.await(t.Context(), "bob", partitions); err != nil || held < 14 || held > 17 {
			t.Errorf("one user has %d goals, and the other gets %v", held, err)
		}
		if _, err := l.await(ctx, "eve", partitions); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a request without a turn gets %v", err)
		}
	})
}
