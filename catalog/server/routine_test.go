package server_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/internal/objstore"
)

// routineTable is a table that servers of one store commit to, as committers do.
type routineTable struct {
	*testing.T
	ident catalog.Ident
	store *objstore.Fault
	now   time.Time // of the store and the servers
}

func newRoutineTable(t *testing.T, properties ice.Properties) (*routineTable, *server.Server) {
	r := &routineTable{T: t, ident: catalog.Ident{Namespace: catalog.Namespace{"n"}, Name: "t"}, now: time.Now()}
	r.store = &objstore.Fault{Store: objstore.NewMem(func() time.Time { return r.now })}
	s := r.server()
	schema := ice.NewSchema(0, ice.NestedField{ID: 1, Name: "a", Type: ice.PrimitiveTypes.Int64})
	spec := ice.NewPartitionSpec(ice.PartitionField{SourceIDs: []int{1}, FieldID: 1000, Name: "a", Transform: ice.IdentityTransform{}})
	err := s.EnsureNamespace(t.Context(), r.ident.Namespace, nil)
	if err == nil {
		_, err = s.CreateTable(t.Context(), catalog.CreateRequest{Ident: r.ident, Schema: schema, Spec: &spec, Properties: properties})
	}
	if err != nil {
		t.Fatal(err)
	}
	return r, s
}

func (r *routineTable) server() *server.Server {
	return open(r.T, r.store, func(c *server.Config) { c.Now = func() time.Time { return r.now } })
}

// add commits snapshot id on top of snapshot id-1. Its time is dated back, like those of topics.
func (r *routineTable) add(s *server.Server, id int64) (table.Metadata, string, error) {
	snapshot := &table.Snapshot{SnapshotID: id, SequenceNumber: id, TimestampMs: time.Now().UnixMilli() - 15_000,
		ManifestList: fmt.Sprintf("s3://tidewater/<%d>.avro", id), Summary: &table.Summary{Operation: table.OpAppend, Properties: ice.Properties{"a": `"`}}}
	if id > 1 {
		snapshot.ParentSnapshotID = new(id - 1)
	}
	return s.CommitTable(r.Context(), r.ident, []table.Requirement{table.AssertRefSnapshotID(table.MainBranch, snapshot.ParentSnapshotID)},
		[]table.Update{table.NewAddSnapshotUpdate(snapshot), table.NewSetSnapshotRefUpdate(table.MainBranch, id, table.BranchRef, -1, -1, -1)})
}

func (r *routineTable) addAll(s *server.Server, first, last int64) {
	r.Helper()
	for id := first; id <= last; id++ {
		if _, _, err := r.add(s, id); err != nil {
			r.Fatalf("snapshot %d: %v", id, err)
		}
	}
}

// checkFile compares the file of a commit with what the library writes for its result, and with
// what another server reads.
func (r *routineTable) checkFile(m table.Metadata, location string, err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
	file, errFile := r.store.Get(r.Context(), strings.TrimPrefix(location, "s3://tidewater/"), 0, -1)
	library, errLibrary := json.Marshal(m)
	var got, want any
	if err := errors.Join(errFile, errLibrary, json.Unmarshal(file, &got), json.Unmarshal(library, &want)); err != nil {
		r.Fatal(err)
	}
	if !reflect.DeepEqual(got, want) {
		r.Fatalf("the file is\n%s, want\n%s", file, library)
	}
	if read, err := r.server().LoadTable(r.Context(), r.ident); err != nil || !read.Metadata.Equals(m) {
		r.Fatalf("another server does not read the result of the commit: %v", err)
	}
}

func (r *routineTable) metadataFiles() (n int) {
	page, err := r.store.List(r.Context(), "", "", 1000)
	if err != nil {
		r.Fatal(err)
	}
	for _, o := range page.Objects {
		if strings.HasSuffix(o.Key, ".metadata.json") {
			n++
		}
	}
	return n
}

// The files of routine commits have everything that the library would write.
func TestRoutineCommitsWriteWhatTheLibraryWrites(t *testing.T) {
	r, s := newRoutineTable(t, ice.Properties{"a": "b"})
	commit := func(updates ...table.Update) { r.checkFile(s.CommitTable(t.Context(), r.ident, nil, updates)) }
	for id := range int64(3) {
		r.checkFile(r.add(s, id+1))
	}
	commit(table.NewSetSnapshotRefUpdate("tag", 2, table.TagRef, 1000, -1, -1),
		table.NewSetStatisticsUpdate(table.StatisticsFile{SnapshotID: 2, StatisticsPath: "s3://tidewater/s.stats", BlobMetadata: []table.BlobMetadata{}}),
		table.NewSetPartitionStatisticsUpdate(table.PartitionStatisticsFile{SnapshotID: 2, StatisticsPath: "s3://tidewater/p.parquet"}))
	r.checkFile(r.add(s, 4))
	commit(table.NewRemoveSnapshotsUpdate([]int64{1}, false))
	r.checkFile(r.add(s, 5))
	// Another snapshot gets the id of one that the server has encoded.
	commit(table.NewRemoveSnapshotsUpdate([]int64{3}, false),
		table.NewAddSnapshotUpdate(&table.Snapshot{SnapshotID: 3, SequenceNumber: 6, TimestampMs: time.Now().UnixMilli(),
			ManifestList: "s3://tidewater/3.avro"}))
	commit(table.NewRemoveSnapshotsUpdate([]int64{4}, false))
}

// A server whose cache is out of date loses no commit of another server, and refuses none that
// follows those. That holds also if the pointers after its own have been cleaned away.
func TestCommitOnAnOutdatedCache(t *testing.T) {
	for name, pause := range map[string]time.Duration{"at once": 0, "after the cleaning": 2 * time.Hour} {
		t.Run(name, func(t *testing.T) {
			r, first := newRoutineTable(t, nil)
			second := r.server()
			r.addAll(first, 1, 2)
			r.addAll(second, 3, 10)
			r.now = r.now.Add(pause)
			r.addAll(second, 11, 45)
			files := r.metadataFiles()
			// No pointer may appear below the end, not even for a moment: a third server could build on it.
			r.store.After = func(c objstore.Call) {
				if pause > 0 && c.Op == objstore.OpPutIfAbsent {
					t.Errorf("the server wrote %s", c.Key)
				}
			}
			if _, _, err := r.add(first, 3); !errors.Is(err, catalog.ErrConflict) {
				t.Fatalf("a second snapshot 3: %v", err)
			}
			if r.store.After = nil; r.metadataFiles() != files {
				t.Error("the commit that failed has left its metadata file")
			}
			r.addAll(first, 46, 46)
			r.checkFile(r.add(second, 47))
		})
	}
}

// Earlier metadata files are deleted ten at a time. The table keeps at least 20, and never more
// than its property allows.
func TestOldMetadataFilesAreDeletedTogether(t *testing.T) {
	r, s := newRoutineTable(t, ice.Properties{"write.metadata.delete-after-commit.enabled": "true", "write.metadata.previous-versions-max": "30"})
	r.addAll(s, 1, 30)
	deletes := 0
	r.store.Before = func(c objstore.Call) {
		if c.Op == objstore.OpDelete {
			deletes++
		}
	}
	for id := int64(31); id <= 60; id++ {
		r.addAll(s, id, id)
		if earlier := r.metadataFiles() - 1; earlier < 20 || earlier > 30 {
			t.Fatalf("the table has %d earlier files", earlier)
		}
	}
	if deletes != 3 {
		t.Errorf("30 commits took %d requests to delete", deletes)
	}
}
