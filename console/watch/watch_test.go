package watch

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"tidewater/internal/loop"
	"tidewater/internal/testalloc"
)

const (
	ours   = "AAAAAAAAAAAAAAAAAAAAAA"
	theirs = "BBBBBBBBBBBBBBBBBBBBBB"
)

func mustNew(t *testing.T, cfg Config) *Watcher {
	t.Helper()
	w, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func answer(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) }
}

func role(cluster, lag string) string {
	return fmt.Sprintf(`{"role":"read-replica","cluster":%q,"incarnation":1,"lag_seconds":%s}`, cluster, lag)
}

// A wrong setting is refused with its name, and the error quotes no password.
func TestWrongSettingsAreRefused(t *testing.T) {
	replicas := func(entries ...string) Config { return Config{Replicas: entries} }
	for _, c := range []struct {
		cfg  Config
		want string
	}{
		{replicas("http://r:9744"), "entry 1: want NAME=URL"},
		{replicas("a=http://r", "b=r:9744"), "entry 2: want NAME=URL"},
		{replicas("a=http://me:hunter2@r"), "without a login"},
		{replicas("a=http://r?x"), "want NAME=URL"},
		{replicas("a=http://r", "a=http://s"), "used twice"},
		{Config{Replicas: make([]string, replicasMax+1)}, "too many"},
		{Config{DrillMetrics: "s3://logs/drill.prom"}, "console-drill-metrics"},
		{Config{DrillMetrics: "http://me:hunter2@d"}, "without a login"},
		{Config{CA: "doc.go"}, "no PEM certificate"},
	} {
		if _, err := New(c.cfg); err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%+v: %v, want %q", c.cfg, err, c.want)
		}
	}
}

// A hostile address causes a short failure, and no role.
func TestHostileAnswersAreFailures(t *testing.T) {
	for want, handler := range map[string]http.HandlerFunc{
		"larger than 4 KiB": func(w http.ResponseWriter, _ *http.Request) {
			for err := error(nil); err == nil; {
				_, err = w.Write(make([]byte, 1<<10))
			}
		},
		"timeout after": func(w http.ResponseWriter, r *http.Request) {
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		},
		"malformed": func(w http.ResponseWriter, _ *http.Request) {
			conn, _, _ := http.NewResponseController(w).Hijack()
			_, _ = io.WriteString(conn, strings.Repeat("x", 5000)+"\r\n\r\n")
			_ = conn.Close()
		},
		"headers exceeded":    func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("X", strings.Repeat("x", 1<<20)) },
		"status 302":          http.RedirectHandler("/elsewhere", http.StatusFound).ServeHTTP,
		"no admin address":    http.NotFound,
		"not that of":         answer(role("<script>alert(1)</script>", "1")),
		"not that of a":       answer(role(ours, "-1")),
		"is not that of":      answer(role(ours, "1e999")),
		"address is not that": answer(strings.Replace(role(ours, "1"), "read-replica", "king", 1)),
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			server := httptest.NewServer(handler)
			defer server.Close()
			w := mustNew(t, Config{Replicas: []string{"r=" + server.URL}})
			if want != "timeout after" {
				w.client.Timeout = 0 // the test does not depend on the speed of the machine
			}
			w.pollReplica(t.Context(), 0)
			if r := w.Replicas()[0]; r.Role != nil || !strings.Contains(r.Failure, want) || len(r.Failure) > 2*errorBytesMax {
				t.Errorf("%+v", r)
			}
		})
	}
}

