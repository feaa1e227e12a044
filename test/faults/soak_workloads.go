package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Anomalies that only the soak looks for. Each of its measures is one, too.
const (
	unmasked  anomaly = "masked value stored"
	breach    anomaly = "access without a right"
	badBucket anomaly = "bucket check failed"
	unchecked anomaly = "not checked" // a check has never had a result
)

// stream is the workload of one producer that writes to all partitions of a topic in turn.
type stream struct {
	*clients
	ledger           *ledger
	rate, valueBytes int
}

func newStream(c *clients, topic string, partitions, rate, valueBytes int) *stream {
	return &stream{c, newLedger(c.tally, topic, partitions), rate, valueBytes}
}

func (w *stream) create(ctx context.Context, replicas int16) error {
	return w.topic(ctx, w.ledger.topic, len(w.ledger.partitions), replicas, nil)
}

func (w *stream) start(s *stages) {
	padding := make([]byte, w.valueBytes)
	w.send(s, func(k key) *kgo.Record {
		_, _ = rand.Read(padding) // it never fails
		return kgo.SliceRecord(stamp(k, padding))
	})
}

func (w *stream) send(s *stages, build func(key) *kgo.Record) {
	p := 0
	s.send.Go(func() error {
		return w.sender(s, w.ledger, 1, w.rate, func() (*kgo.Record, key) {
			p = (p + 1) % len(w.ledger.partitions)
			k := w.ledger.next(1, p)
			r := build(k)
			r.Partition = int32(p)
			return r, k
		}, func(key, time.Duration) {})
	})
}

func (w *stream) finish(ctx context.Context) string { return w.auditAt(ctx, w.clients) }

// auditAt audits the topic on the cluster of these clients.
func (w *stream) auditAt(ctx context.Context, c *clients) string {
	logs, err := c.audit(ctx, w.ledger)
	if err != nil {
		w.ledger.add(stuck, "the log cannot be read from its start: %v", err)
	}
	records := 0
	for _, log := range logs {
		records += len(log)
	}
	return fmt.Sprintf("%d records in %d partitions of %s were compared with their acks.", records, len(logs), w.ledger.topic)
}

const linkName = "soak"

// linked is a stream on another cluster, which a link mirrors.
type linked struct {
	*stream
	cluster *cluster
	mirror  *clients
}

func (w *linked) create(ctx context.Context, _ int16) error {
	if err := w.stream.create(ctx, 1); err != nil {
		return err
	}
	_, err := w.cluster.command(ctx, "link", "create", linkName, "--source", w.seeds[0], "--topic", w.ledger.topic, "--tiered")
	return err
}

// finish resumes the link, which a restore has paused. The mirror must then get every record.
func (w *linked) finish(ctx context.Context) string {
	_, err := w.cluster.command(ctx, "link", "resume", linkName)
	for p := 0; err == nil && p < len(w.ledger.partitions); p++ {
		err = w.mirror.reread(ctx, w.ledger, p)
	}
	if err == nil {
		_, err = w.cluster.command(ctx, "link", "verify", linkName)
	}
	if err != nil {
		w.ledger.add(stuck, "the mirror does not equal its source: %v", err)
	}
	return w.auditAt(ctx, w.mirror)
}

// A mask removes or hashes secretText. publicText stays, and shows that a search can find values.
const secretText, publicText = "secret-of-the-soak", "public-of-the-soak"

// masked is a stream of JSON to a topic with masks and a table.
type masked struct {
	*stream
	cluster *secured
	// searched is when the last search began.
	searched time.Time
}

func (w *masked) create(ctx context.Context, replicas int16) error {
	return w.topic(ctx, w.ledger.topic, len(w.ledger.partitions), replicas,
		map[string]string{"tidewater.iceberg.mode": "auto", "tidewater.policy.masks": "card: remove; email: hash"})
}

func (w *masked) start(s *stages) {
	w.send(s, func(k key) *kgo.Record {
		return kgo.KeySliceRecord(stamp(k, nil), fmt.Appendf(nil, `{"id":%d,"card":%q,"email":"%[2]s-%[1]d","note":%[3]q}`, k.seq(), secretText, publicText))
	})
}

