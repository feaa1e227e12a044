package deviation

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/upsert"
	"tidewater/internal/phrase"
)

// Kind is a way in which a table differs from its source.
type Kind string

// The kinds. LostValues and InexactRows count rows, and no row is in both.
const (
	DeadLetters     Kind = "dead_letters"
	DroppedRecords  Kind = "dropped_records"
	SkippedEvents   Kind = "skipped_events"
	UnsureTruncates Kind = "unsure_truncates"
	UnsureDeletes   Kind = "unsure_deletes"
	UnsureAborts    Kind = "unsure_aborts"
	StaleRows       Kind = "stale_rows"
	EditedRows      Kind = "edited_rows"
	LostValues      Kind = "lost_values"
	UnmarkedValues  Kind = "unmarked_values"
	UnsureValues    Kind = "unsure_values"
	InexactRows     Kind = "inexact_rows"
	SplitColumns    Kind = "split_columns"
	ChangedColumns  Kind = "changed_columns"
)

// wordings has all kinds, in the order of a report.
var wordings = []struct {
	kind         Kind
	what, remedy string
}{
	{DeadLetters, "records that are dead letters", "read their reasons in the dead-letter table, correct the cause, and run 'tidewater table replay'"},
	{DroppedRecords, "invalid records that were dropped", "correct these records, and produce them again"},
	{SkippedEvents, "events that were skipped, because they are newer than a truncate but have a lower position",
		"if the database was replaced, run 'tidewater table resolve' with " + string(snapshot.ResetPositions) + ", and let Debezium take a snapshot"},
	{UnsureTruncates, "truncates that may have left rows behind",
		"if a source table was renamed or also copied as its parent, or the database server was replaced, let Debezium take a snapshot into a new topic"},
	{UnsureDeletes, "rows whose keys may have been deleted in another partition",
		"run 'tidewater verify', and send a tombstone to the partition of each row that it reports"},
	{UnsureAborts, "rows that were removed after a restore because they may be of aborted transactions",
		"their records were deleted before the table could check them; a branch or the replaced table keeps the rows for the restore window"},
	{StaleRows, "rows that the last snapshot of their source table has not sent again",
		"wait for its end; the source may have deleted the rest, so send tombstones for these keys, or take a snapshot into a new topic"},
	{EditedRows, "rows that an engine has inserted, or whose kafka_ columns it may have changed",
		"upserts, replays, restores and these counts depend on those columns; if that is not intended, run 'tidewater table rebuild'"},
	{LostValues, "rows with null for a large value that Debezium has left out",
		"kafka_overflow names the fields; set REPLICA IDENTITY FULL, and update these rows in the database"},
	{UnmarkedValues, "lost or inexact values that kafka_overflow does not mark",
		"that column was renamed or dropped, or could not be added; run 'tidewater table rebuild', or let Debezium take a snapshot"},
	{UnsureValues, "keys that may have an outdated large value, because their events came out of order from several partitions",
		"set REPLICA IDENTITY FULL, and let Debezium take a snapshot"},
	{InexactRows, "rows with a field that is clamped, rounded, stored as text, null or without a column", "read the exact values from kafka_overflow"},
	{ChangedColumns, "changes of the source that may have renamed, replaced, filled or rounded a column",
		"older rows may have null or an old value there; let Debezium take a snapshot, or update these rows in the database"},
	{SplitColumns, "extra columns of fields whose type or name has changed", "select all columns of such a field; " +
		"coalesce(a::text, b::text) combines them, but needs DuckDB for a list, struct or map; " +
		"or run 'tidewater table rebuild', which takes a schema's wider type, or the one in tidewater.iceberg.json.schema"},
}

// Deviation describes all cases of one kind in a table.
type Deviation struct {
	Kind  Kind  `json:"kind"`
	Count int64 `json:"count"`
	// Open means that the table has one row per key, and that no operator has accepted so many.
	Open bool `json:"open"`
	// Text has the kind and the count in words.
	Text   string `json:"text"`
	Remedy string `json:"remedy"`
}

func (d Deviation) String() string { return d.Text + " (" + d.Remedy + ")" }

// List has at most one Deviation of each kind.
type List []Deviation

// Open reports whether the table needs an operator.
func (l List) Open() bool { return slices.ContainsFunc(l, func(d Deviation) bool { return d.Open }) }

func (l List) count(kind Kind) int64 {
	if i := slices.IndexFunc(l, func(d Deviation) bool { return d.Kind == kind }); i >= 0 {
		return l[i].Count
	}
	return 0
}

// AcceptAdvice says how an operator accepts the deviations of a table.
func AcceptAdvice(table string) string {
	return fmt.Sprintf("To accept the table as it is, run 'tidewater table resolve %s %s'", table, snapshot.AcceptDeviations)
}

// namesBytesMax limits the names of columns in a text.
const namesBytesMax = 300

// withNames adds a list of quoted names to a text. Producers choose the names, which can have
// megabytes together, so it stops soon after namesBytesMax.
func withNames(text string, names []string) string {
	if len(text) > namesBytesMax {
		return text
	}
	if text != "" {
		text += ", "
	}
	var quoted []string
	for size := len(text); len(quoted) < len(names) && size <= namesBytesMax; {
		one := fmt.Sprintf("%.*q", namesBytesMax, names[len(quoted)])
		quoted, size = append(quoted, one), size+len(one)
	}
	return text + "[" + strings.Join(quoted, " ") + "]"
}