// The lag is the highest of the replicas that answer and follow the cluster. An address that never
// answers does not stop the polls of the others.
func TestLagIsThatOfTheSlowestFollower(t *testing.T) {
	hangs := func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
	cfg := Config{Every: time.Millisecond, CA: filepath.Join(t.TempDir(), "ca.pem")}
	for i, handler := range []http.HandlerFunc{hangs, answer(role(theirs, "90")), answer(role(ours, "7")), answer(role(ours, "2"))} {
		server := httptest.NewTLSServer(handler)
		defer server.Close()
		cfg.Replicas = append(cfg.Replicas, fmt.Sprintf("r%d=%s/", i, server.URL))
		if err := os.WriteFile(cfg.CA, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	w := mustNew(t, cfg)
	w.client.Timeout = 0
	if _, known := w.Lag(ours); known {
		t.Error("the lag is known before the first poll")
	}
	ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { _ = w.Run(ctx, ours) })
	_ = loop.Every(ctx, time.Millisecond, func() {
		if !slices.ContainsFunc(w.Replicas()[1:], func(r Replica) bool { return r.Role == nil }) {
			if lag, _ := w.Lag(ours); lag != 7 {
				t.Errorf("the lag is %v, want 7", lag)
			}
			stop()
		}
	})
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		t.Errorf("not all replicas have answered: %+v", w.Replicas())
	}
}

// drillText returns the metrics of a drill. cluster may be empty.
func drillText(bucket, cluster, failures, finished string) string {
	text := fmt.Sprintf("# HELP x\nnode_load1 0.5\ntidewater_drill_failures{bucket=%q} %s\ntidewater_drill_finished_timestamp_seconds{bucket=%[1]q} %[3]s\n",
		bucket, failures, finished)
	if cluster != "" {
		text += fmt.Sprintf("tidewater_drill_info{bucket=%q,cluster_id=%q} 1\n", bucket, cluster)
	}
	return text
}

// Among the metrics of several drills, the newest of this cluster counts.
func TestDrillOfThisClusterIsChosen(t *testing.T) {
	for _, c := range []struct{ text, want string }{
		{drillText("a", theirs, "1", "9") + drillText(`b"`, ours, "2", "1.8e+09") + drillText("c", ours, "3", "5") + drillText("d", "", "4", "2e9"),
			"2 failures"},
		{drillText("a", theirs, "1", "9") + drillText("d", "", "4", "9"), "4 failures"},
		{drillText("a", theirs, "0", "9"), "another cluster"},
		{`tidewater_drill_finished_timestamp_seconds{bucket="a"} 9`, "no metrics of a drill"},
		{"<html>", "no metrics of a drill"},
		{drillText("a", ours, "NaN", "9"), "out of range"},
		{drillText("a", ours, "-1", "9"), "out of range"},
		{drillText("a", ours, "0", "+Inf"), "out of range"},
		{strings.Repeat(drillText("a", ours, "0", "9"), drillLinesMax), "too many"},
	} {
		r, err := parseDrill([]byte(c.text), ours)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(r.Failures, " failures")
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%.300s: %s, want %s", c.text, got, c.want)
		}
	}
}

// A poll that fails keeps the last result. A named pipe does not block it.
func TestDrillResultOutlastsItsFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "drill.prom")
	w := mustNew(t, Config{DrillMetrics: path})
	for _, c := range []struct {
		change  func() error
		failure string
	}{
		{func() error { return os.WriteFile(path, []byte(drillText("a", ours, "2", "9")), 0o600) }, ""},
		{func() error { return os.Truncate(path, metricsBytesMax+1) }, "the answer is larger than 2048 KiB"},
		{func() error { return os.Remove(path) }, "the file does not exist"},
		{func() error { return syscall.Mkfifo(path, 0o600) }, "the path is not that of a regular file"},
	} {
		if err := c.change(); err != nil {
			t.Fatal(err)
		}
		w.pollDrill(t.Context(), ours)
		if d := w.Drill(); d.Last == nil || d.Last.Failures != 2 || d.Failure != c.failure {
			t.Errorf("%+v, want the failure %q", d, c.failure)
		}
	}
}

func FuzzParseDrill(f *testing.F) {
	f.Add([]byte(drillText("a", ours, "0", "9") + `tidewater_drill_recovery_seconds{bucket="a"} 1e15`))
	f.Fuzz(testalloc.Bounded(func(t *testing.T, text []byte) {
		if r, err := parseDrill(text, ours); err == nil && (r.Failures < 0 || r.Recovery != nil && *r.Recovery < 0 || r.Cluster != ours && r.Cluster != "") {
			t.Errorf("%+v", r)
		}
	}))
}
