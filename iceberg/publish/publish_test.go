package publish

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"golang.org/x/sync/semaphore"

	"tidewater/catalog"
	"tidewater/catalog/glue"
	"tidewater/catalog/glue/gluetest"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/internal/tablefile"
)

const inGlue = "topics.web_clicks"

// world is a topic whose committer keeps only its newest snapshot, and deletes all else at once.
type world struct {
	Publisher
	t         *testing.T
	clock     time.Time
	glue      *gluetest.Server
	log       *icebergtest.Partition
	committer *commit.Committer
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, clock: time.Now().Add(-100 * time.Hour).Truncate(time.Second), glue: gluetest.New(t), log: icebergtest.NewPartition(record.TopicID{1}, 0)}
	now := func() time.Time { return w.clock }
	keys := aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
		return aws.Credentials{AccessKeyID: "a", SecretAccessKey: "b"}, nil
	})
	client := glue.New(glue.Config{Endpoint: w.glue.URL, Region: "here", Keys: keys, HTTP: &http.Client{}})
	w.Publisher = Publisher{Catalog: icebergtest.NewCatalog("s3://lake/tables"), FS: tablefs.FS{Store: objstore.NewMem(now), Root: "s3://lake"},
		Ident: catalog.Ident{Namespace: catalog.Namespace{"topics"}, Name: "Web-Clicks"}, Owner: snapshot.Owner{Topic: record.TopicID{1}, Incarnation: 2},
		Glue: func(string) (*glue.Client, error) { return client, nil }, Now: now, Large: semaphore.NewWeighted(1)}
	var err error
	w.committer, err = commit.New(commit.Config{
		Config: snapshot.Config{
			Catalog: w.Catalog, FS: w.FS, Ident: w.Ident, Owner: w.Owner,
			Sources: func() []translate.Source { return []translate.Source{w.log} },
			Now:     now, Random: rand.Uint64,
		},
		Maintain:  maintain.Config{SnapshotsMin: 1, SnapshotsMax: 1},
		Topic:     commit.Topic{Mode: mode.KeyValue{}},
		BucketEnd: func(record.PartitionID) record.Offset { return w.log.End() },
	})
	must(t, err)
	return w
}

// commit adds records to the table, some time later.
func (w *world) commit(after time.Duration, values ...string) {
	if w.clock = w.clock.Add(after); len(values) > 0 {
		w.log.AppendValues(values...)
	}
	_, err := w.committer.RunOnce(w.t.Context())
	must(w.t, err)
	for _, job := range []maintain.Job{{Kind: maintain.JobExpire}, {Kind: maintain.JobClean, Now: true, OlderThan: new(maintain.OrphanAgeMin)}} {
		_, err := w.committer.Maintain(w.t.Context(), job)
		must(w.t, err)
	}
}

func (w *world) pointer() string { return w.glue.Parameters(inGlue)[glue.MetadataLocation] }

// rows counts the rows that an engine finds behind a pointer.
func (w *world) rows(pointer string) (n int64, _ error) {
	text, err := w.FS.Read(w.t.Context(), pointer)
	if err != nil {
		return 0, err
	}
	meta, err := tablefile.Metadata(text)
	if err != nil {
		return 0, err
	}
	table := scan.At(w.FS, w.Ident, meta)
	files, _, err := table.Files(w.t.Context())
	for _, f := range files {
		if _, exists, _ := table.Size(w.t.Context(), &f); exists {
			n += f.Count()
		}
	}
	return n, err
}

// kept returns the numbers of tags and of copies.
func (w *world) kept() (tags, copies int) {
	t, err := w.Catalog.LoadTable(context.Background(), w.Ident)
	must(w.t, err)
	page, err := w.FS.Store.List(context.Background(), "tables/Web-Clicks"+copiesFolder, "", 1000)
	must(w.t, err)
	return len(tagsOf(t.Metadata)), len(page.Objects)
}

