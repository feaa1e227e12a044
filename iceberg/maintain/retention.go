package maintain

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/history"
	"tidewater/iceberg/snapshot"
)

// Which snapshots, tags and branches expire. The rules are those of the Iceberg specification,
// "Snapshot Retention Policy". A limit comes from the first of these that sets it:
//
//	the branch or tag ▸ an operator's job ▸ the table's history.expire.* ▸ the default
//
// The defaults are Iceberg's, except on main: the committer adds a snapshot every few seconds, and
// each commit writes all of them again. So main has the shorter defaults of the Config.

// refsExpiredMax bounds the tags and branches that one commit removes.
const refsExpiredMax = 100

// gcEnabled reports whether the table allows to remove snapshots and to delete files. As in
// Iceberg's Java library, every value other than "true" forbids it.
func gcEnabled(meta icetable.Metadata) bool {
	value, set := meta.Properties()[icetable.GCEnabledKey]
	return !set || strings.EqualFold(value, "true")
}

// branchLimits say which snapshots of a branch stay: the newest least, and those from the time
// since on (in ms, inclusive).
type branchLimits struct {
	least int
	since int64
}

// retentionPolicy has the limits for branches and tags that set none. A negative age is not set,
// and neither is a least of 0.
type retentionPolicy struct {
	nowMs, ageMs, refAgeMs int64
	least                  int
}

func policyOf(meta icetable.Metadata, now time.Time, job Job) retentionPolicy {
	said := meta.Properties()
	p := retentionPolicy{nowMs: now.UnixMilli(), ageMs: said.GetInt64(icetable.MaxSnapshotAgeMsKey, -1),
		refAgeMs: said.GetInt64(icetable.MaxRefAgeMsKey, -1), least: cmp.Or(job.Keep, max(said.GetInt(icetable.MinSnapshotsToKeepKey, 0), 0))}
	if job.OlderThan != nil {
		p.ageMs = job.OlderThan.Milliseconds()
	}
	return p
}

// limits returns the limits of a branch, with the given defaults. aged reports that the age is not
// the default.
func (p retentionPolicy) limits(ref icetable.SnapshotRef, least int, ageMs int64) (_ branchLimits, aged bool) {
	least = cmp.Or(p.least, least)
	if ref.MinSnapshotsToKeep != nil {
		least = *ref.MinSnapshotsToKeep
	}
	if ref.MaxSnapshotAgeMs != nil {
		ageMs, aged = *ref.MaxSnapshotAgeMs, true
	} else if p.ageMs >= 0 {
		ageMs, aged = p.ageMs, true
	}
	return branchLimits{least: max(least, 1), since: p.nowMs - ageMs}, aged
}

// tooOld reports whether a tag or branch expires. Its age is that of its snapshot.
func (p retentionPolicy) tooOld(ref icetable.SnapshotRef, s *icetable.Snapshot) bool {
	ageMs := p.refAgeMs
	if ref.MaxRefAgeMs != nil {
		ageMs = *ref.MaxRefAgeMs
	}
	return ageMs > 0 && s.TimestampMs < p.nowMs-ageMs
}

// expiry is what a table no longer keeps.
type expiry struct {
	snapshots []int64
	refs      []string
}

