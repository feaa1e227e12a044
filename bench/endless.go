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

	"tidewater/internal/devenv/launch"
	"tidewater/internal/kafkaconfig"
)

const (
	endlessTopic      = "endless"
	endlessPartitions = 16
	// smallDiskBytes is the size of the broker's disk. A run ends after -seconds, or when it has
	// written endlessDisks times as much.
	smallDiskBytes = 2 << 30
	endlessDisks   = 8
	// slowUploadBytes is the upload limit of endlessLimited, in bytes per second.
	slowUploadBytes = 50_000_000
	// diskLookEvery is how often the use of the disk is read.
	diskLookEvery = 5 * time.Millisecond
)

// endless writes to a topic that keeps everything, as fast as one client can. The broker has a
// small disk and default settings.
func endless(ctx context.Context, b *bench) error { return endlessCase(ctx, b, 0) }

// endlessLimited is endless with uploads that are slower than the client.
func endlessLimited(ctx context.Context, b *bench) error { return endlessCase(ctx, b, slowUploadBytes) }

// endlessCase runs with a limit for uploads, in bytes per second; 0 is none.
func endlessCase(ctx context.Context, b *bench, uploadBytes int64) (err error) {
	w, err := b.newWorld()
	if err != nil {
		return err
	}
	defer w.close(&err)
	if _, err := w.store(ctx); err != nil {
		return err
	}
	disk, err := w.brokerOnSmallDisk(ctx)
	if err != nil {
		return err
	}
	k, err := w.client()
	if err != nil {
		return err
	}
	defer k.Close()
	if err := launch.CreateTopic(ctx, k, endlessTopic, endlessPartitions, "retention.ms", "-1", "remote.storage.enable", "true"); err != nil {
		return err
	}
	r := newResult("endless", "%d partitions on a disk of %d MiB", endlessPartitions, smallDiskBytes>>20)
	if uploadBytes > 0 {
		r.Case += fmt.Sprintf(", uploads limited to %d MB/s", uploadBytes/1e6)
		if err := limitUploads(ctx, k, uploadBytes); err != nil {
			return err
		}
	}
	peak := watchDisk(disk)
	l, failed := w.produce(ctx, load{topic: endlessTopic, batchBytes: 128 << 10, limit: b.runFor(), bytesMax: endlessDisks * smallDiskBytes})
	used, err := peak()
	if err != nil {
		return err
	}
	return errors.Join(failed, w.reportEndless(ctx, k, r, l, used))
}

// limitUploads sets the upload limit of all brokers, as kafka-configs.sh does.
func limitUploads(ctx context.Context, k *kgo.Client, bytesPerSecond int64) error {
	value := strconv.FormatInt(bytesPerSecond, 10)
	answers, err := kadm.NewClient(k).AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Name: kafkaconfig.UploadRate, Value: &value}})
	for _, a := range answers {
		err = errors.Join(err, a.Err)
	}
	if err != nil {
		return fmt.Errorf("limit uploads: %w", err)
	}
	return nil
}

// brokerOnSmallDisk starts a broker whose data directory is a tmpfs of smallDiskBytes, and returns
// its path. The broker has a mount namespace of its own, so this needs no privileges, and the file
// system ends with the process.
func (w *testbed) brokerOnSmallDisk(ctx context.Context) (string, error) {
	dir := filepath.Join(w.dir, "small")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return "", err
	}
	const script = `mount -t tmpfs -o size="$1" tmpfs "$2" && shift 2 && exec "$@"`
	args := []string{"--user", "--map-root-user", "--mount", "sh", "-c", script, "sh", strconv.Itoa(smallDiskBytes), dir, w.b.binary}
	p, err := w.processes.Start("broker", exec.Command("unshare", append(args, w.devOnBucket("small/node").Args()...)...))
	if err == nil {
		err = p.Ready(ctx, w.ports.admin, readyTimeout)
	}
	if err != nil {
		return "", fmt.Errorf("start a broker on a small disk, which needs the command unshare and user namespaces: %w", err)
	}
	return fmt.Sprintf("/proc/%d/root%s", p.PID(), dir), nil
}

// watchDisk reads the use of a file system until peak is called, which returns the most bytes in
// use.
func watchDisk(path string) (peak func() (int64, error)) {
	end, done := make(chan struct{}), make(chan struct{})
	var most int64
	var err error
	go func() {
		defer close(done)
		tick := time.NewTicker(diskLookEvery)
		defer tick.Stop()
		for err == nil {
			var s syscall.Statfs_t
			err = syscall.Statfs(path, &s)
			most = max(most, int64(s.Blocks-s.Bfree)*int64(s.Bsize))
			select {
			case <-end:
				return
			case <-tick.C:
			}
		}
	}()
	return func() (int64, error) {
		close(end)
		<-done
		return most, err
	}
}

// reportEndless checks that the log has all acked records, and adds the result.
func (w *testbed) reportEndless(ctx context.Context, k *kgo.Client, r *result, l loadResult, peakBytes int64) error {
	have, err := records(ctx, k, endlessTopic)
	if err != nil {
		return err
	}
	if have != l.acked {
		return fmt.Errorf("%d records were acked, the log has %d", l.acked, have)
	}
	if err := readFirst(ctx, k, endlessTopic); err != nil {
		return err
	}
	m, err := launch.Metrics(ctx, w.ports.admin)
	if err != nil {
		return err
	}
	r.add("written", "times the disk", l.mb()*1e6/smallDiskBytes).add("", "MB/s", l.mb()/l.took.Seconds())
	r.add("peak disk use", "%", 100*float64(peakBytes)/smallDiskBytes)
	// The client retries most errors, so the broker counts them.
	r.add("failed", "records", float64(l.failed)).add("answered with an error", "produce requests", m[`tidewater_kafka_request_errors_total{api="Produce"}`])
	r.add("producer told to wait", "s", sumOf(m, "tidewater_data_dir_producer_delay_seconds_total"))
	return errors.Join(w.b.results.sample("endless", r.Case, "MB/s", l.perSecond), w.b.results.add(r))
}

// sumOf adds up a metric over its labels.
func sumOf(all map[string]float64, name string) (sum float64) {
	for key, v := range all {
		if strings.HasPrefix(key, name+"{") {
			sum += v
		}
	}
	return sum
}
