package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/bench/generator"
	"tidewater/bench/peer"
	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
	"tidewater/internal/loop"
)

// The names of the contenders. Durable Kafka syncs each append before it acks, as Tidewater does.
// Kafka as shipped leaves syncing to the operating system.
const (
	tidewater    = "tidewater"
	kafkaShipped = "kafka"
	kafkaDurable = "kafka durable"
)

// brokerVariant is one of the compared broker configurations.
type brokerVariant struct {
	name  string
	start func(ctx context.Context, v *kafkaComparison, w *testbed, nodes int) (*runningCluster, error)
}

func contenders() []brokerVariant {
	return []brokerVariant{
		{tidewater, startTidewater},
		{kafkaShipped, func(ctx context.Context, v *kafkaComparison, w *testbed, nodes int) (*runningCluster, error) {
			return startKafka(ctx, v, w, nodes, false)
		}},
		{kafkaDurable, func(ctx context.Context, v *kafkaComparison, w *testbed, nodes int) (*runningCluster, error) {
			return startKafka(ctx, v, w, nodes, true)
		}},
	}
}

func contenderNames() []string {
	var names []string
	for _, c := range contenders() {
		names = append(names, c.name)
	}
	return names
}

// runningCluster is a contender's running cluster.
type runningCluster struct {
	name    string
	v       *kafkaComparison
	w       *testbed
	nodes   int
	brokers []string      // Kafka addresses
	pids    map[int32]int // process ids, by node id
	data    []string      // directories whose files hold the log
	topics  int           // number of topics created; each row has its own
	// drained waits until every byte is in a segment file.
	drained func(ctx context.Context) error
	// allocated returns the number of heap objects that the broker has allocated since it started. It
	// is nil if that number is not available.
	allocated func(ctx context.Context) (float64, error)
}

// readyAfter limits how long a cluster may take to start. A cold JVM needs several seconds.
const readyAfter = 2 * time.Minute

// startTidewater runs `tidewater dev`, as a user would.
func startTidewater(ctx context.Context, v *kafkaComparison, w *testbed, nodes int) (*runningCluster, error) {
	r := &runningCluster{pids: map[int32]int{}, data: []string{filepath.Join(w.dir, "data")}, drained: func(context.Context) error { return nil }}
	b := w.dev("data").With("--s3-addr", w.ports.s3)
	if nodes > 1 {
		b.RPC = w.ports.rpc
		b = b.With("--nodes", strconv.Itoa(nodes))
	}
	p, err := w.processes.Start("tidewater", v.pinned(exec.Command(v.binary, b.Args()...)))
	if err != nil {
		return nil, err
	}
	if r.brokers, err = countUp(w.ports.kafka, nodes); err != nil {
		return nil, err
	}
	if err := awaitBrokers(ctx, p, r.brokers); err != nil {
		return nil, err
	}
	if nodes > 1 {
		return r, r.readPids(p)
	}
	r.pids[1] = p.PID()
	r.drained = func(ctx context.Context) error { _, err := w.waitSegments(ctx); return err }
	r.allocated = func(ctx context.Context) (float64, error) {
		m, err := launch.Metrics(ctx, w.ports.admin)
		return m["go_memstats_mallocs_total"], err
	}
	return r, nil
}

// countUp returns n addresses with consecutive ports, starting at first.
func countUp(first string, n int) ([]string, error) {
	host, port, err := net.SplitHostPort(first)
	if err != nil {
		return nil, err
	}
	at, err := strconv.Atoi(port)
	if err != nil {
		return nil, err
	}
	var all []string
	for i := range n {
		all = append(all, net.JoinHostPort(host, strconv.Itoa(at+i)))
	}
	return all, nil
}

// readPids reads the lines "node 1 pid 123" that `dev --nodes` prints.
func (r *runningCluster) readPids(p *run.Process) error {
	for _, m := range regexp.MustCompile(`node (\d+) pid (\d+)`).FindAllStringSubmatch(p.Output(), -1) {
		node, err1 := strconv.Atoi(m[1])
		pid, err2 := strconv.Atoi(m[2])
		if err := errors.Join(err1, err2); err != nil {
			return err
		}
		r.pids[int32(node)] = pid
	}
	if len(r.pids) != len(r.brokers) {
		return fmt.Errorf("%s named the processes of %d nodes, want %d", p.Name, len(r.pids), len(r.brokers))
	}
	return nil
}

