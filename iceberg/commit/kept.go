package commit

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/internal/record"
)

// A later restore may go back to before a user's commit, a rollback or a removal of rows. The log
// cannot replace the snapshot from then: it may be shorter than the table, and it does not show
// what engines have deleted or changed. So a branch keeps that snapshot for the restore window.
//
// The window can grow. Therefore the branch's name has the time of the change, and the committer
// compares that with the current window. Engines leave the branch alone.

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
	// keptAgeMs is the max-ref-age-ms of these branches: 100 years. A user can set another age,
	// and Iceberg's rule then applies.
	keptAgeMs = 100 * 365 * 24 * 3600 * 1000
	// keptMax bounds the branches for rollbacks, and those for commits. keptDepthMax bounds the
	// snapshots of each. Every commit writes all snapshots again.
	keptMax, keptDepthMax = 50, 100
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
	// atMs is the time of the change. It is 0 in names of an earlier build, whose max-ref-age-ms
	// counts.
	atMs int64
}

func (b keptBranch) String() string {
	name := fmt.Sprintf("%s%s-%d-%d", keptPrefix, b.change, b.by, b.seq)
	if b.atMs > 0 {
		name += fmt.Sprintf("-%d", b.atMs)
	}
	return name
}

// parseKept is the reverse of String. ok is false for any other name.
func parseKept(name string) (b keptBranch, ok bool) {
	rest, ok := strings.CutPrefix(name, keptPrefix)
	words := append(strings.SplitN(rest, "-", 4), "", "", "")
	// A word that is no number makes String differ from the name.
	b.change = words[0]
	b.by, _ = strconv.ParseUint(words[1], 10, 64)
	b.seq, _ = strconv.ParseInt(words[2], 10, 64)
	b.atMs, _ = strconv.ParseInt(words[3], 10, 64)
	return b, ok && b.String() == name && slices.Contains([]string{beforeAbort, beforeAccept, beforeRollback, beforeCommit}, b.change)
}

// keptSnapshot is a branch with its head.
type keptSnapshot struct {
	keptBranch
	head *icetable.Snapshot
}

// keptOf returns a table's branches for the given changes. head is nil if an engine has written to
// the branch.
func keptOf(t *table, changes ...string) (all []keptSnapshot) {
	var heads map[int64]*icetable.Snapshot // users can make any number of branches
	for name, ref := range t.meta.Refs() {
		b, ok := parseKept(name)
		if !ok || !slices.Contains(changes, b.change) {
			continue
		}
		if heads == nil {
			heads = snapshotsByID(t.meta.Snapshots())
		}
		head := heads[ref.SnapshotID]
		if head != nil && head.SequenceNumber != b.seq {
			head = nil
		}
		all = append(all, keptSnapshot{b, head})
	}
	return all
}

// ref returns the branch for the table's metadata.
func (k keptSnapshot) ref(t *table) icetable.SnapshotRef {
	// Only our own snapshots say how far the table was. A tag would keep only the head, which may be an
	// engine's.
	keep := 0
	for s := range historyFrom(t, k.head) {
		keep++
		if _, ours := property(s, SummaryHash); ours || keep == keptDepthMax {
			break
		}
	}
	return icetable.SnapshotRef{SnapshotID: k.head.SnapshotID, SnapshotRefType: icetable.BranchRef,
		MaxRefAgeMs: new(int64(keptAgeMs)), MaxSnapshotAgeMs: new(int64(1)), MinSnapshotsToKeep: &keep}
}

// create returns the update that makes the branch.
func (k keptSnapshot) create(t *table) icetable.Update {
	ref := k.ref(t)
	return icetable.NewSetSnapshotRefUpdate(k.String(), ref.SnapshotID, ref.SnapshotRefType, *ref.MaxRefAgeMs, *ref.MaxSnapshotAgeMs, *ref.MinSnapshotsToKeep)
}

// drop returns the update that removes the branch.
func (b keptBranch) drop() icetable.Update { return icetable.NewRemoveSnapshotRefUpdate(b.String()) }

// keptTooLong reports whether a branch of ours has expired. It is false for all other refs.
func keptTooLong(cfg *Config, name string, ref icetable.SnapshotRef, now time.Time, job Job) bool {
	if cfg.RestoreWindow == nil || orZero(ref.MaxRefAgeMs) != keptAgeMs {
		return false
	}
	b, ok := parseKept(name)
	age := cfg.RestoreWindow()
	// An operator who names an age wants deleted rows to be erased. The other branches stay, because a
	// restore without them would bring deleted rows back.
	if b.change == beforeCommit && job.OlderThan != nil {
		age = min(age, *job.OlderThan)
	}
	return ok && b.atMs <= now.Add(-age).UnixMilli()
}

// keepHead returns the updates that keep main's head. change is beforeAbort or beforeAccept.
func keepHead(t *table, change string) (updates []icetable.Update) {
	head := t.meta.CurrentSnapshot()
	if head == nil || t.cfg.RestoreWindow == nil {
		return nil
	}
	k := keptSnapshot{keptBranch{change, t.cfg.Owner.Incarnation, head.SequenceNumber, t.cfg.Now().UnixMilli()}, head}
	// The new branch replaces that of an attempt that has failed.
	for _, old := range keptOf(t, change) {
		if old.by == k.by && old.seq == k.seq && len(updates) < droppedMax {
			updates = append(updates, old.drop())
		}
	}
	return append(updates, k.create(t))
}

// lostByRestore reports whether the forks of a restore explain all of d. If not, a recovery may
// have lost records. Their rows match the log of no incarnation, and no restore may bring them
// back.
func (c *Committer) lostByRestore(ctx context.Context, d divergence) (bool, error) {
	if !c.main.restored() || c.cfg.Forks == nil {
		return false, nil
	}
	forks, known, err := c.cfg.Forks(ctx, c.main.offsets.Owner().Incarnation)
	for p, at := range d {
		known = known && at >= slices.Min(append([]record.Offset{forks[p].End}, forks[p].Uncommitted...))
	}
	return known, err
}

// keepBeforeAccept keeps the heads of both tables. The dead letters get a branch even if they lose
// no row. It shows that none is missing.
func (c *Committer) keepBeforeAccept(ctx context.Context) error {
	for _, t := range c.tables() {
		if updates := keepHead(t, beforeAccept); updates != nil && !t.recovering {
			if err := t.send(ctx, t.requirements(), updates); err != nil {
				return err
			}
		}
	}
	return nil
}

// beforeRemoval returns the branch of the first removal by an incarnation after source. It looks at
// the branches for the given changes, and returns the zero value if there is none.
func beforeRemoval(t *table, source uint64, changes ...string) keptSnapshot {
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

// acceptedLetters adds to missing from where on an accept may have removed dead letters whose
// branch is gone, while the branch of the rows is still there.
func (o *Origin) acceptedLetters(ctx context.Context, rows, dead *table, missing divergence) error {
	if dead == nil || dead.meta.CurrentSnapshot() == nil {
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
	for p := range rows.offsets.Marks {
		missing.add(p, forks[p].End)
	}
	return nil
}
