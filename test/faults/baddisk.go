package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// flipsMax is the largest number of segments that one bit rot fault corrupts. It also corrupts up
	// to sharedFlipsMax batches in shared files.
	flipsMax, sharedFlipsMax = 6, 3
	// mendMax is how long a restarted broker may take to repair or remove all corrupt segments.
	mendMax = 30 * time.Second
	// failedBytes is the size to which a failing disk shrinks. It is too small to hold any data.
	failedBytes = 64 << 10
)

// bitFlip is a bit that the nemesis flipped in a file.
type bitFlip struct {
	path string
	at   int64
	is   byte // the value of the byte after the flip
	// segment is set if path is a shared file. It refers to the damaged batch.
	segment string
}

// flipIn flips a random bit in the bytes [from, to) of a file; to may be beyond its end. It skips
// zero bytes, because most of them are padding that the broker never reads. It returns false if the
// file does not exist or if it finds only zeros.
func flipIn(path string, from, to int64, random *rand.Rand) (bitFlip, bool, error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return bitFlip{}, false, nil
	}
	if err != nil {
		return bitFlip{}, false, fmt.Errorf("rot: %w", err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || info.Size() <= from {
		return bitFlip{}, false, err
	}
	b := make([]byte, 1)
	for range 64 {
		at := from + random.Int64N(min(to, info.Size())-from)
		if _, err := f.ReadAt(b, at); err != nil {
			return bitFlip{}, false, fmt.Errorf("rot: %w", err)
		}
		if b[0] == 0 {
			continue
		}
		b[0] ^= 1 << random.IntN(8)
		if _, err := f.WriteAt(b, at); err != nil {
			return bitFlip{}, false, fmt.Errorf("rot: %w", err)
		}
		return bitFlip{path: path, at: at, is: b[0]}, true, f.Sync()
	}
	return bitFlip{}, false, nil
}

// there reports whether a segment still has the flipped bit, or refers to it.
func (x bitFlip) there() (bool, error) {
	f, err := os.Open(cmp.Or(x.segment, x.path))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("look for rot: %w", err)
	}
	defer f.Close()
	if x.segment != "" {
		return true, nil
	}
	b := make([]byte, 1)
	_, err = f.ReadAt(b, x.at)
	return err == nil && b[0] == x.is, nil
}

// rot flips bits in the sealed segments of a running broker, and in batches to which they refer.
func (n *nemesis) rot(context.Context) (string, error) {
	id := n.pick()
	var paths []string
	names, err := filepath.Glob(filepath.Join(n.cluster.dataDir(id), "partitions", "*", "*.segment"))
	if err != nil {
		return "", fmt.Errorf("list segments: %w", err)
	}
	// Only a sealed segment has an index file.
	for _, name := range names {
		if _, err := os.Stat(strings.TrimSuffix(name, ".segment") + ".index"); err == nil {
			paths = append(paths, name)
		}
	}
	n.random.Shuffle(len(paths), func(i, j int) { paths[i], paths[j] = paths[j], paths[i] })
	n.flips, n.rotten = nil, id
	for _, path := range paths[:min(len(paths), flipsMax)] {
		x, ok, err := flipIn(path, 0, math.MaxInt64, n.random)
		if err != nil {
			return "", err
		}
		if ok {
			n.flips = append(n.flips, x)
		}
	}
	own := len(n.flips)
	for rest := paths[min(len(paths), flipsMax):]; len(rest) > 0 && len(n.flips) < own+sharedFlipsMax; rest = rest[1:] {
		x, ok, err := flipReferred(n.cluster.dataDir(id), rest[0], n.random)
		if err != nil {
			return "", err
		}
		if ok {
			n.flips, n.shared.rotten[x.segment] = append(n.flips, x), true
		}
	}
	n.flipped += len(n.flips)
	return fmt.Sprintf("bits flip in %d segments and %d shared batches of broker %d", own, len(n.flips)-own, id), nil
}

// rotMended restarts the broker with the corrupt segments, which makes it check all its segments.
// Then it waits until every flipped bit is gone.
func (n *nemesis) rotMended(ctx context.Context) error {
	n.cluster.brokers[n.rotten-1].kill()
	if err := n.startAll(ctx); err != nil {
		return err
	}
	left := n.flips
	for end := time.Now().Add(n.mendMax); len(left) > 0; time.Sleep(100 * time.Millisecond) {
		var still []bitFlip
		for _, x := range left {
			there, err := x.there()
			if err != nil {
				return err
			}
			if there {
				still = append(still, x)
			}
		}
		if left = still; len(left) > 0 && time.Now().After(end) {
			n.tally.report(unmended, "%d damaged segments of broker %d are not rebuilt after %s: byte %d of %s",
				len(left), n.rotten, n.mendMax, left[0].at, left[0].path)
			return nil
		}
	}
	return nil
}

