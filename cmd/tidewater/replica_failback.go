package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker"
	"tidewater/broker/offline"
	"tidewater/internal/record"
)

func failbackCommand() *cobra.Command {
	cfg := broker.Default()
	var file string
	c := &cobra.Command{
		Use:   "failback --data-dir DIR --bucket URL",
		Short: "Save the records that only a replaced broker has, and free its data directory for a read replica",
		Long: `Prepare a stopped broker of a cluster that a promote or restore has replaced. The command saves
the records that the new cluster lacks, in a file per topic, and moves the broker's files
aside. It deletes nothing, and only reads the bucket. Run it on every broker of the old cluster.

Then start 'tidewater replica' on one of the directories, and promote that replica.`,
		Example: `  tidewater replica failback --config /etc/tidewater.yaml
  tidewater replica failback --data-dir /var/lib/tidewater --bucket 's3://logs?region=eu-west-1'`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if err := fillConfig(c, file); err != nil {
				return err
			}
			if err := errors.Join(needBucket(cfg), cfg.Validate()); err != nil {
				return usageError{err}
			}
			log := slog.New(slog.NewTextHandler(c.ErrOrStderr(), &slog.HandlerOptions{Level: slog.LevelWarn}))
			report, err := broker.Failback(c.Context(), cfg, log)
			if err != nil {
				return fmt.Errorf("failback: %w", err)
			}
			return printFailback(c, report)
		},
	}
	brokerFlags(c.Flags(), &cfg)
	c.Flags().VisitAll(func(f *pflag.Flag) { f.Hidden = true }) // the broker's file may have all of them
	for _, name := range []string{"data-dir", "more-data-dirs", "node-id", "bucket", "bucket-access-key", "bucket-secret-key"} {
		c.Flags().Lookup(name).Hidden = false
	}
	c.Flags().StringVar(&file, "config", "", "configuration file; "+configFile+" if there is one")
	return c
}

func printFailback(c *cobra.Command, report *offline.FailbackReport) error {
	w := c.ErrOrStderr()
	var decided, undecided bool
	if len(report.Files) > 0 {
		r, err := newRows(c, "Topic", "Partition", "Records", "First offset", "Last offset", "File")
		if err != nil {
			return err
		}
		for _, f := range report.Files {
			decided, undecided = decided || !f.Undecided && !f.Schemas, undecided || f.Undecided
			if f.Schemas {
				fmt.Fprintf(w, "%s has schemas that the new cluster lacks: do not replay it, but register them again; they get new ids\n", f.Path)
			}
			for _, p := range f.Ranges {
				err = errors.Join(err, r.add(f.Topic, p.Partition, p.Records, p.First, p.Last, f.Path))
			}
		}
		if err := errors.Join(err, r.flush()); err != nil {
			return err
		}
	} else if len(report.Gaps) == 0 {
		fmt.Fprintln(w, "the new cluster has all records of this broker")
	}
	if report.Whole {
		fmt.Fprintln(w, "the bucket does not show where the new cluster left this one, so the files have all local records: remove those that the new cluster has")
	}
	for _, gap := range report.Gaps {
		fmt.Fprintf(w, "%s are not on this broker, and readers of the new cluster may lack them: look for them in the files of the other brokers\n", gap)
	}
	records := filepath.Join(report.Folder, "records")
	if decided {
		fmt.Fprintf(w, "the new cluster lacks these records. To produce them again, with the files of all old brokers in one command:\n"+
			"  tidewater replica replay %s/*.jsonl --brokers NEW-CLUSTER\n", records)
	}
	if undecided {
		fmt.Fprintf(w, "%s/undecided has records of transactions whose outcome is not known here: replay them only if their producer saw the commit succeed, and the new cluster lacks them\n", records)
	}
	fmt.Fprintf(w, "the broker's files are in %s/old; delete them when the failback is over\n", report.Folder)
	fmt.Fprintln(w, "next: start 'tidewater replica' on this data directory, then run 'tidewater replica promote'")
	return nil
}

