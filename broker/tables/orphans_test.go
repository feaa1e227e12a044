package tables

import (
	"errors"
	"math/rand/v2"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

// startTable starts the committer of the table topics.t, whose files are below tables/t.
func startTable(t *testing.T, store objstore.Store, topic commit.Topic, parts ...*icebergtest.Partition) (*commit.Loop, *icebergtest.Catalog) {
	// Parquet pools its zstd encoders, whose channels must not enter or leave a synctest bubble.
	emptyPools := func() { runtime.GC(); runtime.GC() }
	emptyPools()
	t.Cleanup(emptyPools)
	tables := icebergtest.NewCatalog("s3://lake/tables")
	var sources []translate.Source
	for _, p := range parts {
		sources = append(sources, p)
	}
	c, err := commit.New(commit.Config{
		Config: snapshot.Config{
			Catalog: tables, FS: tablefs.FS{Store: store, Root: "s3://lake"}, Ident: Ident("t", "topics"),
			Owner:   snapshot.Owner{Topic: record.TopicID{1}, Incarnation: 1},
			Sources: func() []translate.Source { return sources },
			Now:     time.Now, Random: rand.Uint64,
		},
		Topic:     topic,
		BucketEnd: func(id record.PartitionID) record.Offset { return parts[id.Partition].End() },
	})
	if err != nil {
		t.Fatal(err)
	}
	l := testLoop(t, c)
	t.Cleanup(l.Close)
	return l, tables
}

// tickFor runs a table for a time of the fake clock.
func tickFor(l *commit.Loop, d time.Duration) {
	for range d / time.Minute {
		l.Tick(time.Now())
		time.Sleep(time.Minute)
	}
}

// A broker that is started again every hour still deletes the files that its tables do not
// refer to any more: rows that an engine deleted may be in them.
func TestOrphansGoAlthoughTheBrokerIsOftenStarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := objstore.NewMem(time.Now)
		part := icebergtest.NewPartition(record.TopicID{1}, 0)
		part.AppendValues("a")
		const orphan = "tables/t/data/orphan.parquet"
		if err := store.Put(t.Context(), orphan, []byte("deleted rows")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(maintain.OrphanAge)
		l, _ := startTable(t, store, commit.Topic{Mode: mode.KeyValue{}}, part)
		tickFor(l, time.Hour)
		if _, err := store.Head(t.Context(), orphan); !errors.Is(err, objstore.ErrNotFound) {
			t.Fatalf("the orphan is there: %v", err)
		}
	})
}

// Orphans that appear while a table runs stay for a day. Then one round of maintenance finds them,
// and the next one deletes them.
func TestLaterRoundsOfMaintenanceDeleteOrphans(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, part := objstore.NewMem(time.Now), icebergtest.NewPartition(record.TopicID{1}, 0)
		part.AppendValues("a")
		l, _ := startTable(t, store, commit.Topic{Mode: mode.KeyValue{}}, part)
		for _, orphan := range []string{"tables/t/data/first.parquet", "tables/t/data/second.parquet"} {
			if err := store.Put(t.Context(), orphan, []byte("deleted rows")); err != nil {
				t.Fatal(err)
			}
			tickFor(l, maintain.OrphanAge)
			_, young := store.Head(t.Context(), orphan)
			tickFor(l, 13*time.Hour)
			if _, old := store.Head(t.Context(), orphan); young != nil || !errors.Is(old, objstore.ErrNotFound) {
				t.Fatalf("%s after a day: %v; two rounds later: %v", orphan, young, old)
			}
		}
	})
}
