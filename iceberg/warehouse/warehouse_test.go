package warehouse

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantErrors fails unless each product has exactly the errors with these texts, in their order.
func wantErrors(t *testing.T, table *scan.Table, want map[string][]string) {
	t.Helper()
	for _, p := range Products() {
		findings, err := p.Check(t.Context(), table)
		must(t, err)
		for i, text := range want[p.Name] {
			if i >= len(findings) || findings[i].Level != Error || !strings.Contains(findings[i].What, text) {
				t.Fatalf("%s: error %d is not about %q: %v", p.Name, i, text, findings)
			}
		}
		if rest := findings[len(want[p.Name]):]; len(rest) > 0 && rest[0].Level == Error {
			t.Errorf("%s: %v", p.Name, rest)
		}
	}
}

// written returns a table that a committer has made of three records, two of which have one key.
func written(t *testing.T, upsert topicconfig.Upsert, version int) *scan.Table {
	log, tables := icebergtest.NewPartition(record.TopicID{1}, 0), icebergtest.NewCatalog("s3://lake/tables")
	for _, key := range []string{"a", "b", "a"} {
		log.Append(icebergtest.Rec{Key: []byte(key), Value: []byte("v")})
	}
	cfg := commit.Config{
		Config: snapshot.Config{
			Catalog: tables, FS: tablefs.FS{Store: objstore.NewMem(time.Now), Root: "s3://lake"},
			Ident: catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: "t"}, Owner: snapshot.Owner{Topic: record.TopicID{1}},
			Sources: func() []translate.Source { return []translate.Source{log} },
			Now:     time.Now, Random: rand.Uint64,
		},
		Topic:     commit.Topic{Mode: mode.KeyValue{}, Upsert: mode.NewUpsert(&topicconfig.Iceberg{Upsert: upsert}, nil), FormatVersion: version},
		BucketEnd: func(record.PartitionID) record.Offset { return log.End() },
	}
	c, err := commit.New(cfg)
	must(t, err)
	_, err = c.RunOnce(t.Context())
	must(t, err)
	table, err := scan.Open(t.Context(), tables, cfg.FS, cfg.Ident)
	must(t, err)
	return table
}

// All products accept a new table with default properties. One with deleted rows needs the right
// format version.
func TestTablesOfTopics(t *testing.T) {
	wantErrors(t, written(t, topicconfig.UpsertNone, 2), nil)
	wantErrors(t, written(t, topicconfig.UpsertKey, 2), map[string][]string{"databricks": {"1 position delete files"}})
	wantErrors(t, written(t, topicconfig.UpsertKey, 3), map[string][]string{"athena": {"format version 3"}})
}

func TestTypesAreFoundAtAnyDepth(t *testing.T) {
	inner := &ice.StructType{FieldList: []ice.NestedField{{ID: 4, Name: "id", Type: ice.PrimitiveTypes.UUID, Required: true}}}
	schema := ice.NewSchema(0, ice.NestedField{ID: 1, Name: "hash", Type: ice.FixedTypeOf(8), Required: true},
		ice.NestedField{ID: 2, Name: "items", Type: &ice.ListType{ElementID: 3, Element: inner, ElementRequired: true}})
	meta, err := icetable.NewMetadata(schema, ice.UnpartitionedSpec, icetable.UnsortedSortOrder, "gs://lake/t", nil)
	must(t, err)
	wantErrors(t, scan.At(tablefs.FS{}, catalog.Ident{}, meta), map[string][]string{
		"databricks": {"hash has the type fixed[8]", "items.element.id has the type uuid", "items.element.id is required"},
		"athena":     {"cannot reach", "hash has the type"},
	})
}

// Each remedy names a property and a value that a topic can have.
func TestSubstitutesExist(t *testing.T) {
	for _, setting := range substitutes {
		name, value, _ := strings.Cut(setting, "=")
		if _, faults := topicconfig.Parse(map[string]string{name: value}); len(faults) > 0 {
			t.Error(fmt.Sprint(faults))
		}
	}
}
