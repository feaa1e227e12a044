package manifestfile

import (
	"bytes"
	"fmt"
	"reflect"
	"testing"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
	"github.com/twmb/avro/ocf"
)

const snapshotID = 77

var testSchema = ice.NewSchema(3,
	ice.NestedField{ID: 1, Name: "at", Type: ice.PrimitiveTypes.TimestampTz},
	ice.NestedField{ID: 2, Name: "count", Type: ice.PrimitiveTypes.Int64},
	ice.NestedField{ID: 3, Name: "name", Type: ice.PrimitiveTypes.String},
	ice.NestedField{ID: 4, Name: "day", Type: ice.PrimitiveTypes.Date},
)

// testManifest returns a manifest with one file for each partition value. It adds the first file,
// and keeps the others.
func testManifest(t testing.TB, source int, transform ice.Transform, values ...any) Manifest {
	t.Helper()
	m := Manifest{Location: "s3://lake/t/m.avro", Version: 2, Spec: ice.NewPartitionSpecID(5), Schema: testSchema, SnapshotID: snapshotID}
	if transform != nil {
		m.Spec = ice.NewPartitionSpecID(5, ice.PartitionField{SourceIDs: []int{source}, FieldID: 1000, Name: "part", Transform: transform})
	}
	for i, value := range values {
		partition := map[int]any{}
		if transform != nil {
			partition[1000] = value
		}
		b, err := ice.NewDataFileBuilder(m.Spec, ice.EntryContentData, fmt.Sprintf("s3://lake/t/%d.parquet", i), ice.ParquetFile,
			partition, nil, nil, int64(10+i), 1000)
		if err != nil {
			t.Fatal(err)
		}
		file := b.ValueCounts(map[int]int64{2: 10}).LowerBoundValues(map[int][]byte{3: []byte("a")}).SplitOffsets([]int64{4}).Build()
		entry := ice.NewManifestEntry(ice.EntryStatusADDED, new(int64(snapshotID)), nil, nil, file)
		if i > 0 {
			entry = ice.NewManifestEntry(ice.EntryStatusEXISTING, new(int64(i)), new(int64(1000-i)), new(int64(2000-i)), file)
		}
		m.Entries = append(m.Entries, entry)
	}
	return m
}

// withRemoved returns m with files of a content, and with its last file as removed. That file has
// the lowest sequence number.
func withRemoved(m Manifest, content ice.ManifestEntryContent) Manifest {
	for _, e := range m.Entries {
		reflect.ValueOf(e.DataFile()).Elem().FieldByName("Content").SetInt(int64(content))
	}
	last := &m.Entries[len(m.Entries)-1]
	*last = ice.NewManifestEntry(ice.EntryStatusDELETED, new(int64(snapshotID)), new(int64(5)), new(int64(6)), (*last).DataFile())
	return m
}

// testCase is a manifest, and whether Encode writes it without the library.
type testCase struct {
	manifest Manifest
	small    bool
}

func testManifests(t testing.TB) map[string]testCase {
	identity := ice.IdentityTransform{}
	return map[string]testCase{
		"unpartitioned": {testManifest(t, 0, nil, nil), true},
		"days":          {testManifest(t, 1, ice.DayTransform{}, int32(20_000), int32(-3), nil), true},
		"hours":         {testManifest(t, 1, ice.HourTransform{}, int32(480_000), int32(480_001)), true},
		"buckets":       {testManifest(t, 3, ice.BucketTransform{NumBuckets: 8}, int32(7), int32(0)), true},
		"dates":         {testManifest(t, 4, identity, ice.Date(-1), ice.Date(5)), true},
		"times":         {testManifest(t, 1, identity, ice.Timestamp(1<<50), ice.Timestamp(-1<<40)), true},
		"longs":         {testManifest(t, 2, identity, int64(-1<<60), int64(1)), true},
		"only null":     {testManifest(t, 2, identity, nil), true},
		"texts":         {testManifest(t, 3, identity, "a", "b"), false},
		"many files":    {testManifest(t, 0, nil, make([]any, 1000)...), false},
		"removed file":  {withRemoved(testManifest(t, 0, nil, nil, nil), ice.EntryContentData), true},
		"delete files":  {withRemoved(testManifest(t, 1, ice.DayTransform{}, int32(1), int32(2), int32(3)), ice.EntryContentPosDeletes), true},
	}
}