// identify checks a record that a consumer got, and returns its key.
func (w *masked) identify(r *kgo.Record) key {
	if bytes.Contains(r.Value, []byte(secretText)) || !bytes.Contains(r.Value, []byte(publicText)) {
		w.ledger.add(unmasked, "partition %d offset %d has the value %s", r.Partition, r.Offset, r.Value)
	}
	return keyOf(r.Key)
}

// unsearched matches the control groups, and the folders of the topics with most bytes and files.
var unsearched = regexp.MustCompile(`^cgroup$|/(wide|table\d+)[~-][^/]*$`)

// search looks for the secret in all files that have changed since the last search: on the disks,
// in the bucket, and in the logs. Tables are compressed, so verify covers them. No fault may run,
// because a disk with an open file cannot be unmounted.
func (w *masked) search(ctx context.Context) {
	since, public := w.searched.Add(-time.Second), map[string]bool{}
	w.searched = time.Now()
	buffer := make([]byte, searchBytes)
	_ = fs.WalkDir(os.DirFS(w.cluster.dir), ".", func(path string, d fs.DirEntry, err error) error {
		if ctx.Err() != nil {
			return fs.SkipAll
		}
		if err == nil && d.IsDir() && unsearched.MatchString(path) {
			return fs.SkipDir
		}
		if err != nil || !d.Type().IsRegular() || strings.HasSuffix(path, ".img") || path == "tidewater" {
			return nil // brokers delete files all the time
		}
		if info, err := d.Info(); err == nil && info.ModTime().After(since) {
			place, _, _ := strings.Cut(path, "/")
			hasSecret, hasPublic := searchFile(filepath.Join(w.cluster.dir, path), buffer)
			if public[place] = public[place] || hasPublic; hasSecret {
				w.ledger.add(unmasked, "the file %s has the original value", path)
			}
		}
		return nil
	})
	if ctx.Err() == nil && (!public[bucketFolder] || !public[filepath.Base(w.cluster.mountPoint(1))]) {
		w.ledger.add(unchecked, "the search for masked values has not found the other fields either: %v", public)
	}
}

// Both sizes are multiples of a block. Go aligns so large a buffer as direct I/O requires.
const searchBytes, overlapBytes = 8 << 20, 4096

func searchFile(path string, buffer []byte) (hasSecret, hasPublic bool) {
	// Pages in the cache would slow the brokers' direct writes to the same files.
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECT, 0)
	if err != nil {
		f, err = os.Open(path)
	}
	if err != nil {
		return false, false
	}
	defer f.Close()
	for at, n := 0, 0; err == nil; at += n - overlapBytes {
		n, err = f.ReadAt(buffer, int64(at))
		hasSecret = hasSecret || bytes.Contains(buffer[:n], []byte(secretText))
		hasPublic = hasPublic || bytes.Contains(buffer[:n], []byte(publicText))
	}
	return hasSecret, hasPublic
}

func (w *masked) finish(ctx context.Context) string {
	return w.verify(ctx, w.cluster.cluster, w.ledger.topic)
}

// intrude tries to use a topic and its table without a right. It returns nil if a broker has
// refused all attempts for that reason.
func intrude(ctx context.Context, t *tally, host int, topic string) error {
	ctx, stop := context.WithTimeout(ctx, callTimeout)
	defer stop()
	k, err := newClients(t, []string{at(host, kafkaPort)}, 0, loginOf(guestUser)...).client(kgo.ConsumeTopics(topic), kgo.DisableIdempotentWrite())
	if err != nil {
		return err
	}
	defer k.Close()
	var others []error
	expect := func(what string, err error, refusal string) {
		if err == nil {
			t.report(breach, "%s has allowed %s", address(host), what)
		} else if !strings.Contains(err.Error(), refusal) {
			others = append(others, fmt.Errorf("%s: %w", what, err))
		}
	}
	load := func(user, password string) error {
		_, err := tableRows(ctx, schemeOf(user, password)+at(host, catalogPort), topic)
		return err
	}
	expect("a fetch without an ACL", k.PollFetches(ctx).Err(), kerr.TopicAuthorizationFailed.Message)
	expect("a produce without an ACL", k.ProduceSync(ctx, &kgo.Record{Topic: topic}).FirstErr(), kerr.TopicAuthorizationFailed.Message)
	expect("a load without an ACL", load(guestUser, userPassword), "403 Forbidden")
	expect("a load with a wrong password", load(guestUser, "wrong"), "401 Unauthorized")
	return errors.Join(others...)
}
