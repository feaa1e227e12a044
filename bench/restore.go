package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
)

// restore runs the figure restore. It kills the broker, deletes its data directory, and times each
// step until a client can read offset 0 again.
func (w *testbed) restore(ctx context.Context, p *run.Process) error {
	if err := p.Stop(syscall.SIGKILL, endTimeout); err != nil {
		return err
	}
	if err := os.RemoveAll(filepath.Join(w.dir, "node")); err != nil {
		return err
	}
	begin := time.Now()
	out, err := exec.CommandContext(ctx, w.b.binary, "restore", "--take-over", "--data-dir", filepath.Join(w.dir, "restored"), "--bucket", w.bucketURL(),
		"--bucket-access-key", launch.AccessKey, "--bucket-secret-key", launch.SecretKey).Output()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		err = fmt.Errorf("tidewater restore: %s", exit.Stderr)
	}
	if err != nil {
		return err
	}
	restored := time.Now()
	if _, err := w.broker(ctx, "restored"); err != nil {
		return err
	}
	ready := time.Now()
	k, err := w.client()
	if err != nil {
		return err
	}
	defer k.Close()
	if err := readAtLast(ctx, k, coldTopic); err != nil {
		return err
	}
	fetched := time.Now()
	if err := w.b.results.keep("restore.txt", out); err != nil {
		return err
	}
	n, err := records(ctx, k, coldTopic)
	if err != nil {
		return err
	}
	r := newResult("restore", "%d records of 1 KiB in the bucket, to the first fetch", n)
	r.add("in all", "ms", ms(fetched.Sub(begin)))
	r.add("the restore command", "ms", ms(restored.Sub(begin)))
	r.add("start of the broker until it is ready", "ms", ms(ready.Sub(restored)))
	return w.b.results.add(r.add("the first fetch, leaders elected before it", "ms", ms(fetched.Sub(ready))))
}

// readAtLast reads the first batch, and retries until the partition has a leader that serves it.
func readAtLast(ctx context.Context, k *kgo.Client, topic string) error {
	var last error
	err := run.Wait(ctx, readyTimeout, "the first fetch", func() (bool, error) {
		last = readFirst(ctx, k, topic)
		return last == nil, nil
	})
	if err != nil {
		return errors.Join(err, last)
	}
	return nil
}

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
