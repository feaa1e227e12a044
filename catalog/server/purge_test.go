package server_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/catalogtest"
	"tidewater/catalog/server"
	"tidewater/catalog/vend"
	panics "tidewater/internal/guard"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
)

// lake is a bucket with both a warehouse and the log's segments.
type lake struct {
	t     *testing.T
	clock time.Time
	store *objstore.Fault
	n     int64
}

const (
	warehouse = "c/warehouse"
	segment   = "c/orders~id/0/1.segment"
	hour      = time.Hour
)

func newLake(t *testing.T) *lake {
	l := &lake{t: t, clock: time.Unix(1_700_000_000, 0)}
	l.store = &objstore.Fault{Store: objstore.NewMem(func() time.Time { return l.clock })}
	l.put(segment)
	return l
}

// open is the catalog of a process that just started.
func (l *lake) open() *server.Server {
	return open(l.t, l.store, func(c *server.Config) { c.Prefix = warehouse })
}

func (l *lake) put(key string) {
	l.t.Helper()
	if err := l.store.Put(l.t.Context(), key, []byte(key)); err != nil {
		l.t.Fatal(err)
	}
}

func (l *lake) keys() (keys []string) {
	l.t.Helper()
	page, err := l.store.List(l.t.Context(), "", "", 0)
	if err != nil || page.More {
		l.t.Fatal(page, err)
	}
	for _, o := range page.Objects {
		keys = append(keys, o.Key)
	}
	return keys
}

// files are the objects that are neither the catalog's own nor segments.
func (l *lake) files() []string {
	return slices.DeleteFunc(l.keys(), func(key string) bool {
		return !strings.HasPrefix(key, warehouse) || strings.HasPrefix(key, warehouse+"/catalog/") || strings.Contains(key, "/.purge/")
	})
}

// commit adds a snapshot to a table with these data files and the older ones.
func (l *lake) commit(s *server.Server, name catalog.Ident, keys ...string) {
	l.t.Helper()
	t, err := s.LoadTable(l.t.Context(), name)
	if err != nil {
		l.t.Fatal(err)
	}
	m := t.Metadata
	l.n++
	id, seq := l.n, m.LastSequenceNumber()+1
	var entries []ice.ManifestEntry
	for _, key := range keys {
		f, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, ice.EntryContentData, "s3://tidewater/"+key, ice.ParquetFile, nil, nil, nil, 1, 1)
		if err != nil {
			l.t.Fatal(err)
		}
		entries = append(entries, ice.NewManifestEntry(ice.EntryStatusADDED, &id, nil, nil, f.Build()))
	}
	var manifest, list bytes.Buffer
	location := fmt.Sprintf("%s/metadata/%d", m.Location(), id)
	file, err := ice.WriteManifest(location+"-m.avro", &manifest, 2, *ice.UnpartitionedSpec, m.CurrentSchema(), id, entries)
	if err != nil {
		l.t.Fatal(err)
	}
	if err := ice.WriteManifestList(2, &list, id, nil, &seq, 0, []ice.ManifestFile{file}); err != nil {
		l.t.Fatal(err)
	}
	for path, body := range map[string][]byte{location + "-m.avro": manifest.Bytes(), location + "-l.avro": list.Bytes()} {
		if err := l.store.Put(l.t.Context(), strings.TrimPrefix(path, "s3://tidewater/"), body); err != nil {
			l.t.Fatal(err)
		}
	}
	_, _, err = s.CommitTable(l.t.Context(), name, nil, []table.Update{
		table.NewAddSnapshotUpdate(&table.Snapshot{SnapshotID: id, SequenceNumber: seq, TimestampMs: m.LastUpdatedMillis(),
			ManifestList: location + "-l.avro", Summary: &table.Summary{Operation: table.OpAppend}}),
		table.NewSetSnapshotRefUpdate(table.MainBranch, id, table.BranchRef, 0, 0, 0)})
	if err != nil {
		l.t.Fatal(err)
	}
}

