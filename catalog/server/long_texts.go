package server

import (
	"fmt"
	"math"

	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"tidewater/catalog"
)

// Readers copy the texts of a table into paths, errors and pages, often once for each item.
const (
	nameBytesMax = 1 << 10
	docBytesMax  = 16 << 10
	pathBytesMax = 4 << 10
	// summaryTextBytesMax is enough for a connector's offsets of 10,000 partitions.
	summaryTextBytesMax = 256 << 10
)

type longText struct{ what, text string }

// longTexts has the limit that each text exceeds.
type longTexts map[longText]int

func (l longTexts) add(what, text string, bytesMax int) {
	if len(text) > bytesMax {
		l[longText{what, text}] = bytesMax
	}
}

func (l longTexts) addColumns(fields []ice.NestedField) {
	for _, f := range fields {
		l.add("column name", f.Name, nameBytesMax)
		l.add("column comment", f.Doc, docBytesMax)
		if nested, ok := f.Type.(ice.NestedType); ok {
			l.addColumns(nested.Fields())
		}
	}
}

func (l longTexts) addSpec(spec *ice.PartitionSpec) {
	for _, f := range spec.Fields() {
		l.add("partition field name", f.Name, nameBytesMax)
	}
}

// refusal returns an error for one of the texts, or nil if there is none.
func (l longTexts) refusal() error {
	for t, bytesMax := range l {
		return fmt.Errorf("%w: the %s %.40q… has %d bytes, and %d are the limit: shorten it", catalog.ErrInvalid, t.what, t.text, len(t.text), bytesMax)
	}
	return nil
}

func longTextsOf(m table.Metadata) longTexts {
	l := longTexts{}
	for _, sc := range m.Schemas() {
		l.addColumns(sc.Fields())
	}
	for _, spec := range m.PartitionSpecs() {
		l.addSpec(&spec)
	}
	for name := range m.Refs() {
		l.add("tag or branch name", name, nameBytesMax)
	}
	return l
}

// checkTexts refuses a commit that adds a long name or comment. before is nil for a new table.
func checkTexts(before, after table.Metadata) error {
	return longTextsOf(after).refusalOfNew(before)
}

// checkNames is checkTexts for a client's schemas and specs, before the library indexes them. It
// also checks the ids of the schemas.
func (c *tableChange) checkNames(before table.Metadata) error {
	if c.Accepted == nil {
		return nil
	}
	l := longTexts{}
	for _, u := range c.Updates {
		if sc := fieldOf[ice.Schema](u, table.UpdateAddSchema, "Schema"); sc != nil {
			// After an overflow, a schema could get the id of the first one, which the broker trusts.
			if sc.ID > math.MaxInt32 {
				return fmt.Errorf("%w: the schema-id %d does not fit into 32 bits: use a smaller one", catalog.ErrInvalid, sc.ID)
			}
			l.addColumns(sc.Fields())
		}
		if spec := fieldOf[ice.UnboundPartitionSpec](u, table.UpdateAddSpec, "Spec"); spec != nil {
			l.addSpec(&spec.PartitionSpec)
		}
	}
	return l.refusalOfNew(before)
}

// refusalOfNew is refusal without the texts that the table already has.
func (l longTexts) refusalOfNew(before table.Metadata) error {
	if len(l) > 0 && before != nil {
		for t := range longTextsOf(before) {
			delete(l, t)
		}
	}
	return l.refusal()
}

func checkSnapshotTexts(s *table.Snapshot) error {
	l := longTexts{}
	l.add("manifest list path", s.ManifestList, pathBytesMax)
	if s.Summary != nil {
		l.add("operation", string(s.Summary.Operation), nameBytesMax)
		for key, value := range s.Summary.Properties {
			l.add("summary key", key, pathBytesMax) // it can have the path of a partition
			l.add("summary value", value, summaryTextBytesMax)
		}
	}
	return l.refusal()
}

func checkCreateTexts(r catalog.CreateRequest) error {
	l := longTexts{}
	if r.Schema != nil {
		l.addColumns(r.Schema.Fields())
	}
	if r.Spec != nil {
		l.addSpec(r.Spec)
	}
	return l.refusal()
}
