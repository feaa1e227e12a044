package history

import (
	"cmp"
	"math"
	"slices"
	"time"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/snapshot"
)

// The branches for users' commits and rollbacks (kept.go). The catalog makes each in the user's own
// commit. So no expiry can come first, and the time is not that of an engine's clock.

// KeepBeforeChange returns the updates that keep main's head of before, for a commit that turns
// before into after. It returns none for a commit of the broker. ident is the table of the commit,
// and live the one that the table's topic writes. incarnation and now are those of the broker.
func KeepBeforeChange(ident, live catalog.Ident, before, after icetable.Metadata, incarnation uint64, now time.Time) []icetable.Update {
	if snapshot.Head(before) == snapshot.Head(after) || ownCommit(before, after) {
		return nil
	}
	// Nobody would remove the branches of a table that no topic writes.
	topic, _ := snapshot.OwnerOf(after)
	if !slices.ContainsFunc(append(snapshot.DeadNames(live, topic), live), func(name catalog.Ident) bool { return name.String() == ident.String() }) {
		return nil
	}
	t := (&snapshot.Table{Meta: after}).Indexed()
	// The next change may come after an expiry, so the new head gets the branch for its offsets now.
	updates := keepOffsets(t, snapshot.Head(after))
	k := keptSnapshot{keptBranch{by: incarnation, atMs: now.UnixMilli()}, t.Meta.SnapshotByID(snapshot.Head(before))}
	if k.change = changeSince(t, snapshot.Head(before)); k.change == "" && keepsRewrite(t, incarnation) {
		k.change = beforeCommit
	}
	if k.head == nil || k.change == "" {
		return append(updates, dropUnusedOffsets(t, []int64{snapshot.Head(before)}, nil)...)
	}
	k.seq = k.head.SequenceNumber
	if next := after.CurrentSnapshot(); next != nil {
		k.nextSeq = next.SequenceNumber
	}
	return slices.Concat(makeRoomFor(t, k), k.create(t), updates)
}

// keepsRewrite reports whether main's head gets a branch although it claims to change no row.
// Rewrites must not displace the branches of other changes. In a table that a restore has yet to
// replace, a branch would cancel that (undoWalk.tooLate).
func keepsRewrite(t *snapshot.Table, incarnation uint64) bool {
	offsets, _ := snapshot.ParseOffsets(t.Meta.Properties()[snapshot.PropertyOffsets])
	return byClient(t.Meta.CurrentSnapshot()) && offsets.Owner.Incarnation == incarnation && len(keptOf(t, beforeCommit)) < keptMax/2
}

// changeSince returns how main has changed since its head was old: beforeCommit, beforeRollback, or
// "" if an engine has only rewritten files.
func changeSince(t *snapshot.Table, old int64) (change string) {
	for s := range t.Ancestry() {
		if s.SnapshotID == old {
			return change
		}
		if (headChange{to: s}).changesRows() {
			change = beforeCommit
		}
	}
	return beforeRollback
}

// ownCommit reports whether main's head of after is a new snapshot of ours.
func ownCommit(before, after icetable.Metadata) bool {
	s := after.CurrentSnapshot()
	return s != nil && s.SequenceNumber > before.LastSequenceNumber() && headChange{to: s}.ours()
}

// makeRoomFor returns the updates that remove branches, so that a new one fits in.
func makeRoomFor(t *snapshot.Table, fresh keptSnapshot) (updates []icetable.Update) {
	all := keptOf(t, fresh.change)
	slices.SortFunc(all, inOrder)
	// Users can make any number of branches with such names. One commit looks at the newest only.
	_, dropped := thin(append(all[max(len(all)-droppedMax, 0):], fresh))
	var heads []int64
	for _, k := range dropped {
		if updates = append(updates, k.drop()); k.head != nil && k.head.SnapshotID != fresh.head.SnapshotID {
			heads = append(heads, k.head.SnapshotID)
		}
	}
	return append(updates, dropUnusedOffsets(t, heads, dropped)...)
}

// dropUnusedOffsets returns the updates that remove the branches for the offsets of some snapshots.
// It leaves those that main or a branch still needs, unless that branch is among dropped.
func dropUnusedOffsets(t *snapshot.Table, snapshots []int64, dropped []keptSnapshot) (updates []icetable.Update) {
	stays := map[int64]bool{snapshot.Head(t.Meta): true}
	for _, k := range keptOf(t, beforeAbort, beforeAccept, beforeCommit, beforeRollback, beforeUpsert) {
		if k.head != nil && !slices.Contains(dropped, k) {
			stays[k.head.SnapshotID] = true
		}
	}
	for _, id := range snapshots {
		if !stays[id] && t.Meta.SnapshotByName(offsetsBranch(id)) != nil {
			updates, stays[id] = append(updates, icetable.NewRemoveSnapshotRefUpdate(offsetsBranch(id))), true // only once
		}
	}
	return updates
}

// markRecovered is the Amend of a table that has rows of records that a recovery has lost. Its
// earlier snapshots may match the log of no incarnation, so no restore may use them.
func markRecovered(t *snapshot.Table, s *icetable.Snapshot) (updates []icetable.Update) {
	s.Summary.Properties[snapshot.SummaryRecovered] = "true"
	all := keptOf(t, beforeCommit, beforeRollback)
	for _, k := range all[:min(len(all), droppedMax)] {
		updates = append(updates, k.drop())
	}
	return updates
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

func changeLogOf(t *snapshot.Table) changeLog {
	all := keptOf(t, beforeCommit, beforeRollback)
	slices.SortFunc(all, inOrder)
	return all
}

// after returns the first undoneMax changes after a time whose snapshots are there.
func (l changeLog) after(at time.Time) changeLog {
	later := slices.DeleteFunc(slices.Clone(l), func(k keptSnapshot) bool { return k.head == nil || k.atMs <= at.UnixMilli() })
	return later[:min(len(later), undoneMax)]
}

// timeOf returns when the catalog applied a user's step. The time of a snapshot is that of an
// engine, which may have prepared its commit long before. A commit can have several snapshots.
// nextMs is the time of a later step.
func (l changeLog) timeOf(s headChange, nextMs int64) int64 {
	if s.atMs != s.to.TimestampMs {
		return s.atMs // the catalog has put its own time into the snapshot log
	}
	atMs, closest := s.atMs, int64(math.MaxInt64)
	for _, k := range l {
		if k.seq < s.to.SequenceNumber && s.to.SequenceNumber <= k.nextSeq && k.nextSeq < closest && k.atMs <= nextMs {
			atMs, closest = k.atMs, k.nextSeq
		}
	}
	return atMs
}
