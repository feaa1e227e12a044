package commit

import (
	"cmp"
	"encoding/json"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	icetable "github.com/apache/iceberg-go/table"
)

// Which snapshots, tags and branches expire. The rules are those of the Iceberg specification,
// "Snapshot Retention Policy". A limit comes from the first of these that sets it:
//
//	the branch or tag ▸ an operator's job ▸ the table's history.expire.* ▸ the default
//
// The defaults are Iceberg's, except on main: the committer adds a snapshot every few seconds, and
// each commit writes all of them again. So main has the shorter defaults of the Config.

const (
	// snapshotsMax bounds the snapshots that main keeps, whatever the table says. So many are a
	// megabyte of metadata.
	snapshotsMax = 1000
	// refsExpiredMax bounds the tags and branches that one commit removes.
	refsExpiredMax = 100
)

// gcEnabled reports whether the table allows to remove snapshots and to delete files. As in
// Iceberg's Java library, every value other than "true" forbids it.
func gcEnabled(meta icetable.Metadata) bool {
	value, set := meta.Properties()[icetable.GCEnabledKey]
	return !set || strings.EqualFold(value, "true")
}

// limits say which snapshots of a branch stay: the newest least, and those from the time since on
// (in ms, inclusive).
type limits struct {
	least int
	since int64
}

// policy has the limits for branches and tags that set none. A negative age is not set, and neither
// is a least of 0.
type policy struct {
	nowMs, ageMs, refAgeMs int64
	least                  int
}

func policyOf(meta icetable.Metadata, now time.Time, job Job) policy {
	said := meta.Properties()
	p := policy{nowMs: now.UnixMilli(), ageMs: said.GetInt64(icetable.MaxSnapshotAgeMsKey, -1),
		refAgeMs: said.GetInt64(icetable.MaxRefAgeMsKey, -1), least: cmp.Or(job.Keep, max(said.GetInt(icetable.MinSnapshotsToKeepKey, 0), 0))}
	if job.OlderThan != nil {
		p.ageMs = job.OlderThan.Milliseconds()
	}
	return p
}

// limits returns the limits of a branch, with the given defaults. aged reports that the age is not
// the default.
func (p policy) limits(ref icetable.SnapshotRef, least int, ageMs int64) (_ limits, aged bool) {
	least = cmp.Or(p.least, least)
	if ref.MinSnapshotsToKeep != nil {
		least = *ref.MinSnapshotsToKeep
	}
	if ref.MaxSnapshotAgeMs != nil {
		ageMs, aged = *ref.MaxSnapshotAgeMs, true
	} else if p.ageMs >= 0 {
		ageMs, aged = p.ageMs, true
	}
	return limits{least: max(least, 1), since: p.nowMs - ageMs}, aged
}

// tooOld reports whether a tag or branch expires. Its age is that of its snapshot.
func (p policy) tooOld(ref icetable.SnapshotRef, s *icetable.Snapshot) bool {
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
func (t *table) due(now time.Time, job Job) (x expiry) {
	if !gcEnabled(t.meta) {
		return x
	}
	t = indexed(t)
	p, all, refs := policyOf(t.meta, now, job), t.meta.Snapshots(), maps.Collect(t.meta.Refs())
	byID, keep, heads := snapshotsByID(all), map[int64]bool{}, map[int64]limits{}
	unneeded := expiredKept(t.cfg, refs, now)
	for _, name := range slices.Sorted(maps.Keys(refs)) {
		ref := refs[name]
		switch s := byID[ref.SnapshotID]; {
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
	main, aged := p.limits(refs[icetable.MainBranch], t.cfg.SnapshotsMin, t.cfg.SnapshotAge.Milliseconds())
	// An age that somebody has set replaces the Config's limit on the number, too.
	most := max(t.cfg.SnapshotsMax, min(main.least, snapshotsMax))
	if aged {
		most = snapshotsMax
	}
	keepMain(t.ancestry(head(t.meta)), main, most, keep, onBranch)
	staged, _ := p.limits(icetable.SnapshotRef{}, 0, icetable.MaxSnapshotAgeMsDefault)
	for i := range all {
		s := &all[i]
		// No branch leads to a snapshot that an engine has staged to publish it later (write, audit,
		// publish). One of ours is never staged: it was tagged, or main was rolled back.
		since := staged.since
		if _, ours := property(s, SummarySeq); ours {
			since = main.since
		}
		if !keep[s.SnapshotID] && (onBranch[s.SnapshotID] || s.TimestampMs < since) {
			x.snapshots = append(x.snapshots, s.SnapshotID)
		}
	}
	slices.Sort(x.snapshots)
	return x
}

func snapshotsByID(all []icetable.Snapshot) map[int64]*icetable.Snapshot {
	byID := make(map[int64]*icetable.Snapshot, len(all))
	for i := range all {
		byID[all[i].SnapshotID] = &all[i]
	}
	return byID
}

// widen adds the limits of one more branch to those that reach a snapshot.
func widen(reach map[int64]limits, id int64, l limits) {
	if other, ok := reach[id]; ok {
		l = limits{least: max(l.least, other.least), since: min(l.since, other.since)}
	}
	reach[id] = l
}

// keepBranches adds the snapshots that branches keep to keep, and returns all that they lead to.
// reach has the limits at their heads.
//
// Branches share ancestors, so one pass serves all: it visits children before their parents, and
// each child passes its limits on. A link against the order of sequence numbers has no effect.
func keepBranches(all []icetable.Snapshot, reach map[int64]limits, keep map[int64]bool) (onBranch map[int64]bool) {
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
			widen(reach, *s.ParentSnapshotID, limits{least: l.least - 1, since: l.since})
		}
	}
	return onBranch
}

// keepMain adds main's snapshots to onBranch, and those that stay to keep:
//
//	newest ├── least ──┼── until they are too old ──┤ most ── always removed ──► oldest
func keepMain(ancestry []icetable.Snapshot, l limits, most int, keep, onBranch map[int64]bool) {
	sawOurs := false
	for i, s := range ancestry {
		onBranch[s.SnapshotID] = true
		// The newest snapshot of ours stays: with it checkAncestry checks the table's offsets.
		_, ours := property(&s, SummarySeq)
		if ours && !sawOurs || i < most && (i < l.least || s.TimestampMs >= l.since) {
			keep[s.SnapshotID] = true
		}
		sawOurs = sawOurs || ours
	}
}

// mainMove makes a snapshot the head of main, and keeps the retention that a user has set on main.
//
// No requirement of a commit covers that retention, so a user may have set it since the table was
// loaded. Therefore the update reads it when the catalog applies it.
type mainMove struct {
	icetable.Update
	snapshot int64
}

// moveMain returns the update that makes a snapshot the head of main.
func moveMain(meta icetable.Metadata, snapshot int64) icetable.Update {
	ref := meta.Ref()
	return mainMove{snapshot: snapshot, Update: icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, snapshot, icetable.BranchRef,
		orZero(ref.MaxRefAgeMs), orZero(ref.MaxSnapshotAgeMs), orZero(ref.MinSnapshotsToKeep))}
}

func orZero[T any](p *T) (value T) {
	if p != nil {
		value = *p
	}
	return value
}

// Apply implements icetable.Update.
func (m mainMove) Apply(b *icetable.MetadataBuilder) error {
	return b.NewRetainingSnapshotRefUpdate(icetable.MainBranch, m.snapshot, icetable.BranchRef).Apply(b)
}

// MarshalJSON is for a catalog in another process, which gets the retention as it was loaded.
func (m mainMove) MarshalJSON() ([]byte, error) { return json.Marshal(m.Update) }
