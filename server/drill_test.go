package server

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/recovery/drill"
	"tidewater/tiering/check"
	"tidewater/tiering/manifest"
)

// drilled is a live cluster whose topic t has drilledRecords records in three or more segments in
// the bucket, and a way to that bucket which fails the test on any write.
type drilled struct {
	*node
	w       *world
	cfg     Config
	dir     manifest.Dir
	entries []manifest.Entry

	mu     sync.Mutex
	onRead func(r *http.Request)
}

const drilledRecords = 30

// newDrilled starts the cluster.
func newDrilled(t *testing.T) *drilled {
	w := newWorld(t)
	d := &drilled{node: openNode(t, w.config()), w: w, cfg: w.config()}
	d.dir = manifest.Dir{Layout: d.bucket.Layout(), Topic: "t", ID: record.PartitionID{Topic: d.topic("t", 1, coldOnly())}}
	for end := 10; end <= drilledRecords; end += 10 {
		d.fill("t", 0, end-10, end)
		d.untilCold("t", 0, record.Offset(end))
	}
	r := manifest.NewReader(d.bucket.Store(), d.dir)
	if err := r.Load(t.Context()); err != nil {
		t.Fatal(err)
	}
	d.entries = r.Current().Entries
	d.untilInBucket()
	reading := newWay(t, w.store.Endpoint())
	reading.set(func(r *http.Request) mishap {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			t.Errorf("a drill sends %s %s", r.Method, r.URL)
			return cut
		}
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.onRead != nil {
			d.onRead(r)
		}
		return pass
	})
	d.cfg.Bucket = strings.Replace(d.cfg.Bucket, w.way.URL, reading.URL, 1)
	return d
}

// drill runs a drill, and checks that it leaves no file.
func (d *drilled) drill(opts drill.Options) *drill.Report {
	d.t.Helper()
	opts.Dir = d.t.TempDir()
	report, err := Drill(d.t.Context(), d.cfg, opts, slogOf(&logged{}))
	if err != nil {
		d.t.Fatal(err)
	}
	if left, err := os.ReadDir(opts.Dir); err != nil || len(left) > 0 {
		d.t.Errorf("the drill leaves %v, %v", left, err)
	}
	return report
}

// failsWith checks that a report has exactly one failure.
func failsWith(t *testing.T, r *drill.Report, problem check.Problem, key, detail string) {
	t.Helper()
	if f := r.Failures; r.Passed || len(f) != 1 || f[0].Problem != problem || f[0].Key != key || !strings.Contains(f[0].Detail, detail) {
		t.Errorf("passed %v with failures %+v, want %s %s: %s", r.Passed, f, problem, key, detail)
	}
}

func topicOf(t *testing.T, r *drill.Report, name string) *drill.Topic {
	t.Helper()
	i := slices.IndexFunc(r.Topics, func(x *drill.Topic) bool { return x.Name == name })
	if i < 0 {
		t.Fatalf("the report lacks topic %s; failures: %+v", name, r.Failures)
	}
	return r.Topics[i]
}

// A drill with the configuration of a live broker reads all records and groups, and reports what
// would be lost. It writes nothing to the bucket, connects to no broker, uses no directory of the
// configuration, and does not fence the cluster.
func TestDrillVerifiesAndLeavesTheClusterAlone(t *testing.T) {
	d := newDrilled(t)
	d.topic("local", 1, nil)
	d.topic("rows", 1, withTable())
	d.fill("rows", 0, 0, 4)
	// The restore aborts this transaction. Its record counts, and its marker does not.
	open, _ := openClient(t, d.KafkaAddr(), kgo.TransactionalID("open"), kgo.TransactionTimeout(10*time.Minute))
	if err := errors.Join(open.BeginTransaction(), open.ProduceSync(t.Context(), &kgo.Record{Topic: "rows"}).FirstErr()); err != nil {
		t.Fatal(err)
	}
	until(t, "a group commits", func() error { return d.commitOffset("g", "t", 7) })
	d.untilInBucket()
	seed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var accepting sync.WaitGroup
	accepting.Go(func() {
		if c, err := seed.Accept(); err == nil {
			t.Error("the drill connects to a seed")
			_ = c.Close()
		}
	})
	defer accepting.Wait()
	defer seed.Close()
	// The live broker holds this directory and these addresses.
	d.cfg.DataDir, d.cfg.KafkaAddr, d.cfg.AdminAddr = d.node.cfg.DataDir, d.KafkaAddr(), d.AdminAddr()
	d.cfg.RPCAddr, d.cfg.Seeds = seed.Addr().String(), []string{seed.Addr().String()}

	r := d.drill(drill.Options{All: true})
	if !r.Passed || r.Recovery == nil || r.Loss.AgeSeconds == nil || r.Cluster != d.ClusterID() {
		t.Fatalf("report %+v", r)
	}
	if got := topicOf(t, r, "t"); got.Verified != drilledRecords || got.Offsets != drilledRecords || got.Newest.IsZero() ||
		topicOf(t, r, "rows").Verified != 5 || topicOf(t, r, "rows").Offsets != 6 {
		t.Errorf("topic t: %+v, rows: %+v", got, topicOf(t, r, "rows"))
	}
	if r.Verified.Groups != 1 || r.Verified.GroupOffsets != 1 || !slices.Equal(r.Loss.EmptyTopics, []string{"local"}) {
		t.Errorf("verified %+v, loss %+v", r.Verified, r.Loss)
	}
	if newest, err := manifest.NewestIncarnation(t.Context(), d.bucket.Store(), d.bucket.Layout()); err != nil || newest != 1 {
		t.Errorf("the newest incarnation is %d, %v", newest, err)
	}
	d.fill("t", 0, drilledRecords, drilledRecords+1)
	d.untilInBucket()
}

