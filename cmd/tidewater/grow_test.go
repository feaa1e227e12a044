package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// alone makes broker i one that founds a cluster of its own, without a network.
func (bs *brokers) alone(i int) {
	delete(bs.keys[i], "seeds")
	delete(bs.keys[i], "rpc-addr")
}

// joined gives broker i back its network; the others find the cluster by it.
func (bs *brokers) joined(i int) {
	bs.keys[i]["rpc-addr"] = bs.rpc(i)
	for j := range bs.keys {
		if j != i {
			bs.keys[j]["seeds"] = []string{bs.rpc(i)}
		}
	}
}

// Shows that a cluster of one, begun without seeds and without a network, grows
// to three: topics and group offsets get three replicas, and the first broker
// can be lost.
func TestClusterOfOneGrows(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 3, 3)
	bs.alone(0)
	bs.start(0)
	must(t, "", "topic", "create", "t", "-p", "3", "-r", "1", bs.kafka(0))
	bs.fill("t", 0, 50, 0)
	must(t, "", "consume", "t", "--group", "g", "--from", "earliest", "-n", "50", bs.kafka(0))
	bs.all[0].end(syscall.SIGTERM)
	bs.joined(0)
	bs.start(0)
	bs.start(1, 2)
	bs.whole(1, 3)
	must(t, "", "partition", "replicas", "3", "--all", bs.admin(2))
	bs.whole(1, 3)
	bs.threeEach("t", 1)
	bs.fill("t", 50, 80)
	bs.all[0].end(syscall.SIGKILL)
	bs.holds("t", 80, 1, 2)
	until(t, "the group's offsets are there", func() error {
		out, bad, err := cli(t, "", "group", "describe", "g", "--format", "json", bs.kafka(1, 2))
		if err != nil || strings.Count(out, `"topic":"t"`) != 3 {
			return fmt.Errorf("%s%s: %w", out, bad, errors.Join(err, errors.New("offsets are missing")))
		}
		return nil
	})
	bs.fill("t", 80, 90, 1, 2)

	must(t, "", "topic", "create", "newest", "-c", "cleanup.policy=compact", bs.kafka(1))
	if _, bad, err := cli(t, "no key", "produce", "newest", bs.kafka(1)); err == nil || !strings.Contains(bad, "--key-separator") {
		t.Errorf("a record without a key for a compacted topic: %v, %s", err, bad)
	}
	must(t, "a:key", "produce", "newest", "--key-separator", ":", bs.kafka(1))
}

// Shows that a cluster restored from its bucket alone onto one broker grows
// again: other brokers join it, topics get three replicas, and the broker that
// was restored can be lost.
func TestRestoredClusterGrows(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 3, 3)
	s3 := bs.host + ".9:9000"
	start(t, bs.dir, "s3", "--data-dir", filepath.Join(bs.dir, "bucket"), "--addr", s3).says(t, s3)
	for _, k := range bs.keys {
		k["bucket"] = fmt.Sprintf("s3://tidewater?endpoint=http://%s&region=us-east-1", s3)
		k["bucket-access-key"], k["bucket-secret-key"] = devSecret, devSecret
	}
	bs.start(0, 1, 2)
	must(t, "", "topic", "create", "t", "-p", "2", "-r", "3", "--tiered", bs.kafka(0))
	bs.fill("t", 0, 60)

	// A restore brings what is in the bucket and takes it away from the old
	// cluster; the last records are there a moment later, as a replica sees.
	follower := bs.host + ".8:9092"
	replica := start(t, bs.dir, "replica", "--data-dir", filepath.Join(bs.dir, "replica"), "--kafka-addr", follower, "--admin-addr", "",
		"--bucket", bs.keys[0]["bucket"].(string), "--bucket-access-key", devSecret, "--bucket-secret-key", devSecret)
	until(t, "everything is in the bucket", func() error {
		// A try that began before the replica knew the topic may wait for long.
		ctx, stop := context.WithTimeout(t.Context(), 10*time.Second)
		defer stop()
		out, err := command(ctx, "consume", "t", "--from", "earliest", "--format", "json", "--brokers", follower).Output()
		if n := bytes.Count(out, []byte("\n")); err != nil || n < 60 {
			return fmt.Errorf("%d records, %v", n, err)
		}
		return nil
	})
	replica.end(syscall.SIGTERM)
	bs.keys[0]["data-dir"] = filepath.Join(bs.dir, "restored")
	refused(t, []string{"restore", "--take-over", "--incarnation", "2", "--config", bs.config(0)}, "is at incarnation 1, not 2")
	out := must(t, "", "restore", "--take-over", "--incarnation", "1", "--config", bs.config(0), "--format", "json")
	var report struct{ Records int64 }
	if err := json.Unmarshal([]byte(out), &report); err != nil || report.Records != 60 {
		t.Fatalf("%d records are restored, %v", report.Records, err)
	}
	bs.lose(0, 1, 2)
	for _, i := range []int{1, 2} {
		bs.keys[i]["data-dir"] = bs.dataDir(i) + "-new"
	}
	delete(bs.keys[0], "seeds")
	bs.joined(0)
	bs.start(0)
	bs.start(1, 2)
	bs.whole(1, 3)
	bs.holds("t", 60)
	must(t, "", "partition", "replicas", "3", "--all", bs.admin(1))
	bs.whole(1, 3)
	bs.threeEach("t", 1)
	bs.fill("t", 60, 80)
	bs.all[0].end(syscall.SIGKILL)
	bs.holds("t", 80, 1, 2)
	refused(t, []string{"restore", "--take-over", "--incarnation", "1", "--config", bs.config(0), "--data-dir", t.TempDir()}, "is at incarnation 2, not 1")
}

