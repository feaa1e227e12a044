package tables

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/broker/cluster"
)

func TestGoalsAreLimitedForEachUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const partitions = goalPartitionsMax / 16
		l, topic := newGoalLimit(), new(cluster.Topic)
		topic.Partitions = slices.Grow(topic.Partitions, partitions)[:partitions]
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		held := 0
		for range 100 {
			if _, err := l.await(ctx, "eve", topic); err == nil {
				held++
			}
		}
		if _, err := l.await(t.Context(), "bob", topic); err != nil || held < 14 || held > 17 {
			t.Errorf("one user has %d goals, and the other gets %v", held, err)
		}
		if _, err := l.await(ctx, "eve", topic); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a request without a turn gets %v", err)
		}
	})
}
