package history

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
)

// A later restore may go back to before a user's commit, a rollback or a removal of rows. The log
// cannot replace the snapshot from then: it may be shorter than the table, and it does not show
// what engines have deleted or changed. So a branch keeps that snapshot for the restore window.
//
// The window can grow. Therefore the branch's name has the time of the change, and the committer
// compares that with the current window. Engines leave the branch alone.
//
// Only our own snapshots say how far the table was. If the kept snapshot is a user's, a second
// branch keeps the newest of ours before it. Some engines expire all but the heads of branches:
//
//	main ── ours ── user's ── user's ── the change
//	         ▲                 ▲
//	         offsets-of-ID     before-…

// The changes for which a snapshot is kept: a removal of the rows of aborted transactions or of
// lost records, a rollback, and any other commit of a user.
const (
	beforeAbort    = "abort"
	beforeAccept   = "accept"
	beforeRollback = "rollback"
	beforeCommit   = "commit"
)

const (
	keptPrefix = "tidewater-before-"
	// offsetsPrefix and the id of a kept snapshot are the name of the branch that has its offsets.
	offsetsPrefix = "tidewater-offsets-of-"
	// keptAgeMs is the max-ref-age-ms of these branches: 100 years. A user can set another age,
	// and Iceberg's rule then applies.
	keptAgeMs = 100 * 365 * 24 * 3600 * 1000
	// keptMax bounds the branches for rollbacks, and those for commits. Every commit writes all
	// snapshots again. The newest keptNewest of each kind never have to make room.
	keptMax, keptNewest = 100, 10
	// droppedMax bounds the branches that one commit removes. Users can make any number with these
	// names.
	droppedMax = 4 * keptMax
)

// keptBranch is the name of a branch that keeps the snapshot before a change.
type keptBranch struct {
	change string
	// by is the incarnation that made the branch, and seq the sequence number of its head.
	by  uint64
	seq int64
	// atMs is the time of the change.
	atMs int64
	// nextSeq is the sequence number of main's head after a user's change, and otherwise 0.
	nextSeq int64
}

func (b keptBranch) String() string {
	name := fmt.Sprintf("%s%s-%d-%d-%d", keptPrefix, b.change, b.by, b.seq, b.atMs)
	if b.nextSeq > 0 {
		name += fmt.Sprintf("-%d", b.nextSeq)
	}
	return name
}

// parseKept is the reverse of String. ok is false for any other name.
func parseKept(name string) (b keptBranch, ok bool) {
	rest, ok := strings.CutPrefix(name, keptPrefix)
	words := append(strings.SplitN(rest, "-", 5), "", "", "", "")
	// A word that is no number makes String differ from the name.
	b.change = words[0]
	b.by, _ = strconv.ParseUint(words[1], 10, 64)
	b.seq, _ = strconv.ParseInt(words[2], 10, 64)
	b.atMs, _ = strconv.ParseInt(words[3], 10, 64)
	b.nextSeq, _ = strconv.ParseInt(words[4], 10, 64)
	return b, ok && b.String() == name && slices.Contains([]string{beforeAbort, beforeAccept, beforeRollback, beforeCommit, beforeUpsert}, b.change)
}

// keptSnapshot is a branch with its head.
type keptSnapshot struct {
	keptBranch
	head *icetable.Snapshot
}

// keptOf returns a table's branches for the given changes. head is nil if an engine has written to
// the branch.
func keptOf(t *snapshot.Table, changes ...string) (all []keptSnapshot) {
	t = t.Indexed()
	for name, ref := range t.Meta.Refs() {
		b, ok := parseKept(name)
		if !ok || !slices.Contains(changes, b.change) {
			continue
		}
		head := t.Meta.SnapshotByID(ref.SnapshotID)
		if head != nil && head.SequenceNumber != b.seq {
			head = nil
		}
		all = append(all, keptSnapshot{b, head})
	}
	return all
}

// offsetsBranch returns the name of the branch that has the offsets of a kept snapshot.
func offsetsBranch(kept int64) string { return offsetsPrefix + strconv.FormatInt(kept, 10) }

// create returns the updates that make the branch, and the one for its offsets.
func (k keptSnapshot) create(t *snapshot.Table) []icetable.Update {
	return append(keepOffsets(t, k.head.SnapshotID), keepIn(k.String(), k.head))
}

// keepOffsets returns the update that makes the branch for the offsets of a user's snapshot, or
// none.
func keepOffsets(t *snapshot.Table, id int64) []icetable.Update {
	if ours := newestOfOurs(t.Indexed(), id); ours != nil && ours.SnapshotID != id {
		return []icetable.Update{keepIn(offsetsBranch(id), ours)}
	}
	return nil
}

func keepIn(branch string, s *icetable.Snapshot) icetable.Update {
	return icetable.NewSetSnapshotRefUpdate(branch, s.SnapshotID, icetable.BranchRef, keptAgeMs, 1, 1)
}

