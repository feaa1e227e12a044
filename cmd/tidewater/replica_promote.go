package main

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"tidewater/broker/admin"
	"tidewater/internal/loop"
	"tidewater/recovery/failover"
	"tidewater/recovery/offline"
)

const (
	promotionPath = "/v1/promotion"
	// promotionEvery is the pause between two questions about a running promote.
	promotionEvery = 50 * time.Millisecond
	// promotionSilence is how long the admin address may be away while the promoted cluster starts.
	promotionSilence = time.Minute
)

func promoteCommand() *cobra.Command {
	var o offline.PromoteOptions
	c := &cobra.Command{
		Use:   "promote",
		Short: "Make a running read replica the writable cluster, at the same addresses",
		Long: `Make a running read replica the writable cluster, at the same addresses. The promote stops the
writes of the source, waits until the bucket has every acked record, and fences the source for
good. Replica and source meet only in the bucket, so the replica needs credentials that may write.

If the source does not answer and wrote to the bucket within the last minute, the promote
fails and changes nothing. If you know that its brokers are gone, add --take-over.

On a replica of several brokers, run it on one of them; the others join that one by themselves.

Groups keep their offsets; where a group has committed on both sides, the newer commit counts,
unless the group still had members on the source.
Open transactions continue, unless something may be missing. If the promote is interrupted,
run it again. On a cluster that was promoted earlier it does nothing, and it fails if that
cluster has been stopped or fenced since.`,
		Example: `  tidewater replica promote --admin 127.0.0.1:9744
  tidewater replica promote --admin 127.0.0.1:9744 --take-over`,
		Args: cobra.NoArgs,
		RunE: onAdmin(func(c *cobra.Command, a *adminClient, _ []string) error {
			if len(a.urls) > 1 {
				return usageError{errors.New("--admin: want the address of one broker of the read replica")}
			}
			begin := time.Now()
			var before failover.PromotionStatus
			if err := a.put(c.Context(), promotionPath, o, &before); err != nil {
				return err
			}
			if before.State == failover.PromotionDone {
				fmt.Fprintf(c.ErrOrStderr(), "nothing was done: this cluster was promoted %s, and is not a read replica\n"+
					"the report of that earlier promote follows\n", before.Report.When())
				return printPromotion(c, before.Report, 0)
			}
			report, err := awaitPromotion(c, a)
			if err != nil {
				return fmt.Errorf("promote: %w", err)
			}
			return printPromotion(c, report, time.Since(begin))
		}),
	}
	addAdmin(c)
	f := c.PersistentFlags().Lookup("admin")
	f.DefValue, f.Usage = replicaAdminAddr, "admin address of the read replica (--admin-addr). Use https://HOST:PORT for TLS"
	_ = f.Value.Set(replicaAdminAddr) // any string is valid
	c.Flags().DurationVar(&o.Wait, "wait", offline.PromoteWaitDefault, "how long the source may take to stop its writes and upload everything")
	c.Flags().BoolVar(&o.TakeOver, "take-over", false, "go on if the source does not confirm that the bucket has everything; its newest records may be missing")
	c.Flags().StringSliceVar(&o.WithoutTopics, "without-topics", nil,
		"go on although these topics are not tiered, not copied or damaged, comma-separated; * stands for any characters")
	c.Flags().BoolVar(&o.WithoutPasswords, "without-passwords", false,
		"go on if the replica cannot read the users' passwords from the bucket; these users need new ones")
	c.Flags().BoolVar(&o.WithoutHashKeys, "without-hash-keys", false,
		"go on if policy-key-file lacks the key of a topic's hashes; that topic refuses records until it has a key")
	return c
}