func startKafka(ctx context.Context, v *kafkaComparison, w *testbed, nodes int, durable bool) (*runningCluster, error) {
	c, err := peer.NewCluster(w.dir, nodes, durable)
	if err != nil {
		return nil, err
	}
	for _, n := range c.Nodes {
		if err := v.kafka.Prepare(c, n); err != nil {
			return nil, err
		}
	}
	r := &runningCluster{pids: map[int32]int{}, drained: func(context.Context) error { return nil }}
	var last *run.Process
	for _, n := range c.Nodes {
		if last, err = w.processes.Start(fmt.Sprintf("kafka-%d", n.ID), v.pinned(v.kafka.Broker(n))); err != nil {
			return nil, err
		}
		r.pids[int32(n.ID)] = last.PID()
		r.brokers, r.data = append(r.brokers, n.Addr), append(r.data, n.Data())
	}
	return r, awaitBrokers(ctx, last, r.brokers)
}

func (v *kafkaComparison) pinned(cmd *exec.Cmd) *exec.Cmd {
	if v.pin {
		pinTo(cmd, brokerCore)
	}
	return cmd
}

// kill ends the brokers with SIGKILL. A clean shutdown of Kafka would wait for a lost quorum, and
// the data is not needed.
func (r *runningCluster) kill() {
	for _, pid := range r.pids {
		_ = syscall.Kill(pid, syscall.SIGKILL) // the failover row may have killed it already
	}
}

// awaitBrokers waits until every broker lists all brokers in its metadata.
func awaitBrokers(ctx context.Context, p *run.Process, brokers []string) error {
	return p.Wait(ctx, readyAfter, "to serve", func() bool { return launch.AllServe(ctx, brokers) })
}

// withTopic creates a topic, calls work and deletes the topic. Then it waits until the topic's
// files are gone and the page cache is flushed, so that one row does not affect the next.
func (r *runningCluster) withTopic(ctx context.Context, partitions int32, work func(topic string) error) error {
	r.topics++
	topic := fmt.Sprintf("row-%d", r.topics)
	k, err := kgo.NewClient(kgo.SeedBrokers(r.brokers...))
	if err != nil {
		return err
	}
	defer k.Close()
	admin := kadm.NewClient(k)
	answer, err := admin.CreateTopic(ctx, partitions, int16(min(3, r.nodes)), map[string]*string{"remote.storage.enable": new("false")}, topic)
	if err = errors.Join(err, answer.Err); err != nil {
		return fmt.Errorf("create topic %s: %s: %w", topic, answer.ErrMessage, err)
	}
	err = run.Wait(ctx, readyAfter, "leaders of topic "+topic, func() (bool, error) {
		meta, err := admin.Metadata(ctx, topic)
		if err != nil || meta.Topics[topic].Err != nil {
			return false, nil
		}
		led := 0
		for _, p := range meta.Topics[topic].Partitions {
			if p.Leader >= 0 && p.Err == nil {
				led++
			}
		}
		return led == int(partitions), nil
	})
	if err == nil {
		err = work(topic)
	}
	_, gone := admin.DeleteTopic(ctx, topic)
	return errors.Join(err, gone, loop.Sleep(ctx, settleFor), r.settle(ctx))
}

const (
	settleFor = 3 * time.Second // Kafka is configured to delete files after 1 s
	// The disk has settled when its free space grows by at most settledBytes in one settleStep.
	// Tidewater frees the space of deleted files gradually (decision 0014).
	settledBytes = 4 << 20
	settleStep   = time.Second
	settledAfter = 5 * time.Minute
)

// settle waits until the disk has finished the writes and deletions of earlier rows.
func (r *runningCluster) settle(ctx context.Context) error {
	syscall.Sync()
	var last int64
	return run.Wait(ctx, settledAfter, "the space of removed files", func() (bool, error) {
		free, err := freeBytes(r.v.dir)
		if err != nil || free-last <= settledBytes {
			return true, err
		}
		last = free
		return false, loop.Sleep(ctx, settleStep)
	})
}

// warmUp produces and fetches for a while before the measurements, so that the JVM compiles its hot
// paths.
func (r *runningCluster) warmUp(ctx context.Context) error {
	return r.withTopic(ctx, 16, func(topic string) error {
		s := r.spec(generator.Produce, topic)
		s.BatchBytes, s.LingerMs, s.Seconds, s.BytesMax = 16<<10, 5, r.v.warmFor.Seconds(), diskMax
		if _, _, err := r.v.generate(ctx, r.name, "warm up", s); err != nil {
			return err
		}
		s.BatchBytes = 128 << 10
		if _, _, err := r.v.generate(ctx, r.name, "warm up", s); err != nil || r.nodes > 1 {
			return err
		}
		_, _, err := r.v.generate(ctx, r.name, "warm up", r.spec(generator.Fetch, topic))
		return err
	})
}

func (r *runningCluster) spec(kind, topic string) generator.Spec {
	return generator.Spec{Kind: kind, Brokers: r.brokers, Topic: topic, Seconds: float64(r.v.seconds)}
}
