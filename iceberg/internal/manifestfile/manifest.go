package manifestfile

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"reflect"
	"slices"
	"strconv"

	ice "github.com/apache/iceberg-go"

	"tidewater/internal/tablefile"
)

const (
	// smallVersion is the format version of the files that this package writes itself.
	smallVersion = 2
	// smallBytesMax is the size of the entries from which compression is worth its time.
	smallBytesMax = 32 << 10
	// unassigned stands for a sequence number that the manifest list will assign.
	unassigned = -1
)

// Manifest is a manifest of data files, or of delete files, that a snapshot adds to a table.
type Manifest struct {
	// Location is where the file will be stored.
	Location string
	// Version is the table's format version, 1 to 3.
	Version    int
	Spec       ice.PartitionSpec
	Schema     *ice.Schema
	SnapshotID int64
	// Entries must not be empty, and must be of files that were written with Spec.
	Entries []ice.ManifestEntry
	// Progress, if not nil, gets the file's size before each block of a large one. It may wait, and its
	// error ends Encode.
	Progress func(bytes int) error
}

// output collects a file that the library encodes.
type output struct {
	body     []byte
	progress func(bytes int) error
}

func (o *output) Write(b []byte) (int, error) {
	if o.progress != nil {
		if err := o.progress(len(o.body) + len(b)); err != nil {
			return 0, err
		}
	}
	o.body = append(o.body, b...)
	return len(b), nil
}

// Encode returns the file, and its entry for the manifest list.
func (m Manifest) Encode() ([]byte, ice.ManifestFile, error) {
	if err := tablefile.CheckPartitionFields(m.Spec, m.Schema); err != nil {
		return nil, nil, err
	}
	m.Spec = avroNames(m.Spec)
	if body, listed, ok := m.encodeSmall(); ok {
		return body, listed, nil
	}
	return m.encodeByLibrary()
}

func (m Manifest) encodeByLibrary() ([]byte, ice.ManifestFile, error) {
	if len(m.Entries) > 0 && m.content() == ice.ManifestContentDeletes {
		return m.encodeDeletes()
	}
	out := output{progress: m.Progress}
	listed, err := ice.WriteManifest(m.Location, &out, m.Version, m.Spec, m.Schema, m.SnapshotID, m.Entries)
	return out.body, listed, err
}

// content says whether the manifest lists data files or delete files. It must have an entry.
func (m Manifest) content() ice.ManifestContent { return contentFor(m.Entries[0].DataFile()) }

// contentFor returns the kind of manifest that may list a file.
func contentFor(f ice.DataFile) ice.ManifestContent {
	if f.ContentType() == ice.EntryContentData {
		return ice.ManifestContentData
	}
	return ice.ManifestContentDeletes
}

// encodeDeletes encodes a manifest of delete files.
func (m Manifest) encodeDeletes() ([]byte, ice.ManifestFile, error) {
	out := output{progress: m.Progress}
	w, err := ice.NewManifestWriter(m.Version, &out, m.Spec, m.Schema, m.SnapshotID, ice.WithManifestWriterContent(ice.ManifestContentDeletes))
	for i := 0; err == nil && i < len(m.Entries); i++ {
		switch e := m.Entries[i]; e.Status() {
		case ice.EntryStatusADDED:
			err = w.Add(e)
		case ice.EntryStatusDELETED:
			err = w.Delete(e)
		default:
			err = w.Existing(e)
		}
	}
	if err == nil {
		err = w.Close() // the length is known only afterwards
	}
	if err != nil {
		return nil, nil, err
	}
	listed, err := w.ToManifestFile(m.Location, int64(len(out.body)))
	return out.body, listed, err
}

// encodeSmall encodes a small manifest whose partition values are integers, dates or times. ok is
// false for any other, also for an invalid one: the library then reports what is wrong.
func (m Manifest) encodeSmall() (body []byte, listed ice.ManifestFile, ok bool) {
	if m.Version != smallVersion || len(m.Entries) == 0 || limitLibraryCache() != nil {
		return nil, nil, false
	}
	if slices.ContainsFunc(m.Spec.PartitionType(m.Schema).FieldList, func(f ice.NestedField) bool { return integerBytes(f.Type) == 0 }) {
		return nil, nil, false
	}
	var block []byte
	var files [3]int32 // by status, like rows
	var rows [3]int64
	sequenceMin := int64(unassigned)
	for _, e := range m.Entries {
		if block, ok = m.appendEntry(block, e); !ok || len(block) > smallBytesMax {
			return nil, nil, false
		}
		files[e.Status()]++
		rows[e.Status()] += e.DataFile().Count()
		if n := e.SequenceNum(); n >= 0 && e.Status() != ice.EntryStatusDELETED && (sequenceMin == unassigned || n < sequenceMin) {
			sequenceMin = n
		}
	}
	partitions, ok := m.partitionRanges() // only now, because it copies the values of all entries
	header, err := m.header()
	if !ok || err != nil {
		return nil, nil, false
	}
	body = tablefile.PlainAvro(header, len(m.Entries), block)
	listed = ice.NewManifestFile(m.Version, m.Location, int64(len(body)), int32(m.Spec.ID()), m.SnapshotID).
		SequenceNum(unassigned, sequenceMin).Content(m.content()).Partitions(partitions).
		AddedFiles(files[ice.EntryStatusADDED]).ExistingFiles(files[ice.EntryStatusEXISTING]).DeletedFiles(files[ice.EntryStatusDELETED]).
		AddedRows(rows[ice.EntryStatusADDED]).ExistingRows(rows[ice.EntryStatusEXISTING]).DeletedRows(rows[ice.EntryStatusDELETED]).Build()
	return body, listed, true
}

