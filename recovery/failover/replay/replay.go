// Package replay produces the records that a failback has saved to the cluster that has taken over
// ('tidewater replica replay'). It is an ordinary Kafka client.
//
//	replay.go  checks the files and the cluster, and cuts the records into batches
//	files.go   reads the saved records, and notes in FILE.replayed how far each file is acked
//	send.go    produces one batch, exactly once even if the process is killed
//
// There are no goroutines. FILE.replayed survives a crash, and the next run continues there.
package replay

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/record"
	"tidewater/recovery/offline"
)

// batchBytes is about how many bytes replay sends before it waits for their acks. A batch of that
// size passes the default of max.message.bytes.
const batchBytes = 256 << 10

// Config says where a replay produces, and how.
type Config struct {
	Client *kgo.Client
	// Timeout is how long the replay waits for the ack of a batch.
	Timeout time.Duration
	// Force ignores the progress of earlier runs.
	Force bool
	// Followed reports whether a topic is that of a read replica, and false if it cannot tell.
	Followed func(ctx context.Context, topic string) bool
}

// Replay is one run over a set of files.
type Replay struct {
	// Earlier counts the records that earlier runs have produced, Total those that are left for this
	// run, and Acked those of Total that the cluster has acked.
	Earlier, Total, Acked int64

	cfg   Config
	files []*savedFile
	seen  savedSet // the records that are acked or under way
	// sequences are the next ones of this run's producer.
	sequences map[topicPartition]int32
}

// Prepare ends the batches that an earlier run has left under way, counts what is left of the
// files, and checks that the cluster can take it.
func Prepare(ctx context.Context, cfg Config, paths []string) (*Replay, error) {
	r := &Replay{cfg: cfg, sequences: map[topicPartition]int32{}}
	files, err := r.open(paths)
	if err != nil {
		return nil, err
	}
	// Whether these batches are acked decides what is left of all files.
	finished, err := r.finishEarlier(ctx, files)
	if finished && err == nil {
		files, err = r.open(paths)
	}
	if err != nil {
		return nil, err
	}
	total, partitions, err := unproduced(files, maps.Clone(r.seen))
	if err != nil {
		return nil, err
	}
	cluster, err := r.checkTarget(ctx, partitions)
	if err == nil {
		err = beginReplay(files, cluster)
	}
	if err != nil {
		return nil, fmt.Errorf("nothing was produced: %w", err)
	}
	r.files, r.Earlier, r.Total = files, int64(r.seen.count()), total
	return r, nil
}

// Run produces the files in order, and stops after the first record that fails.
func (r *Replay) Run(ctx context.Context) error {
	for _, f := range r.files {
		if err := r.produce(ctx, f); err != nil {
			return err
		}
	}
	return nil
}

// open reads the progress of all files first: an earlier run may have produced a record from
// another broker's file.
func (r *Replay) open(paths []string) (files []*savedFile, _ error) {
	r.seen = savedSet{}
	for _, path := range paths {
		f, err := openSaved(path, r.cfg.Force, r.seen)
		if err != nil {
			return nil, err
		}
		files = append(files, f)
	}
	return files, nil
}

// unproduced counts the records that are not in seen, and the partitions that their topics need.
func unproduced(files []*savedFile, seen savedSet) (total int64, partitions map[string]int, _ error) {
	partitions = map[string]int{}
	for _, f := range files {
		err := f.each(func(s *offline.SavedRecord, _ savedPosition) error {
			if seen.add(s) {
				total++
				partitions[s.Topic] = max(partitions[s.Topic], int(s.Partition)+1)
			}
			return nil
		})
		if err != nil {
			return 0, nil, err
		}
	}
	return total, partitions, nil
}

// checkTarget returns the id of a cluster, or an error that lists all that it lacks.
func (r *Replay) checkTarget(ctx context.Context, partitions map[string]int) (string, error) {
	// Naming the topics tells a missing one from one that this user may not describe.
	topics := slices.Sorted(maps.Keys(partitions))
	m, err := kadm.NewClient(r.cfg.Client).Metadata(ctx, topics...)
	if err != nil {
		return "", fmt.Errorf("describe the topics: %w", err)
	}
	var lacks []string
	for _, topic := range topics {
		t, found := m.Topics[topic]
		want := partitions[topic]
		if !found || errors.Is(t.Err, kerr.UnknownTopicOrPartition) {
			lacks = append(lacks, fmt.Sprintf("create topic %s with at least %s: tidewater topic create %s -p %d",
				topic, count(want, "partition"), topic, want))
			continue
		}
		if t.Err != nil {
			return "", fmt.Errorf("describe topic %s: %w", topic, t.Err)
		}
		// A producer need not have the right to read properties. A read replica then rejects the first
		// record.
		if r.cfg.Followed(ctx, topic) {
			return "", errors.New("this cluster is a read replica: set --brokers to the writable cluster")
		}
		if len(t.Partitions) < want {
			lacks = append(lacks, fmt.Sprintf("topic %s has %s and needs %d: tidewater topic add-partitions %s %d",
				topic, count(len(t.Partitions), "partition"), want, topic, want-len(t.Partitions)))
		}
	}
	if len(lacks) > 0 {
		return "", fmt.Errorf("the cluster lacks topics or partitions. Add them, with the properties that they had, and run the command again:\n  %s",
			strings.Join(lacks, "\n  "))
	}
	return m.Cluster, nil
}

// produce sends the rest of a file in order, and stops after the first record that fails.
func (r *Replay) produce(ctx context.Context, f *savedFile) error {
	var pending []pendingRecord
	size, end := 0, f.progress.savedPosition
	err := f.each(func(s *offline.SavedRecord, at savedPosition) error {
		if end = at; !r.seen.add(s) {
			return nil
		}
		bytes := len(s.Key) + len(s.Value) + record.HeaderBytes
		for _, h := range s.Headers {
			bytes += len(h.Key) + len(h.Value)
		}
		// One partition at a time, so that a failure leaves one place from which to continue.
		if len(pending) > 0 && (size+bytes > batchBytes || pending[0].Topic != s.Topic || pending[0].Partition != s.Partition) {
			if err := r.send(ctx, f, pending); err != nil {
				return err
			}
			pending, size = nil, 0
		}
		pending, size = append(pending, pendingRecord{s, at}), size+bytes
		return nil
	})
	if err == nil && len(pending) > 0 {
		err = r.send(ctx, f, pending)
	}
	if err != nil {
		return err
	}
	// The last lines may have been produced from other files.
	return f.save(end)
}

// count returns a number with its noun, for messages.
func count[N int | int64](n N, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}
