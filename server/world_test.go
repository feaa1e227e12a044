package server

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/iceberg/worker"
	"tidewater/internal/devenv/s3"
	"tidewater/internal/disk"
	"tidewater/internal/limit/memory"
	"tidewater/internal/record"
	"tidewater/internal/testwait"
)

// patience is how long a test waits for what must happen: far longer than it
// takes on a machine that is busy with other tests.
const patience = testwait.Max

// world is a development store with a breakable way to it.
type world struct {
	t     *testing.T
	dir   string // of the store
	store *s3.Store
	way   *way
	// prefix is the cluster's place in the bucket, such as "/ours". It may be empty.
	prefix string
}

// newWorld makes a world for a test that runs beside others.
func newWorld(t *testing.T) *world {
	t.Helper()
	t.Parallel()
	return newWorldOf(t)
}

func newWorldOf(t *testing.T) *world {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "bucket")
	store, err := s3.Open(s3.Config{Dir: dir, Addr: "127.0.0.1:0", NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	return &world{t: t, dir: dir, store: store, way: newWay(t, store.Endpoint())}
}

// config is a broker's on a new data directory and the bucket behind the way.
func (w *world) config() Config { return w.configIn(w.t.TempDir()) }

func (w *world) configIn(dir string) Config {
	c := testConfig(dir)
	c.Bucket = fmt.Sprintf("s3://%s%s?endpoint=%s&region=%s", s3.Bucket, w.prefix, w.way.URL, s3.Region)
	c.BucketAccessKey, c.BucketSecretKey = w.store.AccessKey(), w.store.SecretKey()
	c.CatalogAddr = "127.0.0.1:0"
	return c
}

// ownAddr is a loopback address that nobody else uses, so that its port is free when the
// broker is started again.
func ownAddr() string {
	return fmt.Sprintf("127.%d.%d.%d:0", 1+rand.IntN(250), rand.IntN(250), 1+rand.IntN(250))
}

// testConfig is a broker's without a bucket.
func testConfig(dir string) Config {
	c := Default()
	c.DataDir = dir
	c.KafkaAddr, c.AdminAddr, c.CatalogAddr = ownAddr(), "127.0.0.1:0", ""
	c.GroupInitialDelay = 0
	c.Memory, c.poolSizes = memory.TotalMin, memory.Sizes{memory.Transforms: 2 << 30}
	c.TailEvery = 100 * time.Millisecond
	c.removalTime = 5 * time.Minute
	c.disk = func(below disk.FS) disk.FS { return emptyDisk{below} }
	return c
}

// emptyDisk reports all its space as free. On a machine whose disk is nearly full, brokers would
// otherwise report problems and remove local segments.
type emptyDisk struct{ disk.FS }

// Free implements disk.FS.
func (d emptyDisk) Free() (int64, error) { return d.Total() }

// node is a running broker with a client and what it logged.
type node struct {
	*Broker
	t      *testing.T
	logged *logged
	client *kgo.Client
	admin  *kadm.Client
	closed bool
	failed error // of open
}

func openNode(t *testing.T, cfg Config) *node {
	t.Helper()
	n := &node{t: t, logged: &logged{}}
	n.open(cfg)
	n.begin(cfg)
	return n
}

// sharedWorkers saves the start of two processes for each broker with a table.
var sharedWorkers = worker.NewPool(worker.Config{MemoryBytes: 2 << 30, IdleFor: time.Hour})

// open starts the broker; it may be called from any goroutine.
func (n *node) open(cfg Config) {
	cfg.tableWorkers = cmp.Or(cfg.tableWorkers, sharedWorkers)
	if n.Broker, n.failed = Open(n.t.Context(), cfg, slogOf(n.logged)); n.failed == nil {
		n.cfg.KafkaAddr = n.KafkaAddr() // the same when it is started again
	}
}

// begin makes a client of an opened broker.
func (n *node) begin(cfg Config) {
	t := n.t
	t.Helper()
	if n.failed != nil {
		t.Fatalf("open broker: %v; its log: %s", n.failed, n.logged.tail())
	}
	t.Cleanup(func() {
		n.close()
		if t.Failed() {
			t.Logf("log of broker %d on %s: %s", cfg.NodeID, cfg.DataDir, n.logged.tail())
		}
	})
	n.client, n.admin = openClient(t, n.KafkaAddr())
}

// close ends the broker, once.
func (n *node) close() {
	n.t.Helper()
	if n.closed {
		return
	}
	n.closed = true
	if n.client != nil {
		n.client.Close()
	}
	if err := n.Close(); err != nil {
		n.t.Errorf("close broker: %v", err)
	}
}

func slogOf(w io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }

// logged is a log that is read while it is written.
type logged struct{ testwait.Buffer }

// tail is the newest of the log, short enough not to hide why a test failed, or
// what a process said that was broken.
func (l *logged) tail() string {
	lines, shown := strings.Split(strings.TrimSpace(l.String()), "\n"), 15
	for i, line := range lines {
		if strings.Contains(line, "DATA RACE") || strings.HasPrefix(line, "panic:") || strings.HasPrefix(line, "fatal error:") {
			shown, lines = 60, lines[:min(len(lines), i+60)]
			break
		}
	}
	return "...\n" + strings.Join(lines[max(0, len(lines)-shown):], "\n")
}

func (l *logged) count(text string) int { return strings.Count(l.String(), text) }

// topic makes a topic, and waits until its partitions have leaders. The broker itself waits for
// them only for a few seconds.
func (n *node) topic(name string, partitions int32, configs map[string]string) record.TopicID {
	n.t.Helper()
	values := n.localByDefault(configs)
	r, err := n.admin.CreateTopic(n.t.Context(), partitions, 1, values, name)
	if err != nil {
		n.t.Fatalf("create topic %s: %v: %s", name, err, r.ErrMessage)
	}
	for p := range partitions {
		n.leaderOf(record.PartitionID{Topic: record.TopicID(r.ID), Partition: p})
	}
	return record.TopicID(r.ID)
}

// localByDefault returns the properties of a test's topic, which is tiered only if they say so.
func (n *node) localByDefault(configs map[string]string) map[string]*string {
	values := map[string]*string{}
	if n.cfg.Bucket != "" {
		values["remote.storage.enable"] = new("false")
	}
	for k, v := range configs {
		values[k] = &v
	}
	return values
}

// leaderOf waits until a partition has a leader in this broker's view, and returns its node id.
func (n *node) leaderOf(id record.PartitionID) (leader int32) {
	n.t.Helper()
	until(n.t, "the partition has a leader", func() error {
		p := n.controller.View().PartitionOf(id)
		if p == nil || p.Leader < 1 {
			return fmt.Errorf("%s is %+v", id, p)
		}
		leader = p.Leader
		return nil
	})
	return leader
}

// coldOnly is tiered with nothing kept on the disk that the bucket holds.
func coldOnly() map[string]string {
	c := tiered()
	c["local.retention.bytes"] = "0"
	return c
}

// produce sends one batch as it is and returns the answer as it is, without the
// client's retries.
func (n *node) produce(topic string, partition int32, batch []byte) kmsg.ProduceResponseTopicPartition {
	n.t.Helper()
	p, err := n.tryProduce(topic, partition, batch)
	if err != nil {
		n.t.Fatalf("produce to %s-%d: %v", topic, partition, err)
	}
	return p
}

// code turns an answer's code into an error.
func code(c int16) error { return kerr.ErrorForCode(c) }

// exists says whether a file is there.
func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, os.ErrNotExist)
}
