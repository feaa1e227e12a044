package deletes

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/internal/manifestfile"
	"tidewater/iceberg/scan"
	"tidewater/internal/limit/turns"
	"tidewater/internal/objstore"
	"tidewater/internal/tablefile"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func bucket() tablefs.FS { return tablefs.FS{Store: objstore.NewMem(time.Now), Root: "s3://lake"} }

// A delete file applies to every older data file that its manifest entry does not rule out.
func TestWhichFilesHaveDeletedRows(t *testing.T) {
	type builder = *ice.DataFileBuilder
	bounds := func(lower, upper string) func(builder) {
		return func(b builder) {
			b.LowerBoundValues(map[int][]byte{FieldPath: []byte(lower)}).UpperBoundValues(map[int][]byte{FieldPath: []byte(upper)})
		}
	}
	const seq = 7
	meta, err := icetable.NewMetadata(ice.NewSchema(0), ice.UnpartitionedSpec, icetable.UnsortedSortOrder, "s3://lake/t", nil)
	must(t, err)
	all := []string{"a1", "b1", "b2", "c1"}
	for name, test := range map[string]struct {
		content  ice.ManifestEntryContent
		describe func(builder)
		copies   int
		want     []string
		opaque   bool
	}{
		"one file":         {ice.EntryContentPosDeletes, func(b builder) { b.ReferencedDataFile("b1") }, 1, []string{"b1"}, false},
		"equal bounds":     {ice.EntryContentPosDeletes, bounds("b1", "b1"), 2, []string{"b1"}, false},
		"several files":    {ice.EntryContentPosDeletes, bounds("b1", "c1"), 1, []string{"b1", "b2", "c1"}, false},
		"shortened bounds": {ice.EntryContentPosDeletes, bounds("b", "c"), 1, []string{"b1", "b2"}, false},
		"no bounds":        {ice.EntryContentPosDeletes, func(builder) {}, 1, all, false},
		"by value":         {ice.EntryContentEqDeletes, func(b builder) { b.EqualityFieldIDs([]int{1}) }, 1, all, true},
		"too many":         {ice.EntryContentPosDeletes, bounds("b1", "b1"), filesMax + 1, all, true},
	} {
		b, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, test.content, "s3://lake/deletes.parquet", ice.ParquetFile, nil, nil, nil, 5, 1)
		must(t, err)
		test.describe(b)
		fs, entry := bucket(), ice.NewManifestEntry(ice.EntryStatusADDED, new(int64(1)), nil, nil, b.Build())
		body, m, err := manifestfile.Manifest{Location: "s3://lake/m.avro", Version: 3, Spec: *ice.UnpartitionedSpec, Schema: ice.NewSchema(0),
			SnapshotID: 1, Entries: slices.Repeat([]ice.ManifestEntry{entry}, test.copies)}.Encode()
		must(t, err)
		must(t, fs.Write(t.Context(), m.FilePath(), body))
		// The list understates the number of files, as a user's may.
		m = ice.NewManifestFile(3, m.FilePath(), m.Length(), 0, 1).Content(m.ManifestContent()).SequenceNum(seq, seq).AddedFiles(1).Build()
		var x Index
		must(t, x.Load(t.Context(), fs, meta, []ice.ManifestFile{m}))
		var got []string
		for _, path := range all {
			if e := x.Estimate(path, seq); e.Files > 0 {
				if got = append(got, path); e.Opaque != test.opaque || !e.Opaque && e.Rows != int64(5*test.copies) {
					t.Errorf("%s: the estimate for %s is %+v", name, path, e)
				}
			}
			if x.Estimate(path, seq+1).Files > 0 {
				t.Errorf("%s: the delete file applies to %s, which is newer", name, path)
			}
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: the delete file applies to %v, want %v", name, got, test.want)
		}
	}
}

// A list can claim any number of large manifests. Each estimate would pass over all of them.
func TestManifestsThatDoNotFitAreOneEntry(t *testing.T) {
	var manifests []ice.ManifestFile
	for _, seq := range []int64{3, 9, 5} {
		manifests = append(manifests, ice.NewManifestFile(3, fmt.Sprint("s3://lake/", seq), 1, 0, 1).Content(ice.ManifestContentDeletes).
			SequenceNum(seq, seq).AddedFiles(filesMax+1).Build())
	}
	var x Index
	must(t, x.Load(t.Context(), bucket(), nil, manifests))
	if e := x.Estimate("a", 0); e != (Estimate{Files: 1, Newest: 9, Opaque: true}) {
		t.Errorf("the estimate is %+v", e)
	}
}

