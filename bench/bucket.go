package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"golang.org/x/sync/errgroup"

	"tidewater/bench/history"
	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
	"tidewater/internal/devenv/s3"
	"tidewater/internal/record"
)

// bucketRunMax limits the command bucket. Figures that have not finished by then fail.
const bucketRunMax = 30 * time.Minute

// bucketCommand measures the bounds of what the bucket is for: cold reads, restores and promotes.
// A figure fails if it gets wrong data. If it misses an aim for speed, its result says so.
func bucketCommand(ctx context.Context, args []string) error {
	b := &bench{seconds: 60, figures: []figure{
		{[]string{"cold-rate"}, onTestbed(coldRate)},
		{[]string{"cold-crowd"}, onTestbed(coldCrowd)},
		{[]string{"cold-java"}, onTestbed(coldJava)},
		{[]string{"loss"}, loss},
		{[]string{"failover"}, onTestbed(failover)},
		{[]string{"restore-wide"}, restoreWide},
		{[]string{"restore-long"}, restoreLong},
		{[]string{"restore-tails"}, onTestbed(restoreTails)},
		{[]string{"restore-quiet"}, restoreQuiet},
		{[]string{"lag"}, onTestbed(lag)},
		{[]string{"endless"}, endless},
		{[]string{"endless-limited"}, endlessLimited},
	}}
	var only string
	f := flag.NewFlagSet("bench bucket", flag.ExitOnError)
	f.StringVar(&b.binary, "binary", "bin/tidewater", "the tidewater binary")
	f.StringVar(&only, "only", "", "comma-separated figures to run; empty runs all")
	f.BoolVar(&b.quick, "quick", false, "a tenth of the data, time and rounds, for development")
	f.StringVar(&b.out, "out", filepath.Join("bench", "results", time.Now().UTC().Format("2006-01-02")+"-bucket"), "directory for the results")
	f.StringVar(&b.dir, "dir", os.TempDir(), "directory for the brokers' data, on the disk to measure")
	f.StringVar(&b.memoryDir, "memory-dir", "/dev/shm", "directory for the store's files in memory; needs 9 GB and 2.1 million files")
	if err := f.Parse(args); err != nil {
		return err
	}
	b.seconds = b.scaled(b.seconds)
	ctx, cancel := context.WithTimeoutCause(ctx, bucketRunMax, fmt.Errorf("the run took more than %s", bucketRunMax))
	defer cancel()
	return errors.Join(b.run(ctx, only), context.Cause(ctx))
}

// scaled returns n, or a tenth of it in a quick run.
func (b *bench) scaled(n int) int {
	if b.quick {
		return max(1, n/10)
	}
	return n
}

// aim appends to the notes of a result whether it has reached an aim.
func (r *result) aim(reached bool, format string, args ...any) *result {
	verdict := "MISSED"
	if reached {
		verdict = "reached"
	}
	if r.Notes != "" {
		r.Notes += "; "
	}
	r.Notes += "aim " + verdict + ": " + fmt.Sprintf(format, args...)
	return r
}

// addSpread adds the mean and the maximum of numbers.
func (r *result) addSpread(name, unit string, numbers []float64) *result {
	return r.add(name+", mean", unit, mean(numbers)).add(name+", max", unit, slices.Max(numbers))
}

// farStore starts a store with its files in memory, and a farRelay in front of it.
func (w *testbed) farStore(ctx context.Context) (*run.Process, error) {
	dir, err := os.MkdirTemp(w.b.memoryDir, "tidewater-bench-")
	if err != nil {
		return nil, err
	}
	w.bucketDir = dir
	p, err := w.store(ctx)
	if err != nil {
		return nil, err
	}
	if w.relay, err = startFarRelay(w.ports.s3); err != nil {
		return nil, err
	}
	w.limitStore(true)
	return p, nil
}

// limitStore decides whether processes and clients that start from now on use the farRelay. It
// returns a description of the store.
func (w *testbed) limitStore(limit bool) string {
	if !limit {
		w.endpoint = w.ports.s3
		return "store without limits"
	}
	w.endpoint = w.relay.addr()
	return "far store"
}

// writeHistory leaves a bucket whose cluster is gone, with topics of the given names and shapes. A
// broker creates the topics, and package history writes their records.
func (w *testbed) writeHistory(ctx context.Context, topics ...*history.Topic) error {
	p, err := w.broker(ctx, "first")
	if err != nil {
		return err
	}
	for _, t := range topics {
		if err := w.createForHistory(ctx, t); err != nil {
			return err
		}
	}
	p.Kill()
	begin := time.Now()
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(2)
	for _, t := range topics {
		for n := range int32(t.Partitions) {
			g.Go(func() error { return t.Write(ctx, n) })
		}
	}
	if err := g.Wait(); err != nil {
		return err
	}
	say("wrote the bucket in %.1f s", time.Since(begin).Seconds())
	return nil
}

// createForHistory creates a topic, fills in its ids, and waits until the bucket's metadata has it.
func (w *testbed) createForHistory(ctx context.Context, t *history.Topic) error {
	k, err := w.client()
	if err != nil {
		return err
	}
	defer k.Close()
	if err := launch.CreateTopic(ctx, k, t.Name, int32(t.Partitions), "retention.ms", "-1", "remote.storage.enable", "true"); err != nil {
		return err
	}
	meta, err := kadm.NewClient(k).Metadata(ctx, t.Name)
	if err = errors.Join(err, meta.Topics.Error()); err != nil {
		return fmt.Errorf("look up topic %s: %w", t.Name, err)
	}
	t.Bucket, t.ID = filepath.Join(w.bucketDir, s3.Bucket), record.TopicID(meta.Topics[t.Name].ID)
	if t.ClusterID, err = record.ParseTopicID(meta.Cluster); err != nil { // both ids have the same form
		return err
	}
	return run.Wait(ctx, readyTimeout, "the topic to be in the bucket", func() (bool, error) { return t.Known(ctx), nil })
}

const (
	// commandMax limits one command of the binary.
	commandMax = 4 * time.Minute
	// memoryLookEvery is how often the peak memory of a command is read.
	memoryLookEvery = 5 * time.Millisecond
)

// command runs the binary to its end. It returns the output and the peak resident bytes.
func (w *testbed) command(ctx context.Context, args ...string) (output []byte, peakBytes float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, commandMax)
	defer cancel()
	var out bytes.Buffer
	cmd := exec.CommandContext(ctx, w.b.binary, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = w.dir, &out, &out
	if err := cmd.Start(); err != nil {
		return nil, 0, err
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	// The peak in the child's rusage includes the memory of this process, so ask /proc meanwhile.
	tick := time.NewTicker(memoryLookEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			m, _ := memory(cmd.Process.Pid) // it fails only if the command has just ended
			peakBytes = max(peakBytes, m["VmHWM"])
		case err := <-ended:
			if err != nil {
				return nil, 0, fmt.Errorf("tidewater %s %s: %w: %s", args[0], args[1], err, bytes.TrimSpace(out.Bytes()))
			}
			return out.Bytes(), peakBytes, nil
		}
	}
}

// onBucket returns the flags for a data directory and the bucket.
func (w *testbed) onBucket(dir string) []string {
	return append([]string{"--data-dir", filepath.Join(w.dir, dir)}, launch.BucketFlags(w.bucketURL())...)
}

// restoreTo restores the cluster into a new data directory. The results are those of command.
func (w *testbed) restoreTo(ctx context.Context, dir string) ([]byte, float64, error) {
	return w.command(ctx, append([]string{"restore", "--take-over"}, w.onBucket(dir)...)...)
}
