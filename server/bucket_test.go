package server

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/replicas/datadir"
	"tidewater/internal/fetch"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

// seal has all segments written and sealed now.
func (n *node) seal() error {
	for _, h := range n.partitions.All() {
		if err := h.WriteSegments(n.t.Context(), true); err != nil {
			return err
		}
	}
	return nil
}

// localStart is the oldest offset of a partition on the broker's disk.
func (n *node) localStart(topic string, partition int32) (record.Offset, error) {
	log, err := fetch.Open(n.t.Context(), n.client, topic)
	if err != nil {
		return 0, err
	}
	o, err := log.Partitions[partition].Offsets(n.t.Context())
	return o.LocalLogStart, err
}

// untilCold waits until the disk holds nothing below an offset of a partition.
// It does not wait until segments are written and sealed by their age.
func (n *node) untilCold(topic string, partition int32, end record.Offset) {
	n.t.Helper()
	until(n.t, "the disk lets go of what the bucket holds", func() error {
		if err := n.seal(); err != nil {
			return err
		}
		start, err := n.localStart(topic, partition)
		if err == nil && start < end {
			err = fmt.Errorf("local log starts at %d, want %d", start, end)
		}
		return err
	})
}

// committed says whether a group's offset is the given one.
func (n *node) committed(group, topic string, want int64) error {
	r, err := n.admin.FetchOffsets(n.t.Context(), group)
	if err != nil {
		return err
	}
	if o, ok := r.Lookup(topic, 0); !ok || o.At != want {
		return fmt.Errorf("offset of group %s is %+v, want %d", group, o, want)
	}
	return nil
}

// Shows that a bucket that does not answer at the start keeps nobody from hot
// topics and groups, and that all goes to it when it answers.
func TestBucketDownAtStart(t *testing.T) {
	for name, what := range map[string]mishap{"refuses": cut, "hangs": hung} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.way.all(what)
			n := openNode(t, w.config())
			n.topic("plain", 1, nil)
			n.topic("t", 1, withTable())
			n.fill("plain", 0, 0, 10)
			n.fill("t", 0, 0, 10)
			n.mustHold("plain", 0, 10)
			n.mustHold("t", 0, 10)
			until(t, "a group commits", func() error { return n.commitOffset("g", "plain", 7) })
			if n.logged.count("cannot reach the bucket") == 0 {
				t.Error("the log does not tell that the bucket is down")
			}
			w.way.set(nil)
			until(t, "the table is there", func() error { return n.agrees("t", 10) })
		})
	}
}

// Shows that a cluster with data in the bucket starts without it: hot topics
// and groups as they were, cold reads refused by a retriable code until the
// bucket answers, and deletions and new topics not in each other's way.
func TestClusterStartsWithoutItsBucket(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	n := openNode(t, cfg)
	n.topic("plain", 1, nil)
	n.topic("cold", 1, coldOnly())
	n.topic("gone", 1, tiered())
	n.fill("plain", 0, 0, 10)
	n.fill("cold", 0, 0, 10)
	until(t, "a group commits", func() error { return n.commitOffset("g", "plain", 7) })
	n.untilCold("cold", 0, 10)
	n.mustHold("cold", 0, 10)
	n.close()

	w.way.all(hung)
	n = openNode(t, cfg)
	n.mustHold("plain", 0, 10)
	n.fill("plain", 0, 10, 20)
	until(t, "groups are loaded", func() error { return n.committed("g", "plain", 7) })
	if r, err := n.admin.DeleteTopic(t.Context(), "gone"); err != nil || r.Err != nil {
		t.Fatal(err, r.Err)
	}
	// The deletion waits for the bucket for about a minute each time. New topics must not wait for it.
	// On a busy machine one of them may be slow by itself, but not all.
	quick := false
	for i := 0; i < 5 && !quick; i++ {
		began, name := time.Now(), fmt.Sprint("new-", i)
		n.topic(name, 1, nil)
		n.fill(name, 0, 0, 5)
		quick = time.Since(began) < 30*time.Second
	}
	if !quick {
		t.Error("new topics wait for a deletion that waits for the bucket")
	}
	w.way.all(cut)
	until(t, "a cold read is answered before the client's time limit", func() error {
		_, err := n.read("cold", 0, 0)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		if !errors.Is(err, kerr.KafkaStorageError) {
			t.Errorf("cold read without the bucket: %v, want a retriable code that says storage", err)
		}
		return nil
	})
	w.way.set(nil)
	n.mustHold("cold", 0, 10)
	n.fill("cold", 0, 10, 20)
	n.untilCold("cold", 0, 20)
	n.mustHold("cold", 0, 20)
}