// A user lists other objects of the bucket as manifests, or as data files.
func TestErrorsDoNotShowWhichObjectsExist(t *testing.T) {
	const pointer, other = "s3://lake/catalog/n/u.table/00000000000000000001", "s3://lake/logs/1"
	meta, err := icetable.NewMetadata(ice.NewSchema(0), ice.UnpartitionedSpec, icetable.UnsortedSortOrder, "s3://lake/t", nil)
	must(t, err)
	fs, m := bucket(), ice.NewManifestFile(3, other, 1, 0, 1).Content(ice.ManifestContentDeletes).Build()
	answers := func() string {
		_, err := fs.Parquet(t.Context(), pointer)
		return fmt.Sprint(err, new(Index).Load(t.Context(), fs, meta, []ice.ManifestFile{m}))
	}
	missing := answers()
	must(t, errors.Join(fs.Write(t.Context(), pointer, []byte("x")), fs.Write(t.Context(), other, []byte("x"))))
	if present := answers(); present != missing {
		t.Errorf("without the objects: %s; with them: %s", missing, present)
	}
}

// No manifest is large enough for a reservation of its own.
func TestIndexReservesTheSumOfSmallManifests(t *testing.T) {
	meta, err := icetable.NewMetadata(ice.NewSchema(0), ice.UnpartitionedSpec, icetable.UnsortedSortOrder, "s3://lake/t", nil)
	must(t, err)
	b, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, ice.EntryContentPosDeletes, "s3://lake/deletes.parquet", ice.ParquetFile, nil, nil, nil, 5, 1)
	must(t, err)
	entry := ice.NewManifestEntry(ice.EntryStatusADDED, new(int64(1)), nil, nil, b.ReferencedDataFile(strings.Repeat("p", 2000)).Build())
	fs, manifests := bucket(), make([]ice.ManifestFile, 50)
	for i := range manifests {
		body, m, err := manifestfile.Manifest{Location: fmt.Sprint("s3://lake/t/", i), Version: 3, Spec: *ice.UnpartitionedSpec, Schema: ice.NewSchema(0),
			SnapshotID: 1, Entries: slices.Repeat([]ice.ManifestEntry{entry}, 50)}.Encode()
		must(t, err)
		must(t, fs.Write(t.Context(), m.FilePath(), body))
		manifests[i] = ice.NewManifestFile(3, m.FilePath(), m.Length(), 0, 1).Content(m.ManifestContent()).SequenceNum(1, 1).Build()
	}
	pool := turns.NewPool(64 << 20)
	ctx := pool.WithJob(t.Context(), func() string { return "" })
	defer turns.JobOf(ctx).Step()()
	var x Index
	must(t, x.Load(ctx, fs, meta, manifests))
	if pool.Used() < x.Bytes()*9/10 {
		t.Errorf("an index of %d bytes has reserved %d", x.Bytes(), pool.Used())
	}
}

// A file of several row groups has each row that was added, in order.
func TestEncodedPositionsAreReadBack(t *testing.T) {
	const rows = groupRows + batchRows + 1
	row := func(n int64) (string, int64) { return []string{"a", "b"}[n/groupRows], 3 * n }
	fs, e := bucket(), NewEncoder()
	for n := range int64(rows) {
		must(t, e.Add(row(n)))
	}
	body, err := e.Close()
	must(t, err)
	must(t, fs.Write(t.Context(), "s3://lake/d.parquet", body))
	n := int64(0)
	must(t, scan.ReadPositions(t.Context(), fs, "s3://lake/d.parquet", func(path string, position int64) error {
		if wantPath, want := row(n); path != wantPath || position != want {
			t.Fatalf("row %d is %s, %d", n, path, position)
		}
		n++
		return nil
	}))
	if n != rows {
		t.Errorf("the file has %d rows, want %d", n, rows)
	}
}

// For all pairs of sets of five rows, Shift names the same rows in the copy, or finds that the copy
// lacks one.
func TestShiftNamesTheSameRows(t *testing.T) {
	const rows, start = 5, 7
	bitmap := func(set int) *dv.RoaringPositionBitmap {
		b := dv.NewRoaringPositionBitmap()
		for row := range rows {
			if set&(1<<row) != 0 {
				b.Set(uint64(row))
			}
		}
		return b
	}
	for dropped := range 1 << rows {
		for now := range 1 << rows {
			var want []uint64
			for row, position := 0, uint64(start); row < rows; row++ {
				if dropped&(1<<row) != 0 {
					continue
				}
				if now&(1<<row) != 0 {
					want = append(want, position)
				}
				position++
			}
			got := dv.NewRoaringPositionBitmap()
			ok := Shift(got, bitmap(dropped), bitmap(now), start)
			if ok != (dropped&^now == 0) || ok && !slices.Equal(slices.Collect(got.Positions()), want) {
				t.Fatalf("dropped %05b, now %05b: got %v, %t, want %v", dropped, now, slices.Collect(got.Positions()), ok, want)
			}
		}
	}
}

func TestNoPositionDeleteFileIsTooLargeToRead(t *testing.T) {
	all := dv.NewRoaringPositionBitmap()
	all.SetRange(0, tablefile.PositionsMax+1)
	if _, err := (Writer{}).positions(t.Context(), Rows{Positions: all}); !errors.Is(err, tablefile.ErrRefused) {
		t.Errorf("got %v", err)
	}
}
