package side

import "time"

// deletedAfter is how long a source must call a topic unknown before it counts as deleted. With
// ZooKeeper, a broker that starts gives that answer for all topics.
const deletedAfter = 30 * time.Second

// absences has the time since which each answer has called a topic unknown.
type absences map[string]time.Time

func (a absences) note(name string, unknown bool, now time.Time) {
	if !unknown {
		delete(a, name)
	} else if a[name].IsZero() {
		a[name] = now
	}
}

func (a absences) deleted(name string, now time.Time) bool {
	return !a[name].IsZero() && now.Sub(a[name]) >= deletedAfter
}
