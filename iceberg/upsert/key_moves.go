package upsert

import (
	"encoding/json"
	"slices"
	"time"
)

// Only the key index remembers deleted keys. So after a new index, a deleted key can return:
//
//	partition 0   ─────────────────────────── put at 10:00     read late
//	partition 1   delete at 10:01 ── restart
//
// A new key in a partition that lags looks the same. So such a row counts only if it is from a time
// at which keys still changed their partitions.

// producerLag is how long producers may miss new partitions: the default of metadata.max.age.ms.
const producerLag = 5 * time.Minute

// KeyMoves is what a table keeps to count the deleted keys that may have returned.
type KeyMoves struct {
	Partitions int `json:"partitions"`
	// UntilMillis is the last time at which keys have changed their partitions, or 0.
	UntilMillis int64 `json:"until,omitempty"`
	// Deletes has the newest delete since the first move, and the newest one of another partition.
	Deletes [2]lastDelete `json:"deletes,omitzero"`
}

type lastDelete struct {
	Partition int32 `json:"partition"`
	Offset    int64 `json:"offset"`
	Millis    int64 `json:"millis"`
}

// ParseKeyMoves reverses String for a table with these Snapshot.Ends. It leaves out the deletes
// that a rollback has undone.
func ParseKeyMoves(text string, ends map[int32]int64) (m KeyMoves) {
	_ = json.Unmarshal([]byte(text), &m) // a damaged text counts as none
	kept := m.Deletes
	clear(m.Deletes[:])
	for _, d := range kept {
		if d.Offset < ends[d.Partition] {
			m.addDelete(d)
		}
	}
	return m
}

func (m KeyMoves) String() string {
	text, _ := json.Marshal(m) // numbers never fail
	return string(text)
}

func (m *KeyMoves) addDelete(d lastDelete) {
	switch newest := m.Deletes[0]; {
	case d.Millis > newest.Millis && d.Partition == newest.Partition:
		m.Deletes[0] = d
	case d.Millis > newest.Millis:
		m.Deletes = [2]lastDelete{d, newest}
	case d.Millis > m.Deletes[1].Millis && d.Partition != newest.Partition:
		m.Deletes[1] = d
	}
}

// checkReturns sets Moves and Returned of a plan that has decided all keys. events and before are
// all that it has decided from.
func (r *Round) checkReturns(p *Plan, s Snapshot, events []event, before []indexEntry) {
	m := &p.Moves
	if m.Partitions > 0 && r.partitions > m.Partitions {
		m.UntilMillis = max(m.UntilMillis, s.Now.Add(producerLag).UnixMilli())
	}
	if m.Partitions = r.partitions; m.UntilMillis == 0 {
		return
	}
	for i := range events {
		if e := &events[i]; e.gone {
			m.addDelete(lastDelete{e.row.Partition, e.row.Offset, e.millis})
		}
	}
	for _, w := range p.winners {
		isNewer := func(d lastDelete) bool { return d.Millis > 0 && d.Partition != w.row.Partition && d.Millis >= w.millis }
		if w.gone || w.millis > m.UntilMillis || !slices.ContainsFunc(r.t.forgotten[:], isNewer) {
			continue
		}
		if i, known := slices.BinarySearchFunc(before, w.key, func(e indexEntry, k keyHash) int { return e.key.compare(k) }); !known || before[i].gone {
			p.Returned++
		}
	}
}
