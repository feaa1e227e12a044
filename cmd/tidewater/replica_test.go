package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/s3"
)

// site is a machine of the failover drill.
type site struct {
	t                 *testing.T
	dir, kafka, admin string
	bucket            []string
}

// newSites returns two sites with one bucket.
func newSites(t *testing.T) (a, b *site) {
	store, err := s3.Open(s3.Config{Dir: t.TempDir(), Addr: "127.0.0.1:0", NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	bucket := []string{"--bucket", fmt.Sprintf("s3://%s?endpoint=%s&region=%s", s3.Bucket, store.Endpoint(), s3.Region),
		"--bucket-access-key", store.AccessKey(), "--bucket-secret-key", store.SecretKey()}
	newSite := func() *site {
		host := freeNetwork(t) + ".1"
		return &site{t: t, dir: t.TempDir(), kafka: host + ":19092", admin: host + ":19644", bucket: bucket}
	}
	return newSite(), newSite()
}

// run starts 'tidewater broker' or 'tidewater replica', and waits until it says a text.
func (s *site) run(command, says string) *process {
	s.t.Helper()
	args := []string{command, "--data-dir", s.dir, "--kafka-addr", s.kafka, "--admin-addr", s.admin, "--catalog-addr", "", "--group-initial-delay", "0"}
	p := start(s.t, s.t.TempDir(), append(args, s.bucket...)...)
	p.says(s.t, says)
	return p
}

func (s *site) promote(args ...string) (stderr string) {
	s.t.Helper()
	_, stderr, err := cli(s.t, "", append([]string{"replica", "promote", "--admin", s.admin}, args...)...)
	if err != nil {
		s.t.Fatalf("promote: %v: %s", err, stderr)
	}
	return stderr
}

// drillClients are a producer and a member of a group. They know one name for the cluster, which
// the drill points to a site as an operator does in DNS.
type drillClients struct {
	t      *testing.T
	target atomic.Pointer[site]
	acked  atomic.Int64

	mu       sync.Mutex
	consumed map[string]bool
}

const drillName = "kafka.example:9092"

func (d *drillClients) client(opts ...kgo.Opt) *kgo.Client {
	k, err := kgo.NewClient(append(opts, kgo.SeedBrokers(drillName), kgo.MetadataMinAge(50*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 50 * time.Millisecond }),
		kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr == drillName {
				addr = d.target.Load().kafka
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		}))...)
	if err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(k.Close)
	return k
}

// start produces the numbers from 0 on, and consumes them. end waits for the last ack.
func (d *drillClients) start() (end func()) {
	producer := d.client(kgo.DefaultProduceTopic("orders"), kgo.ProducerLinger(0))
	consumer := d.client(kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.AutoCommitInterval(100*time.Millisecond),
		kgo.HeartbeatInterval(100*time.Millisecond), kgo.FetchMaxWait(100*time.Millisecond))
	ctx := d.t.Context()
	var running sync.WaitGroup
	d.t.Cleanup(running.Wait)
	running.Go(func() {
		for ctx.Err() == nil {
			fetches := consumer.PollFetches(ctx)
			d.mu.Lock()
			fetches.EachRecord(func(r *kgo.Record) { d.consumed[string(r.Value)] = true })
			d.mu.Unlock()
		}
	})
	var ending atomic.Bool
	ended := make(chan struct{})
	running.Go(func() {
		defer close(ended)
		for !ending.Load() && ctx.Err() == nil {
			done := make(chan error, 1)
			producer.Produce(ctx, &kgo.Record{Value: strconv.AppendInt(nil, d.acked.Load(), 10)}, func(_ *kgo.Record, err error) { done <- err })
			select {
			case <-ctx.Done():
			case err := <-done:
				if err != nil && ctx.Err() == nil {
					d.t.Errorf("the producer sees %v", err)
					return
				}
				d.acked.Add(1)
			}
		}
	})
	return func() {
		ending.Store(true)
		<-ended
	}
}

// goOn waits until more records are acked and consumed.
func (d *drillClients) goOn() {
	d.t.Helper()
	d.consumedUpTo(d.acked.Load() + 20)
}

func (d *drillClients) consumedUpTo(end int64) {
	d.t.Helper()
	until(d.t, "the group consumes every record", func() error {
		d.mu.Lock()
		defer d.mu.Unlock()
		for i := range end {
			if !d.consumed[strconv.FormatInt(i, 10)] {
				return fmt.Errorf("%d is missing; %d are acked", i, d.acked.Load())
			}
		}
		return nil
	})
}

