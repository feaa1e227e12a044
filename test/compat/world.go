package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/bench/peer"
	"tidewater/internal/devenv/run"
)

// world is a cluster that one suite runs on.
type world struct {
	binary, tools string
	dir           string
	nodes         int
	settings      []setting
	// brokers is where they listen, advertised what they tell clients.
	brokers, advertised []string
	second              *world // another cluster, if the suite wants one
	processes           run.Group
}

// contender is a kind of cluster.
type contender struct {
	name  string
	nodes int
	start func(ctx context.Context, w *world) error
}

// reference is the contender that the others are compared with.
const reference = "kafka"

func contenders() []contender {
	return []contender{{"tidewater", 1, startTidewater}, {"tidewater-3", 3, startTidewater}, {reference, 3, startKafka}}
}

func newWorld(r *plan, s suite, kind contender) (*world, error) {
	dir, err := os.MkdirTemp("", "tidewater-compat-")
	if err != nil {
		return nil, err
	}
	w := &world{binary: r.binary, tools: r.tools, dir: dir, nodes: kind.nodes, settings: s.settings, processes: run.Group{Dir: dir}}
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

// spawn starts a process that close ends.
func (w *world) spawn(name string, cmd *exec.Cmd) (*run.Process, error) {
	cmd.Dir = w.dir
	return w.processes.Start(name, cmd)
}

// endMax limits the end of a process.
const endMax = 20 * time.Second

func (w *world) close() error {
	if w.second != nil {
		defer w.second.close()
	}
	// A Kafka broker without a quorum waits for one and has to be killed. That is no error here.
	_ = w.processes.Stop(syscall.SIGTERM, endMax)
	return os.RemoveAll(w.dir)
}

func startTidewater(ctx context.Context, w *world) error {
	others, err := run.FreePorts(3*w.nodes + 1)
	if err != nil {
		return err
	}
	args := []string{"dev", "--nodes", strconv.Itoa(w.nodes), "--data-dir", filepath.Join(w.dir, "data"),
		"--kafka-addr", w.brokers[0], "--kafka-advertised", w.advertised[0], "--s3-addr", run.Loopback(others),
		"--admin-addr", run.Loopback(others + 1), "--catalog-addr", run.Loopback(others + 1 + w.nodes)}
	for _, s := range w.settings {
		args = append(args, s.tidewater)
	}
	if w.nodes > 1 {
		args = append(args, "--rpc-addr", run.Loopback(others+1+2*w.nodes))
	}
	if _, err := w.spawn("tidewater", exec.Command(w.binary, args...)); err != nil {
		return err
	}
	return w.ready(ctx)
}

// startKafka runs Apache Kafka as the reference. It uses the default settings, except for those
// that the client suites set in their own brokers.
func startKafka(ctx context.Context, w *world) error {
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
		if _, err := w.spawn(fmt.Sprintf("kafka-%d", n.ID), k.Broker(n)); err != nil {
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
func (w *world) ready(ctx context.Context) error {
	err := run.Wait(ctx, readyMax, "the brokers to serve", func() (bool, error) {
		for _, p := range w.processes.Running() {
			if p.HasEnded() {
				return false, fmt.Errorf("%s has ended", p.Name)
			}
		}
		for _, addr := range w.brokers {
			if knows(ctx, addr) < w.nodes {
				return false, nil
			}
		}
		return true, nil
	})
	if err != nil {
		w.processes.PrintLogs(os.Stderr, logLines)
	}
	return err
}

// knows asks a broker how many there are.
func knows(ctx context.Context, addr string) int {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	k, err := kgo.NewClient(kgo.SeedBrokers(addr))
	if err != nil {
		return 0
	}
	defer k.Close()
	meta, err := kadm.NewClient(k).BrokerMetadata(ctx)
	if err != nil {
		return 0 // not yet
	}
	return len(meta.Brokers)
}

func (w *world) list() string { return strings.Join(w.advertised, ",") }
