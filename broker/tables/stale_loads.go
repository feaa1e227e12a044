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

// loadCounters counts the loads at this broker that did not get a table's newest records.
type loadCounters struct {
	failed, stale atomic.Int64

	mu sync.Mutex
	// last has the last load by topic, if that lacked records. A table that has stopped or fails is
	// a problem of the broker that writes it.
	last map[string]staleLoad
}

type staleLoad struct {
	kind stallKind
	at   time.Time
}

// staleCauses has the end of the cause, and the remedy, for each kind of stale load that is a
// problem.
var staleCauses = map[stallKind]problem.Problem{
	stallHeld: {Cause: "uploads were paused or switched off",
		Remedy: "remove tidewater.upload.paused from the brokers, and set remote.log.copy.disable=false on the topics"},
	stallAllowed: {Cause: "the tables did not catch up in time, and the topics allow that",
		Remedy: "fix the other problems of these topics, and then remove tidewater.iceberg.allow.incomplete from them"},
}

func (l *loadCounters) note(now time.Time, topic *cluster.Topic, s stallReason) {
	if s.Kind != "" {
		l.stale.Add(1)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.last, topic.Name)
	if s.Kind != "" {
		if l.last == nil {
			l.last = map[string]staleLoad{}
		}
		l.last[topic.Name] = staleLoad{s.Kind, now}
	}
}

func (l *loadCounters) problems(now time.Time) (out []problem.Problem) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.last, func(_ string, load staleLoad) bool { return now.Sub(load.at) > staleShown })
	topics := map[stallKind][]string{}
	for name, load := range l.last {
		if _, shown := staleCauses[load.kind]; shown {
			topics[load.kind] = append(topics[load.kind], name)
		}
	}
	for kind, names := range topics {
		p := staleCauses[kind]
		p.Cause = fmt.Sprintf("queries of the last minute lacked the newest records of %s, because %s", someTopics(names), p.Cause)
		out = append(out, p)
	}
	return out
}

// someTopics names the first of one or more topics, and counts the others.
func someTopics(names []string) string {
	if len(names) == 1 {
		return "topic " + names[0]
	}
	return fmt.Sprintf("topic %s and %d more", slices.Min(names), len(names)-1)
}
