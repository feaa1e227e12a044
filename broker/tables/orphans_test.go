package tables

import (
	"errors"
	"math/rand/v2"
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

// A broker that is started again every hour still deletes the files that its tables do not
// refer to any more: rows that an engine deleted may be in them.
func TestOrphansGoAlthoughTheBrokerIsOftenStarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := objstore.NewMem(time.Now)
		tables := icebergtest.NewCatalog("s3://lake/tables")
		part := icebergtest.NewPartition(record.TopicID{1}, 0)
		part.AppendValues("a")
		const orphan = "tables/t/data/orphan.parquet"
		if err := store.Put(t.Context(), orphan, []byte("deleted rows")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(maintain.OrphanAge)
		c, err := commit.New(commit.Config{
			Config: snapshot.Config{
				Catalog: tables, FS: tablefs.FS{Store: store, Root: "s3://lake"}, Ident: Ident("t", "topics"),
				Owner:   snapshot.Owner{Topic: record.TopicID{1}, Incarnation: 1},
				Sources: func() []translate.Source { return []translate.Source{part} },
				Now:     time.Now, Random: rand.Uint64,
			},
			Topic:     commit.Topic{Mode: mode.KeyValue{}},
			BucketEnd: func(record.PartitionID) record.Offset { return part.End() },
		})
		if err != nil {
			t.Fatal(err)
		}
		l := testLoop(t, c)
		for range 60 {
			l.Tick(time.Now())
			time.Sleep(time.Minute)
		}
		l.Close()
		if _, err := store.Head(t.Context(), orphan); !errors.Is(err, objstore.ErrNotFound) {
			t.Fatalf("the orphan is there: %v", err)
		}
	})
}
