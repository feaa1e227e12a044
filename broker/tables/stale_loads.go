package tables

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/observe/problem"
)

// staleShown is how long a load without the newest records stays a problem.
const staleShown = time.Minute

// loads counts the loads at this broker that did not get a table's newest records.
type loads struct {
	failed, stale atomic.Int64

	mu sync.Mutex
	// held has the time of the last load by topic, if its uploads were held back. A table that has
	// stopped or fails is a problem of the broker that writes it.
	held map[string]time.Time
}

func (l *loads) note(now time.Time, topic *cluster.Topic, s stall) {
	if s.Kind != "" {
		l.stale.Add(1)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if delete(l.held, topic.Name); s.Kind == stallHeld {
		if l.held == nil {
			l.held = map[string]time.Time{}
		}
		l.held[topic.Name] = now
	}
}

func (l *loads) problems(now time.Time) []problem.Problem {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.held, func(_ string, at time.Time) bool { return now.Sub(at) > staleShown })
	if len(l.held) == 0 {
		return nil
	}
	return []problem.Problem{{
		Cause:  fmt.Sprintf("queries lack the newest records of %s, because uploads are paused or switched off", someTopics(slices.Collect(maps.Keys(l.held)))),
		Remedy: "remove tidewater.upload.paused from the brokers, and set remote.log.copy.disable=false on the topics",
	}}
}

// someTopics names the first of one or more topics, and counts the others.
func someTopics(names []string) string {
	if len(names) == 1 {
		return "topic " + names[0]
	}
	return fmt.Sprintf("topic %s and %d more", slices.Min(names), len(names)-1)
}