// addedPrefix begins each entry that the library encodes alone: the status ADDED, and null for the
// snapshot id and both sequence numbers.
const addedPrefix = "\x02\x00\x00\x00"

// appendEntry encodes an entry that adds or removes a file in this snapshot, or that keeps one.
func (m Manifest) appendEntry(block []byte, e ice.ManifestEntry) (_ []byte, ok bool) {
	added := e.Status() == ice.EntryStatusADDED && e.SnapshotID() == m.SnapshotID && e.SequenceNum() == unassigned
	kept := e.Status() == ice.EntryStatusEXISTING && e.SnapshotID() >= 0 && e.SequenceNum() >= 0
	removed := e.Status() == ice.EntryStatusDELETED && e.SnapshotID() == m.SnapshotID && e.SequenceNum() >= 0
	file, ok := e.DataFile().(ice.AvroEntryMarshaler)
	if !ok || !added && !kept && !removed || contentFor(e.DataFile()) != m.content() {
		return nil, false
	}
	alone, err := file.MarshalAvroEntry(m.Spec, m.Schema, m.Version)
	dataFile, ok := bytes.CutPrefix(alone, []byte(addedPrefix))
	if err != nil || !ok {
		return nil, false
	}
	var sequence *int64
	if !added {
		sequence = new(e.SequenceNum())
	}
	block = binary.AppendVarint(block, int64(e.Status()))
	for _, number := range []*int64{new(e.SnapshotID()), sequence, e.FileSequenceNum()} {
		block = appendOptional(block, number)
	}
	return append(block, dataFile...), true
}

// appendOptional encodes the Avro union of null and long: the number of the branch, then the value.
func appendOptional(block []byte, number *int64) []byte {
	if number == nil {
		return binary.AppendVarint(block, 0)
	}
	return binary.AppendVarint(binary.AppendVarint(block, 1), *number)
}

// partitionRanges returns the range of each partition field, by which readers skip the manifest.
func (m Manifest) partitionRanges() (ranges []ice.FieldSummary, ok bool) {
	ranges = []ice.FieldSummary{}
	partitions := make([]map[int]any, len(m.Entries))
	for i, e := range m.Entries {
		partitions[i] = e.DataFile().Partition() // each call copies all fields
	}
	for _, field := range m.Spec.PartitionType(m.Schema).FieldList {
		// A bound is a little-endian integer (specification, "Binary single-value serialization").
		width := integerBytes(field.Type)
		summary := ice.FieldSummary{ContainsNaN: new(false)}
		var values []int64
		for _, partition := range partitions {
			switch value := reflect.ValueOf(partition[field.ID]); {
			case !value.IsValid():
				summary.ContainsNull = true
			case value.CanInt() && (width == 8 || value.Int() == int64(int32(value.Int()))):
				values = append(values, value.Int())
			default:
				return nil, false
			}
		}
		if len(values) > 0 {
			summary.LowerBound = new(binary.LittleEndian.AppendUint64(nil, uint64(slices.Min(values)))[:width])
			summary.UpperBound = new(binary.LittleEndian.AppendUint64(nil, uint64(slices.Max(values)))[:width])
		}
		ranges = append(ranges, summary)
	}
	return ranges, true
}

// integerBytes returns the size of a type whose values are integers, and 0 for any other type.
func integerBytes(t ice.Type) int {
	switch t.(type) {
	case ice.Int32Type, ice.DateType:
		return 4
	case ice.Int64Type, ice.TimeType, ice.TimestampType, ice.TimestampTzType:
		return 8
	}
	return 0
}

// specText returns the fields of a partition spec as the header of a manifest has them.
func specText(spec ice.PartitionSpec) (string, error) {
	fields := []ice.PartitionField{}
	for _, field := range spec.Fields() {
		fields = append(fields, field)
	}
	text, err := json.Marshal(fields)
	return string(text), err
}

// header returns the properties that the specification requires of a manifest.
func (m Manifest) header() ([][2]string, error) {
	entrySchema, err := entrySchemas.of(m.Spec, m.Schema)
	if err != nil {
		return nil, err
	}
	tableSchema, err := json.Marshal(m.Schema)
	if err != nil {
		return nil, err
	}
	spec, err := specText(m.Spec)
	return [][2]string{
		{"avro.schema", entrySchema},
		{"schema", string(tableSchema)}, {"schema-id", strconv.Itoa(m.Schema.ID)},
		{"partition-spec", spec}, {"partition-spec-id", strconv.Itoa(m.Spec.ID())},
		{"format-version", strconv.Itoa(m.Version)}, {"content", m.content().String()},
	}, err
}
