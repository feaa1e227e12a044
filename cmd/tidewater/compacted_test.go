package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// committedRecords returns the records that a read_committed consumer gets before the key "end".
func committedRecords(ctx context.Context, addr string) (list []string, err error) {
	k, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.ConsumeTopics("users"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if err != nil {
		return nil, err
	}
	defer k.Close()
	ctx, stop := context.WithTimeout(ctx, patience/2)
	defer stop()
	for {
		fetched := k.PollFetches(ctx)
		for _, r := range fetched.Records() {
			if string(r.Key) == "end" {
				return list, nil
			}
			list = append(list, fmt.Sprintf("%s=%s", r.Key, r.Value))
		}
		if err := fetched.Err(); err != nil {
			return list, err
		}
	}
}

// Compaction in the bucket leaves the newest committed value of each key, and removes the
// tombstone. A Kafka client reads that from the broker, from a read replica and from a restored
// cluster.
func TestCompactedTopicIsTiered(t *testing.T) {
	t.Parallel()
	a, b := newSites(t)
	source := a.run("broker", "is ready")
	must(t, "", "topic", "create", "users", "-b", a.kafka, "--tiered", "--config", "cleanup.policy=compact", "--config", "local.retention.ms=100",
		"--config", "delete.retention.ms=0", "--config", "min.cleanable.dirty.ratio=0")
	k, err := kgo.NewClient(kgo.SeedBrokers(a.kafka), kgo.DefaultProduceTopic("users"), kgo.TransactionalID("writer"))
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()
	transact := func(end kgo.TransactionEndTry, records ...*kgo.Record) {
		t.Helper()
		err := k.BeginTransaction()
		if err == nil {
			err = k.ProduceSync(t.Context(), records...).FirstErr()
		}
		if err == nil {
			err = k.EndTransaction(t.Context(), end)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for i := range 20 {
		transact(kgo.TryCommit, kgo.KeyStringRecord(fmt.Sprint("k", i%3), fmt.Sprint(i)))
	}
	transact(kgo.TryAbort, kgo.KeyStringRecord("k0", "aborted"))
	transact(kgo.TryCommit, &kgo.Record{Key: []byte("k2")}, kgo.KeyStringRecord("end", "."))
	compacted := func(s *site) func() error {
		return func() error {
			got, err := committedRecords(t.Context(), s.kafka)
			if want := []string{"k0=18", "k1=19"}; err == nil && !slices.Equal(got, want) {
				err = fmt.Errorf("the consumer gets %q, want %q", got, want)
			}
			return err
		}
	}
	untilFollowable(t, a)
	replica := b.run("replica", "read replica is ready")
	until(t, "the broker serves the compacted log", compacted(a))
	until(t, "the read replica serves it", compacted(b))
	if out := must(t, "", append([]string{"bucket", "check", "--read-all"}, a.bucket...)...); !strings.Contains(out, "0 missing, 0 damaged") {
		t.Errorf("bucket check says %s", out)
	}
	replica.end(syscall.SIGTERM)
	source.Kill()

	b.dir = t.TempDir()
	must(t, "", append([]string{"restore", "--take-over", "--data-dir", b.dir}, b.bucket...)...)
	b.run("broker", "is ready")
	until(t, "the restored cluster serves it", compacted(b))
}
