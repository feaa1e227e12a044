package commit

import (
	"cmp"
	"math"
	"slices"
	"time"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
)

// The branches for users' commits and rollbacks (kept.go). The catalog makes each in the user's own
// commit. So no expiry can come first, and the time is not that of an engine's clock.

// KeepBeforeChange returns the updates that keep main's head of before, if a user's commit makes
// after of it and may change rows. ident is the table of the commit, and live the one that the
// table's topic writes. incarnation and now are those of the broker.
func KeepBeforeChange(ident, live catalog.Ident, before, after icetable.Metadata, incarnation uint64, now time.Time) []icetable.Update {
	if head(before) == head(after) || ownCommit(before, after) {
		return nil
	}
	// Nobody would remove the branches of a table that no topic writes.
	topic, _ := OwnerOf(after)
	if !slices.ContainsFunc(append(deadNames(live, topic), live), func(name catalog.Ident) bool { return name.String() == ident.String() }) {
		return nil
	}
	k := keptSnapshot{keptBranch{change: beforeRollback, by: incarnation, atMs: now.UnixMilli()}, after.SnapshotByID(head(before))}
	if k.head == nil {
		return nil
	}
	k.seq = k.head.SequenceNumber
	if next := after.CurrentSnapshot(); next != nil {
		k.nextSeq = next.SequenceNumber
	}
	// It is no rollback if the new head descends from the old one.
	t, changed := indexed(&table{meta: after}), false
	for s := range t.history() {
		if s.SnapshotID == k.head.SnapshotID {
			if k.change = beforeCommit; !changed {
				return nil
			}
			break
		}
		changed = changed || step{to: s}.changesRows()
	}
	return append(makeRoomFor(t, k), k.create(t)...)
}

// ownCommit reports whether main's head of after is a new snapshot of ours.
func ownCommit(before, after icetable.Metadata) bool {
	s := after.CurrentSnapshot()
	return s != nil && s.SequenceNumber > before.LastSequenceNumber() && step{to: s}.ours()
}

// makeRoomFor returns the updates that remove branches, so that a new one fits in.
func makeRoomFor(t *table, fresh keptSnapshot) (updates []icetable.Update) {
	all := keptOf(t, fresh.change)
	slices.SortFunc(all, inOrder)
	// Users can make any number of branches with such names. One commit looks at the newest only.
	_, dropped := thin(append(all[max(len(all)-droppedMax, 0):], fresh))
	// Without a commit of ours no expiry may follow, so the branches for the offsets go, too.
	users := map[int64]int{fresh.head.SnapshotID: 1}
	for _, k := range keptOf(t, beforeAbort, beforeAccept, beforeCommit, beforeRollback) {
		if k.head != nil {
			users[k.head.SnapshotID]++
		}
	}
	for _, k := range dropped {
		if updates = append(updates, k.drop()); k.head == nil {
			continue
		}
		name := offsetsBranch(k.head.SnapshotID)
		if users[k.head.SnapshotID]--; users[k.head.SnapshotID] == 0 && t.meta.SnapshotByName(name) != nil {
			updates = append(updates, icetable.NewRemoveSnapshotRefUpdate(name))
		}
	}
	return updates
}

// advance returns the updates that make a new snapshot of ours the head of main.
func advance(t *table, s *icetable.Snapshot) (updates []icetable.Update) {
	if t.recovering {
		// Earlier snapshots may have rows that match the log of no incarnation, so no restore may use them.
		s.Summary.Properties[SummaryRecovered] = "true"
		all := keptOf(t, beforeCommit, beforeRollback)
		for _, k := range all[:min(len(all), droppedMax)] {
			updates = append(updates, k.drop())
		}
	}
	return append(updates, icetable.NewAddSnapshotUpdate(s), moveMain(t.meta, s.SnapshotID))
}

func inOrder(a, b keptSnapshot) int {
	return cmp.Or(cmp.Compare(a.atMs, b.atMs), cmp.Compare(a.seq, b.seq), cmp.Compare(a.by, b.by))
}

// thin splits sorted branches into at most keptMax that stay, and the others.
//
// A branch serves the restores to a time between the change before it and its own. So the one that
// follows its predecessor most closely serves the fewest, and goes first.
func thin(all []keptSnapshot) (stay, dropped []keptSnapshot) {
	for len(all) > keptMax {
		closest := 1
		for i := 2; i < len(all)-keptNewest; i++ {
			if all[i].atMs-all[i-1].atMs < all[closest].atMs-all[closest-1].atMs {
				closest = i
			}
		}
		dropped = append(dropped, all[closest])
		all = slices.Delete(all, closest, closest+1)
	}
	return all, dropped
}

// changeLog has the branches for users' changes, the oldest first.
type changeLog []keptSnapshot

func changeLogOf(t *table) changeLog {
	all := keptOf(t, beforeCommit, beforeRollback)
	slices.SortFunc(all, inOrder)
	return all
}

// after returns the first undoneMax changes after a time whose snapshots are there.
func (l changeLog) after(at time.Time) changeLog {
	later := slices.DeleteFunc(slices.Clone(l), func(k keptSnapshot) bool { return k.head == nil || k.atMs <= at.UnixMilli() })
	return later[:min(len(later), undoneMax)]
}

// timeOf returns when the catalog took a user's step. The time of a snapshot is that of an engine,
// which may have prepared its commit long before. A commit can have several snapshots.
func (l changeLog) timeOf(s step) int64 {
	if s.atMs != s.to.TimestampMs {
		return s.atMs // the catalog has put its own time into the snapshot log
	}
	atMs, closest := s.atMs, int64(math.MaxInt64)
	for _, k := range l {
		if k.seq < s.to.SequenceNumber && s.to.SequenceNumber <= k.nextSeq && k.nextSeq < closest {
			atMs, closest = k.atMs, k.nextSeq
		}
	}
	return atMs
}
