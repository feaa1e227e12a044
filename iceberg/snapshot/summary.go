package snapshot

import (
	"strconv"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
)

// Totals counts data files, and their rows and bytes.
type Totals struct{ Files, Rows, Bytes int64 }

// TotalsOf returns the totals of files.
func TotalsOf(files []ice.DataFile) (t Totals) {
	for _, f := range files {
		t.Files, t.Rows, t.Bytes = t.Files+1, t.Rows+f.Count(), t.Bytes+f.FileSizeBytes()
	}
	return t
}

// NewSummary returns the summary of a snapshot that adds files to parent, which may be nil. It has
// the totals that engines show.
func NewSummary(operation icetable.Operation, parent *icetable.Snapshot, added []ice.DataFile) *icetable.Summary {
	p := ice.Properties{}
	if parent == nil {
		p["total-records"], p["total-data-files"], p["total-files-size"] = "0", "0", "0"
	} else {
		for _, name := range []string{"records", "data-files", "files-size", "delete-files", "position-deletes", "equality-deletes"} {
			text, _ := SummaryValue(parent, "total-"+name)
			if total, err := strconv.ParseInt(text, 10, 64); err == nil { // an engine may have written any text
				p["total-"+name] = strconv.FormatInt(total, 10)
			}
		}
	}
	n := TotalsOf(added)
	addCount(p, "added-", "records", n.Rows, 1)
	addCount(p, "added-", "data-files", n.Files, 1)
	addCount(p, "added-", "files-size", n.Bytes, 1)
	return &icetable.Summary{Operation: operation, Properties: p}
}

// CountRemoved adds the data files that a snapshot removes to its summary.
func CountRemoved(s *icetable.Summary, n Totals) {
	addCount(s.Properties, "deleted-", "records", n.Rows, -1)
	addCount(s.Properties, "deleted-", "data-files", n.Files, -1)
	addCount(s.Properties, "removed-", "files-size", n.Bytes, -1)
}

// addCount sets one figure of a summary, and changes its total by sign times n.
func addCount(p ice.Properties, prefix, name string, n, sign int64) {
	p[prefix+name] = strconv.FormatInt(n, 10)
	if total, err := strconv.ParseInt(p["total-"+name], 10, 64); err == nil {
		p["total-"+name] = strconv.FormatInt(total+sign*n, 10)
	} else {
		delete(p, "total-"+name) // another writer left no total: none is better than a wrong one
	}
}

// Stamp names the offsets in a summary, which makes its snapshot one of ours. So CheckAncestry can
// detect a rollback.
func (o Offsets) Stamp(s *icetable.Summary) {
	s.Properties[SummarySeq], s.Properties[SummaryHash] = strconv.FormatUint(o.Seq, 10), o.Hash()
}

// SummaryValue returns a value of a snapshot's summary, and whether it is set.
func SummaryValue(s *icetable.Snapshot, key string) (string, bool) {
	if s.Summary == nil {
		return "", false
	}
	v, ok := s.Summary.Properties[key]
	return v, ok
}
