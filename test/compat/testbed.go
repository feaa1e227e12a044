package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/bench/peer"
	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
)

// testbed is a cluster that one suite runs on.
type testbed struct {
	binary, tools string
	dir           string
	nodes         int
	settings      []setting
	unbalanced    bool // see suite.unbalanced
	// brokers is where they listen, advertised what they tell clients.
	brokers, advertised []string
	second              *testbed // another cluster, if the suite wants one
	bucket              string   // its URL; Apache Kafka has none
	replica             string   // the address of a read replica, if the suite wants one
	processes           *launch.Launcher
}

// clusterKind is a kind of cluster.
type clusterKind struct {
	name  string
	nodes int
	start func(ctx context.Context, w *testbed) error
}

// reference is the contender that the others are compared with.
const reference = "kafka"

func contenders() []clusterKind {
	return []clusterKind{{"tidewater", 1, startTidewater}, {"tidewater-3", 3, startTidewater}, {reference, 3, startKafka}}
}

func newTestbed(r *plan, s suite, kind clusterKind) (*testbed, error) {
	dir, err := os.MkdirTemp("", "tidewater-compat-")
	if err != nil {
		return nil, err
	}
	w := &testbed{binary: r.binary, tools: r.tools, dir: dir, nodes: kind.nodes, settings: s.settings, unbalanced: s.unbalanced,
		processes: launch.New(r.binary, dir, readyMax)}
	w.processes.WorkDir = dir
	first, err := run.FreePorts(kind.nodes)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	told := first
	if s.advertised != 0 {
		told = s.advertised
	}
	for i := range kind.nodes {
		w.brokers = append(w.brokers, run.Loopback(first+i))
		w.advertised = append(w.advertised, run.Loopback(told+i))
	}
	return w, nil
}

// endMax limits the end of a process.
const endMax = 20 * time.Second

func (w *testbed) close() error {
	if w.second != nil {
		defer w.second.close()
	}
	// A Kafka broker without a quorum waits for one and has to be killed. That is no error here.
	_ = w.processes.Stop(syscall.SIGTERM, endMax)
	return os.RemoveAll(w.dir)
}

func startTidewater(ctx context.Context, w *testbed) error {
	others, err := run.FreePorts(3*w.nodes + 1)
	if err != nil {
		return err
	}
	w.bucket = launch.BucketURL(run.Loopback(others), "")
	b := launch.Broker{Command: "dev", DataDir: filepath.Join(w.dir, "data"),
		Kafka: w.brokers[0], Admin: run.Loopback(others + 1), Catalog: run.Loopback(others + 1 + w.nodes),
		Flags: []string{"--nodes", strconv.Itoa(w.nodes), "--kafka-advertised", w.advertised[0], "--s3-addr", run.Loopback(others)}}
	for _, s := range w.settings {
		b = b.With(s.tidewater)
	}
	if w.nodes > 1 {
		b.RPC = run.Loopback(others + 1 + 2*w.nodes)
	}
	if _, err := w.processes.Spawn("tidewater", b); err != nil {
		return err
	}
	if err := w.ready(ctx); err != nil || !w.unbalanced {
		return err
	}
	return stopBalancer(ctx, w.brokers)
}

func stopBalancer(ctx context.Context, brokers []string) error {
	k, err := kgo.NewClient(kgo.SeedBrokers(brokers...))
	if err != nil {
		return err
	}
	defer k.Close()
	answers, err := kadm.NewClient(k).AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Name: "tidewater.balance.enable", Value: new("false")}})
	for _, a := range answers {
		err = errors.Join(err, a.Err)
	}
	return err
}

// startKafka runs Apache Kafka as the reference. It uses the default settings, except for those
// that the client suites set in their own brokers.
func startKafka(ctx context.Context, w *testbed) error {
	k, err := gatherKafka(ctx, w.tools)
	if err != nil {
		return err
	}
	c, err := peer.NewCluster(w.dir, w.nodes, false)
	if err != nil {
		return err
	}
	for _, s := range w.settings {
		c.Properties = append(c.Properties, s.kafka)
	}
	for i := range c.Nodes {
		c.Nodes[i].Addr, c.Nodes[i].Advertised = w.brokers[i], w.advertised[i]
	}
	for _, n := range c.Nodes {
		if err := k.Prepare(c, n); err != nil {
			return err
		}
		if _, err := w.processes.Start(fmt.Sprintf("kafka-%d", n.ID), k.Broker(n)); err != nil {
			return err
		}
	}
	return w.ready(ctx)
}

// readyMax bounds the start of a cluster; a cold JVM takes some seconds.
const readyMax = 3 * time.Minute

// logLines are shown of each process when a cluster does not serve.
const logLines = 15

// ready waits until every broker knows all of them.
func (w *testbed) ready(ctx context.Context) error {
	err := run.Wait(ctx, readyMax, "the brokers to serve", func() (bool, error) {
		for _, p := range w.processes.Running() {
			if p.HasEnded() {
				return false, fmt.Errorf("%s has ended", p.Name)
			}
		}
		return launch.AllServe(ctx, w.brokers), nil
	})
	if err != nil {
		w.processes.PrintLogs(os.Stderr, logLines)
	}
	return err
}

func (w *testbed) list() string { return strings.Join(w.advertised, ",") }
