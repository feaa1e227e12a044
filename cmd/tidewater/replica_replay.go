package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/record"
	"tidewater/recovery/offline"
)

// replayBytes is about how many bytes replay sends before it waits for their acks. A batch of that
// size passes the default of max.message.bytes.
const replayBytes = 256 << 10

func replayCommand() *cobra.Command {
	r := &replayer{sequences: map[replayedPartition]int32{}}
	c := &cobra.Command{
		Use:   "replay FILE...",
		Short: "Produce the records that a failback has saved",
		Long: `Produce the records that 'tidewater replica failback' has saved, to the same topics and
partitions, with their keys, values, headers and timestamps. They get new offsets. A record
that is in several of the files is produced once. Nothing is produced if the cluster lacks a
topic or partition, or is a read replica.

FILE.replayed notes how many lines of FILE are acked, and a second run continues there. If a
run fails or is killed, run it again within a day: then no record is doubled. Always name the
files of all brokers, and do not run two replays at the same time.`,
		Example: "  tidewater replica replay /var/lib/tidewater/failback-1/records/*.jsonl --brokers standby:9092",
		Args:    cobra.MinimumNArgs(1),
		RunE:    r.run,
	}
	addBrokers(c)
	c.Flags().DurationVar(&r.timeout, "timeout", 30*time.Second, "how long to wait for the ack of a record")
	c.Flags().BoolVar(&r.force, "force", false, "ignore the progress of earlier runs, and produce all records again")
	return c
}

// replayer is one run of the replay command.
type replayer struct {
	timeout time.Duration
	force   bool
	client  *kgo.Client
	seen    savedSet // the records that are acked or under way
	acked   int64
	// sequences are the next ones of this run's producer.
	sequences map[replayedPartition]int32
}

func (r *replayer) run(c *cobra.Command, paths []string) error {
	var err error
	if r.client, err = client(c); err != nil {
		return err
	}
	defer r.client.Close()
	files, err := r.open(paths)
	if err != nil {
		return err
	}
	// Whether these batches are acked decides what is left of all files.
	finished, err := r.finishEarlier(c.Context(), files)
	if finished && err == nil {
		files, err = r.open(paths)
	}
	if err != nil {
		return err
	}
	earlier := r.seen.count()
	total, partitions, err := unproduced(files, maps.Clone(r.seen))
	if err != nil {
		return err
	}
	cluster, err := checkReplayTarget(c.Context(), kadm.NewClient(r.client), partitions)
	if err == nil {
		err = beginReplay(files, cluster)
	}
	if err != nil {
		return fmt.Errorf("nothing was produced: %w", err)
	}
	if earlier > 0 {
		fmt.Fprintf(c.ErrOrStderr(), "skipping %s that an earlier run has produced; --force produces all again\n", count(earlier, "record"))
	}
	for _, f := range files {
		if err = r.produce(c.Context(), f); err != nil {
			break
		}
	}
	fmt.Fprintf(c.ErrOrStderr(), "%d of %s acked\n", r.acked, count(total, "record"))
	return err
}

// open reads the progress of all files first: an earlier run may have produced a record from
// another broker's file.
func (r *replayer) open(paths []string) (files []*savedFile, _ error) {
	r.seen = savedSet{}
	for _, path := range paths {
		f, err := openSaved(path, r.force, r.seen)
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

// checkReplayTarget returns the id of a cluster, or an error that lists all that it lacks.
func checkReplayTarget(ctx context.Context, adm *kadm.Client, partitions map[string]int) (string, error) {
	// Naming the topics tells a missing one from one that this user may not describe.
	topics := slices.Sorted(maps.Keys(partitions))
	m, err := adm.Metadata(ctx, topics...)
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
		if props, err := topicProperties(ctx, adm, topic); err == nil && onReadReplica(props) {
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
func (r *replayer) produce(ctx context.Context, f *savedFile) error {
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
		if len(pending) > 0 && (size+bytes > replayBytes || pending[0].Topic != s.Topic || pending[0].Partition != s.Partition) {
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
