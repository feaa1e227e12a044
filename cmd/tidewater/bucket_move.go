package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"tidewater/broker/bucket/moving"
	"tidewater/internal/observe/progress"
	"tidewater/server"
	"tidewater/tiering/check"
	"tidewater/tiering/move"
)

// moveProgressEvery is the time between two lines of progress within a stage.
const moveProgressEvery = 5 * time.Second

func bucketMoveCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "move --bucket URL --to URL",
		Short: "Move a running cluster to another bucket, prefix or provider",
		Long: `Move a running cluster and its tables to another bucket, prefix or provider. The command copies
the objects while the cluster works. For a last pass it pauses uploads and the catalog; producers
do not wait. Then brokers and read replicas switch to the new bucket. The old one is not deleted.

If the new bucket is not at the same S3 endpoint and region, list it with its keys in the
bucket-keys-file of this command, of each broker and of each read replica.

Before the switch, Ctrl-C or --cancel ends the move, and a later run keeps what was copied.
After the switch, the way back is a move to the old bucket. Stop engines that write to tables
first. See docs/operations/bucket-move.md.`,
		Example: `  tidewater bucket move --bucket 's3://logs?region=eu-west-1' --to 's3://lake/logs?region=eu-west-1'`,
	}
	var o moving.Options
	f := c.Flags()
	f.StringSliceVar(&o.WithoutTables, "without-tables", nil,
		"folders of tables that cannot move, as an error has named them; these tables stay in the old bucket")
	f.StringVar(&o.To, "to", "", "the new bucket, in the form of --bucket")
	f.Int32SliceVar(&o.Without, "without", nil, "node IDs of brokers that are down; they follow when they start")
	f.BoolVar(&o.AllClusters, "all-clusters", false, "move all clusters if the bucket has several; one of them cannot move alone")
	f.DurationVar(&o.AnswerWait, "wait", 30*time.Second, "how long to wait until all brokers can use the new bucket")
	f.DurationVar(&o.PauseMax, "pause-max", 30*time.Second, "how long the last pass may take; after that the brokers continue in the old bucket")
	f.IntVar(&o.Workers, "workers", 16, "number of objects that are copied at a time")
	cancel := f.Bool("cancel", false, "end the move that is under way; the cluster stays in the old bucket")
	onBucket(c, func(cfg server.Config, _ check.Config) error {
		if *cancel == (o.To != "") {
			return usageError{errors.New("set either --to or --cancel")}
		}
		if o.Workers < 1 || o.Workers > 1024 || o.PauseMax < time.Second {
			return usageError{errors.New("--workers must be from 1 to 1024, and --pause-max at least 1s")}
		}
		buckets, err := server.OpenBuckets(cfg, slog.New(slog.DiscardHandler))
		if err != nil {
			return usageError{err}
		}
		if *cancel {
			return cancelMove(c, buckets)
		}
		o.Progress = moveProgress(c.Context(), c.ErrOrStderr())
		report, err := buckets.Move(c.Context(), o)
		if err != nil {
			return err
		}
		return printMove(c, report)
	})
	f.Lookup("replica-of").Hidden, f.Lookup("bucket-keys-file").Hidden = true, false
	return c
}

// moveProgress returns a function that prints each new stage, and the counts now and then
// unless a terminal shows them as a bar.
func moveProgress(ctx context.Context, w io.Writer) func(move.Progress) {
	var stage move.Stage
	var printed time.Time
	return func(p move.Progress) {
		step := progress.Step{What: string(p.Stage)}
		if p.Stage == move.StageCopy || p.Stage == move.StagePause {
			step = progress.Step{What: fmt.Sprintf("pass %d, objects", p.Pass), Done: p.Objects, Total: p.ObjectsTotal}
		}
		switch bar := progress.Report(ctx, step); {
		case p.Stage != stage:
			fmt.Fprintln(w, p.Stage)
		case bar || time.Since(printed) < moveProgressEvery:
			return
		default:
			fmt.Fprintf(w, "  pass %d: %d of about %s, %s of %s\n", p.Pass, p.Objects, count(p.ObjectsTotal, "object"),
				humanize.IBytes(uint64(p.Bytes)), humanize.IBytes(uint64(p.BytesTotal)))
		}
		stage, printed = p.Stage, time.Now()
	}
}

func printMove(c *cobra.Command, r move.Report) error {
	if printed, err := printJSON(c, r); printed || err != nil {
		return err
	}
	if r.From == "" {
		_, err := fmt.Fprintf(c.OutOrStdout(), "the cluster is in %s already\n", r.To)
		return err
	}
	_, err := fmt.Fprintf(c.OutOrStdout(), "moved %s (%s) to %s; the pause took %d ms\n"+
		"Next: set bucket and its keys on each broker and read replica, and restart them one by one. Keep the old bucket until then.\n",
		count(r.Objects, "object"), humanize.IBytes(uint64(r.Bytes)), r.To, r.PausedMs)
	return err
}

func cancelMove(c *cobra.Command, buckets *moving.Buckets) error {
	current, abandoned, err := buckets.Cancel(c.Context())
	if err != nil {
		return err
	}
	if printed, err := printJSON(c, map[string]string{"bucket": current, "cancelled": abandoned}); printed || err != nil {
		return err
	}
	if abandoned == "" {
		_, err = fmt.Fprintf(c.OutOrStdout(), "no move is under way; the cluster is in %s\n", current)
		return err
	}
	_, err = fmt.Fprintf(c.OutOrStdout(), "cancelled the move; the cluster stays in %s, and the unfinished copy in %s\n", current, abandoned)
	return err
}
