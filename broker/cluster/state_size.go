package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/rate"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// The whole state has to fit into one message, which brings it to a new replica (snapshot.go). So
// changes by users are refused before the limit. A quarter of it is reserved for what the cluster
// adds itself, mainly moves of partitions, because these cannot be refused.

// stateBytesMax limits the state after a user's change.
const stateBytesMax = snapshotBytesMax / 4 * 3

// stateSize is the size of the state when it was last encoded completely.
type stateSize struct {
	mu      sync.Mutex
	done    bool
	bytes   int64
	written int64 // machine.written at that time: the state has grown by no more than what was written since
	most    string
	// changes has what users have written to a nearly full disk lately.
	changes map[fair.Owner]rate.Bucket
}

// changedFactor is how many times more bytes a change may take in the state than in its command.
// A partition with one replica has 2 bytes in CreateTopic, and up to 18 in its Topic.
const changedFactor = 9

// checkRoom refuses a command that would make the state too large. It allows commands that make the
// state smaller, and those that are needed for that or to operate the cluster. While there is much
// space, it calculates nothing, and returns no growth.
func (c *Controller) checkRoom(cmd Command, by requester) (g fair.Growth, _ error) {
	switch cmd.(type) {
	case nil, *DeleteTransform, *DeleteLink, *SetMirrors, *DeleteTopic, *CloseTopic, *ReleaseTopic, *SetBrokerMode, *UnregisterBroker:
		return g, nil // a deleted topic may take more for a while than it did before
	}
	if err := c.checkDisk(cmd, by); err != nil {
		return g, err
	}
	m := &c.measure
	m.mu.Lock()
	defer m.mu.Unlock()
	limit, more := by.most(c.roomBytes), changedFactor*int64(len(EncodeCommand(nil, RequestID{}, cmd)))
	unrationed, planners := limit, int64(1)
	if by.rationed() {
		unrationed, planners = fair.BeforeLastPart(limit), c.View().planners()
	}
	if m.done && m.bytes+c.machine.written.Load()-m.written+more*planners <= unrationed {
		return g, nil
	}
	written := c.machine.written.Load()
	v := c.View()
	if more = v.grows(cmd); more <= 0 {
		return g, nil
	}
	if !m.done || written != m.written {
		m.bytes, m.most = v.size() // encodes the whole state
		m.done, m.written = true, written
	}
	if m.bytes+more*planners <= unrationed {
		return g, nil
	}
	if m.bytes+more <= limit {
		return fair.Growth{Used: m.bytes, More: more, Limit: limit}, nil
	}
	return g, fmt.Errorf("%w: the cluster's metadata takes %d bytes and would take %d, at most %d are allowed; "+
		"most of it are %s: remove some that are not needed%s",
		ErrPolicy, m.bytes, m.bytes+more, limit, m.most, by.reserveText())
}

// nearlyFullRate limits the bytes of a user's changes on a nearly full disk. They fill files of the
// journal, and each full file makes all partitions in it write a block.
var nearlyFullRate = rate.Limit{PerSecond: 1 << 10, Burst: 15 * time.Minute}

// checkDisk refuses a user's command for which this broker's disk is too full.
func (c *Controller) checkDisk(cmd Command, by requester) error {
	if !by.reserved || c.cfg.NearlyFull == nil || !c.cfg.NearlyFull(addedReplicas(cmd, c.cfg.Node)) || revokes(cmd) {
		return nil
	}
	if c.View().needsSpace(cmd) {
		return fmt.Errorf("%w: a disk of broker %d is nearly full, or would be, so only administrators can add to the cluster's metadata: "+
			"delete topics or records, lower their retention, or enlarge the disk", ErrPolicy, c.cfg.Node)
	}
	m, now := &c.measure, c.cfg.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	bucket := m.changes[by.client.Owner()]
	if wait := bucket.Debt(now); wait > 0 {
		return fmt.Errorf("%w: a disk of broker %d is nearly full, and this user has made too many changes: retry in %s, or delete topics",
			ErrPolicy, c.cfg.Node, wait.Truncate(time.Second)+time.Second)
	}
	if m.changes == nil {
		m.changes = map[fair.Owner]rate.Bucket{}
	}
	maps.DeleteFunc(m.changes, func(_ fair.Owner, b rate.Bucket) bool { return b.Debt(now.Add(-nearlyFullRate.Burst)) == 0 })
	bucket.Take(now, float64(c.View().loggedBytes(cmd)), nearlyFullRate)
	m.changes[by.client.Owner()] = bucket
	return nil
}

// addedReplicas returns how many new partitions of a command have a replica on a broker.
func addedReplicas(cmd Command, node int32) (n int) {
	for _, nodes := range assignmentOf(cmd) {
		if slices.Contains(nodes, node) {
			n++
		}
	}
	return n
}

// loggedBytes estimates what a command adds to logs. A policy adds an entry to each partition.
func (v *View) loggedBytes(cmd Command) int {
	const entryBytes = 64
	bytes := entryBytes + len(EncodeCommand(nil, RequestID{}, cmd))
	set, ok := cmd.(*SetTopicConfigs)
	if ok && v.topics[set.Topic] != nil && slices.ContainsFunc(topicconfig.PolicyNames(), func(name string) bool { return set.Props[name] != "" }) {
		bytes += entryBytes * len(v.topics[set.Topic].Partitions)
	}
	return bytes
}

// freeingProperties are those with which a user frees disk space.
var freeingProperties = []string{"retention.ms", "retention.bytes", "local.retention.ms", "local.retention.bytes", "segment.ms", "segment.bytes",
	"cleanup.policy", "remote.storage.enable"}

// needsSpace reports whether a command makes the state larger, other than by freeingProperties.
func (v *View) needsSpace(cmd Command) bool {
	const valueBytesMax = 20 // of any number without padding
	set, ok := cmd.(*SetTopicConfigs)
	if !ok || v.topics[set.Topic] == nil {
		return v.grows(cmd) > 0
	}
	size := func(props map[string]string) (bytes int) {
		for name, value := range props {
			if len(value) > valueBytesMax || !slices.Contains(freeingProperties, name) {
				bytes += len(name) + len(value)
			}
		}
		return bytes
	}
	return size(set.Props) > size(v.topics[set.Topic].Configs)
}

// size returns the size of the state, and what takes most of it.
func (v *View) size() (bytes int64, most string) {
	by := map[byte]int64{}
	for _, k := range v.keys() {
		n := int64(len(k) + len(v.stored(k)) + pairBytes)
		bytes += n
		by[k[0]] += n
	}
	largest := slices.MaxFunc(slices.Sorted(maps.Keys(by)), func(a, b byte) int { return cmp.Compare(by[a], by[b]) })
	return bytes, tableOf(largest).info().title
}

// pairBytes is the overhead of a key and its value, at most.
const pairBytes = 8

// grows returns by how many bytes a command would make the state larger, 0 if the command is
// refused for another reason.
func (v *View) grows(cmd Command) int64 {
	s := &state{v: *v, plain: make(map[string]record.TopicID, len(v.topics)), dirty: map[string]struct{}{}}
	for id, t := range v.topics {
		s.plain[plainName(t.Name)] = id
	}
	s.View() // from here on it writes to its own copies of the maps
	if _, err := cmd.apply(s); err != nil {
		return 0
	}
	more := int64(0)
	for _, c := range s.Changes() {
		if c.Value != nil {
			more += int64(len(c.Key) + len(c.Value) + pairBytes)
		}
		if old := v.stored(c.Key); old != nil {
			more -= int64(len(c.Key) + len(old) + pairBytes)
		}
	}
	return more
}
