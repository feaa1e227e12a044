package manifestfile

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"iter"
	"reflect"
	"strings"
	"testing"

	ice "github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/internal/tablefile"
	"tidewater/internal/testalloc"
)

// oneFile opens its bytes under any name, with the checks of a table's files.
type oneFile []byte

type openFile struct{ *tablefile.Manifest }

func (openFile) Stat() (fs.FileInfo, error) { return nil, fs.ErrInvalid }

func (oneFile) Remove(string) error { return fs.ErrInvalid }

func (f oneFile) Open(string) (iceio.File, error) {
	m, err := tablefile.NewBudget(tablefile.DecodedMax).Open(context.Background(), f)
	return openFile{m}, err
}

// tableWith is a table that has only the spec and the schema of a manifest.
type tableWith struct {
	icetable.Metadata
	m Manifest
}

func (t tableWith) PartitionSpecByID(int) *ice.PartitionSpec { return &t.m.Spec }
func (t tableWith) CurrentSchema() *ice.Schema               { return t.m.Schema }

// listedAt returns a manifest as a list with a sequence number has it.
func listedAt(m Manifest, sequence int64) ice.ManifestFile {
	return ice.NewManifestFile(2, m.Location, 1, int32(m.Spec.ID()), m.SnapshotID).SequenceNum(sequence, sequence).Content(m.content()).Build()
}

// collect returns all that a caller can learn of some entries.
func collect(entries iter.Seq2[ice.ManifestEntry, error]) (all []any, failed bool) {
	for e, err := range entries {
		if err != nil {
			return all, true
		}
		f := e.DataFile()
		all = append(all, []any{e.Status(), e.SnapshotID(), e.SequenceNum(), e.FileSequenceNum(), f.ContentType(), f.FilePath(), f.FileFormat(),
			f.Partition(), f.Count(), f.FileSizeBytes(), f.ColumnSizes(), f.ValueCounts(), f.NullValueCounts(), f.NaNValueCounts(),
			f.LowerBoundValues(), f.UpperBoundValues(), f.KeyMetadata(), f.SplitOffsets(), f.EqualityFieldIDs(), f.SortOrderID(), f.SpecID(),
			f.FirstRowID(), f.ReferencedDataFile(), f.ContentOffset(), f.ContentSizeInBytes()})
	}
	return all, false
}

// sameEntries compares Entries with the library, and returns the number of entries.
func sameEntries(t *testing.T, body oneFile, meta icetable.Metadata, listed ice.ManifestFile) int {
	t.Helper()
	got, failed := collect(Entries(body, meta, listed))
	want, wantFailed := collect(listed.Entries(body, true))
	if failed != wantFailed || !reflect.DeepEqual(got, want) {
		t.Fatalf("the entries are (failed: %t)\n%#v, want (failed: %t)\n%#v", failed, got, wantFailed, want)
	}
	return len(got)
}

func decodedHere(t *testing.T, body oneFile, meta icetable.Metadata, listed ice.ManifestFile) bool {
	t.Helper()
	file, err := body.Open("")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	_, ok := decodeSmall(file, file.(openFile).Size(), meta, listed)
	return ok
}

func encoded(t testing.TB, m Manifest) oneFile {
	t.Helper()
	body, _, err := m.Encode()
	if err != nil {
		t.Fatal(err)
	}
	return body
}

func TestEntriesEqualThoseOfTheLibrary(t *testing.T) {
	for name, test := range testManifests(t) {
		for _, sequence := range []int64{unassigned, 0, 3000} {
			t.Run(fmt.Sprint(name, " at ", sequence), func(t *testing.T) {
				m := test.manifest
				body, meta, listed := encoded(t, m), tableWith{m: m}, listedAt(m, sequence)
				if sameEntries(t, body, meta, listed) == 0 {
					t.Error("there are no entries")
				}
				if got := decodedHere(t, body, meta, listed); got != (name != "texts") {
					t.Errorf("decoded without the library's reader: %t", got)
				}
			})
		}
	}
}

// A user can commit any spec and any list. Neither changes how the bytes of a manifest are decoded.
func TestEntriesDoNotDependOnTheTable(t *testing.T) {
	for _, file := range testManifests(t) {
		if !file.small {
			continue
		}
		for _, table := range testManifests(t) {
			sameEntries(t, encoded(t, file.manifest), tableWith{m: table.manifest}, listedAt(table.manifest, 3000))
		}
	}
}

// FuzzEntries changes the records below a valid header.
func FuzzEntries(f *testing.F) {
	m := testManifests(f)["delete files"].manifest
	header, err := m.header()
	_, records, errRecords := tablefile.AvroRecords(encoded(f, m), smallBytesMax)
	if err != nil || errRecords != nil {
		f.Fatal(err, errRecords)
	}
	f.Add(bytes.Join(records, nil), uint8(len(records)))
	for _, status := range []byte{0, 2, 4, 6} {
		f.Add(append([]byte{status}, records[0][1:]...), uint8(1))
	}
	f.Fuzz(testalloc.Bounded(func(t *testing.T, block []byte, count uint8) {
		sameEntries(t, tablefile.PlainAvro(header, int(count), block), tableWith{m: m}, listedAt(m, 3000))
	}))
}

// Another writer may put the fields in another order. The bytes are then valid under our schema,
// too, and mean something else.
func TestManifestWithAnotherSchemaIsReadByItsOwn(t *testing.T) {
	m := testManifest(t, 0, nil, nil)
	header, err := m.header()
	_, records, errRecords := tablefile.AvroRecords(encoded(t, m), smallBytesMax)
	if err != nil || errRecords != nil {
		t.Fatal(err, errRecords)
	}
	header[0][1] = strings.NewReplacer(`"record_count"`, `"file_size_in_bytes"`, `"file_size_in_bytes"`, `"record_count"`).Replace(header[0][1])
	body := oneFile(tablefile.PlainAvro(header, 1, records[0]))
	if sameEntries(t, body, tableWith{m: m}, listedAt(m, 3000)) != 1 {
		t.Error("the entry is missing")
	}
}
