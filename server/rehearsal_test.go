package server

import (
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/recovery/offline"
	"tidewater/test/testclient"
	"tidewater/tiering/manifest"
)

// A rehearsed restore reads the bucket and changes nothing in it: the cluster goes on, is not
// fenced, and can be restored later. A broker on the directory serves the records and the groups'
// offsets. It refuses records and changes of topics, and says what to do. This also holds after a
// restart, and after a real restore took the incarnation that the rehearsal has.
func TestRehearsalLeavesTheBucketAlone(t *testing.T) {
	w := newWorld(t)
	n := openNode(t, w.config())
	n.topic("t", 1, withTable())
	n.fill("t", 0, 0, 20)
	until(t, "a group commits", func() error { return n.commitOffset("g", "t", 7) })
	n.untilInBucket()

	reading := newWay(t, w.store.Endpoint())
	reading.set(func(r *http.Request) mishap {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			t.Errorf("a rehearsal sends %s %s", r.Method, r.URL)
			return cut
		}
		return pass
	})
	cfg := w.config()
	cfg.Bucket = strings.Replace(cfg.Bucket, w.way.URL, reading.URL, 1)
	report, err := Restore(t.Context(), cfg, offline.RestoreOptions{Rehearse: true}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if report.Records < 20 || report.Incarnation != 2 {
		t.Errorf("report %+v", report)
	}
	privateFrom(t, cfg.DataDir)
	// A configuration file may have the other brokers of the cluster.
	cfg.RPCAddr, cfg.Seeds = "127.0.0.1:1", []string{"127.0.0.1:1", "127.0.0.1:2"}
	serves := func() {
		t.Helper()
		r := openNode(t, withProxy(cfg))
		defer r.close()
		r.mustHold("t", 0, 20)
		proxyOf(r).As("binary").Want("GET /topics/t/partitions/0/records?offset=19&"+testclient.LongPoll, "", "200", `"offset":19}]`)
		proxyOf(r).Want("POST /topics/t", `{"records":[{}]}`, "200", "without --rehearse")
		until(t, "the group's offset is there", func() error { return r.committed("g", "t", 7) })
		p := r.produce("t", 0, batchOf(t, nil, []byte("refused")))
		wantCode(t, "produce to a rehearsal", p.ErrorCode, kerr.PolicyViolation)
		if p.ErrorMessage == nil || !strings.Contains(*p.ErrorMessage, "without --rehearse") {
			t.Errorf("the error does not say what to do: %v", p.ErrorMessage)
		}
		if _, err := r.admin.CreateTopic(t.Context(), 1, 1, nil, "new"); err == nil {
			t.Error("a rehearsal creates a topic")
		}
		if _, err := r.admin.DeleteTopic(t.Context(), "t"); err == nil {
			t.Error("a rehearsal deletes a topic")
		}
	}
	serves()
	serves()
	if newest, err := manifest.NewestIncarnation(t.Context(), n.bucket.Store(), n.bucket.Layout()); err != nil || newest != 1 {
		t.Errorf("the newest incarnation is %d, %v", newest, err)
	}
	n.fill("t", 0, 20, 30)
	n.untilInBucket()

	if _, real := w.restore(); real.Incarnation != 2 {
		t.Errorf("incarnation %d", real.Incarnation)
	}
	serves()
}
