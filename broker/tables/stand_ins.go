package tables

import (
	"maps"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
)

// While partition 0 of a topic has no leader, the leader of the first partition that has one writes
// the table as a stand-in. Each broker decides by the heartbeats that it gets, so this needs no
// controller. Brokers that disagree both write, which is as safe as after a change of leaders.

const (
	// standInAfter is longer than an election, so that a table does not move twice for one.
	standInAfter      = 2 * time.Second
	standInCheckEvery = 500 * time.Millisecond
)

// standIns has the topics whose table this broker writes as a stand-in. observe has one caller, and
// topics is safe for concurrent use.
type standIns struct {
	since  map[record.TopicID]time.Time
	active atomic.Pointer[map[record.TopicID]bool]
}

func (s *standIns) topics() map[record.TopicID]bool {
	if active := s.active.Load(); active != nil {
		return *active
	}
	return nil
}

// observe gets the topics that need this broker now. It reports whether topics has changed.
func (s *standIns) observe(now time.Time, needed []record.TopicID) (changed bool) {
	since, active := map[record.TopicID]time.Time{}, map[record.TopicID]bool{}
	for _, id := range needed {
		first, known := s.since[id]
		if !known {
			first = now
		}
		if since[id] = first; now.Sub(first) >= standInAfter {
			active[id] = true
		}
	}
	s.since, changed = since, !maps.Equal(active, s.topics())
	s.active.Store(&active)
	return changed
}

// checkStandIns has Follow called if this broker must start or stop standing in.
func (t *Tables) checkStandIns() {
	var needed []record.TopicID
	v := t.cfg.View()
	for _, topic := range v.Topics() {
		if !t.cfg.Settings(topic).Iceberg.On() {
			continue
		}
		if partition, leader := v.FirstLed(topic, t.cfg.Observer); partition > 0 && leader == t.cfg.Node {
			needed = append(needed, topic.ID)
		}
	}
	if t.standIns.observe(time.Now(), needed) {
		t.cfg.WakeFollower()
	}
}

// writes reports whether this broker should write a topic's table.
func (t *Tables) writes(topic record.TopicID) bool {
	return t.logs.Writes(topic) || t.standIns.topics()[topic]
}

// writer returns the broker that should write a topic's table, or cluster.NoLeader.
func (t *Tables) writer(topic *cluster.Topic) int32 {
	if partition, leader := t.cfg.View().FirstLed(topic, t.cfg.Observer); partition > 0 {
		return leader
	}
	return t.leader(topic, 0)
}