// table makes a table with two snapshots, statistics, and data files of its own.
func (l *lake) table(s *server.Server, name string) (catalog.Ident, string) {
	l.t.Helper()
	id := catalog.Ident{Namespace: ident.Namespace, Name: name}
	if err := s.EnsureNamespace(l.t.Context(), ident.Namespace, nil); err != nil {
		l.t.Fatal(err)
	}
	folder := strings.TrimPrefix(catalogtest.Create(l.t, s, id).Metadata.Location(), "s3://tidewater/")
	for _, file := range []string{"/data/1.parquet", "/data/2.parquet", "/metadata/s.puffin"} {
		l.put(folder + file)
	}
	l.commit(s, id, folder+"/data/1.parquet")
	l.commit(s, id, folder+"/data/2.parquet")
	_, _, err := s.CommitTable(l.t.Context(), id, nil,
		[]table.Update{table.NewSetStatisticsUpdate(table.StatisticsFile{SnapshotID: l.n, StatisticsPath: "s3://tidewater/" + folder + "/metadata/s.puffin"})})
	if err != nil {
		l.t.Fatal(err)
	}
	return id, folder
}

func (l *lake) purge(s *server.Server, want int) {
	l.t.Helper()
	if n, err := s.Purge(l.t.Context(), hour); err != nil || n != want {
		l.t.Fatalf("purged %d tables, want %d: %v", n, want, err)
	}
}

// A table that is dropped with purge loses all its files after the time of grace, and not
// before; one that is dropped without keeps them.
func TestPurgeDeletesTheFilesOfATable(t *testing.T) {
	l := newLake(t)
	s := l.open()
	kept, _ := l.table(s, "kept")
	before := l.files()
	gone, _ := l.table(s, "gone")
	all := l.files()
	if err := s.DropTable(t.Context(), kept, false); err != nil {
		t.Fatal(err)
	}
	if err := s.DropTable(t.Context(), gone, true); err != nil {
		t.Fatal(err)
	}
	l.clock = l.clock.Add(hour - time.Second)
	l.purge(s, 0)
	if got := l.files(); !slices.Equal(got, all) {
		t.Fatalf("before the grace is over there are %v, want %v", got, all)
	}
	l.clock = l.clock.Add(time.Second)
	l.purge(l.open(), 1)
	if got := l.files(); !slices.Equal(got, before) {
		t.Fatalf("left are %v, want %v", got, before)
	}
	l.purge(s, 0)
	if left := slices.DeleteFunc(l.keys(), func(key string) bool { return !strings.Contains(key, "/.purge/") }); len(left) > 0 {
		t.Fatalf("%v are left", left)
	}
}

// Whoever may commit to a table can have it name any object, and give it any folder. A purge
// deletes only what lies in the table's own folder in the warehouse: log segments, the
// catalog's pointers and other tables' files stay.
func TestPurgeDeletesNothingElse(t *testing.T) {
	for location, own := range map[string]bool{
		"": true, "s3://tidewater/c": false, "s3://tidewater/" + warehouse: false, "s3://tidewater/" + warehouse + "/n": false,
		"s3://tidewater/" + warehouse + "/catalog": false, "s3://tidewater/c/orders~id": false,
	} {
		t.Run(location, func(t *testing.T) {
			l := newLake(t)
			s := l.open()
			id, folder := l.table(s, "t")
			_, other := l.table(s, "other")
			pointer := ""
			for _, key := range l.keys() {
				if strings.Contains(key, "/other.table/") {
					pointer = key
				}
			}
			outside := []string{segment, other + "/data/1.parquet", pointer, folder + "/../../../orders~id/0/1.segment"}
			l.put(outside[3])
			l.commit(s, id, append([]string{folder + "/data/3.parquet"}, outside...)...)
			l.put(folder + "/data/3.parquet")
			if location != "" {
				if _, _, err := s.CommitTable(t.Context(), id, nil, []table.Update{table.NewSetLocationUpdate(location)}); err != nil {
					t.Fatal(err)
				}
			}
			if err := s.DropTable(t.Context(), id, true); err != nil {
				t.Fatal(err)
			}
			l.clock = l.clock.Add(hour)
			l.purge(s, 1)
			left := l.keys()
			for _, key := range outside {
				if !slices.Contains(left, key) {
					t.Errorf("%s is gone", key)
				}
			}
			if there := slices.Contains(left, folder+"/data/3.parquet"); there == own {
				t.Errorf("the table's own file is there: %v", there)
			}
		})
	}
}