// With join-only, a broker that has lost its disk founds no cluster. A restore can use its
// directory afterwards.
func TestJoinOnlyBrokerWaitsForARestore(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 1, 1)
	bs.withBucket("bucket", ".9")
	bs.start(0)
	until(t, "the bucket has the cluster", func() error {
		_, _, err := cli(t, "", "restore", "--dry-run", "--config", bs.config(0))
		return err
	})
	bs.all[0].end(syscall.SIGTERM)
	bs.keys[0]["data-dir"], bs.keys[0]["join-only"] = filepath.Join(bs.dir, "empty"), true
	waiting := bs.launch(0)
	waiting.says(t, "join-only is set")
	waiting.end(syscall.SIGTERM)
	must(t, "", "restore", "--take-over", "--config", bs.config(0))
	bs.start(0)
	if s := bs.whole(0, 1); s.Incarnation != 2 {
		t.Errorf("incarnation %d, want 2", s.Incarnation)
	}
}

// With require-unused-bucket, brokers found the first cluster of a bucket and no second one.
func TestUsedBucketGetsNoNewCluster(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 3, 3)
	bs.withBucket("bucket", ".9")
	for _, keys := range bs.keys {
		keys["require-unused-bucket"] = true
	}
	bs.start(0, 1, 2)
	id := bs.whole(0, 3).Cluster
	until(t, "the bucket has the cluster", func() error {
		_, _, err := cli(t, "", "restore", "--dry-run", "--config", bs.config(0))
		return err
	})
	for _, p := range bs.all {
		p.end(syscall.SIGKILL)
	}
	for i, keys := range bs.keys {
		keys["data-dir"] = filepath.Join(bs.dir, fmt.Sprint("empty", i))
		bs.launch(i)
	}
	refusal := "the bucket already has cluster " + id + " at incarnation 1"
	bs.all[0].ends(t, refusal)
	if out, want := bs.all[0].Output(), fmt.Sprintf("tidewater restore --config %q", bs.config(0)); !strings.Contains(out, want) {
		t.Errorf("the refusal lacks %s:\n%s", want, out)
	}

	// A founder without the setting gets no majority.
	bs.keys[0]["require-unused-bucket"] = false
	bs.launch(0)
	bs.all[1].ends(t, refusal)
	bs.all[2].ends(t, refusal)
}

// Shows that five brokers of 'tidewater dev' work as a cluster of five, stand
// the loss of one, start it again, and end together.
func TestDevRunsFiveNodes(t *testing.T) {
	t.Parallel()
	bs := newBrokers(t, 5, 5)
	host := bs.host + ".1"
	dev := start(t, bs.dir, "dev", "--nodes", "5", "--data-dir", filepath.Join(bs.dir, "dev"), "--kafka-addr", host+":9092", "--admin-addr", host+":9644",
		"--s3-addr", host+":9000", "--catalog-addr", "", "--rpc-addr", bs.rpc(0), "--memory", fmt.Sprint(64<<20))
	for i := range bs.keys {
		bs.keys[i]["kafka-addr"], bs.keys[i]["admin-addr"] = fmt.Sprintf("%s:%d", host, 9092+i), fmt.Sprintf("%s:%d", host, 9644+i)
	}
	dev.says(t, "5 brokers")
	bs.whole(4, 5)
	must(t, "", "topic", "create", "t", "-p", "5", "-r", "5", bs.kafka())
	bs.fill("t", 0, 50)
	var pid int
	for _, line := range strings.Split(dev.Output(), "\n") {
		if _, err := fmt.Sscanf(line, "node 2 pid %d", &pid); err == nil {
			break
		}
	}
	if pid == 0 {
		t.Fatalf("no line 'node 2 pid':\n%s", dev.Output())
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	bs.fill("t", 50, 80)
	bs.whole(4, 5) // it was started again
	bs.holds("t", 80)
	dev.end(syscall.SIGTERM)
	if err := dev.Err(); err != nil {
		t.Errorf("it ends with %v", err)
	}
	refused(t, []string{"cluster", "status", bs.admin()}, "no broker answers")
}
