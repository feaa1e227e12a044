package main

import (
	"errors"
	"fmt"
	"io"
	"log/slog"

	"github.com/spf13/cobra"

	"tidewater/recovery/offline"
	"tidewater/server"
)

func partitionRecover() *cobra.Command {
	cfg := server.Default()
	var file string
	var lost []int32
	var accept, cancel bool
	c := &cobra.Command{
		Use:   "unsafe-recover --config FILE --lost BROKER,BROKER",
		Short: "Recover from a permanently lost majority with this broker's data; loses records",
		Long: `Continue with the data of one broker after a majority of the replicas is lost for good, with
their machines or disks. Acked records that had not reached this broker are lost, and their
producers get no error. If you can bring back even one of the lost brokers, do that instead.
For tiered topics, 'tidewater restore' may recover more.

Stop this broker, then run the command on its machine with its configuration. The command
fails if one of the brokers in --lost still answers. Without --accept-data-loss it only shows
what it would do. With --accept-data-loss it stores the decision, and the broker applies it at
its next start: every partition that cannot elect a leader without the lost brokers continues
with this broker's replica alone, in a much higher leader epoch. The same holds for the
controller. The lost brokers are removed from the cluster; one that returns with its old disk is
rejected and exits.

Afterwards start new brokers with empty data directories, and restore the replication factor of
the topics with 'tidewater partition replicas'.`,
		Example: `  tidewater partition unsafe-recover --config /etc/tidewater.yaml --lost 2,3
  tidewater partition unsafe-recover --config /etc/tidewater.yaml --lost 2,3 --accept-data-loss`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if err := fillConfig(c, file); err != nil {
				return err
			}
			if cancel {
				return offline.CancelRecovery(cfg.DataDir)
			}
			if len(lost) == 0 {
				return usageError{errors.New("--lost is missing: name the brokers that are lost for good, such as --lost 2,3")}
			}
			r, err := server.PlanRecovery(c.Context(), cfg, lost, slog.New(slog.NewTextHandler(io.Discard, nil)))
			if err != nil {
				return fmt.Errorf("plan a recovery: %w", err)
			}
			defer r.Close()
			if err := printRecovery(c, &r.Report); err != nil {
				return err
			}
			if !accept {
				fmt.Fprintln(c.ErrOrStderr(), "nothing was changed; to recover at the broker's next start, add --accept-data-loss")
				return nil
			}
			if err := r.Commit(); err != nil {
				return err
			}
			fmt.Fprintln(c.ErrOrStderr(), "the recovery is prepared: start this broker to apply it, or cancel it with --cancel")
			return nil
		},
	}
	addSettings(c, &cfg, "data-dir", "more-data-dirs", "node-id")
	f := c.Flags()
	f.StringVar(&file, "config", "", "configuration file of the broker; "+configFile+" if there is one")
	f.Int32SliceVar(&lost, "lost", nil, "IDs of the brokers that are lost for good, with their disks")
	f.BoolVar(&accept, "accept-data-loss", false, "prepare the recovery; acked records that this broker does not have are lost")
	f.BoolVar(&cancel, "cancel", false, "cancel a recovery that was prepared and not yet applied")
	return c
}

// printRecovery prints what may be lost.
func printRecovery(c *cobra.Command, report *offline.RecoverReport) error {
	if done, err := printJSON(c, report); done {
		return err
	}
	w := c.OutOrStdout()
	fmt.Fprintf(w, "Broker %d of cluster %s continues without brokers %v, which must never return.\n", report.Node, report.Cluster, report.Lost)
	if report.Controller {
		fmt.Fprintln(w, "The controller restarts from this broker's data: the newest changes to topics, properties and producer IDs may be lost.")
	} else {
		fmt.Fprintln(w, "The controller still has a majority and does not change.")
	}
	fmt.Fprintf(w, "%d partitions continue with this broker's replica alone. Acked records from offset \"Committed to\" on may be lost or replaced:\n\n",
		len(report.Partitions))
	r, err := newRows(c, "Topic", "Partition", "Committed to", "Log end", "Leader epoch", "New epoch from")
	if err != nil {
		return err
	}
	for _, p := range report.Partitions {
		if err := r.add(p.Topic, p.Partition, p.Committed, p.End, p.Epoch, p.NewEpoch); err != nil {
			return err
		}
	}
	if err := r.flush(); err != nil {
		return err
	}
	for _, p := range report.Partitions {
		if p.BucketEnd > 0 {
			fmt.Fprintf(w, "\nThe bucket has records of %s-%d up to offset %d that this broker lacks. This recovery loses them; "+
				"'tidewater restore' from the bucket keeps them.\n", p.Topic, p.Partition, p.BucketEnd)
		}
	}
	if len(report.Gone) > 0 {
		fmt.Fprintf(w, "\nThese partitions have no replica on this broker and stay without a leader: %v\n"+
			"Recover them on another broker that has a replica, or delete their topics.\n", report.Gone)
	}
	return nil
}