// The process ends at any call of the store while a table is dropped and purged: the next one
// finishes it, or the table is as it was.
func TestPurgeGoesOnAfterACrash(t *testing.T) {
	type crash struct{}
	for n := 1; ; n++ {
		l := newLake(t)
		s := l.open()
		l.table(s, "kept")
		before := l.files()
		id, _ := l.table(s, "gone")
		all, calls := l.files(), 0
		hook := func(objstore.Call) {
			if calls++; calls == n {
				panic(crash{})
			}
		}
		l.store.Before, l.store.After = hook, hook
		crashed := func() (crashed bool) {
			defer func() {
				if r := recover(); r != nil {
					if _, crashed = r.(crash); !crashed {
						panic(r)
					}
				}
			}()
			if err := s.DropTable(context.Background(), id, true); err != nil {
				t.Fatal(err)
			}
			l.clock = l.clock.Add(hour)
			purged, err := s.Purge(t.Context(), hour)
			if fault, ok := errors.AsType[*panics.PanicError](err); ok {
				panic(fault.Value)
			} else if err != nil || purged != 1 {
				t.Fatalf("purged %d tables: %v", purged, err)
			}
			return false
		}()
		l.store.Before, l.store.After = nil, nil
		l.clock = l.clock.Add(hour)
		s = l.open()
		_, err := s.LoadTable(t.Context(), id)
		if _, err := s.Purge(t.Context(), hour); err != nil {
			t.Fatal(err)
		}
		want := before
		if err == nil {
			want = all
		}
		if got := l.files(); !slices.Equal(got, want) {
			t.Fatalf("after a crash at call %d there are %v, want %v", n, got, want)
		}
		if !crashed {
			return
		}
	}
}

