package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"tidewater/internal/kafkaconfig"
	"tidewater/internal/objstore"
	"tidewater/recovery/offline"
	"tidewater/server"
)

const restoreHelp = `Restore a cluster from its bucket into an empty data directory. This brings back topics with
their properties and records, group offsets and producer state, as far as the bucket has them.
No segment is copied: reads go to the bucket. Topics that are not tiered come back empty, and
the command lists them. Afterwards start the cluster with 'tidewater broker' or 'tidewater dev'
on the same directory and bucket.

The restored cluster fences the old one for good: if the old cluster still runs, its tiered
topics reject new records. Therefore the command fails if a cluster wrote to the bucket within
the last minute. If you know that its brokers are gone, add --take-over.

To see what a restore would bring back, use --dry-run: it prints the plan and writes nothing.

To go back to a past time, use --at; to restore only some topics, --topics. Both print the plan
and stop, unless you add --confirm. To get a copy of a topic in a cluster that keeps running,
use 'tidewater topic restore' instead.

To practise a recovery, use --rehearse: it writes nothing to the bucket, and the old cluster
keeps running. A broker that you start on the directory only serves reads.

To prove that a recovery works, use --drill: it rehearses in a throw-away directory, reads the
records through the Kafka API, and reports data loss and recovery time. If the verification
fails, the exit code is 3. 'tidewater restore --drill --help' also lists the flags of a drill.`

func restoreCommand() *cobra.Command {
	cfg := server.Default()
	var opts offline.RestoreOptions
	var file string
	var drill *drillFlags
	var readScope func(drill bool) error
	c := &cobra.Command{
		Use:   "restore --data-dir DIR --bucket URL",
		Short: "Restore a cluster from its bucket into an empty data directory",
		Long:  restoreHelp,
		Example: `  tidewater restore --data-dir /var/lib/tidewater --bucket 's3://logs?region=eu-west-1'
  tidewater restore --at 2026-03-01T14:05:00Z --dry-run --bucket 's3://logs?region=eu-west-1'
  tidewater restore --drill --bucket 's3://logs?region=eu-west-1' --report-dir reports

  Restore the cluster of a 'tidewater dev' into a new directory:
  tidewater s3 --data-dir tidewater-data/bucket &
  export TIDEWATER_BUCKET='s3://tidewater?endpoint=http://127.0.0.1:9000'
  export TIDEWATER_BUCKET_ACCESS_KEY=tidewater TIDEWATER_BUCKET_SECRET_KEY=tidewater
  tidewater restore --data-dir restored --take-over && tidewater dev --data-dir restored`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if err := fillConfig(c, file); err != nil {
				return err
			}
			if err := drill.validate(c, &cfg, opts); err != nil {
				return usageError{err}
			}
			if err := readScope(drill.on); err != nil {
				return err
			}
			if drill.on {
				return drill.run(c, cfg, opts)
			}
			if opts.Rehearse && opts.TakeOver {
				return usageError{errors.New("--rehearse does not affect the old cluster and --take-over fences it: choose one")}
			}
			if err := errors.Join(needBucket(cfg), cfg.Validate()); err != nil {
				return usageError{err}
			}
			if s := &opts.Scope; s.DryRun || s.Partial() && !s.Confirmed && !opts.Rehearse {
				return printPlan(c, cfg, opts)
			}
			begin := time.Now()
			_, err := server.Restore(c.Context(), cfg, opts, func(report *offline.RestoreReport) error {
				return printRestore(c, report, time.Since(begin))
			})
			if err != nil {
				return err
			}
			if opts.Rehearse {
				fmt.Fprintf(c.ErrOrStderr(),
					"rehearsal: nothing was written to the bucket. A broker on %s only serves reads. Delete the directory when you are done\n", cfg.DataDir)
			}
			return nil
		},
	}
	addSettings(c, &cfg, "data-dir", "bucket", "metadata-key-file")
	c.Flags().StringVar(&file, "config", "", "configuration file; "+configFile+" if there is one")
	addRestoreFlags(c, &opts)
	c.Flags().Bool(partitionsFlag, false, "list each partition with its offsets and its lost records, instead of the losses by topic")
	drill, readScope = addDrillFlags(c), addScopeFlags(c, &opts.Scope)
	return c
}

