package main

import (
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"

	"github.com/spf13/cobra"

	"tidewater/recovery/offline"
	"tidewater/server"
)

func failbackCommand() *cobra.Command {
	cfg := server.Default()
	var file string
	c := &cobra.Command{
		Use:   "failback --data-dir DIR --bucket URL",
		Short: "Save the records that only a replaced broker has, and free its data directory for a read replica",
		Long: `Prepare a stopped broker of a cluster that a promote or restore has replaced. The command saves
the records that the new cluster lacks, in a file per topic, and moves the broker's files
aside. It deletes nothing, and only reads the bucket. Run it on every broker of the old cluster.

Then start 'tidewater replica' on the directories, with the brokers' usual seeds. Promote that
replica only if you want the writes back on this site. 'tidewater broker' does not found a new
cluster on these directories: it only joins a running one through its seeds.`,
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
			report, err := server.Failback(c.Context(), cfg, log)
			if err != nil {
				return fmt.Errorf("failback: %w", err)
			}
			return printFailback(c, report)
		},
	}
	addSettings(c, &cfg, "data-dir", "more-data-dirs", "node-id", "bucket", "bucket-access-key", "bucket-secret-key")
	c.Flags().StringVar(&file, "config", "", "configuration file; "+configFile+" if there is one")
	return c
}

func printFailback(c *cobra.Command, report *offline.FailbackReport) error {
	w := c.ErrOrStderr()
	var plain, committed, undecided bool
	if len(report.Files) > 0 {
		r, err := newRows(c, "Topic", "Partition", "Records", "First offset", "Last offset", "File")
		if err != nil {
			return err
		}
		for _, f := range report.Files {
			plain = plain || !f.Transactional && !f.Undecided && !f.Schemas
			committed, undecided = committed || f.Transactional, undecided || f.Undecided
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
	} else if len(report.Gaps)+len(report.Unread)+len(report.UnreadJournals) == 0 {
		fmt.Fprintln(w, "the new cluster has all records of this broker")
	}
	if report.Whole {
		fmt.Fprintln(w, "the bucket does not show where the new cluster left this one, so the files have all local records: "+
			"remove those that the new cluster has")
	}
	for _, gap := range report.Gaps {
		fmt.Fprintf(w, "%s are not on this broker, and readers of the new cluster may lack them: look for them in the files of the other brokers\n", gap)
	}
	for _, why := range report.UnreadJournals {
		fmt.Fprintf(w, "cannot read all of data directory %s; nothing is deleted: its files are in its folder %s/old\n", why, filepath.Base(report.Folder))
	}
	for _, why := range report.Unread {
		fmt.Fprintf(w, "cannot read %s; the new cluster may lack records of this partition that are not saved: "+
			"look for them in the files of the other brokers, and keep this broker's old files until you have them\n", why)
	}
	records := filepath.Join(report.Folder, "records")
	if plain {
		fmt.Fprintf(w, "the new cluster lacks these records. To produce them again, with the files of all old brokers in one command:\n"+
			"  tidewater replica replay %s/*.jsonl --brokers NEW-CLUSTER\n", records)
	}
	if committed {
		fmt.Fprintf(w, "%s/transactions has committed transactions that the new cluster lacks or has aborted: "+
			"an exactly-once application writes them again by itself, "+
			"so replay them only if their producer does not\n", records)
	}
	if undecided {
		fmt.Fprintf(w, "%s/undecided has records of transactions whose outcome is not known here: "+
			"replay them only if their producer saw the commit succeed, and the new cluster lacks them\n", records)
	}
	fmt.Fprintf(w, "the broker's files are in %s/old; delete them when the failback is over\n", report.Folder)
	fmt.Fprintln(w, "next: start 'tidewater replica' on the old brokers. Promote it only if you want the writes back on this site")
	return nil
}