// due returns what expires. It looks at each snapshot and each ref a fixed number of times, however
// a writer has linked them.
func (mt *Maintainer) due(t *snapshot.Table, now time.Time, job Job) (x expiry) {
	if !gcEnabled(t.Meta) {
		return x
	}
	t = t.Indexed()
	p, all, refs := policyOf(t.Meta, now, job), t.Meta.Snapshots(), maps.Collect(t.Meta.Refs())
	keep, heads := map[int64]bool{}, map[int64]branchLimits{}
	unneeded := history.ExpiredRefs(t.Config, refs, now)
	for _, name := range slices.Sorted(maps.Keys(refs)) {
		ref := refs[name]
		switch s := t.Meta.SnapshotByID(ref.SnapshotID); {
		case s == nil || name == icetable.MainBranch:
		case (p.tooOld(ref, s) || unneeded[name]) && len(x.refs) < refsExpiredMax:
			x.refs = append(x.refs, name)
		case ref.SnapshotRefType == icetable.TagRef:
			keep[s.SnapshotID] = true // without its ancestors
		default:
			l, _ := p.limits(ref, icetable.MinSnapshotsToKeepDefault, icetable.MaxSnapshotAgeMsDefault)
			widen(heads, s.SnapshotID, l)
		}
	}
	onBranch := keepBranches(all, heads, keep)
	main, aged := p.limits(refs[icetable.MainBranch], mt.cfg.SnapshotsMin, mt.cfg.SnapshotAge.Milliseconds())
	// An age that somebody has set replaces the Config's limit on the number, too.
	most := max(mt.cfg.SnapshotsMax, min(main.least, snapshot.MainSnapshotsMax))
	if aged {
		most = snapshot.MainSnapshotsMax
	}
	keepMain(icetable.AncestorsOf(snapshot.Head(t.Meta), t.Meta.SnapshotByID), main, most, keep, onBranch)
	staged, _ := p.limits(icetable.SnapshotRef{}, 0, icetable.MaxSnapshotAgeMsDefault)
	for i := range all {
		s := &all[i]
		// No branch leads to a snapshot that an engine has staged to publish it later (write, audit,
		// publish). One of ours is never staged: it was tagged, or main was rolled back.
		since := staged.since
		if _, ours := snapshot.SummaryValue(s, snapshot.SummarySeq); ours {
			since = main.since
		}
		if !keep[s.SnapshotID] && (onBranch[s.SnapshotID] || s.TimestampMs < since) {
			x.snapshots = append(x.snapshots, s.SnapshotID)
		}
	}
	slices.Sort(x.snapshots)
	return x
}

// widen adds the limits of one more branch to those that reach a snapshot.
func widen(reach map[int64]branchLimits, id int64, l branchLimits) {
	if other, ok := reach[id]; ok {
		l = branchLimits{least: max(l.least, other.least), since: min(l.since, other.since)}
	}
	reach[id] = l
}

// keepBranches adds the snapshots that branches keep to keep, and returns all that they lead to.
// reach has the limits at their heads.
//
// Branches share ancestors, so one pass serves all: it visits children before their parents, and
// each child passes its limits on. A link against the order of sequence numbers has no effect.
func keepBranches(all []icetable.Snapshot, reach map[int64]branchLimits, keep map[int64]bool) (onBranch map[int64]bool) {
	onBranch = map[int64]bool{}
	order := slices.Clone(all)
	slices.SortStableFunc(order, func(a, b icetable.Snapshot) int { return cmp.Compare(a.SequenceNumber, b.SequenceNumber) })
	for _, s := range slices.Backward(order) {
		l, reached := reach[s.SnapshotID]
		if !reached {
			continue
		}
		onBranch[s.SnapshotID] = true
		if l.least > 0 || s.TimestampMs >= l.since {
			keep[s.SnapshotID] = true
		} else {
			l.since = math.MaxInt64 // a branch keeps nothing behind the first snapshot that expires
		}
		if s.ParentSnapshotID != nil {
			widen(reach, *s.ParentSnapshotID, branchLimits{least: l.least - 1, since: l.since})
		}
	}
	return onBranch
}

// keepMain adds main's snapshots to onBranch, and those that stay to keep:
//
//	newest ├── least ──┼── until they are too old ──┤ most ── always removed ──► oldest
func keepMain(ancestry []icetable.Snapshot, l branchLimits, most int, keep, onBranch map[int64]bool) {
	sawOurs := false
	for i, s := range ancestry {
		onBranch[s.SnapshotID] = true
		// The newest snapshot of ours stays: with it CheckAncestry checks the table's offsets.
		_, ours := snapshot.SummaryValue(&s, snapshot.SummarySeq)
		if ours && !sawOurs || i < most && (i < l.least || s.TimestampMs >= l.since) {
			keep[s.SnapshotID] = true
		}
		sawOurs = sawOurs || ours
	}
}
