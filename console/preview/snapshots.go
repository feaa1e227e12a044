package preview

import (
	"fmt"
	"strconv"
	"time"

	"tidewater/iceberg/scan"
	"tidewater/internal/phrase"
)

// Snapshot describes one commit to a table. Rows and Files say in words what it has changed.
type Snapshot struct {
	ID                     int64
	At                     time.Time
	Operation, Rows, Files string
}

// Snapshots returns the current snapshot and its newest ancestors, at most limit in all.
func Snapshots(t *scan.Table, limit int) (rows []Snapshot) {
	for s := t.Metadata.CurrentSnapshot(); s != nil && len(rows) < limit; s = t.Metadata.SnapshotByID(*s.ParentSnapshotID) {
		row := Snapshot{ID: s.SnapshotID, At: time.UnixMilli(s.TimestampMs), Operation: "unknown"}
		if s.Summary != nil {
			count := func(key string) int64 { n, _ := strconv.ParseInt(s.Summary.Properties[key], 10, 64); return n }
			row.Operation, row.Rows, row.Files = string(s.Summary.Operation), "same rows", phrase.Plural(count("added-data-files"), "file")
			if n := count("added-records") - count("deleted-records"); n > 0 {
				row.Rows = "+" + phrase.Plural(n, "row")
			} else if n < 0 {
				row.Rows = "−" + phrase.Plural(-n, "row")
			} else if count("added-delete-files") > 0 {
				row.Rows = "rows deleted"
			}
			if n := count("deleted-data-files"); n > 0 {
				row.Files = fmt.Sprintf("%s to %d", phrase.Plural(n, "file"), count("added-data-files"))
			}
		}
		if rows = append(rows, row); s.ParentSnapshotID == nil {
			break
		}
	}
	return rows
}
