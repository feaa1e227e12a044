package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"tidewater/internal/devenv/s3"
	"tidewater/internal/objstore"
	"tidewater/recovery/drill"
)

// With the configuration file of a live broker, the drill, the inventory and the check work as the
// documents say. After a segment is lost, drill and check name it and exit with code 3, and a
// scheduled drill keeps running and counts the failure in its metrics.
func TestDrillAndBucketCommandsNoticeALostSegment(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	server, err := s3.Open(s3.Config{Dir: filepath.Join(dir, "bucket"), Addr: "127.0.0.1:0", NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })
	store, err := objstore.OpenS3(objstore.Config{Endpoint: server.Endpoint(), Bucket: s3.Bucket, AccessKey: server.AccessKey(), SecretKey: server.SecretKey()})
	if err != nil {
		t.Fatal(err)
	}
	bs := newBrokers(t, 1, 1)
	bs.keys[0]["bucket"] = fmt.Sprintf("s3://%s?endpoint=%s", s3.Bucket, server.Endpoint())
	bs.keys[0]["bucket-access-key"], bs.keys[0]["bucket-secret-key"] = server.AccessKey(), server.SecretKey()
	bs.start(0)
	config := "--config=" + bs.config(0)
	must(t, "", "topic", "create", "orders", "--tiered", "--config", "segment.ms=200", bs.kafka())
	must(t, "one\n", "produce", "orders", bs.kafka())
	var segment string
	until(t, "a manifest names a segment", func() error {
		page, err := store.List(t.Context(), "", "", 0)
		for _, o := range page.Objects {
			if strings.Contains(o.Key, "/orders~") && strings.HasSuffix(o.Key, ".segment") {
				segment = o.Key
			}
		}
		if err != nil || segment == "" {
			return errors.Join(err, errors.New("there is no segment"))
		}
		_, err = store.Head(t.Context(), path.Dir(segment)+"/manifest/0000000000000001")
		return err
	})
	until(t, "the metadata and a tail object are in the bucket, and the drill passes", func() error {
		out, _, err := cli(t, "", "restore", "--drill", config, "--format=json", "--drill-dir", dir)
		var r drill.Report
		if err = errors.Join(err, json.Unmarshal([]byte(out), &r)); err == nil && (r.Verified.Records != 1 || r.Loss.AgeSeconds == nil) {
			err = errors.New(out)
		}
		return err
	})
	prices := filepath.Join(dir, "prices.yaml")
	if err := os.WriteFile(prices, []byte("per-gib-month: 0\nper-1000-objects-month: 1000"), 0o600); err != nil {
		t.Fatal(err)
	}
	var row struct {
		Topic, Kind string
		Objects     float64
		Cost        float64 `json:"monthly_cost"`
	}
	out := must(t, "", "bucket", "inventory", config, "--prices", prices, "--format=json")
	if err := json.NewDecoder(strings.NewReader(out)).Decode(&row); err != nil || row.Topic != "orders" || row.Kind != "log" || row.Cost < 2.9 {
		t.Errorf("inventory: %s%v", out, err)
	}
	must(t, "", "bucket", "check", config, "--read-all", "--repair")

	if err := store.Delete(t.Context(), segment); err != nil {
		t.Fatal(err)
	}
	metrics := filepath.Join(dir, "reports", "drill.prom")
	p := start(t, dir, "restore", "--drill", config, "--drill-dir", dir, "--every=1s", "--report-dir=reports", "--metrics-file", metrics)
	var commands sync.WaitGroup
	for _, args := range [][]string{{"bucket", "check", config}, {"restore", "--drill", config, "--drill-dir", dir}} {
		commands.Go(func() {
			out, said, err := cli(t, "", args...)
			if exit := (*exec.ExitError)(nil); !errors.As(err, &exit) || exit.ExitCode() != exitDifference || !strings.Contains(out, segment) {
				t.Errorf("%v: %s%s%v", args, out, said, err)
			}
		})
	}
	commands.Wait()
	until(t, "two drills have saved their reports", func() error {
		if pages, _ := filepath.Glob(filepath.Join(dir, "reports", "*.html")); len(pages) < 2 {
			return fmt.Errorf("pages: %v", pages)
		}
		return nil
	})
	p.end(syscall.SIGTERM)
	if text, err := os.ReadFile(metrics); err != nil || !strings.Contains(string(text), "tidewater_drill_failures{") ||
		strings.Contains(string(text), `"} 0`+"\n# HELP tidewater_drill_finished") {
		t.Errorf("metrics: %s%v", text, err)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "tidewater-drill-*")); p.Err() != nil || len(left) > 0 {
		t.Errorf("the schedule ends with %v and leaves %v", p.Err(), left)
	}
}

// A flag of the drill never starts a real restore, which would fence the cluster.
func TestDrillFlagsNeedTheDrill(t *testing.T) {
	t.Parallel()
	refused(t, []string{"restore", "--bucket=s3://b", "--take-over", "--verify=sample"}, "add --drill")
	refused(t, []string{"restore", "--bucket=s3://b", "--drill", "--take-over", "--data-dir=d", "--verify=some"}, "choose one", "--drill-dir", "sample or all")
}