// awaitPromotion waits until a promote has ended, and prints its steps.
func awaitPromotion(c *cobra.Command, a *adminClient) (*offline.PromoteReport, error) {
	step, answered := "", time.Now()
	for {
		var s failover.PromotionStatus
		err := a.get(c.Context(), promotionPath, &s)
		switch {
		case err != nil && time.Since(answered) < promotionSilence:
			// The admin address closes and opens again when the promoted cluster starts.
		case err != nil:
			return nil, fmt.Errorf("%w; read the replica's log, start it again if it has ended, and run this command again", err)
		case s.State == failover.PromotionDone:
			if step != failover.StepStarting { // the admin address is closed for most of that step
				fmt.Fprintln(c.ErrOrStderr(), failover.StepStarting)
			}
			return s.Report, nil
		case s.State == failover.PromotionFailed:
			return nil, errors.New(s.Error)
		case s.State == failover.PromotionNone:
			return nil, errors.New("the replica has restarted during the promote: run this command again")
		default:
			if answered = time.Now(); s.Step != step && s.Step != "" {
				step = s.Step
				fmt.Fprintln(c.ErrOrStderr(), step)
			}
		}
		if loop.Sleep(c.Context(), promotionEvery) != nil {
			return nil, errors.New("interrupted; the replica goes on with the promote: run this command again to see its end")
		}
	}
}

func printPromotion(c *cobra.Command, r *offline.PromoteReport, took time.Duration) error {
	w := c.ErrOrStderr()
	if r.Complete {
		fmt.Fprintln(w, "the source stopped its writes, and the bucket had all acked records of its tiered topics")
	} else {
		wrote := "never wrote records there"
		if last := r.Restore.NewestTail; !last.IsZero() {
			wrote = "last wrote there at " + last.UTC().Format(time.RFC3339Nano)
		}
		fmt.Fprintf(w, "the source did not confirm that the bucket has everything, and %s: what it acked since, and shortly before, may be missing\n", wrote)
		for _, line := range r.Missing {
			fmt.Fprintln(w, " ", line)
		}
		fmt.Fprintln(w, "if its disks still exist, 'tidewater replica failback' saves the missing records")
	}
	if !r.TransactionsContinue {
		fmt.Fprintln(w, "open transactions are aborted: start transactional producers again")
	}
	for _, groups := range []struct {
		text  string
		names []string
	}{
		{"groups that keep their offsets of the replica", r.Groups},
		{"groups that also ran on the source, and keep its offsets in some partitions", r.SourceGroups},
		{"groups that lose their offsets of the replica", r.LostGroups},
	} {
		if len(groups.names) > 0 {
			fmt.Fprintf(w, "%s: %s\n", groups.text, strings.Join(groups.names, ", "))
		}
	}
	if r.Brokers > 1 {
		fmt.Fprintf(w, "the other brokers of the replica (%d) join this one and get replicas; 'tidewater cluster status' shows when they have\n", r.Brokers-1)
	}
	if r.OwnAccess {
		fmt.Fprintln(w, "the users and ACLs of the source have replaced those that were created on the replica: create them again if you need them")
	}
	return printRestore(c, r.Restore, took)
}

func cancelPromoteCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "cancel-promote",
		Short: "Let a source accept records again after a promote has stopped its writes",
		Long: `Let a source accept records again after a promote has stopped its writes. Run it against a
broker of the source. You need it only if the replica has crashed during the promote, and you
do not want to wait: the source continues by itself 10 seconds after the promote's --wait.`,
		Example: "  tidewater replica cancel-promote --admin 127.0.0.1:9644",
		Args:    cobra.NoArgs,
		RunE: onAdmin(func(c *cobra.Command, a *adminClient, _ []string) error {
			var answer admin.CancelResponse
			if err := a.do(c.Context(), http.MethodDelete, promotionPath, nil, &answer); err != nil {
				return err
			}
			if done, err := printJSON(c, answer); done || err != nil {
				return err
			}
			text := "no promote has stopped this cluster"
			if answer.Canceled {
				text = "the promote is canceled: the cluster accepts records again"
			}
			_, err := fmt.Fprintln(c.OutOrStdout(), text)
			return err
		}),
	}
	addAdmin(c)
	return c
}