// Runs the drill of docs/operations/failover.md under load: promote, restart, failback, promote.
// Shows that clients that are never restarted see no error, and that each record is there once.
func TestFailoverDrill(t *testing.T) {
	t.Parallel()
	a, b := newSites(t)
	source := a.run("broker", "is ready")
	must(t, "", "topic", "create", "orders", "--tiered", "-b", a.kafka)
	d := &drillClients{t: t, consumed: map[string]bool{}}
	d.target.Store(a)
	end := d.start()
	d.goOn()
	untilFollowable(t, a)
	standby := b.run("replica", "read replica is ready")

	moveTo := func(to, from *site, old *process) {
		t.Helper()
		if said := to.promote("--wait", patience.String()); !strings.Contains(said, "had all acked records") {
			t.Fatalf("the promote says %q", said)
		}
		d.target.Store(to)
		old.end(syscall.SIGTERM)
		d.goOn()
		if _, said, err := cli(t, "", append([]string{"replica", "failback", "--data-dir", from.dir}, from.bucket...)...); err != nil ||
			!strings.Contains(said, "has all records") {
			t.Fatalf("the failback says %q, %v", said, err)
		}
	}
	moveTo(b, a, source)
	standby.Kill()
	standby = b.run("replica", "promoted replica is ready")
	d.goOn()
	a.run("replica", "read replica is ready")
	moveTo(a, b, standby)

	end()
	d.consumedUpTo(d.acked.Load())
	lines := strings.Split(strings.TrimSpace(must(t, "", "consume", "orders", "--from", "earliest", "-o", "table", "-b", a.kafka)), "\n")
	for i, line := range lines {
		if want := fmt.Sprintf("0:%d\t%d", i, i); line != want {
			t.Fatalf("the log has %q, want %q", line, want)
		}
	}
	if int64(len(lines)) != d.acked.Load() {
		t.Errorf("the log has %d records, %d were acked", len(lines), d.acked.Load())
	}
}

// untilFollowable waits until the bucket has the metadata of a site's cluster, with a topic.
func untilFollowable(t *testing.T, s *site) {
	t.Helper()
	until(t, "the bucket has the cluster", func() error {
		out, said, err := cli(t, "", append([]string{"restore", "--rehearse", "--data-dir", t.TempDir(), "--format", "json"}, s.bucket...)...)
		if err != nil || strings.Contains(out, `"topics":0`) {
			return errors.Join(err, errors.New(out+said))
		}
		return nil
	})
}