// drop returns the update that removes the branch. The next expiry removes the one for its offsets.
func (b keptBranch) drop() icetable.Update { return icetable.NewRemoveSnapshotRefUpdate(b.String()) }

// keptFor returns how long the branch is needed. A tag also serves the restores to a time before
// the next one (upsert_rollback.go).
func (b keptBranch) keptFor(window time.Duration) time.Duration {
	if b.change == beforeUpsert {
		return window + tagInterval(window)
	}
	return window
}

// hasKeptAge reports whether a ref still has the age that we gave it.
func hasKeptAge(ref icetable.SnapshotRef) bool {
	return ref.MaxRefAgeMs != nil && *ref.MaxRefAgeMs == keptAgeMs
}

// ExpiredRefs returns the names of our branches that no restore needs any more.
func ExpiredRefs(cfg *snapshot.Config, refs map[string]icetable.SnapshotRef, now time.Time) map[string]bool {
	expired, needed := map[string]bool{}, map[string]bool{offsetsBranch(refs[icetable.MainBranch].SnapshotID): true}
	for name, ref := range refs { // the results are sets, so the order does not matter
		b, ok := parseKept(name)
		if !ok {
			continue
		}
		if cfg.RestoreWindow != nil && hasKeptAge(ref) && b.atMs < now.Add(-b.keptFor(cfg.RestoreWindow())).UnixMilli() {
			expired[name] = true
		} else {
			needed[offsetsBranch(ref.SnapshotID)] = true
		}
	}
	for name, ref := range refs { // the same
		if strings.HasPrefix(name, offsetsPrefix) && hasKeptAge(ref) && !needed[name] {
			expired[name] = true
		}
	}
	return expired
}

// keepHead returns the updates that keep main's head. change is beforeAbort or beforeAccept.
func keepHead(t *snapshot.Table, change string) (updates []icetable.Update) {
	head := t.Meta.CurrentSnapshot()
	if head == nil || t.Config.RestoreWindow == nil {
		return nil
	}
	k := keptSnapshot{keptBranch{change: change, by: t.Config.Owner.Incarnation, seq: head.SequenceNumber, atMs: t.Config.Now().UnixMilli()}, head}
	// The new branch replaces that of an attempt that has failed.
	for _, old := range keptOf(t, change) {
		if old.by == k.by && old.seq == k.seq && len(updates) < droppedMax {
			updates = append(updates, old.drop())
		}
	}
	return append(updates, k.create(t)...)
}

// lostByRestore reports whether the forks of a restore explain all of d. If not, a recovery may
// have lost records. Their rows match the log of no incarnation, and no restore may bring them
// back.
func (r *Reconciler) lostByRestore(ctx context.Context, d snapshot.PartitionOffsets) (bool, error) {
	forks, known, err := r.cfg.forksOf(ctx, r.tables.Main)
	for p, at := range d {
		known = known && at >= slices.Min(append([]record.Offset{forks[p].End}, forks[p].Uncommitted...))
	}
	return known, err
}

// keepBeforeAccept keeps the heads of both tables. The dead letters get a branch even if they lose
// no row. It shows that none is missing.
func (r *Reconciler) keepBeforeAccept(ctx context.Context) error {
	for _, t := range r.tables.All() {
		if updates := keepHead(t, beforeAccept); updates != nil {
			if err := t.Commit(ctx, updates...); err != nil {
				return err
			}
		}
	}
	return nil
}

// beforeRemoval returns the branch of the first removal by an incarnation after source. It looks at
// the branches for the given changes, and returns the zero value if there is none.
func beforeRemoval(t *snapshot.Table, source uint64, changes ...string) keptSnapshot {
	later := slices.DeleteFunc(keptOf(t, changes...), func(k keptSnapshot) bool { return k.by <= source })
	if len(later) == 0 {
		return keptSnapshot{}
	}
	first := slices.MinFunc(later, func(a, b keptSnapshot) int { return cmp.Or(cmp.Compare(a.seq, b.seq), cmp.Compare(a.by, b.by)) })
	if first.head == nil {
		return keptSnapshot{}
	}
	return first
}

// acceptedLetters handles an accept whose branch is gone from the dead letters, but not from the
// rows. It adds the offsets from which that accept may have removed letters to missing.
func (o *Origin) acceptedLetters(ctx context.Context, rows, dead *snapshot.Table, missing snapshot.PartitionOffsets) error {
	if dead == nil || dead.Meta.CurrentSnapshot() == nil {
		return nil
	}
	_, _, first, err := o.undo(ctx, rows)
	if err != nil {
		return err
	}
	accept := beforeRemoval(rows, first.Source, beforeAccept)
	if accept.head == nil || beforeRemoval(dead, first.Source, beforeAccept).by == accept.by {
		return nil
	}
	forks, err := o.Forks(ctx, accept.by)
	if err != nil {
		return err
	}
	for p := range rows.Offsets.Marks {
		missing.Add(p, forks[p].End)
	}
	return nil
}