// diskFails makes all reads and writes on one broker's disk fail with an I/O error. The broker is
// allowed to exit because of that.
func (n *nemesis) diskFails(context.Context) (string, error) {
	n.failing = n.pick()
	return fmt.Sprintf("disk of broker %d returns I/O errors", n.failing), limitDisk(n.cluster.mountPoint(n.failing), failedBytes)
}

// diskReplaced restores the failed disk, checks its file system and restarts the broker.
func (n *nemesis) diskReplaced(ctx context.Context) error {
	id := n.failing
	n.failing = 0
	if id == 0 {
		return nil
	}
	point := n.cluster.mountPoint(id)
	// Restore the disk before waiting for the broker to exit. On the failed disk ext4 may retry a
	// write forever, and a process that is blocked in the kernel cannot be killed.
	_ = n.cluster.brokers[id-1].signal(syscall.SIGKILL) // the broker may have exited already
	if err := limitDisk(point, 0); err != nil {
		return err
	}
	n.cluster.brokers[id-1].kill()
	if err := runTool(ctx, "umount", point); err != nil {
		return err
	}
	out, err := exec.CommandContext(ctx, "e2fsck", "-p", point+".img").CombinedOutput()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) && exit.ExitCode() == 1 {
		err = nil // exit code 1: e2fsck corrected errors
	}
	if err != nil {
		return fmt.Errorf("check file system of broker %d: %w: %s", id, err, strings.TrimSpace(string(out)))
	}
	if err := runTool(ctx, "mount", "-o", "loop", point+".img", point); err != nil {
		return err
	}
	return n.startAll(ctx)
}

// canFail tests with a small disk whether this machine can make a disk fail. It returns nil if so.
func canFail(ctx context.Context, point string) error {
	if err := mount(ctx, point, 16<<20); err != nil {
		return err
	}
	err := errors.Join(limitDisk(point, failedBytes), limitDisk(point, 0), runTool(ctx, "umount", point))
	_, missing := exec.LookPath("e2fsck")
	return errors.Join(err, missing, os.Remove(point), os.Remove(point+".img"))
}

// limitDisk sets the size of the loop device that is mounted at point. Reads and writes beyond that
// size fail. A size of 0 restores the full size.
func limitDisk(point string, bytes uint64) error {
	dev, err := device(point)
	if err != nil {
		return err
	}
	link, err := os.Readlink("/sys/dev/block/" + dev)
	if err != nil {
		return fmt.Errorf("find loop device of %s: %w", point, err)
	}
	f, err := os.OpenFile("/dev/"+filepath.Base(link), os.O_RDWR|syscall.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open loop device of %s: %w", point, err)
	}
	defer f.Close()
	status, err := unix.IoctlLoopGetStatus64(int(f.Fd()))
	if err != nil {
		return fmt.Errorf("read status of %s: %w", f.Name(), err)
	}
	status.Sizelimit = bytes
	if err := unix.IoctlLoopSetStatus64(int(f.Fd()), status); err != nil {
		return fmt.Errorf("set size of %s: %w", f.Name(), err)
	}
	return nil
}

// repairs counts the flipped bits, and the corrupt segments that the brokers logged.
type repairs struct {
	Flipped int `json:"bits_flipped"`
	Found   int `json:"segments_found"`
	Mended  int `json:"segments_made_anew"`
	Left    int `json:"segments_left_to_the_bucket"`
}

func (r repairs) String() string {
	return fmt.Sprintf("%d bits of segments were flipped; brokers found %d segments damaged, rebuilt %d from replicas or the bucket, "+
		"and left %d to the bucket.", r.Flipped, r.Found, r.Mended, r.Left)
}

// repairs counts the messages about corrupt segments in the brokers' logs.
func (c *cluster) repairs(flipped int) (repairs, error) {
	r := repairs{Flipped: flipped}
	for _, b := range c.brokers {
		said, err := os.ReadFile(b.log)
		if err != nil {
			return r, fmt.Errorf("read log of %s: %w", b.name, err)
		}
		text := string(said)
		r.Found += strings.Count(text, "segment is corrupt; repairing it")
		r.Mended += strings.Count(text, "repaired corrupt segment")
		r.Left += strings.Count(text, "removed a corrupt local segment")
	}
	return r, nil
}
