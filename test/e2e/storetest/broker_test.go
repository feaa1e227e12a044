//go:build stores

package storetest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"tidewater/internal/devenv/run"
	"tidewater/internal/objstore"
)

// cluster is one broker on a store.
type cluster struct {
	t                     *testing.T
	url, key              string
	kafka, admin, catalog string
	broker                *run.Process
	records               string // of the topic orders, one per line
	n                     int
}

func (c *cluster) flags(dir string) []string {
	access, secret := keys(c.url, c.key)
	return []string{"--data-dir", dir, "--bucket", c.url, "--bucket-access-key", access, "--bucket-secret-key", secret}
}

func (c *cluster) start(dir string) {
	must(c.t, run.FreeAddrs(&c.kafka, &c.admin, &c.catalog))
	access, secret := keys(c.url, c.key)
	args := append([]string{"broker", "--kafka-addr", c.kafka, "--admin-addr", c.admin, "--catalog-addr", c.catalog, "--registry-addr", "",
		"--catalog-access-key", access, "--catalog-secret-key", secret, "--tail-every", "100ms", "--delete-grace", "1s"}, c.flags(dir)...)
	// Engines cannot resolve the name for virtual-host style.
	if strings.Contains(c.url, domain) {
		args = append(args, "--catalog-s3-endpoint", "http://"+minioAddr)
	}
	p, err := run.Start("broker", filepath.Join(c.t.TempDir(), "broker.log"), exec.Command("tidewater", args...))
	must(c.t, err)
	c.broker = p
	c.t.Cleanup(func() {
		if p.Kill(); c.t.Failed() {
			c.t.Log(p.Tail(30))
		}
	})
	must(c.t, p.Ready(c.t.Context(), c.admin, limit))
}

// produce adds records to orders, and waits until its table has them.
func (c *cluster) produce(n int) {
	var lines strings.Builder
	for range n {
		fmt.Fprintf(&lines, "%0200d\n", c.n)
		c.n++
	}
	c.records += lines.String()
	_, err := try(lines.String(), "tidewater", "produce", "orders", "-b", c.kafka)
	must(c.t, err)
	c.wait("the table", func() bool {
		rows, err := try("", "tidewater", "sql", "select * from orders", "--format", "json", "--catalog", "http://"+c.catalog)
		return err == nil && strings.Count(rows, "\n") == c.n
	})
}

func (c *cluster) wait(what string, ok func() bool) {
	c.t.Helper()
	must(c.t, c.broker.Wait(c.t.Context(), limit, what, ok))
}

// check reads log and table, and fails if the broker has complained about anything.
func (c *cluster) check() {
	// Each line ends with the value.
	consumed := do(c.t, "tidewater", "consume", "orders", "--from", "earliest", "-b", c.kafka)
	if got := regexp.MustCompile(`(?m)^.*[ \t]`).ReplaceAllString(consumed, ""); got != c.records {
		c.t.Fatalf("consumed %d bytes that differ from the %d produced", len(got), len(c.records))
	}
	do(c.t, "tidewater", "verify", "orders", "-b", c.kafka, "--catalog", "http://"+c.catalog)
	do(c.t, "tidewater", "cluster", "status", "--admin", c.admin)
	for line := range strings.Lines(c.broker.Output()) {
		if (strings.Contains(line, "level=WARN") || strings.Contains(line, "level=ERROR")) && !strings.Contains(line, "metadata-key-file") {
			c.t.Errorf("the broker logs %s", line)
		}
	}
}

// has reports whether the store has a key with a suffix.
func has(t *testing.T, s objstore.Store, suffix string) bool {
	for after := ""; ; {
		page, err := s.List(t.Context(), "", after, 0)
		must(t, err)
		for _, o := range page.Objects {
			if after = o.Key; strings.HasSuffix(after, suffix) {
				return true
			}
		}
		if !page.More {
			return false
		}
	}
}

// A broker writes a tiered topic with a table, expires snapshots and deletes a topic. It is killed
// and loses its disk. The restored broker has all records and continues, and engines read the
// table.
func TestBrokerIsRestored(t *testing.T) {
	for name, create := range map[string]func(t *testing.T) (url, key string){
		"path":      func(t *testing.T) (string, string) { return bucket(t, "path"), rootKey },
		"directory": func(t *testing.T) (string, string) { return "file://" + t.TempDir(), rootKey },
		"virtual-host-kms": func(t *testing.T) (string, string) {
			return virtual(bucket(t, "virtual")) + "&sse=kms&kms-key=" + kmsKey, rootKey
		},
		"delete-markers": func(t *testing.T) (string, string) { return lockedBucket(t, "markers", "s3:DeleteObject"), "markers" },
		"no-deletes":     func(t *testing.T) (string, string) { return lockedBucket(t, "immutable"), "immutable" },

		"gcs":                  func(t *testing.T) (string, string) { return gcsBucket(t), "" },
		"azure":                func(t *testing.T) (string, string) { return azureBucket(t), account },
		"azure-sas-no-deletes": func(t *testing.T) (string, string) { return azureBucket(t), sasToken(t, "rwl", time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			c := &cluster{t: t}
			c.url, c.key = create(t)
			store, lost, restored := open(t, c.url, c.key), t.TempDir(), t.TempDir()
			c.start(lost)
			do(t, "tidewater", "topic", "create", "orders", "gone", "--tiered", "-p", "1", "-b", c.kafka, "-c", "segment.bytes=1048576",
				"-c", "tidewater.iceberg.mode=key_value", "-c", "tidewater.iceberg.target.lag.ms=100")
			_, err := try("x\n", "tidewater", "produce", "gone", "-b", c.kafka)
			must(t, err)
			for range 3 {
				c.produce(4000)
			}
			do(t, "tidewater", "topic", "delete", "gone", "-b", c.kafka)
			c.wait("a segment in the store", func() bool { return has(t, store, ".segment") })
			do(t, "tidewater", "table", "expire", "orders", "--older-than", "0s", "--keep", "1", "--admin", c.admin)
			c.check()
			refusals, want := strings.Count(c.broker.Output(), "the bucket refuses deletes"), 0
			if strings.HasSuffix(name, "no-deletes") {
				want = 1
			}
			if refusals != want {
				t.Errorf("the broker logs %d refusals of deletes, want %d", refusals, want)
			}

			c.broker.Kill()
			must(t, os.RemoveAll(lost))
			do(t, "tidewater", append([]string{"restore", "--take-over"}, c.flags(restored)...)...)
			c.start(restored)
			c.produce(10)
			c.check()
			do(t, "python", "rows.py", "http://"+c.catalog, "topics.orders", fmt.Sprint(c.n))
		})
	}
}
