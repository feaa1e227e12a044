package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// Each pass of diskRate writes rateBytes, or ends after rateTimeout.
const (
	rateBytes   = 1 << 30
	rateTimeout = 2 * time.Second
)

// diskRate returns the disk's own rate in MB/s: the best of 1, 4 and 16 direct writes in flight to
// a preallocated file. It returns 0 if the file system has no direct I/O.
func diskRate(dir string) (best float64, _ error) {
	for _, inFlight := range []int{1, 4, 16} {
		mbps, err := writeRate(dir, inFlight)
		if err != nil {
			return 0, fmt.Errorf("measure the disk's rate: %w", err)
		}
		best = max(best, mbps)
	}
	return best, nil
}

// writeRate returns the MB/s until the bytes of a file are durable. Each pass has a new file,
// because some disks overwrite a block twice as fast as they write it the first time.
func writeRate(dir string, inFlight int) (float64, error) {
	name := filepath.Join(dir, fmt.Sprintf("tidewater-bench-rate-%d", os.Getpid()))
	defer syscall.Sync() // the next measurement must not wait for the removal
	defer os.Remove(name)
	f, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR|syscall.O_DIRECT, 0o600)
	if errors.Is(err, syscall.EINVAL) {
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	defer f.Close()
	if err := unix.Fallocate(int(f.Fd()), 0, 0, rateBytes); err != nil {
		return 0, fmt.Errorf("preallocate %s: %w", name, err)
	}
	buf, began := aligned(probeWrite), time.Now()
	var end atomic.Int64 // of the writes that have begun
	var writers errgroup.Group
	for range inFlight {
		writers.Go(func() error {
			for time.Since(began) < rateTimeout {
				at := end.Add(probeWrite) - probeWrite
				if at >= rateBytes {
					break
				}
				if _, err := f.WriteAt(buf, at); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := writers.Wait(); err != nil {
		return 0, err
	}
	err = unix.Fdatasync(int(f.Fd()))
	return float64(min(end.Load(), rateBytes)) / 1e6 / time.Since(began).Seconds(), err
}

// diskBusy returns how long the device of dir has had a request; false if that is not known.
func diskBusy(dir string) (time.Duration, bool) {
	var st unix.Stat_t
	if unix.Stat(dir, &st) != nil {
		return 0, false
	}
	text, _ := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(st.Dev), unix.Minor(st.Dev)))
	const busyField = 9 // io_ticks, in ms
	fields := strings.Fields(string(text))
	if len(fields) <= busyField {
		return 0, false
	}
	ms, err := strconv.ParseInt(fields[busyField], 10, 64)
	return time.Duration(ms) * time.Millisecond, err == nil
}

// againstDisk measures the disk's own rate before a row of Tidewater with large batches. The result
// measures it again, and adds the row's rate as a share of the mean of both.
func (r *runningCluster) againstDisk(of row) (func(out *result, mbps float64) error, error) {
	if r.name != tidewater || of.batch < 128<<10 {
		return func(*result, float64) error { return nil }, nil
	}
	before, err := diskRate(r.v.dir)
	began := time.Now()
	busyBefore, known := diskBusy(r.v.dir)
	return func(out *result, mbps float64) error {
		if busy, ok := diskBusy(r.v.dir); ok && known {
			out.add("disk busy", "%", 100*(busy-busyBefore).Seconds()/time.Since(began).Seconds())
		}
		after, err := diskRate(r.v.dir)
		if err == nil && before > 0 {
			out.add("disk alone before", "MB/s", before).add("disk alone after", "MB/s", after).add(ofDisk, "%", 200*mbps/(before+after))
		}
		return err
	}, err
}