// addRestoreFlags defines the flags that tell a restore which risks the operator accepts.
func addRestoreFlags(c *cobra.Command, opts *offline.RestoreOptions) {
	c.Flags().BoolVar(&opts.EndAtDamage, "end-at-damage", false,
		"if a damaged tail object has the only copy of its records, end the log before them instead of failing; also go on without lost old segments")
	c.Flags().BoolVar(&opts.KeepPartial, "keep-partial-transactions", false,
		"keep committed transactions of which the bucket lacks records, instead of aborting them; consumers then see parts of transactions")
	c.Flags().BoolVar(&opts.TakeOver, "take-over", false, "restore even if the cluster wrote to the bucket within the last minute; fences its brokers")
	c.Flags().Uint32Var(&opts.Replaces, "incarnation", 0,
		"fail unless the cluster is at this incarnation, so that a script that runs twice does not fence the restored cluster; 0 accepts any")
	c.Flags().BoolVar(&opts.WithoutPasswords, "without-passwords", false,
		"restore even if metadata-key-file lacks the key of the users' passwords; these users need new ones")
	c.Flags().BoolVar(&opts.WithoutHashKeys, "without-hash-keys", false,
		"go on if policy-key-file lacks the key of a topic's hashes; that topic refuses records until it has a key")
	c.Flags().BoolVar(&opts.Rehearse, "rehearse", false, "practise a restore: write nothing to the bucket; a broker on the directory only serves reads")
}

// needBucket refuses what works from a bucket alone without one.
func needBucket(cfg server.Config) error {
	if cfg.Bucket == "" {
		return errors.New("--bucket is missing: give a broker's settings with --config, or name the bucket, " + objstore.Forms)
	}
	return nil
}

func printRestore(c *cobra.Command, report *offline.RestoreReport, took time.Duration) error {
	r, err := newRows(c, "Cluster", "Incarnation", "Topics", "Partitions", "Records", "From tail objects", "Source wrote last", "Took ms")
	if err != nil {
		return err
	}
	last := "never"
	if !report.At.IsZero() {
		last = "-" // the restore point is printed instead
	} else if !report.NewestTail.IsZero() {
		last = report.NewestTail.UTC().Format(time.RFC3339Nano)
	}
	if err := r.add(report.ClusterID, report.Incarnation, report.Topics, report.Partitions, report.Records,
		report.TailRecords, last, took.Milliseconds()); err != nil {
		return err
	}
	if listsPartitions(c) {
		for _, l := range report.Logs {
			fmt.Fprintf(c.ErrOrStderr(), "%s-%d: %s restored, from offset %d; the next offset is %d\n",
				l.Topic, l.Partition, count(int64(l.End-l.Start), "record"), l.Start, l.End)
		}
	}
	printRestoreNotes(c, report)
	return r.flush()
}