// Requests to Glue fail or lose their replies, for minutes or for hours. Shows that each pointer
// has its rows until an hour after it was replaced, and that little else is kept.
func TestEveryRecentPointerCanBeRead(t *testing.T) {
	for seed := range uint64(2) {
		w, rng := newWorld(t), rand.New(rand.NewPCG(seed, 0))
		type seen struct {
			rows int64
			last time.Time
		}
		pointers, failing := map[string]seen{}, 0
		w.commit(0)
		for step := range 60 {
			w.commit(time.Duration(1+rng.IntN(20))*time.Minute, "row")
			if p, ok := pointers[w.pointer()]; ok {
				pointers[w.pointer()] = seen{p.rows, w.clock}
			}
			if failing = max(failing-1, 0); rng.IntN(10) == 0 {
				failing = rng.IntN(12)
			}
			fault, reads := gluetest.Fault(min(failing, 1+rng.IntN(2))), rng.IntN(4) == 0
			w.glue.SetFault(func(operation string) gluetest.Fault {
				if operation == "GetTable" && !reads {
					return gluetest.None
				}
				return fault
			})
			err := w.Run(t.Context(), "aws")
			if pointer := w.pointer(); pointer != "" && pointers[pointer].last.IsZero() {
				n, _ := w.rows(pointer) // the loop below reports an error
				pointers[pointer] = seen{n, w.clock}
			}
			if (err == nil) != (failing == 0) || err == nil && pointers[w.pointer()].rows != int64(step+1) {
				t.Fatalf("seed %d, step %d: Glue has %d rows: %v", seed, step, pointers[w.pointer()].rows, err)
			}
			recent := 0
			for pointer, p := range pointers {
				if w.clock.Sub(p.last) > KeptFor {
					continue
				}
				recent++
				if n, err := w.rows(pointer); err != nil || n != p.rows {
					t.Fatalf("seed %d, step %d: a pointer of %s ago has %d of %d rows: %v", seed, step, w.clock.Sub(p.last), n, p.rows, err)
				}
			}
			// A run after a failure makes two publications, and this test sees only the second.
			if tags, copies := w.kept(); err == nil && (tags > 2*recent || copies != tags) {
				t.Fatalf("seed %d, step %d: %d tags and %d copies for %d pointers", seed, step, tags, copies, recent)
			}
		}
		w.glue.SetFault(nil)
		for range 2 {
			must(t, w.Run(t.Context(), "aws"))
			w.clock = w.clock.Add(KeptFor + time.Second)
		}
		if tags, copies := w.kept(); tags != 1 || copies != 1 {
			t.Errorf("an idle table keeps %d tags and %d copies", tags, copies)
		}
	}
}

func TestEmptyTableIsPublishedOnce(t *testing.T) {
	w := newWorld(t)
	if err := w.Run(t.Context(), "aws"); !errors.Is(err, catalog.ErrNoTable) {
		t.Errorf("without a table: %v", err)
	}
	w.commit(0)
	must(t, w.Run(t.Context(), "aws"))
	first := w.pointer()
	w.clock = w.clock.Add(2 * KeptFor)
	must(t, w.Run(t.Context(), "aws"))
	if n, err := w.rows(first); err != nil || n != 0 || w.pointer() != first {
		t.Errorf("the pointer has moved to %s, or has %d rows: %v", w.pointer(), n, err)
	}
}

// A user's tag with the highest number stops no publication.
func TestTagsOfUsersDoNotStopThePublication(t *testing.T) {
	w := newWorld(t)
	w.commit(0, "row")
	loaded, err := w.Catalog.LoadTable(t.Context(), w.Ident)
	must(t, err)
	for _, number := range []int64{1<<62 - 1, 1<<32 - 2} {
		_, err = w.tag(t.Context(), loaded.Metadata, "aws", number)
		must(t, err)
	}
	for want := int64(2); want < 5; want++ {
		w.commit(time.Minute, "row")
		must(t, w.Run(t.Context(), "aws"))
		if n, err := w.rows(w.pointer()); n != want {
			t.Fatalf("Glue has %d of %d rows: %v", n, want, err)
		}
	}
}