// A drill fails for a damaged or missing object, names it, and still verifies the other records.
func TestDrillNoticesDamagedAndMissingObjects(t *testing.T) {
	d := newDrilled(t)
	store, e := d.bucket.Store(), d.entries[1]
	body, err := store.Get(t.Context(), e.Key, 0, -1)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		change  func() error
		problem check.Problem
		key     string
	}{
		{func() error {
			return store.Put(t.Context(), e.Key, append(slices.Clone(body[:len(body)-1]), ^body[len(body)-1]))
		}, check.Damaged, e.Key},
		{func() error { return store.Delete(t.Context(), e.Key) }, check.Missing, e.Key},
		// A fetch of the segment before also fails for this index.
		{func() error { _ = store.Put(t.Context(), e.Key, body); return store.Delete(t.Context(), e.Index) }, check.Missing, e.Index},
	} {
		if err := c.change(); err != nil {
			t.Fatal(err)
		}
		r := d.drill(drill.Options{All: true})
		failsWith(t, r, c.problem, c.key, "offsets")
		if got, want := topicOf(t, r, "t").Verified, int64(drilledRecords-(e.Next()-e.Base)); got != want {
			t.Errorf("%s %s: %d records are verified, want %d", c.problem, c.key, got, want)
		}
	}
	failsWith(t, d.drill(drill.Options{Samples: 2}), check.Missing, e.Index, "offsets")
}

// Records that the live cluster deletes during a drill are no failure.
func TestDrillAllowsTheClusterToDelete(t *testing.T) {
	d := newDrilled(t)
	store, e := d.bucket.Store(), d.entries[0]
	d.onRead = func(r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, e.Key) {
			return
		}
		d.onRead = nil
		offsets := kadm.Offsets{}
		offsets.Add(kadm.Offset{Topic: "t", At: int64(e.Next())})
		if _, err := d.admin.DeleteRecords(t.Context(), offsets); err != nil {
			t.Error(err)
			return
		}
		// Wait until the object is retired, and end its grace period.
		for m := manifest.NewReader(store, d.dir); m.Load(t.Context()) == nil && m.Current().LogStart < e.Next(); {
		}
		if err := store.Delete(t.Context(), e.Key); err != nil {
			t.Error(err)
		}
	}
	r := d.drill(drill.Options{All: true})
	if got := topicOf(t, r, "t"); !r.Passed || got.Expired != int64(e.Next()) || got.Verified != drilledRecords-got.Expired {
		t.Errorf("topic %+v, failures %+v", got, r.Failures)
	}
}

// A drill that reaches a limit fails and names the flag. It never passes with a part of its work.
func TestDrillEndsAtItsLimits(t *testing.T) {
	d := newDrilled(t)
	for flag, limits := range map[string]drill.Limits{"--drill-read-max": {ReadBytes: 1},
		"--drill-disk-max": {DiskBytes: 1}, "--drill-memory-max": {MemoryBytes: 1}} {
		failsWith(t, d.drill(drill.Options{All: true, Limits: limits}), drill.Incomplete, "", flag)
	}
}

// Other users of the machine cannot read from the broker of a drill.
func TestDrillBrokerRequiresItsLogin(t *testing.T) {
	d := newDrilled(t)
	cfg := d.cfg.forDrill(objstore.NewReadOnly(d.bucket.Store(), 0), t.TempDir()+"/data")
	if _, err := Restore(t.Context(), cfg, new(drill.Options).Rehearsal(), nil); err != nil {
		t.Fatal(err)
	}
	b, err := startDrill(t.Context(), cfg, slogOf(&logged{}))
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	own, _ := openClient(t, "", b.Client...)
	if _, err := kadm.NewClient(own).ListTopics(t.Context()); err != nil {
		t.Fatal(err)
	}
	_, other := openClient(t, own.OptValue(kgo.SeedBrokers).([]string)[0], kgo.RequestRetries(0))
	if topics, err := other.ListTopics(t.Context()); err == nil {
		t.Errorf("a client without a login lists %v", topics.Names())
	}
}

// The inventory of a real cluster knows all its keys, and the topic of a table.
func TestInventoryKnowsTheTopicOfATable(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	n.topic("a.b", 1, withTable())
	n.fill("a.b", 0, 0, 5)
	cluster, err := Audit(w.config())
	if err != nil {
		t.Fatal(err)
	}
	var rows []check.Row
	has := func(topic string, kind check.Kind) bool {
		return slices.ContainsFunc(rows, func(r check.Row) bool { return r.Topic == topic && r.Kind == kind })
	}
	until(t, "the table is counted", func() error {
		if rows, err = check.Inventory(t.Context(), cluster, check.Prices{}); err == nil && !has("a.b", check.Table) {
			err = fmt.Errorf("rows %+v", rows)
		}
		return err
	})
	if has("", check.Other) {
		t.Errorf("a key of the cluster is not known: %+v", rows)
	}
}
