package deviation

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/guard"
)

// The broker finds, orders and counts rows by their kafka_ columns, which an engine can set. So it
// checks an engine's snapshots before it puts one of its own on top. Each commit requires the head
// that was checked, so only the end of main can be unchecked:
//
//	main   ── round ── delete ── round ── overwrite ── replace
//	                               └────── compared ──────┘
//
// An edit is a new row, or one with other stateColumns. It stops a table with one row per key. The
// rounds of other tables read no rows, so these count the edit and continue (RequireAccepted).

// edit is the result of a comparison, and the content of snapshot.PropertyEdits.
type edit struct {
	Rows int64 `json:"rows"`
	// Snapshot has these rows. It is nil in a copy, all of whose snapshots have them.
	Snapshot *int64 `json:"snapshot,omitempty"`
	// Before is the snapshot to go back to, or 0.
	Before int64 `json:"before,omitempty"`
	// Unsure says why the comparison was not complete.
	Unsure string `json:"unsure,omitempty"`
}

func (e edit) encode() string {
	text, _ := json.Marshal(e) // numbers and texts never fail
	return string(text)
}

// openEdit returns the edit that stops a table, or the zero value.
func openEdit(meta icetable.Metadata) (e edit) {
	text := meta.Properties()[snapshot.PropertyEdits]
	if text == "" || json.Unmarshal([]byte(text), &e) != nil || e.Snapshot != nil && *e.Snapshot != snapshot.Head(meta) {
		return edit{}
	}
	return e
}

func byEngine(s *icetable.Snapshot, external bool) bool {
	_, marked := snapshot.SummaryValue(s, catalog.SummaryEngine)
	_, stamped := snapshot.SummaryValue(s, snapshot.SummarySeq)
	return marked || external && !stamped
}

// Unchecked reports whether a table in the cluster's catalog has a change that its committer has
// not compared.
func Unchecked(meta icetable.Metadata) bool {
	return !trusted(&snapshot.Table{Config: &snapshot.Config{}, Meta: meta}, meta.CurrentSnapshot()) && openEdit(meta).Rows == 0
}

// trusted reports whether a snapshot, which may be nil, needs no comparison.
func trusted(t *snapshot.Table, s *icetable.Snapshot) bool { return trustedIn(t)(s) }

// trustedIn is trusted for many snapshots. It copies the table's properties at most once.
func trustedIn(t *snapshot.Table) func(*icetable.Snapshot) bool {
	lastChecked := sync.OnceValue(func() *icetable.Snapshot { return snapshot.Checked(t.Meta) })
	return func(s *icetable.Snapshot) bool {
		if s == nil || !byEngine(s, t.Config.External) || t.Harmless == snapshot.CheckedText(s) {
			return true
		}
		checked := lastChecked()
		return checked != nil && checked.SnapshotID == s.SnapshotID && checked.SequenceNumber == s.SequenceNumber
	}
}

// baselines returns the states with which a snapshot can be compared, the best first. nil is the
// empty table. gap says that its ancestors end before a trusted one.
func baselines(t *snapshot.Table, s *icetable.Snapshot) (states []*icetable.Snapshot, gap bool) {
	t = t.Indexed()
	isTrusted := trustedIn(t)
	for s = range t.AncestryOf(s) {
		if isTrusted(s) {
			return []*icetable.Snapshot{s}, false
		}
	}
	// A branch may keep an earlier state, and the files of an expired one may still exist.
	all := slices.Clone(t.Meta.Snapshots())
	if checked := snapshot.Checked(t.Meta); checked != nil {
		all = append(all, *checked)
	}
	for i := range all {
		if all[i].SequenceNumber < s.SequenceNumber && isTrusted(&all[i]) {
			states = append(states, &all[i])
		}
	}
	slices.SortStableFunc(states, func(a, b *icetable.Snapshot) int { return cmp.Compare(b.SequenceNumber, a.SequenceNumber) })
	return append(states[:min(len(states), 2)], nil), t.Offsets.Seq > 0
}

