package commit_test

import (
	"context"
	"encoding/json"
	"flag"
	"math/rand/v2"
	"testing"
	"time"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/iceberg/verify"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/internal/testrace"
)

// minutes is how long the topic is written. A whole day takes ten minutes or more:
//
//	go test -run StaysSmall -timeout 60m ./iceberg/commit -minutes 1440
var minutes = flag.Int("minutes", 15, "how many minutes of commits TestTableStaysSmall makes")

// A topic is written all day. Each commit adds a file, and at the end the table still has few
// files, few snapshots and little metadata, and every row once.
//
// Files are a thousandth as large as in production, and so are merged ones.
func TestTableStaysSmall(t *testing.T) {
	testrace.SkipSlow(t)
	const commitsPerMinute = 21
	clock := time.Unix(1_700_000_000, 0)
	now := func() time.Time { return clock }
	store := objstore.NewMem(now)
	random := rand.New(rand.NewPCG(1, 2))
	tables := icebergtest.NewCatalog("s3://lake/tables")
	topic := record.TopicID{1}
	log := icebergtest.NewPartition(topic, 0)
	ident := catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: "clicks"}
	rows := commit.Topic{Mode: mode.KeyValue{}}
	files := tablefs.FS{Store: store, Root: "s3://lake"}
	sources := []translate.Source{log}
	c, err := commit.New(commit.Config{
		Config: snapshot.Config{
			Catalog: tables, FS: files, Ident: ident, Owner: snapshot.Owner{Topic: topic, Incarnation: 1},
			Sources: func() []translate.Source { return sources },
			Now:     now, Random: random.Uint64,
		},
		Maintain:  maintain.Config{MergeBytes: 4 << 20},
		Topic:     rows,
		BucketEnd: func(record.PartitionID) record.Offset { return log.End() },
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx := context.Background()
	value := make([]byte, 1000)
	for minute := range *minutes {
		for range commitsPerMinute {
			clock = clock.Add(time.Minute / commitsPerMinute)
			for i := range value {
				value[i] = byte(random.Uint32())
			}
			log.Append(icebergtest.Rec{Time: clock.UnixMilli(), Value: value})
			if _, err := c.RunOnce(ctx); err != nil {
				t.Fatal(err)
			}
			if _, err := c.MergeSmallFiles(ctx); err != nil {
				t.Fatal(err)
			}
		}
		if minute%60 == 59 { // replaced files are orphans, and would fill the memory
			if _, err := c.Maintain(ctx, maintain.Job{Kind: maintain.JobClean, OlderThan: new(maintain.OrphanAgeMin)}); err != nil {
				t.Fatal(err)
			}
		}
		if minute%360 != 0 && minute != *minutes-1 {
			continue
		}
		cfg, err := verify.Open(ctx, tables, files, ident, rows, sources)
		if err != nil {
			t.Fatal(err)
		}
		r, err := verify.Run(ctx, cfg)
		if err != nil || !r.OK() {
			t.Fatalf("after %d minutes table and log differ: %v %v", minute+1, r, err)
		}
	}
	within(t, tables, files, ident)
}

// within checks the limits of a table.
func within(t *testing.T, tables catalog.Catalog, files tablefs.FS, ident catalog.Ident) {
	t.Helper()
	table, err := scan.Open(t.Context(), tables, files, ident)
	if err != nil {
		t.Fatal(err)
	}
	live, _, err := table.Files(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	manifests, err := table.Metadata.CurrentSnapshot().Manifests(files.IO(t.Context()))
	if err != nil {
		t.Fatal(err)
	}
	// The catalog keeps the newest 21 versions of the table's metadata file.
	text, err := json.Marshal(table.Metadata)
	if err != nil {
		t.Fatal(err)
	}
	metadata := 21 * int64(len(text))
	prefix, err := files.Key(table.Metadata.Location() + "/metadata/")
	if err != nil {
		t.Fatal(err)
	}
	for after := ""; ; {
		page, err := files.Store.List(t.Context(), prefix, after, 1000)
		if err != nil {
			t.Fatal(err)
		}
		for _, o := range page.Objects {
			after = o.Key
			metadata += o.Size
		}
		if !page.More {
			break
		}
	}
	for _, l := range []struct {
		what       string
		have, most int64
	}{
		{"live data files", int64(len(live)), 500},
		{"snapshots", int64(len(table.Metadata.Snapshots())), 200},
		{"manifests", int64(len(manifests)), 50},
		{"bytes of metadata", metadata, 5 << 20},
	} {
		t.Logf("%s: %d", l.what, l.have)
		if l.have >= l.most {
			t.Errorf("%d %s, want fewer than %d", l.have, l.what, l.most)
		}
	}
}
