package commit

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	icetable "github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/history"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

const flightSchema = `{"type": "object", "properties": {
	"carrier": {"type": "string"}, "flight": {"type": "integer"}, "delay": {"type": ["number", "null"]}}, "required": ["carrier"]}`

// world is a log, a bucket and a catalog; committers come and go.
type world struct {
	changed func(context.Context, icetable.Metadata) // for the real catalog

	t       *testing.T
	clock   time.Time
	random  uint64
	mem     *objstore.Mem
	store   *objstore.Fault
	catalog *icebergtest.Catalog
	// real uses our own catalog over the store in place of catalog.
	real bool
	// external treats the catalog as another company's.
	external bool
	parts    []*icebergtest.Partition
	bucket   map[int32]record.Offset // nil: everything is in the bucket
	owner    snapshot.Owner
	topic    Topic
	live     map[record.TopicID]bool // topics that exist; nil: whoever asks does, and no other
	forks    map[int32]history.Fork  // of the last restore; nil: the bucket does not have them
	requests parallel.Func
	merges   int // drain merges groups of so many files; 0: none
	// crashed: each call panics. Code that recovers from that returns an error.
	crashed bool
}

func newWorld(t *testing.T, partitions int, json bool) *world {
	w := &world{t: t, clock: time.Unix(1_700_000_000, 0), owner: snapshot.Owner{Topic: record.TopicID{1}, Incarnation: 1}}
	w.mem = objstore.NewMem(func() time.Time { return w.clock })
	w.store = &objstore.Fault{Store: w.mem}
	w.requests = parallel.Func(nil).Run // reads ahead, in one goroutine
	w.catalog = icebergtest.NewCatalog("s3://lake/tables")
	for p := range partitions {
		w.parts = append(w.parts, icebergtest.NewPartition(w.owner.Topic, int32(p)))
	}
	w.topic.Mode = mode.KeyValue{}
	if json {
		value, err := columns.Compile(flightSchema)
		if err != nil {
			t.Fatal(err)
		}
		w.topic.Mode = mode.JSON{Value: value}
	}
	return w
}

func (w *world) fs() tablefs.FS {
	return tablefs.FS{Store: w.store, Root: "s3://lake", Concurrent: w.requests}
}

func ident() catalog.Ident {
	return catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: "flights"}
}

// tables is a catalog as a process that just started has it.
func (w *world) tables() catalog.Catalog {
	if !w.real {
		return w.catalog
	}
	s, err := server.New(server.Config{Store: w.store, Root: "s3://lake", ClusterID: "c", Concurrent: w.requests, Now: func() time.Time { return w.clock },
		TopicOf: func(icetable.Metadata) string { return "t" }, Changed: w.changed,
		Amend: func(id catalog.Ident, before, after icetable.Metadata) []icetable.Update {
			return history.KeepBeforeChange(id, ident(), before, after, w.owner.Incarnation, time.Now())
		},
		UUID: func() (u uuid.UUID) {
			w.random++
			binary.BigEndian.PutUint64(u[:], w.random)
			return u
		}})
	if err != nil {
		w.t.Fatal(err)
	}
	return s
}

const testWindow = 24 * time.Hour

// The limits that the tests expect of packages snapshot, maintain and history.
const (
	manifestTier  = 8
	expireBatch   = 10
	mergeTriesMax = 3
	keptMax       = 100
)

