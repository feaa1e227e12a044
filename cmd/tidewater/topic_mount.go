package main

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"tidewater/internal/loop"
	"tidewater/recovery/mount"
	"tidewater/recovery/offline"
)

func topicUnmount() *cobra.Command {
	r := mount.Request{Action: mount.Unmount}
	var cancel bool
	c := &cobra.Command{
		Use:   "unmount NAME",
		Short: "Remove a topic from this cluster and leave it in the bucket, for 'topic mount'",
		Long: `Remove a tiered topic from this cluster, and leave all its records in the bucket. Any cluster
with the same --bucket can then mount it.

The topic first rejects new records. It is removed once its open transactions have ended and the
bucket has everything. All brokers with a replica must be up. The offsets of its groups and its
schemas move with it; its table stays. If the command is interrupted, run it again.`,
		Example: "  tidewater topic unmount orders",
		Args:    cobra.ExactArgs(1),
		RunE: onAdmin(func(c *cobra.Command, a *adminClient, args []string) error {
			if r.Topic = args[0]; cancel {
				r.Action = mount.Cancel
			}
			job, err := runTopicJob(c, a, r)
			if err != nil || cancel {
				return err
			}
			return printOffers(c, job.Offers)
		}),
	}
	addAdmin(c)
	c.Flags().DurationVar(&r.Wait, "wait", 2*time.Minute, "how long to wait for open transactions and uploads")
	c.Flags().BoolVar(&cancel, "cancel", false, "give up an unmount that has not finished: the topic accepts records again")
	return c
}

func topicMount() *cobra.Command {
	c := &cobra.Command{
		Use:   "mount [NAME | ID]",
		Short: "Add an unmounted topic to this cluster, or list those in the bucket",
		Long: `Add a topic to this cluster that a cluster with the same --bucket has unmounted. Without an
argument, list these topics.

No record is copied, and all keep their offsets. A topic can be mounted once. If the command is
interrupted, run it again on the same cluster.

Its groups continue at their offsets, unless they have some here. Its schemas are added to the
registry under their ids. The command refuses if one of these ids stands for another schema here.`,
		Example: "  tidewater topic mount\n  tidewater topic mount orders --as orders-eu",
		Args:    cobra.MaximumNArgs(1),
	}
	request := addNewTopicFlags(c, mount.Mount)
	ignore := c.Flags().Bool("ignore-schema-conflicts", false,
		"mount the topic although ids of its schemas stand for other schemas here; such records are then decoded wrongly")
	c.RunE = onAdmin(func(c *cobra.Command, a *adminClient, args []string) error {
		if len(args) == 0 {
			job, err := runTopicJob(c, a, mount.Request{Action: mount.List})
			if err != nil {
				return err
			}
			return printOffers(c, job.Offers)
		}
		r, err := request(args[0])
		if err != nil {
			return err
		}
		r.IgnoreSchemaConflicts = *ignore
		return createFromBucket(c, a, r)
	})
	return c
}

func topicRestore() *cobra.Command {
	c := &cobra.Command{
		Use:   "restore NAME",
		Short: "Restore a deleted topic, or a topic as it was at a past time, as a new topic",
		Long: `Create a new topic with the records that a tiered topic has or had, at the same offsets. The
cluster keeps running, and no existing topic changes. Groups get the offsets that they had in it.

A deleted topic can be restored within --delete-grace of the brokers. With --at, the new topic has
the records of that time. A broker copies them within the bucket, and goes on if you interrupt the
command. The retention of the new topic applies at once: to keep old records, add
-c retention.ms=-1.`,
		Example: `  tidewater topic restore orders                                 after it was deleted
  tidewater topic restore orders --at 15m --as orders-before     as it was 15 minutes ago`,
		Args: cobra.ExactArgs(1),
	}
	request := addNewTopicFlags(c, mount.Restore)
	at := c.Flags().String("at", "", atHelp)
	dryRun := c.Flags().Bool("dry-run", false, "print the plan; create nothing")
	c.RunE = onAdmin(func(c *cobra.Command, a *adminClient, args []string) error {
		r, err := request(args[0])
		if err != nil {
			return err
		}
		if r.At, err = parseAt(*at, time.Now()); err != nil {
			return err
		}
		r.DryRun = *dryRun
		return createFromBucket(c, a, r)
	})
	return c
}

