package tables

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/broker/cluster"
	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/iceberg/history"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// rewindOf returns a restore of topics whose tables are at offset 2, and the catalog before it.
func rewindOf(t *testing.T, store objstore.Store, names ...string) (*Rewind, *server.Server) {
	r := &Rewind{Bucket: &objstore.Config{Bucket: "lake"}, Store: store, Layout: manifest.Layout{ClusterID: [16]byte{1}, Incarnation: 2}}
	tables, err := server.New(catalogConfig(r.Bucket, store, r.Layout.At(1)))
	if err == nil {
		err = tables.EnsureNamespace(t.Context(), catalog.Namespace{"topics"}, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	for i, name := range names {
		id := record.TopicID{byte(i + 1)}
		offsets := snapshot.Offsets{Owner: snapshot.Owner{Topic: id, Incarnation: 1}, Marks: map[int32]snapshot.Mark{0: {End: 2}}}
		_, err := tables.CreateTable(t.Context(), catalog.CreateRequest{Ident: Ident(name, "topics"),
			Schema:     ice.NewSchema(0, ice.NestedField{ID: 1, Name: "v", Type: ice.PrimitiveTypes.String}),
			Properties: ice.Properties{"format-version": "2", snapshot.PropertyOffsets: offsets.String()}})
		if err != nil {
			t.Fatal(err)
		}
		props := map[string]string{"tidewater.iceberg.mode": "key_value", "remote.storage.enable": "true"}
		r.Topics = append(r.Topics, &cluster.Topic{ID: id, Name: name, Configs: props})
	}
	return r, tables
}

func update(t *testing.T, tables catalog.Catalog, name string, updates ...icetable.Update) {
	if _, _, err := tables.CommitTable(t.Context(), Ident(name, "topics"), nil, updates); err != nil {
		t.Fatal(err)
	}
}

// abortFirstRows is Rewind.Match for a restore that has aborted the first record of each topic.
func abortFirstRows(t *testing.T, r *Rewind) (renamed, faults []string) {
	fork := history.Fork{End: 2, Uncommitted: []record.Offset{0}, Aborted: map[record.Offset][]translate.Span{0: {{From: 0, To: 1}}}}
	faults, err := r.each(t.Context(), func(cfg *snapshot.Config, past *history.Config) error {
		past.Forks = func(context.Context, uint64) (map[int32]history.Fork, bool, error) {
			return map[int32]history.Fork{0: fork}, true, nil
		}
		names, _, err := history.Match(t.Context(), cfg, past, nil)
		renamed = append(renamed, names...)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return renamed, faults
}

// The manifests of all tables take an hour to read. The restore gives 10 s to each of the first
// six, and none to the others. It renames them all.
func TestRewindBoundsItsTimeForEachTableAndForAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &objstore.Fault{Store: objstore.NewMem(time.Now)}
		r, tables := rewindOf(t, store, strings.Fields("a b c d e f g h")...)
		for _, topic := range r.Topics {
			s := &icetable.Snapshot{SnapshotID: 7, SequenceNumber: 1, TimestampMs: time.Now().UnixMilli(), ManifestList: r.Bucket.Root() + "/slow.avro"}
			main := icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, 7, icetable.BranchRef, 0, 0, 0)
			update(t, tables, topic.Name, icetable.NewAddSnapshotUpdate(s), main)
		}
		var waits []time.Duration
		store.Rule = func(call objstore.Call) (e objstore.Effect) {
			if call.Key == "slow.avro" {
				e.Delay = func(ctx context.Context) {
					began := time.Now()
					select {
					case <-ctx.Done():
					case <-time.After(time.Hour):
					}
					waits = append(waits, time.Since(began))
				}
			}
			return e
		}
		renamed, faults := abortFirstRows(t, r)
		if fmt.Sprint(waits) != "[10s 10s 10s 10s 10s 10s 0s 0s]" || len(faults) > 0 || len(renamed) != len(r.Topics) {
			t.Errorf("the restore waits %v, renames %v, and has the faults %q", waits, renamed, faults)
		}
	})
}

// Large metadata files share a budget. A table beyond it is a fault. Small tables are not affected.
func TestRewindBoundsTheLargeMetadataThatItReads(t *testing.T) {
	r, tables := rewindOf(t, objstore.NewMem(time.Now), "large1", "large2", "small")
	for _, name := range []string{"large1", "large2"} {
		update(t, tables, name, icetable.NewSetPropertiesUpdate(ice.Properties{"text": strings.Repeat("x", 1<<20)}))
	}
	r.largeMetadataBytes = 1 << 20
	if renamed, faults := abortFirstRows(t, r); len(renamed) > 0 || len(faults) != 1 || !strings.HasPrefix(faults[0], "topics.large2: ") {
		t.Errorf("the restore renames %v, and has the faults %q", renamed, faults)
	}
}

// To delete an old metadata file, the catalog would load all other tables. A restore deletes none.
func TestRewindDeletesNoMetadataFile(t *testing.T) {
	store := &objstore.Fault{Store: objstore.NewMem(time.Now)}
	r, tables := rewindOf(t, store, "t")
	keepOne := ice.Properties{"write.metadata.previous-versions-max": "1", "write.metadata.delete-after-commit.enabled": "true"}
	update(t, tables, "t", icetable.NewSetPropertiesUpdate(keepOne))
	store.Before = func(call objstore.Call) {
		if call.Op == objstore.OpDelete && strings.HasSuffix(call.Key, ".json") {
			t.Errorf("the restore deletes %s", call.Key)
		}
	}
	faults, err := r.each(t.Context(), func(cfg *snapshot.Config, past *history.Config) error {
		update(t, cfg.Catalog, "t", icetable.NewSetPropertiesUpdate(ice.Properties{"a": "b"}))
		return nil
	})
	if err != nil || len(faults) > 0 {
		t.Errorf("the restore has the faults %q: %v", faults, err)
	}
}

// A restore looks at many tables at a time, and changes nothing meanwhile. Only a table that needs
// a change is left for the steps that run one at a time.
func TestRestoreFindsTheTablesThatNeedAChange(t *testing.T) {
	store := &objstore.Fault{Store: objstore.NewMem(time.Now)}
	r, tables := rewindOf(t, store, "a", "renamed", "b")
	name := Ident("renamed", "topics")
	if err := tables.RenameTable(t.Context(), name, snapshot.AsideNames(name, r.Topics[1].ID)[0], [16]byte{}); err != nil {
		t.Fatal(err)
	}
	restored := map[record.TopicID]bool{{1}: true, {2}: true, {3}: true}
	store.Before = func(c objstore.Call) {
		if c.Write() {
			t.Errorf("the search has changed %s", c.Key)
		}
	}
	if left, err := r.unmatched(t.Context(), restored); err != nil || len(left) != 1 || left[0].Name != "renamed" {
		t.Fatalf("%d topics are left: %v", len(left), err)
	}
	store.Before = nil
	if _, moved, faults, err := r.Match(t.Context()); err != nil || len(moved) != 1 || len(faults) > 0 {
		t.Errorf("moved %v, faults %v: %v", moved, faults, err)
	}
}
