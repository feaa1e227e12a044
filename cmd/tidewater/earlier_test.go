package main

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// earlierBuild writes the data in these tests. By default this build does. Before a release, run
// them with the previous one. TestFrozenData needs no other binary.
var earlierBuild = flag.String("earlier-build", "", "absolute path of an earlier tidewater whose data this build must read; empty is this build")

// earlierBrokers returns a cluster whose brokers start with earlierBuild.
func earlierBrokers(t *testing.T, n int) *brokers {
	t.Helper()
	if testing.Short() {
		t.Skip("writes every kind of data, and restarts the brokers")
	}
	t.Parallel()
	bs := newBrokers(t, n, n)
	bs.earlier = *earlierBuild
	return bs
}

// A broker of the earlier build is killed. This build opens its data directory, and restores its
// bucket to another directory: both have every record, offset, property, user, ACL and schema.
func TestDataOfAnEarlierBuild(t *testing.T) {
	bs := earlierBrokers(t, 1)
	keys := filepath.Join(bs.dir, "metadata.keys")
	if err := os.WriteFile(keys, []byte(base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{7}, 32))+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	bs.keys[0]["metadata-key-file"] = keys
	store := bs.withBucket("bucket", ".8")
	bs.start(0)
	bs.writeEverything()
	before := bs.everything()
	bs.untilArchived()
	bs.untilNewestIn("bucket")
	bs.all[0].end(syscall.SIGKILL)
	store.end(syscall.SIGTERM) // it may still rename the file of the broker's last upload
	if err := os.CopyFS(filepath.Join(bs.dir, "copy"), os.DirFS(filepath.Join(bs.dir, "bucket"))); err != nil {
		t.Fatal(err)
	}

	bs.earlier = ""
	bs.withBucket("bucket", ".8")
	bs.start(0)
	same(t, "in its data directory", before, bs.everything())
	bs.goesOn()
	bs.all[0].end(syscall.SIGTERM)

	bs.keys[0]["data-dir"] = filepath.Join(bs.dir, "restored")
	bs.withBucket("copy", ".9")
	must(t, "", "restore", "--take-over", "--config", bs.config(0))
	bs.start(0)
	same(t, "in its bucket", tiered(before), tiered(bs.everything()))
	bs.goesOn()
}

// Three brokers of the earlier build become brokers of this one, one after the other, and nothing
// is missing at any time.
func TestClusterOfAnEarlierBuild(t *testing.T) {
	bs := earlierBrokers(t, 3)
	bs.withBucket("bucket", ".8")
	bs.start(0, 1, 2)
	bs.writeEverything()
	before := bs.everything()
	for i := range bs.all {
		bs.whole(i, 3)
		bs.all[i].end(syscall.SIGTERM)
		bs.earlier = ""
		bs.start(i)
		bs.whole(i, 3)
		same(t, fmt.Sprintf("with %d brokers of this build", i+1), before, bs.everything())
	}
	must(t, "", "features", "raise", bs.kafka())
	same(t, "at this build's feature level", before, bs.everything())
	bs.goesOn()
}

// tiered leaves out records and committed offsets of topics that the bucket does not hold.
func tiered(everything string) string {
	return strings.Join(slices.DeleteFunc(strings.Split(everything, "\n"), func(line string) bool {
		return !strings.HasPrefix(line, "property") && (strings.Contains(line, `["local",`) || strings.Contains(line, `["compacted",`))
	}), "\n")
}

// same compares two texts by line.
func same(t *testing.T, where, want, got string) {
	t.Helper()
	if want == got {
		return
	}
	has, had := strings.Split(got, "\n"), strings.Split(want, "\n")
	without := func(lines, others []string) string {
		lines = slices.DeleteFunc(slices.Clone(lines), func(l string) bool { return slices.Contains(others, l) })
		return strings.Join(lines[:min(len(lines), 20)], "\n")
	}
	t.Fatalf("%s: what the earlier build wrote is not the same.\nmissing:\n%s\nnew:\n%s", where, without(had, has), without(has, had))
}