// compare returns the edit in a snapshot of an engine. Unreadable files count as one row.
func compare(ctx context.Context, t *snapshot.Table, s *icetable.Snapshot) (e edit, err error) {
	states, gap := baselines(t, s)
	for _, before := range states {
		e = edit{Snapshot: &s.SnapshotID}
		if before != nil && !gap {
			e.Before = before.SnapshotID
		} else if before == nil && gap {
			e.Unsure = "the snapshot before its change has expired"
		}
		err = guard.Call(func() (err error) { e.Rows, err = countEdited(ctx, t, before, s, gap); return err }) // users wrote the files
		if err == nil || snapshot.Passing(ctx, err) {
			return e, err
		}
	}
	t.Config.Log.Warn("failed to compare an engine's rows with the earlier ones; counting one edited row", "table", t.Ident.String(), "err", err)
	e.Rows, e.Unsure = 1, "its files could not be compared, and the broker's log says why"
	return e, nil
}

// CheckEdits compares the unchecked changes of engines in a loaded table, commits the edits that it
// finds, and returns EditStop. Call it before anything depends on the table's rows.
func CheckEdits(ctx context.Context, t *snapshot.Table) error {
	head, open := t.Meta.CurrentSnapshot(), openEdit(t.Meta)
	// Only a comparison that was not complete is repeated.
	if trusted(t, head) || open.Rows > 0 && (open.Unsure == "" || open.Snapshot == nil) {
		return EditStop(t)
	}
	e, err := compare(ctx, t, head)
	if err != nil {
		return err
	}
	next := ice.Properties{snapshot.PropertyChecked: snapshot.CheckedText(head)}
	switch {
	case e.Rows == 0 && open.Rows == 0:
		t.Harmless = snapshot.CheckedText(head)
		return nil
	case e.Rows == 0:
		next[snapshot.PropertyEdits] = ""
	case e.encode() == open.encode():
		return EditStop(t)
	case snapshot.HasUpserts(t.Meta):
		next = ice.Properties{snapshot.PropertyEdits: e.encode()}
	default:
		s := stateOf(t.Meta)
		s.Counts[EditedRows] += e.Rows
		next[snapshot.PropertyDeviations] = s.encode()
	}
	if err := t.Commit(ctx, snapshot.SetProperties(next)...); err != nil {
		return err
	}
	// An external catalog may answer with a later state.
	if snapshot.Head(t.Meta) != head.SnapshotID {
		return fmt.Errorf("%w: table %s has changed during its check", catalog.ErrConflict, t.Ident)
	}
	return EditStop(t)
}

// StoreCheck is CheckEdits, and also commits that a change was harmless. That result then outlives
// the committer, and the expiry of the earlier snapshots.
func StoreCheck(ctx context.Context, t *snapshot.Table) error {
	if err := CheckEdits(ctx, t); err != nil {
		return err
	}
	head := t.Meta.CurrentSnapshot()
	if head == nil || !byEngine(head, t.Config.External) || t.Meta.Properties()[snapshot.PropertyChecked] == snapshot.CheckedText(head) {
		return nil
	}
	err := t.Commit(ctx, icetable.NewSetPropertiesUpdate(ice.Properties{snapshot.PropertyChecked: snapshot.CheckedText(head)}))
	// An engine was faster, or its clock is ahead. Neither must fail a round.
	if snapshot.Undecided(err) || errors.Is(err, catalog.ErrInvalid) {
		return nil
	}
	return err
}

// EditStop returns a *snapshot.StoppedError if the table's metadata have an edit that stops it.
func EditStop(t *snapshot.Table) error {
	e := openEdit(t.Meta)
	if e.Rows == 0 {
		return nil
	}
	what := fmt.Sprintf("an engine has inserted rows, or has changed their kafka_ columns (rows: %d)", e.Rows)
	if e.Unsure != "" {
		what = "an engine may have inserted rows, or changed their kafka_ columns: " + e.Unsure
	}
	undo := "run 'tidewater table rebuild'"
	if t.Config.External {
		undo = "rename or drop the table, so that the topic gets a new one from its log"
	}
	if e.Before != 0 {
		undo = fmt.Sprintf("roll the table back to snapshot %d with an engine, or %s", e.Before, undo)
	}
	return t.Stopped(fmt.Sprintf("%s. Later records find and replace rows by these columns. To undo the change, %s. "+
		"The choice %s keeps the engine's values, so rows may stay wrong", what, undo, snapshot.AcceptEdits), snapshot.AcceptEdits)
}