// printRestoreNotes prints what a restore does not bring back.
func printRestoreNotes(c *cobra.Command, report *offline.RestoreReport) {
	printScopeNotes(c, report)
	printInherited(c, report.Inherited)
	if len(report.Empty) > 0 {
		fmt.Fprintf(c.ErrOrStderr(), "topics that are not tiered come back empty: %s\n", strings.Join(report.Empty, ", "))
	}
	if len(report.NewPasswords) > 0 {
		fmt.Fprintf(c.ErrOrStderr(), "users who need a new password ('tidewater user set NAME'), because the bucket does not have theirs: %s\n",
			strings.Join(report.NewPasswords, ", "))
	}
	for _, id := range report.Unlisted {
		fmt.Fprintf(c.ErrOrStderr(), "partition %s has records in the bucket, but its topic is not in the newest metadata: "+
			"it was created within the last second, or deleted without its objects\n", id)
	}
	for _, x := range report.LeftOut {
		fmt.Fprintf(c.ErrOrStderr(), "%s-%d: the log ends at offset %d, because the bucket lacks the next records; "+
			"later records, up to offset %d, are not restored\n", x.Topic, x.Partition, x.End, x.Behind)
	}
	printNotUploaded(c, report.NotUploaded)
	for _, x := range report.Damaged {
		fmt.Fprintf(c.ErrOrStderr(), "topic %s is damaged and is set aside; its objects stay, and 'tidewater cluster status' says how to bring it back: %s\n",
			x.Topic, x.Reason)
	}
	for _, b := range report.Late {
		led := "the bucket does not show which"
		if len(b.Partitions) > 0 {
			led = "at least " + strings.Join(b.Partitions, ", ")
		}
		fmt.Fprintf(c.ErrOrStderr(), "broker %d last reached the bucket at %s, %s before other brokers: "+
			"partitions that it led since then may lack all later records and transactions, which are not named here (%s)\n",
			b.Node, b.Wrote.UTC().Format(time.RFC3339), report.NewestTail.Sub(b.Wrote).Round(time.Second), led)
	}
	for _, name := range slices.Sorted(maps.Keys(report.HeldTransforms)) {
		fmt.Fprintf(c.ErrOrStderr(), "transform %s stays stopped: %s\n", name, report.HeldTransforms[name])
	}
	if !report.Forgotten.IsZero() {
		fmt.Fprintf(c.ErrOrStderr(), "transactions that committed up to %s may lack records that are not named here: "+
			"the cluster no longer knew to which partitions all of them wrote\n",
			report.Forgotten.UTC().Format(time.RFC3339))
	}
	if len(report.Aborted) > 0 {
		fmt.Fprintln(c.ErrOrStderr(), "these committed transactions are aborted, because the bucket lacks a part of them or of one that they build on; "+
			"let their producers write them again, or replay them after a failback, but not both:")
	}
	for _, x := range report.Aborted {
		fmt.Fprintf(c.ErrOrStderr(), "  %s-%d: %s of producer %d, between offsets %d and %d\n",
			x.Topic, x.Partition, count(x.Transactions, "transaction"), x.ProducerID, x.First, x.End-1)
	}
	for _, x := range report.Cut {
		part := fmt.Sprintf("the bucket has its records from offset %d to %d, but not the rest", x.First, x.Missing)
		if x.First == x.Missing {
			part = fmt.Sprintf("the bucket has this partition only up to offset %d, where its records start", x.Missing)
		}
		fmt.Fprintf(c.ErrOrStderr(), "%s-%d: a committed transaction of producer %d may lack records: %s\n", x.Topic, x.Partition, x.ProducerID, part)
	}
}

// partitionsFlag makes a restore print a line for each partition.
const partitionsFlag = "list-partitions"

func listsPartitions(c *cobra.Command) bool {
	on, _ := c.Flags().GetBool(partitionsFlag)
	return on
}

// lossLinesMax is up to how many partitions of a topic get a line each without partitionsFlag.
const lossLinesMax = 3

// printNotUploaded names the records that the old cluster had acked and not uploaded. After the
// loss of a busy broker, most partitions have some. list is sorted by topic.
func printNotUploaded(c *cobra.Command, list []offline.MissingRecords) {
	const remedy = "if the old disks still exist, 'tidewater replica failback' saves them"
	for len(list) > 0 {
		n, records := 0, int64(0)
		for ; n < len(list) && list[n].Topic == list[0].Topic; n++ {
			records += int64(list[n].End - list[n].Start)
		}
		// A command without the flag has no other way to show the offsets.
		if n > lossLinesMax && c.Flags().Lookup(partitionsFlag) != nil && !listsPartitions(c) {
			fmt.Fprintf(c.ErrOrStderr(), "%s: %s acked but not uploaded, in %d partitions (--%s names them); %s\n",
				list[0].Topic, count(records, "record"), n, partitionsFlag, remedy)
		} else {
			for _, x := range list[:n] {
				fmt.Fprintf(c.ErrOrStderr(), "%s-%d: %s acked but not uploaded, from offset %d to %d; %s\n",
					x.Topic, x.Partition, count(int64(x.End-x.Start), "record"), x.Start, x.End-1, remedy)
			}
		}
		list = list[n:]
	}
}

// printInherited says which defaults of the old cluster's brokers stay in force.
func printInherited(c *cobra.Command, props map[string]string) {
	var list []string
	for _, name := range slices.Sorted(maps.Keys(props)) {
		list = append(list, name+"="+props[name])
	}
	if len(list) > 0 {
		fmt.Fprintf(c.ErrOrStderr(), "these defaults of the old brokers override the settings files from now on ('tidewater cluster properties'): %s\n",
			strings.Join(list, " "))
	}
	if n := props[kafkaconfig.ReplicationFactor]; n != "" {
		fmt.Fprintf(c.ErrOrStderr(), "new topics get %s replicas, as before, although the cluster begins with one broker; "+
			"unset %s only for a smaller cluster\n", n, kafkaconfig.ReplicationFactor)
	}
}
