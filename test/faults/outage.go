package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/replicas"
	"tidewater/internal/disk"
	"tidewater/internal/loop"
)

// Outages of the store that meet a lack of disk space.
const (
	faultOutageAtLimit = "outage at the limit"
	faultOutageFull    = "outage on full disks"
)

const (
	// limitBytes of free space make a broker free segments in an outage, but not slow its producers.
	limitBytes = diskBytes / 200 * 21
	// hotPathWithin is how long a restarted cluster may take to serve groups and delete a topic.
	hotPathWithin = time.Minute
)

// holdAtLimit resizes a file on each disk, so that the disk is close to the limit at which its
// broker frees segments. One disk in four is beyond it. The others keep segments for an outage.
func (n *nemesis) holdAtLimit() error {
	const ballast, stepBytes = "ballast", 64 << 20
	for id := 1; id <= len(n.cluster.brokers); id++ {
		var fs syscall.Statfs_t
		point := n.cluster.mountPoint(id)
		if err := errors.Join(os.RemoveAll(filepath.Join(point, ballast)), disk.SyncDir(point), syscall.Statfs(point, &fs)); err != nil {
			return fmt.Errorf("hold the disk of broker %d at its limit: %w", id, err)
		}
		free, total := int64(fs.Bavail)*int64(fs.Bsize), int64(fs.Blocks)*int64(fs.Bsize)
		leave := replicas.TightBytes(total) - stepBytes + n.random.Int64N(4*stepBytes)
		if _, err := n.fillDisk(id, ballast, free-leave); err != nil {
			return err
		}
	}
	return nil
}

func (n *nemesis) outageAtLimit(ctx context.Context) (string, error) {
	err := n.outage(ctx, func(free int64) int64 { return free - limitBytes })
	return "the store is unreachable, all disks are at their limit, and all brokers restart", err
}

func (n *nemesis) outageOnFullDisks(ctx context.Context) (string, error) {
	err := n.outage(ctx, func(int64) int64 { return math.MaxInt64 })
	return "the store is unreachable, all disks are full, and all brokers restart", err
}

// outage cuts the store off, takes a part of each disk's free space, and restarts all brokers.
func (n *nemesis) outage(ctx context.Context, take func(free int64) int64) error {
	return n.hotPath(ctx, func() error {
		if _, err := n.storeAway(ctx); err != nil {
			return err
		}
		for i, b := range n.cluster.brokers {
			free, err := disk.FreeBytes(n.cluster.mountPoint(i + 1))
			if err == nil {
				_, err = n.fillDisk(i+1, filler, take(free))
			}
			if err != nil {
				return err
			}
			// The broker runs on that disk for a moment, and may use what it has reserved for that.
			time.Sleep(time.Second)
			if err := n.ended(); err != nil {
				return err
			}
			b.kill()
		}
		var errs []error
		for _, b := range n.cluster.brokers {
			errs = append(errs, n.cluster.start(b))
		}
		return errors.Join(errs...)
	})
}

func (n *nemesis) endOutage(ctx context.Context) error {
	return errors.Join(n.healNetwork(ctx), n.diskFree(ctx))
}

// checkHotPath creates a topic, and injects a fault. A group must then commit an offset in that
// topic, and the cluster must delete it.
func (c *clients) checkHotPath(ctx context.Context, inject func() error) error {
	name := fmt.Sprint("hot-path-", time.Now().UnixMilli())
	if err := c.topic(ctx, name, 1, -1, nil); err != nil {
		return err
	}
	if err := inject(); err != nil {
		return err
	}
	client, err := c.client()
	if err != nil {
		return err
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	ctx, stop := context.WithTimeout(ctx, hotPathWithin)
	defer stop()
	retry := func(what string, step func() error) error {
		for err := step(); err != nil; err = step() {
			if loop.Sleep(ctx, 200*time.Millisecond) != nil {
				return fmt.Errorf("%s within %s: %w", what, hotPathWithin, err)
			}
		}
		return nil
	}
	offsets := kadm.OffsetsList{{Topic: name, LeaderEpoch: -1}}.Offsets()
	if err := retry("commit an offset", func() error { return admin.CommitAllOffsets(ctx, name, offsets) }); err != nil {
		return err
	}
	return retry("delete a topic", func() error {
		if _, err := admin.DeleteTopic(ctx, name); !errors.Is(err, kerr.UnknownTopicOrPartition) {
			return err
		}
		return nil // an earlier attempt has succeeded
	})
}