// Of returns the deviations of a table. It reads no file. A table of no topic has none.
func Of(meta icetable.Metadata) (list List) {
	if _, ours := meta.Properties()[snapshot.PropertyOffsets]; !ours {
		return nil
	}
	s := stateOf(meta)
	names := map[Kind]string{}
	s.Counts[SplitColumns] = 0
	// The stop is the problem that an operator sees, so these rows are not open.
	stopping := openEdit(meta).Rows
	s.Counts[EditedRows] += stopping
	s.Accepted[EditedRows] += stopping
	for _, split := range columns.Splits(snapshot.Schema(meta), meta.Schemas()) {
		s.Counts[SplitColumns] += int64(len(split) - 1)
		names[SplitColumns] = withNames(names[SplitColumns], split)
	}
	source := upsert.ParseSourceColumns(meta.Properties()[snapshot.PropertySourceColumns])
	if s.Counts[ChangedColumns] = source.Changes; source.Changes > 0 {
		_, fields := columns.FieldNames(snapshot.Schema(meta))
		maps.DeleteFunc(fields, func(field, _ string) bool { return !source.Changed(field) })
		names[ChangedColumns] = withNames("", slices.Sorted(maps.Keys(fields)))
	}
	for _, w := range wordings {
		n := s.Counts[w.kind]
		if n <= 0 {
			continue
		}
		accepted := n <= s.Accepted[w.kind] || w.kind == InexactRows && s.AllowInexact
		d := Deviation{Kind: w.kind, Count: n, Open: snapshot.HasUpserts(meta) && !accepted, Text: fmt.Sprintf("%s: %d", w.what, n), Remedy: w.remedy}
		if names[w.kind] != "" {
			d.Text += ", in " + phrase.Shorten(names[w.kind], namesBytesMax)
		}
		list = append(list, d)
	}
	return list
}

// Inherited returns the properties that the table of a rebuild gets when it replaces old. It keeps
// what was accepted, and the doubts about the source. The same events give the same wrong rows, but
// longer rounds or a compacted log may not show the cause.
func Inherited(old, next icetable.Metadata) map[string]string {
	was, s, list := stateOf(old), stateOf(next), Of(next)
	properties, changes := map[string]string{}, Of(old).count(ChangedColumns)
	if changes > list.count(ChangedColumns) {
		properties[snapshot.PropertySourceColumns] = old.Properties()[snapshot.PropertySourceColumns]
	}
	before := s.encode()
	s.AllowInexact, s.Counts[UnsureTruncates] = was.AllowInexact, max(s.Counts[UnsureTruncates], was.Counts[UnsureTruncates])
	for kind, accepted := range was.Accepted {
		if s.Accepted[kind] = accepted; kind != ChangedColumns && kind != UnsureTruncates {
			s.Accepted[kind] = min(accepted, list.count(kind)) // a repair must not hide new cases
		}
	}
	if text := s.encode(); text != before {
		properties[snapshot.PropertyDeviations] = text
	}
	return properties
}

// WithUnsureAborts returns a text of snapshot.PropertyDeviations with so many more UnsureAborts.
func WithUnsureAborts(property string, rows int64) string {
	if rows == 0 {
		return property
	}
	s := parseState(property)
	s.Counts[UnsureAborts] += rows
	return s.encode()
}

// state is the content of snapshot.PropertyDeviations.
type state struct {
	// Counts lacks SplitColumns and ChangedColumns, which other metadata show.
	Counts       counts `json:"counts,omitempty"`
	Accepted     counts `json:"accepted,omitempty"`
	AllowInexact bool   `json:"allow_inexact,omitempty"`
	// Carried says that the table has had events with placeholders for large values.
	Carried bool `json:"carried,omitempty"`
	// Overflow is the id of the column that marks the counted rows, or 0.
	Overflow int `json:"overflow,omitempty"`
	// Skips describes the events in the count of SkippedEvents.
	Skips upsert.Skips `json:"skips,omitempty"`
	// Snapshot is the one for which the counts of rows are exact, or 0.
	Snapshot int64 `json:"snapshot,omitempty"`
}

type counts map[Kind]int64

// parseState returns a state whose maps are not nil. A damaged property counts as none.
func parseState(property string) state {
	s := state{Counts: counts{}, Accepted: counts{}}
	if json.Unmarshal([]byte(property), &s) != nil || s.Counts == nil || s.Accepted == nil {
		s = state{Counts: counts{}, Accepted: counts{}}
	}
	return s
}

func stateOf(meta icetable.Metadata) state {
	s := parseState(meta.Properties()[snapshot.PropertyDeviations])
	// An engine that renames or drops the column has repaired no row.
	column, _ := columns.OverflowID(meta.CurrentSchema())
	if s.Overflow != 0 && s.Overflow != column {
		for _, c := range []counts{s.Counts, s.Accepted} {
			c[UnmarkedValues] += c[LostValues] + c[InexactRows]
			c[LostValues], c[InexactRows] = 0, 0
		}
	}
	s.Overflow = column
	return s
}

// encode returns the text of the property. It first removes the counts that are 0.
func (s state) encode() string {
	for _, c := range []counts{s.Counts, s.Accepted} {
		maps.DeleteFunc(c, func(_ Kind, n int64) bool { return n <= 0 })
	}
	if s.Counts[LostValues]+s.Counts[InexactRows] == 0 {
		s.Overflow = 0
	}
	text, _ := json.Marshal(s) // numbers never fail
	return string(text)
}

func (s state) update() icetable.Update {
	return icetable.NewSetPropertiesUpdate(map[string]string{snapshot.PropertyDeviations: s.encode()})
}