// withBucket has all brokers use a bucket in a directory, and returns the store that serves it.
// host is the end of its address.
func (bs *brokers) withBucket(dir, host string) *process {
	bs.t.Helper()
	s3 := bs.host + host + ":9000"
	store := start(bs.t, bs.dir, "s3", "--data-dir", filepath.Join(bs.dir, dir), "--addr", s3)
	store.says(bs.t, s3)
	for i, k := range bs.keys {
		k["bucket"] = fmt.Sprintf("s3://tidewater?endpoint=http://%s&region=us-east-1", s3)
		k["bucket-access-key"], k["bucket-secret-key"] = "tidewater", "tidewater"
		k["catalog-access-key"], k["catalog-secret-key"] = "tidewater-readonly", "tidewater"
		k["catalog-addr"], k["registry-addr"] = fmt.Sprintf("%s.%d:8181", bs.host, i+1), fmt.Sprintf("%s.%d:8081", bs.host, i+1)
		k["compaction-bytes-per-second"] = 0 // compaction would change what is compared
	}
	return store
}

// client connects to all brokers.
func (bs *brokers) client(opts ...kgo.Opt) *kgo.Client {
	bs.t.Helper()
	var seeds []string
	for _, k := range bs.keys {
		seeds = append(seeds, k["kafka-addr"].(string))
	}
	cl, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(seeds...), kgo.RecordPartitioner(kgo.ManualPartitioner())}, opts...)...)
	if err != nil {
		bs.t.Fatal(err)
	}
	return cl
}

const (
	partitionsOfEach = 2
	schemaOfOrders   = `{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}`
)

// topicsOfAll are topics of each kind, with their properties.
var topicsOfAll = map[string]map[string]string{
	"local":     {"remote.storage.enable": "false", "retention.ms": "-1", "segment.bytes": "1048576"},
	"tiered":    {"remote.storage.enable": "true", "retention.ms": "-1"},
	"compacted": {"remote.storage.enable": "false", "cleanup.policy": "compact"},
	"table":     {"remote.storage.enable": "true", "retention.ms": "-1", "tidewater.iceberg.mode": "key_value", "tidewater.iceberg.target.lag.ms": "1000"},
}

// writeEverything has the brokers store something of each kind.
func (bs *brokers) writeEverything() {
	t := bs.t
	t.Helper()
	ctx := t.Context()
	for _, codec := range []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(),
		kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()} {
		cl := bs.client(kgo.ProducerBatchCompression(codec))
		admin := kadm.NewClient(cl)
		for topic, properties := range topicsOfAll {
			values := map[string]*string{}
			for name, value := range properties {
				values[name] = &value
			}
			if _, err := admin.CreateTopic(ctx, partitionsOfEach, -1, values, topic); err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
				t.Fatal(err)
			}
			bs.produce(cl, topic, 100)
		}
		cl.Close()
	}
	for i, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort, kgo.TryCommit} {
		cl := bs.client(kgo.TransactionalID(fmt.Sprint("transaction-", i)))
		if err := cl.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		bs.produce(cl, "local", 10)
		bs.produce(cl, "tiered", 10)
		if err := cl.EndTransaction(ctx, end); err != nil {
			t.Fatal(err)
		}
		cl.Close()
	}
	cl := bs.client()
	defer cl.Close()
	offsets := kadm.Offsets{}
	for topic := range topicsOfAll {
		offsets.AddOffset(topic, 1, 42, -1)
	}
	if err := kadm.NewClient(cl).CommitAllOffsets(ctx, "readers", offsets); err != nil {
		t.Fatal(err)
	}
	acl := kadm.NewACLs().Topics("local").ResourcePatternType(kadm.ACLPatternLiteral).Allow("User:ana").AllowHosts("*").Operations(kadm.OpRead)
	if _, err := kadm.NewClient(cl).CreateACLs(ctx, acl); err != nil {
		t.Fatal(err)
	}
	user := kadm.UpsertSCRAM{User: "ana", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "a password"}
	if _, err := kadm.NewClient(cl).AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{user}); err != nil {
		t.Fatal(err)
	}
	schema, err := json.Marshal(map[string]string{"schema": schemaOfOrders})
	if err != nil {
		t.Fatal(err)
	}
	until(t, "a schema is registered", func() error {
		_, err := bs.registry(http.MethodPost, "/subjects/orders/versions", schema)
		return err
	})
}