// Shows that records which only a dead source has are named by the failback, and that the replay
// produces each of them once, byte for byte.
func TestReplayProducesSavedRecords(t *testing.T) {
	t.Parallel()
	a, b := newSites(t)
	source := a.run("broker", "is ready")
	must(t, "", "topic", "create", "orders", "--tiered", "-b", a.kafka)
	untilFollowable(t, a)
	b.run("replica", "read replica is ready")
	source.end(syscall.SIGTERM)
	// It comes back without its bucket, and acks.
	cutOff := *a
	cutOff.bucket = slices.Clone(a.bucket)
	cutOff.bucket[len(cutOff.bucket)-1] = "wrong-secret"
	source = cutOff.run("broker", "is ready")
	k, err := kgo.NewClient(kgo.SeedBrokers(a.kafka), kgo.DefaultProduceTopic("orders"))
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	if err := k.ProduceSync(t.Context(), &kgo.Record{Key: []byte{0xff, 0}, Value: []byte("text"), Headers: []kgo.RecordHeader{{Key: "h", Value: []byte("v")}}},
		&kgo.Record{Key: []byte("tombstone")}, &kgo.Record{Value: []byte{}}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	want := must(t, "", "consume", "orders", "--from", "earliest", "--format", "json", "-b", a.kafka)
	source.Kill()

	if said := b.promote("--take-over", "--wait", "1ms"); !strings.Contains(said, "may be missing") {
		t.Errorf("the promote says %q", said)
	}
	file := filepath.Join(a.dir, "failback-1", "records", "orders.jsonl")
	out, said, err := cli(t, "", append([]string{"replica", "failback", "--data-dir", a.dir}, a.bucket...)...)
	if err != nil || !strings.Contains(out, file) || !strings.Contains(said, "tidewater replica replay") {
		t.Fatalf("the failback says %q, %q, %v", out, said, err)
	}
	bad := filepath.Join(t.TempDir(), "bad")
	if err := os.WriteFile(bad, []byte("{}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	refused(t, []string{"replica", "replay", file, bad, "-b", b.kafka}, "line 1 is not a record")
	must(t, "", "replica", "replay", file, file, "-b", b.kafka) // as from two brokers
	if got := must(t, "", "consume", "orders", "--from", "earliest", "--format", "json", "-b", b.kafka); got != want {
		t.Errorf("the new cluster has\n%swant\n%s", got, want)
	}
}

// A replay produces nothing until the cluster has all partitions, and no run doubles what an
// earlier one has produced.
func TestReplayChecksFirstAndContinues(t *testing.T) {
	t.Parallel()
	a, _ := newSites(t)
	a.run("broker", "is ready")
	must(t, "", "topic", "create", "orders", "-p", "1", "-b", a.kafka)
	dir := t.TempDir()
	write := func(name string, lines ...string) string {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(strings.Join(lines, "\n")), 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	line := func(topic string, partition, offset int, key string) string {
		return fmt.Sprintf(`{"topic":%q,"partition":%d,"offset":%d,"timestamp_ms":%d,"key":%s,"value":"v"}`,
			topic, partition, offset, time.Now().UnixMilli(), key)
	}
	holds := func(topic string, want int) {
		t.Helper()
		if got := must(t, "", "consume", topic, "--from", "earliest", "-o", "table", "-b", a.kafka); strings.Count(got, "\n") != want {
			t.Fatalf("%s has %q, want %d records", topic, got, want)
		}
	}
	replay := func(args ...string) []string { return append([]string{"replica", "replay", "-b", a.kafka}, args...) }
	first, keyed := line("orders", 0, 0, "null"), line("users", 0, 0, `"k"`)
	one, other := write("one", first, line("orders", 0, 1, "null")), write("other", first)
	users := write("users", keyed, line("users", 1, 0, "null"))
	refused(t, replay(one, write("wide", line("orders", 2, 0, "null")), users), "nothing was produced", "add-partitions orders 2", "topic create users -p 2")
	holds("orders", 0)

	// A compacted topic rejects the record without a key.
	must(t, "", "topic", "create", "users", "-p", "2", "-c", "cleanup.policy=compact", "-b", a.kafka)
	refused(t, replay(one, users), "3 of 4 records acked", "line 2 of "+users)
	write("users", keyed, line("users", 1, 0, `"k"`))
	must(t, "", replay(other, users, one)...)
	must(t, "", replay(one, users)...)
	must(t, "", replay(other)...)
	holds("orders", 2)
	holds("users", 2)

	write("one", line("orders", 0, 7, "null"), first)
	refused(t, replay(one), "has changed", "--force")
	must(t, "", replay(one, "--force")...)
	holds("orders", 4)

	// The records fit the topic's limit, but not all in one batch.
	must(t, "", "topic", "create", "small", "-p", "1", "-c", "max.message.bytes=300", "-b", a.kafka)
	var many []string
	for i := range 50 {
		many = append(many, line("small", 0, i, fmt.Sprintf("%q", rand.Text())))
	}
	must(t, "", replay(write("many", many...))...)
	holds("small", 50)
}

// A second promote says that it does nothing, and fails once the cluster is fenced. Commands that
// need the writable cluster say so on a read replica.
func TestPromoteOfAPromotedCluster(t *testing.T) {
	t.Parallel()
	a, b := newSites(t)
	source := a.run("broker", "is ready")
	must(t, "", "topic", "create", "orders", "--tiered", "-b", a.kafka)
	untilFollowable(t, a)
	b.run("replica", "read replica is ready")
	file := filepath.Join(t.TempDir(), "orders.jsonl")
	if err := os.WriteFile(file, []byte(`{"topic":"orders"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	refused(t, []string{"replica", "replay", file, "-b", b.kafka}, "nothing was produced", "is a read replica")
	refused(t, []string{"verify", "orders", "-b", b.kafka}, "is on a read replica")
	if said := b.promote("--wait", patience.String()); !strings.Contains(said, "starting the writable cluster") {
		t.Errorf("the promote says %q", said)
	}
	if said := b.promote(); !strings.Contains(said, "nothing was done: this cluster was promoted at 20") {
		t.Errorf("the second promote says %q", said)
	}
	source.end(syscall.SIGTERM)
	must(t, "", append([]string{"replica", "failback", "--data-dir", a.dir}, a.bucket...)...)
	a.run("replica", "read replica is ready")
	a.promote("--wait", patience.String())
	// The cluster has answered the stop, and learns of the fence a little later.
	again := []string{"replica", "promote", "--admin", b.admin}
	refused(t, again, "nothing was done", "was promoted at")
	until(t, "the promote names the fence", func() error {
		if _, said, err := cli(t, "", again...); err == nil || !strings.Contains(said, "has fenced it") {
			return errors.New(said)
		}
		return nil
	})
}
