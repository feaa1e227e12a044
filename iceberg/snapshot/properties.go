package snapshot

import (
	"fmt"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/upsert"
)

// The table property that holds Offsets, and the keys of a snapshot's summary.
// docs/formats/table.md describes them.
const (
	PropertyOffsets  = catalog.PropertyOffsets
	SummarySeq       = "tidewater.seq"
	SummaryHash      = "tidewater.offsets-hash"
	SummaryLost      = "tidewater.lost-offsets"
	SummaryDropped   = "tidewater.dropped-records"
	SummaryRecovered = "tidewater.recovered"
)

// PropertyDiverged is set while a table has rows of records that the log has lost .
const PropertyDiverged = "tidewater.diverged"

const (
	// PropertyUpsert has the value of tidewater.iceberg.upsert with which a table was created. Other
	// tables lack it.
	PropertyUpsert = "tidewater.upsert"
	// PropertyCompacted has the offsets, as in PropertyDiverged, below which compaction may have
	// removed records without harm to the table.
	PropertyCompacted = "tidewater.compacted-below"
)

// The keys of a snapshot's summary. SummaryUpserts marks the commit of a round, and counts the keys
// that it has changed. SummaryMoved counts those with records in several partitions.
const (
	SummaryUpserts = "tidewater.upserts"
	SummaryMoved   = "tidewater.moved-keys"
	// SummaryUncarried counts the unchanged values that are null, because no earlier row has them.
	SummaryUncarried = "tidewater.uncarried-values"
	// SummarySkipped is upsert.Plan.Skipped.
	SummarySkipped = "tidewater.skipped-events"
)

// HasUpserts reports whether the table has one row per key.
func HasUpserts(meta icetable.Metadata) bool { return meta.Properties()[PropertyUpsert] != "" }

// PropertyTruncated has the last truncates that the table has applied, as upsert.Truncates
// writes it. Our snapshots have it in their summaries, too, for when the table goes back.
const PropertyTruncated = "tidewater.truncated-at"

// TruncatedAt returns the content of PropertyTruncated.
func TruncatedAt(meta icetable.Metadata) upsert.Truncates {
	return upsert.ParseTruncates(meta.Properties()[PropertyTruncated])
}

// PropertySettings says from which offsets on the rows of a table were made with the same mode and
// fixed types. It has a word for these settings, and then offsets as in PropertyDiverged. Only a
// table with columns.ColumnOverflow gets it, and only once its settings differ from mode auto
// without fixed types.
const PropertySettings = "tidewater.settings-since"

// PropertySourceColumns has the last result of upsert.Round.CheckColumns.
const PropertySourceColumns = "tidewater.source-columns"

// PropertyKeyLayouts has the last result of upsert.Round.CheckLayouts.
const PropertyKeyLayouts = "tidewater.key-layouts"

// PropertyKeyMoves has the text of upsert.KeyMoves.
const PropertyKeyMoves = "tidewater.key-moves"

// PropertySourceTables has the text of upsert.SourceTables.
const PropertySourceTables = "tidewater.source-tables"

// PropertyAcceptedUpdates has the offsets below which an update without a document does not stop
// the table, as in PropertyDiverged.
const PropertyAcceptedUpdates = "tidewater.updates-accepted-below"

// PropertyStopped has the hash of the offsets at which events have stopped the table, a space, and
// the reason. It only informs readers: each committer checks the events itself.
const PropertyStopped = "tidewater.stopped"

// PropertyColumnNotes has the columns.Notes of a table, at the latest from its first commit on.
const PropertyColumnNotes = "tidewater.column-notes"

// Schema returns a table's current schema as package columns needs it: no comment is a user's.
func Schema(meta icetable.Metadata) *ice.Schema {
	return columns.WithNotes(meta.CurrentSchema(), ColumnNotes(meta))
}

// ColumnNotes returns the columns.Notes of a table. The catalog assigns the field ids of a new
// table, so Create cannot store its notes. Until a commit does, they are the comments of the first
// schema. Users may have written the later ones.
func ColumnNotes(meta icetable.Metadata) string {
	if text := meta.Properties()[PropertyColumnNotes]; text != "" {
		return text
	}
	for _, sc := range meta.Schemas() {
		if sc.ID == 0 {
			return columns.Notes(sc)
		}
	}
	return "{}"
}

// PropertyDeviations has the counts of package deviation.
const PropertyDeviations = "tidewater.deviations"

// PropertyEdits describes the edit of an engine that has stopped a table (package deviation).
const PropertyEdits = "tidewater.edits"

// PropertyChecked has the id, the sequence number and the manifest list of a snapshot whose kafka_
// columns the broker may follow.
const PropertyChecked = "tidewater.checked"

// CheckedText returns a value for PropertyChecked.
func CheckedText(s *icetable.Snapshot) string {
	return fmt.Sprintf("%d %d %q", s.SnapshotID, s.SequenceNumber, s.ManifestList)
}

// Checked returns the snapshot in PropertyChecked, or nil. It may have expired.
func Checked(meta icetable.Metadata) *icetable.Snapshot {
	var s icetable.Snapshot
	if _, err := fmt.Sscanf(meta.Properties()[PropertyChecked], "%d %d %q", &s.SnapshotID, &s.SequenceNumber, &s.ManifestList); err != nil {
		return nil
	}
	return &s
}

// PropertySpec and PropertyVersion have the partition spec and the format version above 2 that the
// topic has last given its table. They tell a change of the topic from one that an engine has made.
const (
	PropertySpec    = "tidewater.partition-spec"
	PropertyVersion = "tidewater.format-version"
)

// PropertyPublished names the Glue catalog to which package publish has published a table.
const PropertyPublished = "tidewater.published-to"

// PropertyNotice is the table property with the last notice: its time in milliseconds, a space, and
// its text.
const PropertyNotice = "tidewater.notice"

// NoticeText returns a value for PropertyNotice.
func NoticeText(at time.Time, text string) string { return fmt.Sprintf("%d %s", at.UnixMilli(), text) }