// A user can create a table with the uuid of another one. That does not save the other's files from
// their purge.
func TestTableWithTheSameUUIDDoesNotCancelAPurge(t *testing.T) {
	l := newLake(t)
	s := l.open()
	id, folder := l.table(s, "t")
	loaded, err := s.LoadTable(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.DropTable(t.Context(), id, true); err != nil {
		t.Fatal(err)
	}
	create := fmt.Sprintf(`{"requirements":[{"type":"assert-create"}],"updates":[{"action":"assign-uuid","uuid":%q},
		{"action":"add-schema","schema":{"type":"struct","schema-id":0,"fields":[{"id":1,"name":"a","type":"long","required":false}]}},
		{"action":"set-current-schema","schema-id":-1},{"action":"add-spec","spec":{"spec-id":0,"fields":[]}},{"action":"set-default-spec","spec-id":-1},
		{"action":"add-sort-order","sort-order":{"order-id":0,"fields":[]}},{"action":"set-default-sort-order","sort-order-id":-1}]}`, loaded.Metadata.TableUUID())
	if status, answer, _ := ask(t, s, "POST", "/v1/namespaces/n/tables/copy", create); status != 200 {
		t.Fatal(status, answer)
	}
	l.clock = l.clock.Add(hour)
	l.purge(s, 1)
	if left := l.files(); len(left) != 1 || strings.HasPrefix(left[0], folder+"/") {
		t.Errorf("left are %v, want only the metadata of the other table", left)
	}
}

// The metadata of a table were registered under a second name. The commits to the first name do
// not delete that file, although it leaves their log.
func TestOldMetadataOfASecondNameStay(t *testing.T) {
	l := newLake(t)
	s := l.open()
	id, _ := l.table(s, "t")
	set := func(p ice.Properties) string {
		_, location, err := s.CommitTable(t.Context(), id, nil, []table.Update{table.NewSetPropertiesUpdate(p)})
		if err != nil {
			t.Fatal(err)
		}
		return location
	}
	location := set(ice.Properties{"write.metadata.delete-after-commit.enabled": "true", "write.metadata.previous-versions-max": "1"})
	if status, answer, _ := ask(t, s, "POST", "/v1/namespaces/n/register", fmt.Sprintf(`{"name":"saved","metadata-location":%q}`, location)); status != 200 {
		t.Fatal(status, answer)
	}
	for n := range 3 {
		set(ice.Properties{"n": fmt.Sprint(n)})
	}
	if _, err := l.open().LoadTable(t.Context(), catalog.Ident{Namespace: id.Namespace, Name: "saved"}); err != nil {
		t.Error(err)
	}
}

// A reading of all tables takes three requests for each. Committers that need it at the same time
// share one, also if it takes longer than it is valid.
func TestCommittersShareOneReadingOfTheFolders(t *testing.T) {
	l := newLake(t)
	l.table(l.open(), "t")
	var lists atomic.Int64
	s := open(t, countedLists{l.store, &lists}, func(c *server.Config) {
		c.Prefix, c.Now = warehouse, func() time.Time { return l.clock.Add(time.Duration(lists.Load()) * time.Hour) }
	})
	var asking sync.WaitGroup
	for range 20 {
		asking.Go(func() {
			if folders, err := s.OtherFolders(t.Context(), catalog.Ident{Namespace: ident.Namespace, Name: "other"}); err != nil || len(folders) != 1 {
				t.Error(folders, err)
			}
		})
	}
	asking.Wait()
	if n := lists.Load(); n == 0 || n >= 20 {
		t.Errorf("20 callers made %d lists", n)
	}
}

// A later reading lists the catalog once, however many tables it has, and finds those that another
// server has created.
func TestReadingOfTheFoldersSkipsUnchangedTables(t *testing.T) {
	l := newLake(t)
	var lists atomic.Int64
	now := l.clock
	s := open(t, countedLists{l.store, &lists}, func(c *server.Config) { c.Prefix, c.Now = warehouse, func() time.Time { return now } })
	for n := 1; n <= 5; n++ {
		l.table(l.open(), fmt.Sprint("t", n))
		now = now.Add(time.Hour)
		if folders, err := s.OtherFolders(t.Context(), ident); err != nil || len(folders) != n || lists.Load() != int64(n) {
			t.Fatalf("%d lists in %d readings found %v: %v", lists.Load(), n, folders, err)
		}
	}
}

// A broker whose clients get access to files has a reading before the first of them asks.
func TestOnlyDelegationPreparesAReadingOfTheFolders(t *testing.T) {
	for signer, want := range map[*vend.Signer]int64{nil: 0, new(vend.Signer): 1} {
		l := newLake(t)
		var lists atomic.Int64
		s := open(t, countedLists{l.store, &lists}, func(c *server.Config) { user(c); c.Prefix, c.Signer = warehouse, signer })
		if err := s.PrepareDelegation(t.Context()); err != nil || lists.Load() != want {
			t.Errorf("%d lists, want %d: %v", lists.Load(), want, err)
		}
		if _, err := s.OtherFolders(t.Context(), ident); err != nil || lists.Load() != 1 {
			t.Errorf("%d lists after the first use: %v", lists.Load(), err)
		}
	}
}

// Another user's tables can make a reading long. The console's pages then use the last one.
func TestListsOfAllNamespacesDoNotWaitForALongReading(t *testing.T) {
	for name, list := range map[string]func(context.Context, *server.Server) error{
		"views":           func(ctx context.Context, s *server.Server) error { _, err := s.AllViews(ctx); return err },
		"detached tables": func(ctx context.Context, s *server.Server) error { _, err := s.DetachedTables(ctx); return err },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLake(t)
			now, store := l.clock, hangingLists{l.store, new(atomic.Bool), t.Context().Done()}
			s := open(t, store, func(c *server.Config) { c.Prefix, c.Now = warehouse, func() time.Time { return now } })
			if err := list(t.Context(), s); err != nil {
				t.Fatal(err)
			}
			store.hangs.Store(true)
			now = now.Add(30 * time.Minute)
			ctx, stop := context.WithTimeout(t.Context(), 20*time.Second)
			defer stop()
			if err := list(ctx, s); err != nil {
				t.Error(err)
			}
		})
	}
}

