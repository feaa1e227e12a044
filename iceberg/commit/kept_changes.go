package commit

import (
	"cmp"
	"slices"
	"time"

	icetable "github.com/apache/iceberg-go/table"
)

// The branches for users' commits and rollbacks (kept.go). Our next commit makes them, so they
// exist before the committer expires anything.

// advance returns the updates that make a new snapshot of ours the head of main, and that keep the
// snapshots before the changes of users.
func advance(t *table, s *icetable.Snapshot) (updates []icetable.Update) {
	var add, drop []keptSnapshot
	if t = indexed(t); t.recovering {
		// Earlier snapshots may have rows that match the log of no incarnation, so no restore may use them.
		s.Summary.Properties[SummaryRecovered] = "true"
		drop = keptOf(t, beforeCommit, beforeRollback)
		drop = drop[:min(len(drop), droppedMax)]
	} else {
		add, drop = planKept(t)
	}
	for _, k := range drop {
		updates = append(updates, k.drop())
	}
	for _, k := range add {
		updates = append(updates, k.create(t))
	}
	return append(updates, icetable.NewAddSnapshotUpdate(s), moveMain(t.meta, s.SnapshotID))
}

// planKept returns the branches that our next commit makes, and those that it drops to make room.
func planKept(t *table) (add, drop []keptSnapshot) {
	found := usersChanges(t)
	for _, change := range []string{beforeCommit, beforeRollback} {
		fresh := slices.DeleteFunc(slices.Clone(found), func(k keptSnapshot) bool { return k.change != change })
		if len(fresh) == 0 {
			continue
		}
		// Users can make any number of branches with such names. One commit looks at the newest only.
		old := keptOf(t, change)
		slices.SortFunc(old, inOrder)
		old = old[max(len(old)-droppedMax/2, 0):]
		stay := thin(slices.Concat(old, fresh))
		for _, k := range stay {
			if slices.Contains(fresh, k) {
				add = append(add, k)
			}
		}
		for _, k := range old {
			if !slices.ContainsFunc(stay, func(other keptSnapshot) bool { return other.keptBranch == k.keptBranch }) {
				drop = append(drop, k)
			}
		}
	}
	return add, drop
}

func inOrder(a, b keptSnapshot) int {
	return cmp.Or(cmp.Compare(a.atMs, b.atMs), cmp.Compare(a.seq, b.seq), cmp.Compare(a.by, b.by))
}

// thin returns at most keptMax of the branches, the oldest first.
//
// A branch serves the restores to a time between the change before it and its own. So the one that
// follows its predecessor most closely serves the fewest, and goes first.
func thin(all []keptSnapshot) []keptSnapshot {
	slices.SortFunc(all, inOrder)
	for len(all) > keptMax {
		closest := 1
		for i := 2; i < len(all); i++ {
			if all[i].atMs-all[i-1].atMs < all[closest].atMs-all[closest-1].atMs {
				closest = i
			}
		}
		all = slices.Delete(all, closest, closest+1)
	}
	return all
}

// usersChanges returns a branch for each change of main since our last commit. That commit made the
// branches of earlier changes, and a user may have dropped them since.
func usersChanges(t *table) (found []keptSnapshot) {
	if t.cfg.RestoreWindow == nil {
		return nil
	}
	t, jumps := indexed(t), 0
	for s := range stepsOf(t, t.meta.CurrentSnapshot(), slices.Collect(t.meta.SnapshotLogs())) {
		if s.ours() {
			break
		}
		if s.from == nil || !s.changesRows() {
			continue
		}
		k := keptSnapshot{keptBranch{beforeCommit, t.cfg.Owner.Incarnation, s.from.SequenceNumber, max(s.atMs, 1)}, s.from}
		if s.jump {
			if jumps++; jumps > keptMax || !descends(t, s.to, s.from) {
				k.change = beforeRollback
			}
		}
		found = append(found, k)
	}
	return found
}

// descends reports whether ancestor is an ancestor of s. A jump from there to s is no rollback: an
// engine has published the commits of a branch.
func descends(t *table, s, ancestor *icetable.Snapshot) bool {
	n := 0
	for s := range historyFrom(t, s) {
		if n++; s.SequenceNumber <= ancestor.SequenceNumber || n > keptDepthMax {
			return s.SnapshotID == ancestor.SnapshotID
		}
	}
	return false
}

// changesAfter returns the branches for the first undoneMax changes after a time, the newest first.
func changesAfter(t *table, at time.Time) []keptSnapshot {
	later := slices.DeleteFunc(keptOf(t, beforeCommit, beforeRollback), func(k keptSnapshot) bool { return k.head == nil || k.atMs <= at.UnixMilli() })
	slices.SortFunc(later, inOrder)
	later = later[:min(len(later), undoneMax)]
	slices.Reverse(later)
	return later
}
