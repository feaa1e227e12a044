package relocate

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"

	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/internal/objstore"
)

const (
	from, to = "s3://old", "s3://a-new-bucket/with/a/prefix"
	folder   = "default/c/warehouse/ns/t/"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func rewriter() *Rewriter {
	return &Rewriter{Store: objstore.NewMem(time.Now), From: from, To: to, Prefix: "default/"}
}

func schema() *ice.Schema {
	return ice.NewSchema(0, ice.NestedField{ID: 1, Name: "file_path", Type: ice.PrimitiveTypes.String})
}

// manifestOf returns a manifest of files whose partition value looks like a path, too.
func manifestOf(t testing.TB, content ice.ManifestEntryContent, paths ...string) (ice.ManifestFile, []byte) {
	source := 1
	spec := ice.NewPartitionSpec(ice.PartitionField{SourceIDs: []int{source}, FieldID: 1000, Name: "file_path", Transform: ice.IdentityTransform{}})
	id, seq := int64(7), int64(1)
	var entries []ice.ManifestEntry
	for _, path := range paths {
		f, err := ice.NewDataFileBuilder(spec, content, path, ice.ParquetFile, map[int]any{1000: from + "/default/value"}, nil, nil, 10, 100)
		must(t, err)
		entries = append(entries, ice.NewManifestEntry(ice.EntryStatusADDED, &id, &seq, &seq, f.LowerBoundValues(map[int][]byte{1: []byte("low")}).Build()))
	}
	var body bytes.Buffer
	m, err := ice.WriteManifest(from+"/"+folder+"metadata/m.avro", &body, 2, spec, schema(), id, entries)
	must(t, err)
	return m, body.Bytes()
}

// Shows that a manifest list names the new manifest with its new length, and that only the paths
// of files that move change in the manifest.
func TestListAndManifestGetNewPaths(t *testing.T) {
	r, ctx := rewriter(), t.Context()
	m, body := manifestOf(t, ice.EntryContentData, from+"/"+folder+"data/1.parquet", "s3a://old/"+folder+"data/2.parquet", from+"/elsewhere/3.parquet")
	must(t, r.Store.Put(ctx, folder+"metadata/m.avro", body))
	var list bytes.Buffer
	seq := int64(1)
	must(t, ice.WriteManifestList(2, &list, 7, nil, &seq, 0, []ice.ManifestFile{m}))
	newList, err := r.Rewrite(ctx, folder+"metadata/snap-7.avro", list.Bytes())
	must(t, err)
	newBody, err := r.Rewrite(ctx, folder+"metadata/m.avro", body)
	must(t, err)
	manifests, err := ice.ReadManifestList(bytes.NewReader(newList))
	must(t, err)
	if got := manifests[0]; got.FilePath() != to+"/"+folder+"metadata/m.avro" || got.Length() != int64(len(newBody)) || got.Length() == m.Length() {
		t.Errorf("the list names %s of %d bytes; the manifest had %d and has %d", got.FilePath(), got.Length(), m.Length(), len(newBody))
	}
	entries, err := ice.ReadManifest(manifests[0], bytes.NewReader(newBody), false)
	must(t, err)
	for i, want := range []string{to + "/" + folder + "data/1.parquet", to + "/" + folder + "data/2.parquet", from + "/elsewhere/3.parquet"} {
		f := entries[i].DataFile()
		if f.FilePath() != want || f.Count() != 10 || f.Partition()[1000] != from+"/default/value" || string(f.LowerBoundValues()[1]) != "low" {
			t.Errorf("entry %d is %s with %d rows in partition %v, want %s", i, f.FilePath(), f.Count(), f.Partition(), want)
		}
	}
}

// Shows that one table cannot block a move: the error names its folder, and with that folder all
// its files keep their paths.
func TestTableThatCannotMoveStaysBehind(t *testing.T) {
	r := rewriter()
	_, table, _ := strings.Cut(strings.TrimSuffix(folder, "/"), "/warehouse/")
	broken, metadata := folder+"metadata/m.avro", fmt.Sprintf(`{"location":%q}`, r.From+"/"+folder+"data")
	schema := `{"type":"record","name":"e","fields":[{"name":"data_file","type":{"type":"record","name":"f","fields":[{"name":"content","type":"int"}]}}]}`
	sync := strings.Repeat("s", 16)
	deletes := string(binary.AppendVarint([]byte("Obj\x01\x02\x16avro.schema"), int64(len(schema)))) + schema + "\x00" + sync + "\x02\x02\x02" + sync
	if _, err := r.Rewrite(t.Context(), broken, []byte(deletes)); err == nil || !strings.Contains(err.Error(), "--without-tables "+table+",") {
		t.Fatalf("the error is %v", err)
	}
	r.Without = []string{table}
	for key, body := range map[string]string{broken: deletes, folder + "metadata/1.metadata.json": metadata} {
		if got, err := r.Rewrite(t.Context(), key, []byte(body)); err != nil || string(got) != body {
			t.Errorf("%s becomes %q, %v", key, got, err)
		}
	}
}

// Shows that a catalog loads a table from its rewritten objects, and that a table outside the
// warehouse is refused for as long as it is in the catalog.
func TestCatalogLoadsRewrittenTable(t *testing.T) {
	for _, folder := range []string{"/elsewhere", "/default/c/elsewhere"} {
		t.Run(folder, func(t *testing.T) { catalogLoadsRewrittenTable(t, from+folder) })
	}
}

func catalogLoadsRewrittenTable(t *testing.T, elsewhere string) {
	r, ctx := rewriter(), t.Context()
	old, err := server.New(server.Config{Store: r.Store, Root: from, Prefix: "default/c/warehouse"})
	must(t, err)
	inside, outside := catalog.Ident{Namespace: catalog.Namespace{"ns"}, Name: "in"}, catalog.Ident{Namespace: catalog.Namespace{"ns"}, Name: "out"}
	must(t, old.EnsureNamespace(ctx, inside.Namespace, nil))
	_, err = old.CreateTable(ctx, catalog.CreateRequest{Ident: inside, Schema: schema()})
	must(t, err)
	_, err = old.CreateTable(ctx, catalog.CreateRequest{Ident: outside, Schema: schema(), Location: elsewhere})
	must(t, err)
	target := objstore.NewMem(time.Now)
	copyAll := func() error {
		page, err := r.Store.List(ctx, r.Prefix, "", 1000)
		must(t, err)
		for _, o := range page.Objects {
			body, err := r.Store.Get(ctx, o.Key, 0, -1)
			must(t, err)
			if body, err = r.Rewrite(ctx, o.Key, body); err != nil {
				return err
			}
			must(t, target.Put(ctx, o.Key, body))
		}
		return nil
	}
	if err := copyAll(); err == nil || !strings.Contains(err.Error(), "outside the warehouse") {
		t.Errorf("error is %v", err)
	}
	must(t, old.DropTable(ctx, outside, false))
	must(t, copyAll())
	moved, err := server.New(server.Config{Store: target, Root: to, Prefix: "default/c/warehouse"})
	must(t, err)
	table, err := moved.LoadTable(ctx, inside)
	must(t, err)
	if !strings.HasPrefix(table.Metadata.Location(), to+"/default/") {
		t.Errorf("the table is at %s", table.Metadata.Location())
	}
}
