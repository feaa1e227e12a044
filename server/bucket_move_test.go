package server

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/broker/bucket/moving"
	"tidewater/broker/tables"
	"tidewater/catalog"
	"tidewater/catalog/rest"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/scan"
	"tidewater/tiering/move"
)

const listedSecret = "secret-of-the-keys-file"

// moveWorld is a world whose cluster can move to a directory.
type moveWorld struct {
	*world
	to, keys string
}

func newMoveWorld(t *testing.T) *moveWorld {
	w := &moveWorld{world: newWorld(t), to: "file://" + t.TempDir(), keys: filepath.Join(t.TempDir(), "keys.yaml")}
	if err := os.WriteFile(w.keys, []byte("- bucket: "+w.to+"\n  catalog-secret-key: "+listedSecret), 0o600); err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *moveWorld) configIn(dir string) Config {
	c := w.world.configIn(dir)
	c.BucketKeysFile, c.moveLease, c.TailEvery = w.keys, 200*time.Millisecond, 300*time.Millisecond
	return c
}

func (w *moveWorld) move(o moving.Options) {
	w.t.Helper()
	buckets, err := OpenBuckets(w.configIn(""), slog.New(slog.DiscardHandler))
	if err == nil {
		o.AnswerWait, o.PauseMax, o.Workers = patience, 8*patience, 8
		_, err = buckets.Move(w.t.Context(), o)
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

// snapshotRows returns the rows of each snapshot of a topic's table, and fails unless all its files
// are in the bucket that the broker uses.
func (n *node) snapshotRows(topic string) map[int64]int {
	n.t.Helper()
	ctx, files := n.t.Context(), n.tableFiles()
	table, err := n.tables.Catalog().LoadTable(ctx, tables.Ident(topic, "topics"))
	if err != nil {
		n.t.Fatal(err)
	}
	rows := map[int64]int{}
	for _, s := range table.Metadata.Snapshots() {
		rows[s.SnapshotID] = rowsOfSnapshot(n.t, files, table, s)
	}
	return rows
}

func rowsOfSnapshot(t *testing.T, files tablefs.FS, table *catalog.Table, s icetable.Snapshot) (rows int) {
	t.Helper()
	b, err := icetable.MetadataBuilderFromBase(table.Metadata, "")
	if err == nil {
		err = b.SetSnapshotRef(icetable.MainBranch, s.SnapshotID, icetable.BranchRef)
	}
	var then icetable.Metadata
	if err == nil {
		then, err = b.Build()
	}
	if err == nil {
		err = scan.At(files, table.Ident, then).Offsets(t.Context(), scan.Between(0, 0, 1<<40), func(string, int32, int64) error { rows++; return nil })
	}
	if err != nil {
		t.Fatalf("read snapshot %d: %v", s.SnapshotID, err)
	}
	return rows
}

// Shows that a broker, its table and a read replica move to another provider and back without a
// failed request. The table agrees with the log at each stage, old snapshots stay readable, and the
// new bucket has neither old paths nor keys.
func TestBucketMovesAndComesBack(t *testing.T) {
	w := newMoveWorld(t)
	n := openNode(t, w.configIn(t.TempDir()))
	n.topic("t", 1, withTable())
	n.topic("cold", 1, coldOnly())
	n.fill("cold", 0, 0, 10)
	rows := 0
	grow := func() {
		t.Helper()
		n.fill("t", 0, rows, rows+5)
		rows += 5
		until(t, "the table has all rows", func() error { return n.agrees("t", int64(rows)) })
	}
	grow()
	n.untilCold("cold", 0, 10)
	cfg := w.configIn(t.TempDir())
	cfg.Replica = true
	replica := openNode(t, cfg)
	engine, err := rest.Open(t.Context(), rest.Config{URI: "http://" + n.CatalogAddr()})
	if err != nil {
		t.Fatal(err)
	}
	before, ident := n.snapshotRows("t"), tables.Ident("t", "topics")
	loaded, err := engine.LoadTable(t.Context(), ident)
	if err != nil {
		t.Fatal(err)
	}
	stopLoads := loadsOf(t, "http://"+n.CatalogAddr()+"/v1/namespaces/topics/tables/t")
	var stage move.Stage
	w.move(moving.Options{To: w.to, Progress: func(p move.Progress) {
		if p.Stage == stage {
			return
		}
		if stage = p.Stage; stage == move.StagePause {
			n.fill("t", 0, rows, rows+5)
			rows += 5
			n.mustHold("cold", 0, 10)
		} else if stage == move.StageCopy && p.Pass == 1 {
			grow()
		}
	}})
	grow()
	stopLoads()
	check := func(url string) {
		t.Helper()
		now := n.snapshotRows("t")
		for id, want := range before {
			if now[id] != want || want == 0 {
				t.Errorf("snapshot %d had %d rows and has %d", id, want, now[id])
			}
		}
		until(t, "the replica has all records", func() error { return replica.holds("t", 0, rows) })
		replica.mustHold("cold", 0, 10)
		if got, _ := replica.buckets.Known(); !strings.HasPrefix(got, url) {
			t.Errorf("the replica reads %s, want %s", got, url)
		}
	}
	check(w.to)
	wantNowhere(t, strings.TrimPrefix(w.to, "file://"), loaded.Metadata.Location(), listedSecret)
	if wantNowhere(t, w.dir, listedSecret); n.logged.count(listedSecret) > 0 {
		t.Error("the log has a secret")
	}

	// An engine has written a snapshot to the old bucket before the move.
	late := *loaded.Metadata.CurrentSnapshot()
	late.SnapshotID, late.SequenceNumber, late.TimestampMs = 1, 1000, time.Now().UnixMilli()
	if _, _, err := engine.CommitTable(t.Context(), ident, nil, []icetable.Update{icetable.NewAddSnapshotUpdate(&late)}); !errors.Is(err,
		catalog.ErrInvalid) || !strings.Contains(err.Error(), "has moved") {
		t.Errorf("a commit of files in the old bucket returns %v", err)
	}

	w.move(moving.Options{To: n.cfg.Bucket, Progress: func(move.Progress) {}})
	grow()
	check("s3://")
}

// loadsOf loads a table again and again, until the returned function is called.
func loadsOf(t *testing.T, url string) (stop func()) {
	done := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for {
			r, err := http.Get(url)
			if err != nil {
				t.Errorf("load the table: %v", err)
				return
			}
			if _ = r.Body.Close(); r.StatusCode != http.StatusOK {
				t.Errorf("load the table: %s", r.Status)
			}
			select {
			case <-done:
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
	})
	stop = sync.OnceFunc(func() { close(done); running.Wait() })
	t.Cleanup(stop)
	return stop
}

// wantNowhere fails if a file below dir has one of the texts.
func wantNowhere(t *testing.T, dir string, texts ...string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		body, _ := os.ReadFile(filepath.Join(dir, name)) // the broker may have deleted it
		for _, text := range texts {
			if bytes.Contains(body, []byte(text)) {
				return fmt.Errorf("%s has %q", name, text)
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

// Shows that three brokers move under load while one is down, and that this one follows when it
// starts with the old bucket. A restore refuses the old bucket, and gets every record from the new
// one.
func TestBucketMovesWhileABrokerIsDown(t *testing.T) {
	w := newMoveWorld(t)
	ns := openNodes(t, threeOf(t, w.configIn))
	ns.topic(0, "t", 3, tiered())
	ns.all[0].untilMetadataHas("t")
	l := ns.load("t")
	l.more(t, 50)
	ns.again(2, func() { w.move(moving.Options{To: w.to, Without: []int32{3}, Progress: func(move.Progress) {}}) })
	l.more(t, 50)
	l.end(t)
	for _, n := range ns.all {
		until(t, "the broker uses the new bucket and says so", func() error {
			if p := n.buckets.Problems(); len(p) == 0 || !strings.Contains(p[0].Cause, w.to) || n.logged.count("a bucket move leads to another bucket") != 1 {
				return fmt.Errorf("problems: %v", p)
			}
			return nil
		})
	}
	until(t, "the bucket has all records", func() error {
		stored := 0
		for _, n := range ns.all {
			for _, h := range n.partitions.All() {
				if _, leads := h.Marks(); leads && h.Topic == "t" {
					stored += int(n.bucket.End(h.ID()))
				}
			}
		}
		if stored != l.count() {
			return fmt.Errorf("%d of %d", stored, l.count())
		}
		return nil
	})
	for _, n := range ns.all {
		n.close()
	}
	cfg := w.configIn(t.TempDir())
	_, err := Restore(t.Context(), cfg, takeOver, nil)
	wantRefusal(t, err, "outdated copy", w.to)
	cfg.Bucket, cfg.BucketAccessKey, cfg.BucketSecretKey = w.to, "", ""
	if _, err := Restore(t.Context(), cfg, takeOver, nil); err != nil {
		t.Fatal(err)
	}
	sameLog(t, openNode(t, cfg).client, "t", 3, l)
}