// RequireAccepted returns an error if one of the checked tables has edits that no operator has
// accepted. It is for an operator's commands that go by the offsets in rows.
func RequireAccepted(tables *snapshot.Tables) error {
	for _, t := range tables.All() {
		if s := stateOf(t.Meta); s.Counts[EditedRows] > s.Accepted[EditedRows] {
			return fmt.Errorf("this command finds rows by their kafka_ columns, which an engine has set in table %s (rows: %d); "+
				"correct or delete the rows that 'tidewater verify' reports, and run 'tidewater table resolve %s %s'",
				t.Ident, s.Counts[EditedRows]-s.Accepted[EditedRows], tables.Config.Ident, snapshot.AcceptEdits)
		}
	}
	return nil
}

// HasEdits reports whether a table has counted edited rows, accepted or not.
func HasEdits(meta icetable.Metadata) bool { return stateOf(meta).Counts[EditedRows] > 0 }

// Unaccepted returns how many edited rows AcceptEdits would accept in the tables that are loaded.
func Unaccepted(tables *snapshot.Tables) (rows int64) {
	for _, t := range tables.All() {
		if t.Meta != nil {
			s := stateOf(t.Meta)
			rows += max(s.Counts[EditedRows]-s.Accepted[EditedRows], 0) + openEdit(t.Meta).Rows
		}
	}
	return rows
}

// AcceptEdits commits the choice snapshot.AcceptEdits for the edits that the tables have reported.
func AcceptEdits(ctx context.Context, tables *snapshot.Tables) error {
	for _, t := range tables.All() {
		s, e := stateOf(t.Meta), openEdit(t.Meta)
		if s.Counts[EditedRows] += e.Rows; s.Counts[EditedRows] <= s.Accepted[EditedRows] && e.Rows == 0 {
			continue
		}
		s.Accepted[EditedRows] = s.Counts[EditedRows]
		next := ice.Properties{snapshot.PropertyDeviations: s.encode(), snapshot.PropertyEdits: ""}
		if head := t.Meta.CurrentSnapshot(); e.Snapshot != nil && head != nil {
			next[snapshot.PropertyChecked] = snapshot.CheckedText(head)
		}
		if err := t.Commit(ctx, snapshot.SetProperties(next)...); err != nil {
			return err
		}
	}
	return CheckEdits(ctx, tables.Main)
}

// Copied returns the properties for a new table that gets the rows of some snapshots of t. The copy
// has no earlier state, so the comparison happens here.
func Copied(ctx context.Context, t *snapshot.Table, snapshots []*icetable.Snapshot) (ice.Properties, error) {
	var most edit
	if e := openEdit(t.Meta); e.Snapshot == nil {
		most = e
	}
	// The broker has compared each snapshot on which it has built.
	isTrusted, builtOn := trustedIn(t), map[int64]bool{}
	for _, child := range t.Meta.Snapshots() {
		if child.ParentSnapshotID != nil && !byEngine(&child, false) {
			builtOn[*child.ParentSnapshotID] = true
		}
	}
	for _, s := range snapshots {
		if isTrusted(s) || builtOn[s.SnapshotID] {
			continue
		}
		if e, err := compare(ctx, t, s); err != nil {
			return nil, err
		} else if e.Rows > most.Rows {
			most = edit{Rows: e.Rows, Unsure: e.Unsure}
		}
	}
	next := ice.Properties{snapshot.PropertyDeviations: t.Meta.Properties()[snapshot.PropertyDeviations]}
	if most.Rows > 0 && snapshot.HasUpserts(t.Meta) {
		next[snapshot.PropertyEdits] = most.encode()
	} else if most.Rows > 0 {
		s := stateOf(t.Meta)
		s.Counts[EditedRows] += most.Rows
		next[snapshot.PropertyDeviations] = s.encode()
	}
	return next, nil
}