// produce sends count records to each partition of a topic.
func (bs *brokers) produce(cl *kgo.Client, topic string, count int) {
	bs.t.Helper()
	var records []*kgo.Record
	for i := range count * partitionsOfEach {
		records = append(records, &kgo.Record{
			Topic: topic, Partition: int32(i % partitionsOfEach), Key: fmt.Appendf(nil, "key %d", i), Value: bytes.Repeat(fmt.Appendf(nil, "value %d ", i), 10),
			Headers: []kgo.RecordHeader{{Key: "n", Value: fmt.Append(nil, i)}},
		})
	}
	if err := cl.ProduceSync(bs.t.Context(), records...).FirstErr(); err != nil {
		bs.t.Fatal(err)
	}
}

// registry asks the first broker's schema registry.
func (bs *brokers) registry(method, path string, body []byte) (string, error) {
	r, err := http.NewRequestWithContext(bs.t.Context(), method, "http://"+bs.keys[0]["registry-addr"].(string)+path, bytes.NewReader(body))
	if err != nil {
		return "", err
	}
	r.Header.Set("Content-Type", "application/vnd.schemaregistry.v1+json")
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", answer.Status, text)
	}
	return string(text), err
}

// everything is what clients see of the cluster, one line each.
func (bs *brokers) everything() string {
	t := bs.t
	t.Helper()
	cl := bs.client()
	defer cl.Close()
	admin, ctx := kadm.NewClient(cl), t.Context()
	var lines []string
	add := func(kind string, what any) {
		text, err := json.Marshal(what)
		if err != nil {
			t.Fatal(err)
		}
		lines = append(lines, kind+" "+string(text))
	}
	for topic := range topicsOfAll {
		properties, err := admin.DescribeTopicConfigs(ctx, topic)
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range properties[0].Configs {
			if p.Source == kmsg.ConfigSourceDynamicTopicConfig {
				add("property", []string{topic, p.Key, p.MaybeValue()})
			}
		}
		for _, isolation := range []kgo.IsolationLevel{kgo.ReadUncommitted(), kgo.ReadCommitted()} {
			for _, r := range bs.recordsOf(topic, isolation) {
				add(fmt.Sprintf("record %v", isolation),
					[]any{topic, r.Partition, r.Offset, r.Timestamp.UnixMilli(), string(r.Key), string(r.Value), string(r.Headers[0].Value)})
			}
		}
	}
	offsets, err := admin.FetchOffsets(ctx, "readers")
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range offsets.Sorted() {
		add("committed", []any{o.Topic, o.Partition, o.At})
	}
	acls, err := admin.DescribeACLs(ctx,
		kadm.NewACLs().AnyResource().ResourcePatternType(kadm.ACLPatternAny).Operations().Allow().AllowHosts().Deny().DenyHosts())
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range acls {
		for _, one := range a.Described {
			add("acl", one)
		}
	}
	users, err := admin.DescribeUserSCRAMs(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for _, u := range users.Sorted() {
		add("user", []any{u.User, u.CredInfos})
	}
	until(t, "the schema is there", func() error {
		schema, err := bs.registry(http.MethodGet, "/subjects/orders/versions/1", nil)
		if err == nil {
			add("schema", schema)
		}
		return err
	})
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// recordsOf reads a topic from its start to its end.
func (bs *brokers) recordsOf(topic string, isolation kgo.IsolationLevel) (records []*kgo.Record) {
	t := bs.t
	t.Helper()
	cl := bs.client(kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchIsolationLevel(isolation), kgo.KeepControlRecords())
	defer cl.Close()
	var starts, ends kadm.ListedOffsets
	until(t, "all partitions have leaders", func() (err error) { // one without would look empty
		if starts, err = kadm.NewClient(cl).ListStartOffsets(t.Context(), topic); err != nil {
			return err
		}
		ends, err = kadm.NewClient(cl).ListEndOffsets(t.Context(), topic)
		return errors.Join(err, starts.Error(), ends.Error())
	})
	left := map[int32]int64{}
	ends.Each(func(o kadm.ListedOffset) {
		if start, _ := starts.Lookup(topic, o.Partition); start.Offset < o.Offset {
			left[o.Partition] = o.Offset
		}
	})
	ctx, stop := context.WithTimeout(t.Context(), patience)
	defer stop()
	for len(left) > 0 {
		fetches := cl.PollFetches(ctx)
		if ctx.Err() != nil {
			t.Fatalf("topic %s: %d partitions have not been read to their ends %v", topic, len(left), left)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			if !r.Attrs.IsControl() {
				records = append(records, r)
			}
			if r.Offset+1 >= left[r.Partition] {
				delete(left, r.Partition)
			}
		})
	}
	return records
}

// untilArchived waits until the bucket has all records of tiered topics, and the table its own.
func (bs *brokers) untilArchived() {
	bs.t.Helper()
	until(bs.t, "the bucket has everything", func() error {
		for _, k := range bs.keys {
			answer, err := http.Get(fmt.Sprintf("http://%s/metrics", k["admin-addr"]))
			if err != nil {
				return err
			}
			text, err := io.ReadAll(answer.Body)
			answer.Body.Close()
			if err != nil || !bytes.Contains(text, []byte("\ntidewater_bucket_lag_records 0\n")) ||
				bytes.Contains(text, []byte(`tidewater_table_lag_records{topic="table"} `)) &&
					!bytes.Contains(text, []byte(`tidewater_table_lag_records{topic="table"} 0`)) {
				return errors.Join(err, errors.New("it does not"))
			}
		}
		return nil
	})
	must(bs.t, "", "verify", "table", bs.kafka(0), "--catalog=http://"+bs.keys[0]["catalog-addr"].(string))
}

// untilNewestIn waits until a bucket's directory has the schema, which writeEverything wrote last,
// and metadata with its topic. The metric for the lag may be a second old, and say 0 before that.
func (bs *brokers) untilNewestIn(dir string) {
	bs.t.Helper()
	until(bs.t, "the bucket has the schema", func() error {
		topic, schema := false, false
		err := filepath.WalkDir(filepath.Join(bs.dir, dir), func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() {
				return err
			}
			object, err := os.ReadFile(path)
			topic = topic || strings.Contains(path, "/meta/") && bytes.Contains(object, []byte("_schemas"))
			schema = schema || strings.Contains(path, "/tail/") && bytes.Contains(object, []byte("Order"))
			return err
		})
		if err == nil && !(topic && schema) {
			err = fmt.Errorf("topic: %t, schema: %t", topic, schema)
		}
		return err // files may go while they are read
	})
}

// goesOn shows that the cluster takes more of everything, and that table and log stay equal.
func (bs *brokers) goesOn() {
	t := bs.t
	t.Helper()
	cl := bs.client(kgo.TransactionalID("transaction-0")) // one that the earlier build knew
	defer cl.Close()
	if err := cl.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	for topic := range topicsOfAll {
		bs.produce(cl, topic, 10)
	}
	if err := cl.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
		t.Fatal(err)
	}
	bs.untilArchived()
}
