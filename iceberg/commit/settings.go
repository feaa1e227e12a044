package commit

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io"
	"strings"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
)

// In mode auto a value's column depends on the fixed types that the topic had when the row was
// written. verify knows only the present ones. So a table stores since when these apply, in
// snapshot.PropertySettings:
//
//	log   ├── rows of earlier settings ──┼── rows of the present ones ──▶
//	                                     ▲ the stored offset

// plainAuto is the word for mode auto without fixed types.
const plainAuto = "auto"

// settingsWord returns the word for a mode in PropertySettings. It must not change between builds.
func settingsWord(m mode.Mode) string {
	// Only mode auto has ColumnOverflow from the start.
	switch fixed := m.Columns(); {
	case len(fixed.Fields) == 0 && fixed.Overflow:
		return plainAuto
	case len(fixed.Fields) == 0 || fixed.Own:
		return "other"
	default:
		// Fixed types can be long, and each commit writes the property again. So store their hash.
		hash := sha256.New()
		if writeType(hash, fixed); !fixed.Overflow {
			fmt.Fprint(hash, "json")
		}
		return fmt.Sprintf("%x", hash.Sum(nil)[:8])
	}
}

// writeType writes a text that differs for any two types: quotes end a name, and parentheses a
// type.
func writeType(w io.Writer, t *columns.Type) {
	fmt.Fprintf(w, "%s(", t)
	if t.Encoding != 0 {
		fmt.Fprintf(w, "scale %d", t.Scale)
	}
	for _, f := range t.Fields {
		fmt.Fprintf(w, "%q", f.Name)
		writeType(w, f.Type)
	}
	if t.Elem != nil {
		writeType(w, t.Elem)
	}
	fmt.Fprint(w, ")")
}

// storedSettings splits a table's PropertySettings.
func storedSettings(meta icetable.Metadata) (word, offsets string) {
	word, offsets, _ = strings.Cut(meta.Properties()[snapshot.PropertySettings], " ")
	// Most tables never leave plainAuto, and so never get the property.
	return cmp.Or(word, plainAuto), offsets
}

// noteSettings adds PropertySettings to the change of a round, if the settings have changed.
func noteSettings(t *snapshot.Table, current mode.Mode, c *snapshot.Change) {
	// A table without this column was never in mode auto, and all its fields did fit.
	if _, has := t.Meta.CurrentSchema().FindFieldByName(columns.ColumnOverflow); !has {
		return
	}
	word := settingsWord(current)
	if stored, _ := storedSettings(t.Meta); stored != word {
		// The offsets are those before the round, whose rows are the first with the new settings. Rows and
		// property are in one commit, so no crash separates them.
		since := snapshot.PartitionOffsets{}
		for p, m := range t.Offsets.Marks {
			since[p] = m.End
		}
		c.Properties[snapshot.PropertySettings] = strings.TrimSpace(word + " " + since.String())
	}
}

// EarlierSettings returns a function that reports whether a row of a table may have been made
// with other settings than those of m.
func EarlierSettings(meta icetable.Metadata, m mode.Mode) func(partition int32, offset record.Offset) bool {
	word, offsets := storedSettings(meta)
	since, _ := snapshot.ParsePartitionOffsets(offsets) // with a malformed one, all rows are compared
	// If the words differ, no round has used the settings of m yet, and all rows are earlier. A
	// partition without an offset had no rows at the change.
	changed := word != settingsWord(m)
	return func(partition int32, offset record.Offset) bool { return changed || offset < since[partition] }
}
