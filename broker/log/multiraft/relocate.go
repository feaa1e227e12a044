package multiraft

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/journal"
	"tidewater/internal/record"
)

// Writing stuck entries again, so that old journal files can be reused. This has nothing to
// do with moves of replicas between data directories.
//
// A journal file cannot be reused while it holds an entry that is in no segment. A group may have
// one for hours: it has no majority, an install has its segments, or they have failed. The journal
// of a busy broker would fill up:
//
//	journal files   [ 1: entry 7 of group g ] [ 2 ] [ 3 ] … [ 9: active ]
//	                     └──────── written again ──────────────▲
//	                files 1 to 8 can be reused
//
// Host.Pinning names the groups that keep the oldest file in use. After relocateAfter times with
// the same mark, its later entries go to the newest file, in one record. Raft is not
// involved: the entries are the same, and they are durable all the time. The journal accepts them
// only if they are exactly what it holds of the group.

// relocatedEntries are the entries of a group that are to be written again.
type relocatedEntries struct {
	group   record.PartitionID
	entries []raftpb.Entry
}

// relocateShare limits the copies: entries are written again only while all uncommitted entries are
// at most this fraction (1/relocateShare) of the live journal. More would fill the journal with
// copies.
const relocateShare = 4

// relocateAlwaysBytes may be written again in each round of a shard, whatever relocateShare says.
// Otherwise the entries in flight of busy groups would let one tiny entry pin the journal.
const relocateAlwaysBytes = 256 << 10

// relocateAfter is how many times Pinning has to name a group with the same mark before
// its entries are written again. Most entries are committed before that.
const relocateAfter = 10

// relocateCommittedAfter outlasts the backlog of a slow disk, which copies would only prolong.
const relocateCommittedAfter = 20 * relocateAfter

// stuckMark is the mark that a group had when Pinning named it last. times counts the
// calls that found the same one. New entries do not matter, or a trickle would pin a file for ever.
type stuckMark struct {
	mark  record.Index
	times int
}

// takePinning returns the groups that the journal's loop found since the last call, and requests a
// new search.
func (s *journalState) takePinning() []record.PartitionID {
	ids := s.pinning.Swap(nil)
	s.askPinning.Store(true)
	if ids == nil {
		return nil
	}
	return *ids
}

// relocatable reports whether entries of any size may be written again.
// uncommitted is the size of all uncommitted entries in bytes.
func (s *journalState) relocatable(uncommitted int64) bool {
	return uncommitted <= s.live.Load()/relocateShare
}

// relocate counts how often each group was named, and queues the unreleased entries of those that
// were named often enough. Groups of other shards are skipped.
func (s *shard) relocate(ids []record.PartitionID) {
	anySize, left := s.state.relocatable(s.stats.uncommitted.Load()), int64(relocateAlwaysBytes)
	for _, id := range ids {
		g := s.groups[id]
		// Skip groups whose writes are on their way to the journal. If such a group still keeps the file
		// in use, Pinning names it again. Skipping only saves work. It is not needed for safety: the
		// journal refuses entries that are not exactly what it holds.
		if g == nil || g.stopped != nil || g.writesInFlight > 0 || g.log.last() <= uint64(g.mark) {
			continue
		}
		// Committed entries soon leave for the segments, unless an install has those, or they have failed.
		// During an install they count as uncommitted ones, because nothing else frees a full journal.
		after := relocateAfter
		if uint64(g.mark) != g.applied && g.install == nil {
			// On a full disk, all segments fail. Copies would take the space that a topic's deletion needs.
			if all := s.stats.unreleased.Load(); all > relocateAlwaysBytes && (s.state.full.Load() || !s.state.relocatable(all)) {
				continue
			}
			after = relocateCommittedAfter
		}
		if g.stuck.mark != g.mark {
			g.stuck = stuckMark{mark: g.mark}
		}
		if g.stuck.times++; g.stuck.times < after || !anySize && g.unreleased > left {
			continue
		}
		g.stuck.times, left = 0, left-g.unreleased
		// These are all entries that the journal holds of the group.
		b := s.current()
		b.relocations = append(b.relocations, relocatedEntries{id, slices.Clone(g.log.entries[uint64(g.mark)-g.log.markIndex:])})
	}
}

// unstartedEntries returns the entries of the named groups that the journal had when it was opened,
// and that have not started since. The files of such a replica cannot be opened, so even its
// committed entries cannot go to segments. A halted group is left out: it runs again in a moment.
func unstartedEntries(ids []record.PartitionID, known map[record.PartitionID]*journal.Group,
	halted map[record.PartitionID]*HaltedReplica,
) (all []relocatedEntries) {
	for _, id := range ids {
		if g := known[id]; g != nil && halted[id] == nil && len(g.Entries) > 0 {
			all = append(all, relocatedEntries{id, slices.Clone(g.Entries)})
		}
	}
	return all
}

// relocateUnstarted queues the result of unstartedEntries. Any shard can do that. If a group starts
// or is removed in the meantime, the journal refuses entries that it no longer holds.
func (s *shard) relocateUnstarted(all []relocatedEntries) {
	if len(all) > 0 && s.state.relocatable(s.stats.uncommitted.Load()) {
		b := s.current()
		b.relocations = append(b.relocations, all...)
	}
}

// relocate writes the queued entries again, and returns how many records it wrote. It also serves
// batches that wait for space, because it can free some. The caller flushes.
func (c *journalWriter) relocate(done []*shardWrites) (int, error) {
	n := 0
	for _, batches := range [...][]*shardWrites{done, c.waiting} {
		for _, b := range batches {
			for _, one := range b.relocations {
				// The log may have changed since the entries were queued. Then the journal refuses them, and
				// wrote is false.
				wrote, err := c.cfg.Journal.Relocate(one.group, one.entries)
				if err != nil {
					return n, fmt.Errorf("relocate entries of group %s: %w", one.group, err)
				}
				if wrote {
					n++
					c.stats.relocated.Add(1)
				}
			}
			b.relocations = nil
		}
	}
	return n, nil
}