// hangingLists answers no list while hangs is set, until end is closed.
type hangingLists struct {
	objstore.Store
	hangs *atomic.Bool
	end   <-chan struct{}
}

func (s hangingLists) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	if s.hangs.Load() {
		select {
		case <-s.end:
		case <-ctx.Done():
			return objstore.Page{}, ctx.Err()
		}
	}
	return s.Store.List(ctx, prefix, after, limit)
}

type countedLists struct {
	objstore.Store
	n *atomic.Int64
}

func (s countedLists) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	s.n.Add(1)
	return s.Store.List(ctx, prefix, after, limit)
}

// A table was dropped by mistake and registered again in time, or renamed while it was
// dropped: its files stay.
func TestPurgeSparesATableThatIsBack(t *testing.T) {
	l := newLake(t)
	s := l.open()
	id, _ := l.table(s, "t")
	loaded, err := s.LoadTable(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	all := l.files()
	if err := s.DropTable(t.Context(), id, true); err != nil {
		t.Fatal(err)
	}
	body, err := json.Marshal(map[string]string{"name": "saved", "metadata-location": loaded.MetadataLocation})
	if err != nil {
		t.Fatal(err)
	}
	if status, answer, _ := ask(t, s, "POST", "/v1/namespaces/n/register", string(body)); status != 200 {
		t.Fatal(status, answer)
	}
	l.clock = l.clock.Add(hour)
	l.purge(s, 0)
	if got := l.files(); !slices.Equal(got, all) {
		t.Fatalf("left are %v, want %v", got, all)
	}
}

// The files of a deleted topic's table go at once. A purge may run between the two objects that
// drop the table, since both have loops of their own: the next purge deletes the files.
func TestPurgeWhileATableIsDropped(t *testing.T) {
	l := newLake(t)
	s := l.open()
	l.table(s, "kept")
	before := l.files()
	id, _ := l.table(s, "gone")
	loaded, err := s.LoadTable(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	l.store.After = func(c objstore.Call) {
		if c.Op == objstore.OpPutIfAbsent && strings.Contains(c.Key, "/.purge/") {
			l.store.After = nil
			l.purge(l.open(), 0)
		}
	}
	if err := s.RemoveTable(t.Context(), id, loaded.Metadata.TableUUID()); err != nil {
		t.Fatal(err)
	}
	l.purge(s, 1)
	if got := l.files(); !slices.Equal(got, before) {
		t.Fatalf("left are %v, want %v", got, before)
	}
}

// A later topic may get the name of a deleted topic's table just before that table is removed.
func TestRemoveTableSparesTheNextOneOfThatName(t *testing.T) {
	l := newLake(t)
	s := l.open()
	id, _ := l.table(s, "t")
	old, err := s.LoadTable(t.Context(), id)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.RenameTable(t.Context(), id, catalog.Ident{Namespace: id.Namespace, Name: "aside"}, old.Metadata.TableUUID()); err != nil {
		t.Fatal(err)
	}
	l.table(s, "t")
	if err := s.RemoveTable(t.Context(), id, old.Metadata.TableUUID()); !errors.Is(err, catalog.ErrNoTable) {
		t.Fatalf("error is %v, want %v", err, catalog.ErrNoTable)
	}
	if _, err := s.LoadTable(t.Context(), id); err != nil {
		t.Fatal(err)
	}
}

// A table was dropped with purge, registered again, and dropped once more: only the last drop
// counts.
func TestRegisteredTableForgetsItsPurge(t *testing.T) {
	for _, purge := range []bool{false, true} {
		l := newLake(t)
		s := l.open()
		id, _ := l.table(s, "t")
		loaded, err := s.LoadTable(t.Context(), id)
		if err != nil {
			t.Fatal(err)
		}
		all := l.files()
		if err := s.DropTable(t.Context(), id, true); err != nil {
			t.Fatal(err)
		}
		body := fmt.Sprintf(`{"name": "t", "metadata-location": %q}`, loaded.MetadataLocation)
		if status, answer, _ := ask(t, s, "POST", "/v1/namespaces/n/register", body); status != 200 {
			t.Fatal(status, answer)
		}
		l.clock = l.clock.Add(hour / 2)
		if err := s.DropTable(t.Context(), id, purge); err != nil {
			t.Fatal(err)
		}
		l.clock = l.clock.Add(hour / 2)
		l.purge(s, 0)
		if got := l.files(); !slices.Equal(got, all) {
			t.Fatalf("dropped last with purge %v: left are %v, want %v", purge, got, all)
		}
	}
}

// The last step of a rename was cut off, and the table left its new name since, with all its files.
// The old name is free for another table.
func TestNameIsFreeAfterItsTableMovedOnAndWasPurged(t *testing.T) {
	l := newLake(t)
	s := l.open()
	a, _ := l.table(s, "a")
	b := catalog.Ident{Namespace: a.Namespace, Name: "b"}
	loaded, err := s.LoadTable(t.Context(), a)
	if err != nil {
		t.Fatal(err)
	}
	writes := 0
	l.store.Rule = func(c objstore.Call) objstore.Effect {
		if c.Op == objstore.OpPutIfAbsent && strings.Contains(c.Key, "/a.table/") {
			if writes++; writes > 1 {
				return objstore.Effect{Err: objstore.ErrDenied}
			}
		}
		return objstore.Effect{}
	}
	if err := s.RenameTable(t.Context(), a, b, loaded.Metadata.TableUUID()); err != nil || writes != 2 {
		t.Fatal(writes, err)
	}
	l.store.Rule = nil
	if err := s.DropTable(t.Context(), b, true); err != nil {
		t.Fatal(err)
	}
	l.clock = l.clock.Add(2 * hour)
	l.purge(s, 1)
	// The records of b go when there are many newer ones.
	for _, key := range l.keys() {
		if strings.Contains(key, "/b.table/") && !strings.HasSuffix(key, "2") {
			if err := l.store.Delete(t.Context(), key); err != nil {
				t.Fatal(err)
			}
		}
	}
	l.table(l.open(), "a")
}

func TestPanicFailsOnlyThePurgeOfItsTable(t *testing.T) {
	l := newLake(t)
	s := l.open()
	bad, folder := l.table(s, "bad")
	good, _ := l.table(s, "good")
	if err := errors.Join(s.DropTable(t.Context(), bad, true), s.DropTable(t.Context(), good, true)); err != nil {
		t.Fatal(err)
	}
	l.clock = l.clock.Add(hour)
	l.store.Before = func(c objstore.Call) {
		if strings.HasPrefix(c.Key, folder) && strings.HasSuffix(c.Key, ".avro") {
			panic("planted")
		}
	}
	if n, err := s.Purge(t.Context(), hour); n != 1 || err == nil {
		t.Errorf("purged %d tables: %v", n, err)
	}
}

// A committer asks for the folders in the job that its table's readers wait for.
func TestOtherFoldersDoesNotWaitForASlowReading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, answer := newLake(t), make(chan struct{})
		s := open(t, l.store, func(c *server.Config) { c.Concurrent = parallel.AtMost(2) })
		l.store.Rule = func(objstore.Call) objstore.Effect { <-answer; return objstore.Effect{} }
		for range 2 { // the first call begins the reading
			if _, err := s.OtherFolders(t.Context(), catalog.Ident{}); !errors.Is(err, catalog.ErrUnavailable) {
				t.Errorf("during the reading: %v", err)
			}
		}
		close(answer)
		if _, err := s.OtherFolders(t.Context(), catalog.Ident{}); err != nil {
			t.Errorf("after the reading: %v", err)
		}
	})
}