// Shows that credentials which have ended keep a cluster's brokers from the
// bucket only, also when they start again; a broker that never used the bucket is
// refused, since its configuration is wrong.
func TestStartWithEndedCredentials(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	ended := cfg
	ended.BucketSecretKey += "?"
	refused(t, ended, nil, "access to the bucket was denied")
	n := openNode(t, cfg)
	n.topic("t", 1, tiered())
	n.fill("t", 0, 0, 10)
	n.untilInBucket()
	n.close()

	n = openNode(t, ended)
	n.mustHold("t", 0, 10)
	n.fill("t", 0, 10, 20)
	if n.logged.count("access to the bucket was denied") == 0 {
		t.Error("the log does not tell that the bucket refuses")
	}
	n.close()
	n = openNode(t, cfg)
	n.mustHold("t", 0, 20)
	n.untilInBucket()
}

// Shows that produce and hot reads go on while the bucket is in trouble, that
// cold reads wait or get a retriable code, and that archive and table have
// everything once when the trouble is over.
func TestBucketTroubleWhileRunning(t *testing.T) {
	for name, k := range map[string]struct {
		what mishap
		pick func(*http.Request) bool // nil is every request
		dead bool                     // nothing can be read
	}{
		"unreachable":        {what: cut, dead: true},
		"answers 503":        {what: busy, dead: true},
		"slow":               {what: slow},
		"credentials expire": {what: expired, dead: true},
		"old lists":          {what: stale, pick: func(r *http.Request) bool { return r.URL.Query().Has("list-type") }},
		"loses put replies":  {what: lost, pick: func(r *http.Request) bool { return r.Method == http.MethodPut }},
		"conflicts on a put": {what: clash, pick: func(r *http.Request) bool { return r.Method == http.MethodPut }},
	} {
		t.Run(name, func(t *testing.T) {
			if testing.Short() && (k.what == expired || k.what == stale) {
				t.Skip("takes long; make test-all runs it")
			}
			w := newWorld(t)
			n := openNode(t, w.config())
			n.topic("t", 1, withTable())
			n.topic("hot", 1, tiered())
			n.fill("t", 0, 0, 50)
			n.fill("hot", 0, 0, 5)
			// If the table or the check read these records from the bucket, they would stay in the cache.
			until(t, "the table has the first records", func() error { return n.agrees("t", 50) })
			n.setProps("t", map[string]string{"local.retention.bytes": "0"})
			n.untilCold("t", 0, 50)
			w.way.set(func(r *http.Request) mishap {
				if k.pick == nil || k.pick(r) {
					return k.what
				}
				return pass
			})
			n.fill("t", 0, 50, 100)
			n.fill("hot", 0, 5, 10)
			n.mustHold("hot", 0, 10)
			if k.dead {
				if _, err := n.read("t", 0, 0); !errors.Is(err, kerr.KafkaStorageError) {
					t.Errorf("cold read: %v, want a retriable code that says storage", err)
				}
			} else {
				n.mustHold("t", 0, 100)
			}
			until(t, "the archive meets the trouble", func() error {
				if w.way.times(k.what) < 3 {
					return errors.New("not yet")
				}
				return nil
			})
			w.way.set(nil)
			n.untilCold("t", 0, 100)
			n.mustHold("t", 0, 100)
			until(t, "the table catches up", func() error { return n.agrees("t", 100) })
		})
	}
}

// A first start with wrong keys for the bucket founds no cluster in the data directory: the next
// start, perhaps with the configuration of another cluster, begins from nothing.
func TestWrongKeysFoundNoCluster(t *testing.T) {
	w := newWorld(t)
	cfg := w.config()
	wrong := cfg
	wrong.BucketSecretKey = "wrong"
	refused(t, wrong, objstore.ErrDenied)
	if id, found, err := datadir.LoadIdentity(cfg.DataDir); err != nil || found && id.Known() {
		t.Errorf("the data directory belongs to cluster %q, %v", id.Cluster, err)
	}
	openNode(t, cfg)
}