func (w *world) config() Config {
	owner, window := w.owner.Topic, func() time.Duration { return testWindow }
	if w.external {
		window = nil
	}
	cfg := Config{
		Config: snapshot.Config{
			External: w.external, Catalog: w.tables(), FS: w.fs(), Ident: ident(), Owner: w.owner,
			Sources: func() []translate.Source {
				var out []translate.Source
				for _, p := range w.parts {
					out = append(out, p)
				}
				return out
			},
			RestoreWindow: window,
			MayHave: func(_ context.Context, _ catalog.Ident, other record.TopicID) error {
				if w.live[other] || w.live != nil && !w.live[owner] {
					return errors.New("by the newest state")
				}
				return nil
			},
			Now: func() time.Time { w.clock = w.clock.Add(time.Millisecond); return w.clock },
			Random: func() uint64 {
				w.random += 0x9e3779b97f4a7c15
				z := (w.random ^ w.random>>30) * 0xbf58476d1ce4e5b9
				z = (z ^ z>>27) * 0x94d049bb133111eb
				return z ^ z>>31
			},
		},
		History: history.Config{
			Forks: func(context.Context, uint64) (map[int32]history.Fork, bool, error) {
				return w.forks, w.forks != nil, nil
			},
			LeaderOffsets: func(_ context.Context, id record.PartitionID) (logio.Offsets, error) {
				return w.parts[id.Partition].Offsets()
			},
		},
		Topic: w.topic,
		BucketEnd: func(id record.PartitionID) record.Offset {
			if w.bucket == nil {
				return w.parts[id.Partition].End()
			}
			return w.bucket[id.Partition]
		},
		NewestTopic: func(context.Context) (Topic, error) { return w.topic, nil },
	}
	if own, ok := cfg.Catalog.(*server.Server); ok && !w.external {
		cfg.Point = own.PointTable
	}
	return cfg
}

func (w *world) committer() *Committer {
	c, err := New(w.config())
	if err != nil {
		w.t.Fatal(err)
	}
	return c
}

// again deletes the topic and makes it again under its name.
func (w *world) again() {
	w.owner.Topic[0]++
	for p := range w.parts {
		w.parts[p] = icebergtest.NewPartition(w.owner.Topic, int32(p))
	}
}

// drain runs rounds until nothing moves.
func (w *world) drain(c *Committer) {
	w.t.Helper()
	for range 20 {
		r, err := c.RunOnce(context.Background())
		if err != nil && w.crashed {
			panic(crash{})
		} else if err != nil {
			w.t.Fatal(err)
		}
		if w.merges > 0 {
			c.cfg.Maintain.MergeFiles = w.merges
			w.merge(c)
		}
		if !r.Moved && !r.Behind {
			return
		}
	}
	w.t.Fatal("twenty rounds and no end")
}

// rows returns partition/offset of every row of a table, sorted, doubles kept.
func (w *world) rows(id catalog.Ident) []string {
	w.t.Helper()
	t, err := scan.Open(context.Background(), w.tables(), w.fs(), id)
	if err != nil {
		w.t.Fatal(err)
	}
	var out []string
	if err := t.Offsets(context.Background(), nil, func(_ string, p int32, o int64) error {
		out = append(out, fmt.Sprintf("%d/%05d", p, o))
		return nil
	}); err != nil {
		w.t.Fatal(err)
	}
	slices.Sort(out)
	return out
}

func (w *world) deadIdent() catalog.Ident {
	return catalog.Ident{Namespace: ident().Namespace, Name: ident().Name + snapshot.DeadSuffix}
}

func want(partition int32, offsets ...int) []string {
	var out []string
	for _, o := range offsets {
		out = append(out, fmt.Sprintf("%d/%05d", partition, o))
	}
	return out
}

func upTo(n int) []int {
	out := make([]int, n)
	for i := range out {
		out[i] = i
	}
	return out
}

func (w *world) equal(name string, got []string, wants ...[]string) {
	w.t.Helper()
	all := slices.Concat(wants...)
	slices.Sort(all)
	if !slices.Equal(got, all) {
		w.t.Fatalf("%s holds\n%v, want\n%v", name, got, all)
	}
}

// ends returns the table's offsets by partition.
func ends(c *Committer) map[int32]record.Offset {
	out := map[int32]record.Offset{}
	for p, m := range maps.All(c.Offsets().Marks) {
		out[p] = m.End
	}
	return out
}
