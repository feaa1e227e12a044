package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
)

const (
	// readyTimeout and endTimeout limit how long a process may take to start and to exit.
	readyTimeout = 30 * time.Second
	endTimeout   = 30 * time.Second
	// logLines is how many lines of each process's log are printed when a measurement fails.
	logLines = 10
)

// testbed holds the directory, the ports and the processes of one measurement.
type testbed struct {
	b         *bench
	dir       string
	ports     ports
	processes *launch.Launcher
	// bucketDir has the files of the store. endpoint is the address at which brokers reach the store,
	// and relay, if not nil, listens there.
	bucketDir, endpoint string
	relay               *farRelay
}

type ports struct{ s3, kafka, admin, catalog, rpc, replicaKafka, replicaAdmin string }

// portsEach is the number of consecutive ports reserved for each purpose: one per broker.
const portsEach = 3

func (b *bench) newWorld() (*testbed, error) {
	dir, err := os.MkdirTemp(b.dir, "tidewater-bench-")
	if err != nil {
		return nil, err
	}
	w := &testbed{b: b, dir: dir, processes: launch.New(b.binary, dir, readyTimeout)}
	w.processes.WorkDir = dir
	all := []*string{&w.ports.s3, &w.ports.kafka, &w.ports.admin, &w.ports.catalog, &w.ports.rpc, &w.ports.replicaKafka, &w.ports.replicaAdmin}
	first, err := run.FreePorts(portsEach * len(all))
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	for i, at := range all {
		*at = run.Loopback(first + portsEach*i)
	}
	w.bucketDir, w.endpoint = filepath.Join(dir, "bucket"), w.ports.s3
	return w, nil
}

// onTestbed makes a figure of a measurement that needs one testbed.
func onTestbed(measure func(context.Context, *testbed) error) func(context.Context, *bench) error {
	return func(ctx context.Context, b *bench) (err error) {
		w, err := b.newWorld()
		if err != nil {
			return err
		}
		defer w.close(&err)
		return measure(ctx, w)
	}
}

// close ends every process and removes the directory. After a failure it first prints the last
// lines of the logs.
func (w *testbed) close(failed *error) {
	if *failed != nil {
		w.processes.PrintLogs(os.Stderr, logLines)
	}
	// Stop the newest process first, because a broker needs the store while it shuts down.
	for _, p := range slices.Backward(w.processes.Running()) {
		*failed = errors.Join(*failed, p.Stop(syscall.SIGTERM, endTimeout))
	}
	if w.relay != nil {
		w.relay.close()
	}
	*failed = errors.Join(*failed, os.RemoveAll(w.bucketDir), os.RemoveAll(w.dir))
}

// store starts the development store as a separate process.
func (w *testbed) store(ctx context.Context) (*run.Process, error) {
	return w.processes.StartStore(ctx, w.bucketDir, w.ports.s3)
}

// tiered starts a store, a broker on its bucket, and a client of that broker.
func (w *testbed) tiered(ctx context.Context, opts ...kgo.Opt) (store, node *run.Process, k *kgo.Client, err error) {
	if store, err = w.store(ctx); err != nil {
		return nil, nil, nil, err
	}
	if node, err = w.broker(ctx, "node"); err != nil {
		return nil, nil, nil, err
	}
	k, err = w.client(opts...)
	return store, node, k, err
}

// broker runs `tidewater dev` on the store's bucket and waits until it serves.
func (w *testbed) broker(ctx context.Context, dir string) (*run.Process, error) {
	return w.processes.StartBroker(ctx, "broker", w.devOnBucket(dir))
}

// dev returns `tidewater dev` on the world's ports.
func (w *testbed) dev(dir string) launch.Broker {
	return launch.Broker{Command: "dev", DataDir: filepath.Join(w.dir, dir), Kafka: w.ports.kafka, Admin: w.ports.admin, Catalog: w.ports.catalog}
}

func (w *testbed) devOnBucket(dir string) launch.Broker {
	return w.dev(dir).With("--bucket", w.bucketURL())
}

// withoutBucket returns `tidewater broker` on the world's ports.
func (w *testbed) withoutBucket(dir string) launch.Broker {
	return launch.Broker{Command: "broker", DataDir: filepath.Join(w.dir, dir), Kafka: w.ports.kafka, Admin: w.ports.admin}
}

// alone starts `tidewater dev` with the store in the same process as the broker.
func (w *testbed) alone(dir string) (*run.Process, error) {
	return w.processes.Spawn("broker", w.dev(dir).With("--s3-addr", w.ports.s3))
}

func (w *testbed) bucketURL() string { return launch.BucketURL(w.endpoint, "") }

func (w *testbed) client(opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(w.ports.kafka), kgo.ClientID("bench")}, opts...)...)
}