// addNewTopicFlags declares the flags of a command that creates a topic from the bucket. The
// function that it returns makes the request.
func addNewTopicFlags(c *cobra.Command, action mount.Action) func(topic string) (mount.Request, error) {
	addAdmin(c)
	r := mount.Request{Action: action}
	c.Flags().StringVar(&r.As, "as", "", "name of the new topic; the old name if empty")
	c.Flags().Int16VarP(&r.Replicas, "replicas", "r", 0, "number of replicas; 0 is as before, but at most the number of brokers")
	pairs := c.Flags().StringArrayP("config", "c", nil, "property that differs from the old topic's, name=value; may be repeated")
	return func(topic string) (mount.Request, error) {
		props, err := properties(*pairs)
		r.Topic, r.Configs = topic, map[string]string{}
		for name, value := range props {
			r.Configs[name] = *value
		}
		return r, err
	}
}

func createFromBucket(c *cobra.Command, a *adminClient, r mount.Request) error {
	job, err := runTopicJob(c, a, r)
	if err != nil {
		return err
	}
	report := &offline.RestoreReport{At: job.At}
	for n, l := range job.Logs {
		report.Logs = append(report.Logs, offline.LogReport{Topic: job.Topic, Partition: int32(n), Start: l.Start, End: l.End, Later: l.Later})
		for _, span := range l.Missing {
			report.Missing = append(report.Missing, offline.MissingRecords{Topic: job.Topic, Partition: int32(n), Span: span})
		}
		if l.Aborted > 0 {
			fmt.Fprintf(c.ErrOrStderr(), "%s-%d: the restore has aborted the last %s, because the bucket lacks a part of them\n",
				job.Topic, n, count(l.Aborted, "committed transaction"))
		}
		if l.Torn {
			fmt.Fprintf(c.ErrOrStderr(), "%s-%d: the last committed transactions may lack records that had not reached the bucket; "+
				"--at a few seconds earlier avoids that\n", job.Topic, n)
		}
	}
	if err := printLogs(c, report.Logs); err != nil {
		return err
	}
	if printScopeNotes(c, report); r.DryRun {
		fmt.Fprintln(c.ErrOrStderr(), "dry run: nothing was created")
	}
	return nil
}

// jobLookEvery is the pause between two questions about a job, and jobTellEvery between two lines
// about its progress.
const jobLookEvery, jobTellEvery = 100 * time.Millisecond, 5 * time.Second

// runTopicJob has a broker start a job, and waits until it has ended.
func runTopicJob(c *cobra.Command, a *adminClient, r mount.Request) (job mount.Job, err error) {
	if err := a.do(c.Context(), http.MethodPost, "/v1/topic-jobs", r, &job); err != nil {
		return job, err
	}
	for told := time.Now(); !job.Done; {
		if err := loop.Sleep(c.Context(), jobLookEvery); err != nil {
			return job, fmt.Errorf("the broker goes on with the job: %w", err)
		}
		if err := a.get(c.Context(), "/v1/topic-jobs/"+job.ID, &job); err != nil {
			return job, err
		}
		if time.Since(told) >= jobTellEvery && !job.Done {
			told = time.Now()
			fmt.Fprintln(c.ErrOrStderr(), job.Step)
		}
	}
	for _, note := range job.Notes {
		fmt.Fprintln(c.ErrOrStderr(), note)
	}
	if job.Error != "" {
		return job, errors.New(job.Error)
	}
	return job, nil
}

func printOffers(c *cobra.Command, offers []mount.TopicOffer) error {
	r, err := newRows(c, "Topic", "ID", "Partitions", "Unmounted by cluster")
	if err != nil {
		return err
	}
	for _, o := range offers {
		if err := r.add(o.Topic, o.TopicID, o.Partitions, o.Cluster); err != nil {
			return err
		}
	}
	return r.flush()
}