// decode returns the header of an Avro file without the codec, the codec, and the records.
func decode(t *testing.T, file []byte) (header map[string]string, codec string, records []any) {
	t.Helper()
	r, err := ocf.NewReader(bytes.NewReader(file))
	if err != nil {
		t.Fatal(err)
	}
	header = map[string]string{}
	for key, value := range r.Metadata() {
		header[key] = string(value)
	}
	codec = header["avro.codec"]
	delete(header, "avro.codec")
	for record := any(nil); r.Decode(&record) == nil; record = nil {
		records = append(records, record)
	}
	return header, codec, records
}

// sameFile compares a file of ours with the library's. small says whether ours must be plain.
func sameFile(t *testing.T, ours, library []byte, small bool) {
	t.Helper()
	header, codec, records := decode(t, ours)
	wantHeader, _, wantRecords := decode(t, library)
	if (codec == "null") != small {
		t.Errorf("the codec is %s", codec)
	}
	if !reflect.DeepEqual(header, wantHeader) {
		t.Errorf("the header is\n%v, want\n%v", header, wantHeader)
	}
	if len(records) == 0 || !reflect.DeepEqual(records, wantRecords) {
		t.Errorf("the records are\n%v, want\n%v", records, wantRecords)
	}
}

// A manifest and the list that names it have the same header and records as the library's. The
// writer of the list gets the manifests that a reader gets.
func TestFilesEqualThoseOfTheLibrary(t *testing.T) {
	for name, test := range testManifests(t) {
		t.Run(name, func(t *testing.T) {
			m := test.manifest
			body, listed, err := m.Encode()
			if err != nil {
				t.Fatal(err)
			}
			want, wantListed, err := m.encodeByLibrary()
			if err != nil {
				t.Fatal(err)
			}
			sameFile(t, body, want, test.small)
			checkList(t, listed, withLength(wantListed, int64(len(body))))
		})
	}
}

// withLength returns m with another length.
func withLength(m ice.ManifestFile, length int64) ice.ManifestFile {
	reflect.ValueOf(m).Elem().FieldByName("Len").SetInt(length)
	return m
}

func testTable(t *testing.T) icetable.Metadata {
	t.Helper()
	meta, err := icetable.NewMetadata(testSchema, ice.UnpartitionedSpec, icetable.UnsortedSortOrder, "s3://lake/t", nil)
	if err != nil {
		t.Fatal(err)
	}
	return meta
}

// checkList compares our list of one manifest with the library's list of another. It does so for
// the snapshot that adds the manifest, and for the next one.
func checkList(t *testing.T, ours, library ice.ManifestFile) {
	t.Helper()
	for _, s := range []*icetable.Snapshot{
		{SnapshotID: snapshotID, SequenceNumber: 3000},
		{SnapshotID: snapshotID + 1, SequenceNumber: 3001, ParentSnapshotID: new(int64(snapshotID))},
	} {
		list, err := EncodeList(testTable(t), s, []ice.ManifestFile{ours})
		if err != nil {
			t.Fatal(err)
		}
		var want bytes.Buffer
		if err := ice.WriteManifestList(2, &want, s.SnapshotID, s.ParentSnapshotID, &s.SequenceNumber, 0, []ice.ManifestFile{library}); err != nil {
			t.Fatal(err)
		}
		sameFile(t, list.Body, want.Bytes(), true)
		read, err := ice.ReadManifestList(&want)
		if err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(list.Manifests, read) {
			t.Fatalf("the writer has %+v, and a reader gets %+v", list.Manifests[0], read[0])
		}
		ours, library = list.Manifests[0], read[0]
	}
}

// A manifest without a sequence number can only be in the list of the snapshot that adds it.
func TestManifestOfAnotherSnapshotIsRefused(t *testing.T) {
	_, listed, err := testManifest(t, 0, nil, nil).Encode()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := EncodeList(testTable(t), &icetable.Snapshot{SnapshotID: snapshotID + 1, SequenceNumber: 9}, []ice.ManifestFile{listed}); err == nil {
		t.Fatal("the list was written")
	}
}