func replayCommand() *cobra.Command {
	var timeout time.Duration
	c := &cobra.Command{
		Use:   "replay FILE...",
		Short: "Produce the records that a failback has saved",
		Long: `Produce the records that 'tidewater replica failback' has saved, to the same topics and
partitions, with their keys, values, headers and timestamps. They get new offsets. A record
that is in several of the files is produced once. A second run produces all records again.`,
		Example: "  tidewater replica replay /var/lib/tidewater/failback-1/records/*.jsonl --brokers standby:9092",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(c *cobra.Command, files []string) error {
			// Read everything first: a bad file must not end a run that cannot be repeated.
			total := int64(0)
			if err := eachSaved(files, func(*kgo.Record) { total++ }); err != nil {
				return err
			}
			k, err := client(c, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchMaxBytes(lineBytesMax), kgo.MaxBufferedBytes(2*lineBytesMax))
			if err != nil {
				return err
			}
			defer k.Close()
			acked, err := replay(c, k, files, timeout)
			fmt.Fprintf(c.ErrOrStderr(), "%d of %s acked\n", acked, count(total, "record"))
			return err
		},
	}
	addBrokers(c)
	c.Flags().DurationVar(&timeout, "timeout", 30*time.Second, "how long to wait for the ack of a record")
	return c
}

// replayBytes is about how many bytes replay sends before it waits for their acks. A batch of that
// size passes the default of max.message.bytes.
const replayBytes = 256 << 10

// replay produces saved records in order, and stops after the first one that fails.
func replay(c *cobra.Command, k *kgo.Client, files []string, timeout time.Duration) (acked int64, failed error) {
	var pending []*kgo.Record
	size := 0
	send := func() {
		ctx, stop := context.WithTimeout(c.Context(), timeout)
		defer stop()
		from := map[*kgo.Record]int64{} // the client replaces the offsets
		for _, r := range pending {
			from[r] = r.Offset
		}
		for _, res := range k.ProduceSync(ctx, pending...) {
			if r := res.Record; res.Err == nil {
				acked++
			} else if failed == nil {
				failed = fmt.Errorf("produce the record with offset %d of %s-%d: %w; remove the lines before it, and run the command again", from[r], r.Topic, r.Partition, res.Err)
			}
		}
		pending, size = nil, 0
	}
	err := eachSaved(files, func(r *kgo.Record) {
		bytes := len(r.Key) + len(r.Value) + record.HeaderBytes
		for _, h := range r.Headers {
			bytes += len(h.Key) + len(h.Value)
		}
		// One partition at a time, so that a failure leaves one place from which to continue.
		if len(pending) > 0 && (size+bytes > replayBytes || pending[0].Topic != r.Topic || pending[0].Partition != r.Partition) {
			send()
		}
		if failed == nil {
			pending, size = append(pending, r), size+bytes
		}
	})
	if len(pending) > 0 {
		send()
	}
	return acked, errors.Join(failed, err)
}

// eachSaved calls fn with each record of the files, once even if several brokers have saved it.
func eachSaved(files []string, fn func(*kgo.Record)) error {
	type block struct { // of 64 offsets, a bit each
		topic     string
		partition int32
		epoch     record.LeaderEpoch
		number    record.Offset
	}
	seen := map[block]uint64{}
	read := func(in io.Reader) error {
		for lines, n := json.NewDecoder(in), 1; ; n++ {
			var s offline.SavedRecord
			if err := lines.Decode(&s); errors.Is(err, io.EOF) {
				return nil
			} else if err != nil || s.Topic == "" || s.Offset < 0 {
				return errors.Join(fmt.Errorf("line %d is not a record that 'tidewater replica failback' has saved", n), err)
			}
			at, bit := block{s.Topic, s.Partition, s.Epoch, s.Offset / 64}, uint64(1)<<(s.Offset%64)
			if seen[at]&bit != 0 {
				continue
			}
			seen[at] |= bit
			r := &kgo.Record{Topic: s.Topic, Partition: s.Partition, Offset: int64(s.Offset), Key: s.Key, Value: s.Value, Timestamp: time.UnixMilli(s.Timestamp)}
			for _, h := range s.Headers {
				r.Headers = append(r.Headers, kgo.RecordHeader{Key: string(h.Key), Value: h.Value})
			}
			fn(r)
		}
	}
	for _, path := range files {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		if err := errors.Join(read(f), f.Close()); err != nil {
			return fmt.Errorf("read %s: %w", path, err)
		}
	}
	return nil
}
