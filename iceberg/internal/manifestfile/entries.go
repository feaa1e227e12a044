package manifestfile

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"path"
	"slices"
	"strconv"
	"strings"

	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/codec"
	iceio "github.com/apache/iceberg-go/io"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog/tablefs"
	"tidewater/internal/tablefile"
)

// smallFileBytesMax is the size of a manifest from which its schema takes little of the time.
const smallFileBytesMax = 256 << 10

// Entries yields the live entries of manifest m, as m.Entries(files, true) does. meta is any state
// of its table, and makes a small manifest faster to read. An error ends the sequence.
func Entries(files iceio.IO, meta icetable.Metadata, m ice.ManifestFile) iter.Seq2[ice.ManifestEntry, error] {
	return func(yield func(ice.ManifestEntry, error) bool) {
		err := eachEntry(files, meta, m, func(e ice.ManifestEntry) bool { return e.Status() == ice.EntryStatusDELETED || yield(e, nil) })
		if err != nil {
			yield(nil, err)
		}
	}
}

// eachEntry calls fn with the entries of a manifest, until fn returns false.
func eachEntry(files iceio.IO, meta icetable.Metadata, m ice.ManifestFile, fn func(ice.ManifestEntry) bool) error {
	// The error of a read would show whether another object of the bucket exists. A table that has
	// moved has manifests in its old folder, but their names are random.
	if name := m.FilePath(); path.Ext(name) != ".avro" && !strings.HasPrefix(name, strings.TrimSuffix(meta.Location(), "/")+"/") {
		return fmt.Errorf("%w: it is outside the table's folder, and its name does not end in .avro", tablefile.ErrRefused)
	}
	file, err := files.Open(m.FilePath())
	if err != nil {
		return err
	}
	defer file.Close()
	// Stat would return the size in the bucket, and this is a plain copy.
	size, err := file.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	if entries, ok := decodeSmall(file, size, meta, m); ok {
		for _, e := range entries {
			if err := tablefs.AwaitTurn(file); err != nil || !fn(e) {
				return err
			}
		}
		return nil
	}
	reader, err := ice.NewManifestReader(m, io.NewSectionReader(file, 0, size))
	if err != nil {
		return tablefile.LibraryError(err)
	}
	defer reader.Close()
	for {
		if err := tablefs.AwaitTurn(file); err != nil {
			return err
		}
		e, err := reader.ReadEntry()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil || !fn(e) {
			return tablefile.LibraryError(err)
		}
	}
}

// decodeSmall decodes a small manifest with a header as Encode writes it. ok is false for any
// other, also for an invalid one: the library then reports what is wrong.
func decodeSmall(file io.ReaderAt, size int64, meta icetable.Metadata, m ice.ManifestFile) (entries []ice.ManifestEntry, ok bool) {
	// From format version 3 on, files inherit row ids, which only the library can set.
	listed := meta.PartitionSpecByID(int(m.PartitionSpecID()))
	if m.Version() != smallVersion || m.FirstRowID() != nil || listed == nil || size > smallFileBytesMax || limitLibraryCache() != nil {
		return nil, false
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(io.NewSectionReader(file, 0, size), body); err != nil {
		return nil, false
	}
	schema := meta.CurrentSchema()
	if tablefile.CheckPartitionFields(*listed, schema) != nil {
		return nil, false
	}
	spec := avroNames(*listed)
	header, records, err := tablefile.AvroRecords(body, smallFileBytesMax)
	if err != nil || !isOwnHeader(header, spec, schema, m.ManifestContent()) {
		return nil, false
	}
	for _, record := range records {
		f, err := codec.DecodeDataFile(record, spec, schema, smallVersion)
		if err != nil || f.ContentType() < ice.EntryContentData || f.ContentType() > ice.EntryContentEqDeletes || contentFor(f) != m.ManifestContent() {
			return nil, false
		}
		e, ok := entryOf(record, f, m)
		if !ok || tablefs.AwaitTurn(file) != nil {
			return nil, false
		}
		entries = append(entries, e)
	}
	return entries, true
}

// isOwnHeader reports whether a header has what ours would have, in all properties by which the
// library decodes entries.
func isOwnHeader(header map[string]string, spec ice.PartitionSpec, schema *ice.Schema, content ice.ManifestContent) bool {
	if slices.ContainsFunc(spec.PartitionType(schema).FieldList, func(f ice.NestedField) bool { return integerBytes(f.Type) == 0 }) {
		return false
	}
	written, errWritten := entrySchemas.of(spec, schema)
	opened, errOpened := tablefile.OpenedSchema(written)
	fields, errFields := specText(spec)
	return cmp.Or(errWritten, errOpened, errFields) == nil && header["avro.schema"] == opened && header["partition-spec"] == fields &&
		header["format-version"] == strconv.Itoa(smallVersion) && header["content"] == content.String()
}

// entryOf returns the entry of manifest m that an encoded record has for file f. The record must
// be valid under the schema of entries.
func entryOf(record []byte, f ice.DataFile, m ice.ManifestFile) (_ ice.ManifestEntry, ok bool) {
	next := func() int64 {
		value, n := binary.Varint(record)
		record = record[n:]
		return value
	}
	// This reverses appendOptional.
	optional := func() *int64 {
		if next() == 0 {
			return nil
		}
		return new(next())
	}
	status := ice.ManifestEntryStatus(next())
	snapshot, sequence, fileSequence := optional(), optional(), optional()
	// What a new entry leaves out, it inherits from the list (specification, "Sequence Number
	// Inheritance"). A table that was upgraded from version 1 has sequence number 0 for all entries.
	if listed := m.SequenceNum(); listed != unassigned && (status == ice.EntryStatusADDED || listed == 0) {
		sequence, fileSequence = cmp.Or(sequence, &listed), cmp.Or(fileSequence, &listed)
	}
	ok = status == ice.EntryStatusEXISTING || status == ice.EntryStatusADDED || status == ice.EntryStatusDELETED
	return ice.NewManifestEntry(status, cmp.Or(snapshot, new(m.SnapshotID())), sequence, fileSequence, f), ok
}