// A user stores a long text where the catalog's name belongs. The publisher does not use it.
func TestPropertyThatIsNoNameIsIgnored(t *testing.T) {
	w := newWorld(t)
	w.commit(0, "row")
	loaded, err := w.Catalog.LoadTable(t.Context(), w.Ident)
	must(t, err)
	_, err = w.tag(t.Context(), loaded.Metadata, strings.Repeat("x", 1<<20), 1)
	must(t, err)
	known := w.Glue
	w.Glue = func(name string) (*glue.Client, error) {
		if name != "aws" {
			t.Errorf("the publisher uses a name of %d bytes", len(name))
		}
		return known(name)
	}
	must(t, w.Run(t.Context(), "aws"))
}

// The publisher neither changes nor deletes an entry that is no longer its own.
func TestForeignEntryIsLeftAlone(t *testing.T) {
	for key, value := range map[string]string{paramTopic: "other", paramIncarnation: "3", glue.MetadataLocation: "s3://lake/optimized.json"} {
		w := newWorld(t)
		w.commit(0, "row")
		must(t, w.Run(t.Context(), "aws"))
		w.glue.SetParameter(inGlue, key, value)
		pointer := w.pointer()
		w.commit(time.Minute, "row")
		if err := w.Run(t.Context(), "aws"); !errors.Is(err, ErrForeign) || !strings.Contains(err.Error(), inGlue) {
			t.Errorf("with another %s: %v", key, err)
		}
		if must(t, w.Run(t.Context(), "")); w.pointer() != pointer {
			t.Errorf("with another %s, the pointer has become %q", key, w.pointer())
		}
	}
}

// A restored cluster takes the entry over, and keeps what users have added to it. When the topic is
// no longer published, nothing is left.
func TestPublicationOutlivesARestoreAndEnds(t *testing.T) {
	w := newWorld(t)
	w.commit(0, "row")
	must(t, w.Run(t.Context(), "aws"))
	w.glue.SetParameter(inGlue, "owner", "analytics")
	restored := w.Publisher
	restored.Owner.Incarnation++
	must(t, restored.Run(t.Context(), "aws"))
	if err := w.Run(t.Context(), "aws"); !errors.Is(err, ErrForeign) || w.glue.Parameters(inGlue)["owner"] != "analytics" {
		t.Errorf("the entry has %v, and the old cluster gets %v", w.glue.Parameters(inGlue), err)
	}
	must(t, restored.Run(t.Context(), ""))
	if tags, copies := w.kept(); tags+copies > 0 || w.pointer() != "" {
		t.Errorf("%d tags, %d copies and the pointer %q are left", tags, copies, w.pointer())
	}
}

// sizedCatalog reports a size for all metadata.
type sizedCatalog struct {
	catalog.Catalog
	bytes int64
}

func (c sizedCatalog) LoadTable(ctx context.Context, ident catalog.Ident) (*catalog.Table, error) {
	t, err := c.Catalog.LoadTable(ctx, ident)
	if err == nil {
		t.MetadataBytes = c.bytes
	}
	return t, err
}

// A publication copies the metadata several times. So large ones take turns, and small ones pass.
func TestLargeTablesArePublishedOneAtATime(t *testing.T) {
	w := newWorld(t)
	w.commit(0, "a")
	large := w.Publisher
	large.Catalog = sizedCatalog{w.Catalog, largeBytes + 1}
	_, release, err := large.load(t.Context())
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := large.Run(ctx, "glue"); !errors.Is(err, context.DeadlineExceeded) || w.pointer() != "" {
		t.Errorf("a second large table is published at %q: %v", w.pointer(), err)
	}
	must(t, w.Run(t.Context(), "glue"))
	release()
	must(t, errors.Join(large.Run(t.Context(), "glue"), large.Run(t.Context(), "glue")))
}
