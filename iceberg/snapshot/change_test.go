package snapshot

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/internal/manifestfile"
	"tidewater/iceberg/scan"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

// A change fits a table only if it continues where the table ends. A table that lacks the
// partition, because it was created again, takes only a change from the partition's start: it would
// lack the rows before it.
func TestChangeContinuesWhereTheTableEnds(t *testing.T) {
	table := &Table{Offsets: Offsets{Marks: map[int32]Mark{0: {Start: 0, End: 5}}}}
	for _, c := range []struct {
		partition   int32
		start, from record.Offset
		fits        bool
	}{{0, 0, 5, true}, {0, 0, 4, false}, {0, 0, 6, false}, {1, 3, 3, true}, {1, 0, 3, false}} {
		change := &Change{From: map[int32]record.Offset{c.partition: c.from}, To: map[int32]Mark{c.partition: {Start: c.start, End: 9}}}
		if got := table.fits(change); got != c.fits {
			t.Errorf("partition %d, change from %d with start %d: fits %v, want %v", c.partition, c.from, c.start, got, c.fits)
		}
	}
}

// A user's manifest list can name a manifest of the committer any number of times. Only one of
// them comes from memory, so that the others count against the limit of what is read.
func TestRepeatedManifestIsRead(t *testing.T) {
	store := &objstore.Fault{Store: objstore.NewMem(time.Now)}
	cfg := Config{Catalog: icebergtest.NewCatalog("s3://lake/tables"), FS: tablefs.FS{Store: store, Root: "s3://lake"},
		Owner: Owner{Topic: record.TopicID{1}, Incarnation: 1}, Now: time.Now, Random: rand.Uint64}
	table, ctx := cfg.Table(catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: "flights"}), t.Context()
	file, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, ice.EntryContentData, "s3://lake/a.parquet", ice.ParquetFile, nil, nil, nil, 1, 1)
	if err := errors.Join(err, table.Create(ctx, columns.DeadLetterSchema(), nil, nil), table.Load(ctx)); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(table.ChooseSpec(ctx), table.Apply(ctx, &Change{ID: 1, Files: []ice.DataFile{file.Build()}})); err != nil {
		t.Fatal(err)
	}
	own, reads := table.own.manifests[0], 0
	store.Before = func(call objstore.Call) {
		if call.Op == objstore.OpGet {
			reads++
		}
	}
	if _, err := table.merged(t.Context(), &Change{ID: 7}, slices.Repeat([]ice.ManifestFile{own}, 20)); err != nil || reads != 19 {
		t.Fatalf("the merge read %d of 20 manifests: %v", reads, err)
	}
}

// The merged entries need two manifests. The last commit adds a third.
func TestMergeOfLargeEntriesKeepsEachFile(t *testing.T) {
	cfg := Config{Catalog: icebergtest.NewCatalog("s3://lake/tables"), FS: tablefs.FS{Store: objstore.NewMem(time.Now), Root: "s3://lake"},
		Owner: Owner{Topic: record.TopicID{1}, Incarnation: 1}, Now: time.Now, Random: rand.Uint64}
	table, ctx := cfg.Table(catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: "flights"}), t.Context()
	if err := errors.Join(table.Create(ctx, columns.DeadLetterSchema(), nil, nil), table.Load(ctx), table.ChooseSpec(ctx)); err != nil {
		t.Fatal(err)
	}
	var want, got []string
	for i := range manifestTier + 1 {
		want = append(want, fmt.Sprintf("s3://lake/%02d.parquet", i))
		b, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, ice.EntryContentData, want[i], ice.ParquetFile, nil, nil, nil, 1, 1)
		if err != nil {
			t.Fatal(err)
		}
		file := b.LowerBoundValues(map[int][]byte{1: make([]byte, pieceBytesMax/(manifestTier-2))}).Build()
		if err := table.Apply(ctx, &Change{ID: int64(i + 1), Files: []ice.DataFile{file}}); err != nil {
			t.Fatal(err)
		}
	}
	for _, m := range table.own.manifests {
		for e, err := range manifestfile.Entries(cfg.FS.ReadAhead().IO(ctx), table.Meta, m) {
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, e.DataFile().FilePath())
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) || len(table.own.manifests) != 3 {
		t.Errorf("%d manifests list %v", len(table.own.manifests), got)
	}
}

// A user's list names the manifest of another table. No commit copies its entries.
func TestForeignManifestIsNotCopied(t *testing.T) {
	cfg := Config{Catalog: icebergtest.NewCatalog("s3://lake/tables"), FS: tablefs.FS{Store: objstore.NewMem(time.Now), Root: "s3://lake"},
		Owner: Owner{Topic: record.TopicID{1}, Incarnation: 1}, Now: time.Now, Random: rand.Uint64}
	ctx := t.Context()
	create := func(name string) *Table {
		table := cfg.Table(catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: name})
		if err := errors.Join(table.Create(ctx, columns.DeadLetterSchema(), nil, nil), table.Load(ctx), table.ChooseSpec(ctx)); err != nil {
			t.Fatal(err)
		}
		return table
	}
	mine, theirs := create("mine"), create("theirs")
	file, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, ice.EntryContentData, "s3://lake/a.parquet", ice.ParquetFile, nil, nil, nil, 1, 1)
	if err := errors.Join(err, theirs.Apply(ctx, &Change{ID: 1, Files: []ice.DataFile{file.Build()}})); err != nil {
		t.Fatal(err)
	}
	listed := slices.Repeat(theirs.own.manifests, manifestTier)
	if got, err := mine.merged(ctx, &Change{ID: 7}, listed); err != nil || !slices.Equal(got, listed) {
		t.Errorf("the merge left %d of %d manifests: %v", len(got), len(listed), err)
	}
	change, again := deleteChange{t: mine, snapshot: 7}, scan.RemovalEffect{Manifests: map[string]bool{listed[0].FilePath(): true}}
	if got, err := change.list(ctx, cfg.FS, listed, again); err != nil || !slices.Equal(got, listed) {
		t.Errorf("the deletes left %d of %d manifests: %v", len(got), len(listed), err)
	}
}

func TestShortManifestOfAWideFileIsNotKept(t *testing.T) {
	for width, kept := range map[int]bool{20: true, 400: false} {
		counts := map[int]int64{}
		for id := range width {
			counts[id] = 1
		}
		b, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, ice.EntryContentData, "f", ice.ParquetFile, nil, nil, nil, 1, 1)
		if err != nil {
			t.Fatal(err)
		}
		var cache manifestCache
		m := ice.NewManifestFile(2, "m", 1000, 0, 1).Build()
		if cache.wroteManifest(m, []ice.DataFile{b.ValueCounts(counts).Build()}); cache.has(m) != kept {
			t.Errorf("%d columns: want kept to be %t", width, kept)
		}
	}
}
