package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"tidewater/iceberg/maintain"
	"tidewater/internal/loop"
)

// progressEvery is how often 'table optimize' asks how far the broker is.
const progressEvery = 250 * time.Millisecond

// putTable sends a request about the table that a name on the command line means, and returns the
// table's full name.
func (a *adminClient) putTable(ctx context.Context, name, resource string, body, into any) (full string, err error) {
	for _, full = range tableNames(name) {
		err = a.put(ctx, "/v1/tables/"+url.PathEscape(full)+"/"+resource, body, into)
		if said := (*errAdmin)(nil); !errors.As(err, &said) || said.status != http.StatusNotFound {
			break
		}
	}
	return full, err
}

// jobCommand completes a command that runs a maintenance job. describe returns the line that
// reports the result.
func jobCommand(c *cobra.Command, job *maintain.Job, describe func(table string, r maintain.Report) string) *cobra.Command {
	c.Args = cobra.ExactArgs(1)
	c.Flags().BoolVar(&job.DryRun, "dry-run", false, "show what the command would do, and change nothing")
	addAdmin(c)
	c.RunE = onAdmin(func(c *cobra.Command, a *adminClient, args []string) error {
		if c.Flags().Changed("older-than") {
			age, err := c.Flags().GetDuration("older-than")
			if err != nil {
				return err
			}
			job.OlderThan = &age
		}
		if c.Flags().Changed("keep") && job.Keep < 1 {
			return usageError{fmt.Errorf("--keep %d: want 1 or more, since the newest snapshot is the table", job.Keep)}
		}
		if err := job.Validate(); err != nil {
			return usageError{err}
		}
		table, report, err := runJob(c, a, args[0], *job)
		if err != nil {
			return err
		}
		if done, err := printJSON(c, report); done || err != nil {
			return err
		}
		_, err = fmt.Fprintln(c.OutOrStdout(), describe(table, report))
		return err
	})
	return c
}

// runJob sends a job, and waits until it has ended. It prints the progress of a long one.
func runJob(c *cobra.Command, a *adminClient, name string, job maintain.Job) (table string, r maintain.Report, err error) {
	table, err = a.putTable(c.Context(), name, "job", job, &r)
	shown := int64(0)
	for err == nil && r.Running {
		if r.Files > shown {
			shown = r.Files
			fmt.Fprintf(c.ErrOrStderr(), "%s merged so far\n", filesAndBytes(r))
		}
		if err := loop.Sleep(c.Context(), progressEvery); err != nil {
			return table, r, fmt.Errorf("stopped waiting; the broker continues to optimize table %s: %w", table, err)
		}
		err = a.get(c.Context(), "/v1/tables/"+url.PathEscape(table)+"/job", &r)
	}
	return table, r, err
}

func filesAndBytes(r maintain.Report) string {
	return fmt.Sprintf("%s (%s)", count(r.Files, "file"), humanize.Bytes(uint64(r.Bytes)))
}

// did returns the verb for a job's report: what the job did, or would do in a dry run.
func did(job *maintain.Job, verb string) string {
	if job.DryRun {
		return "would " + verb
	}
	return verb + "d"
}

// gcNote returns the line that says why a job has left a table alone, if it has.
func gcNote(r maintain.Report) string {
	if r.External {
		return "\nthe broker deletes no file of a table in an external catalog: use that catalog's maintenance"
	}
	if !r.Disabled {
		return ""
	}
	return "\nthe table or its dead letters keep all snapshots and files: remove the table property gc.enabled to change that"
}

func tableOptimize() *cobra.Command {
	job := &maintain.Job{Kind: maintain.JobOptimize}
	return jobCommand(&cobra.Command{
		Use:   "optimize TABLE",
		Short: "Merge a table's small data files now",
		Long: `The broker merges small files by itself when there are enough of one size. This command merges all
small files of the table and of its dead letters now, and waits until that is done. It also works
with tidewater.iceberg.compaction=false. Producers and queries continue meanwhile.

Files that an engine wrote stay as they are. The merged files leave out deleted rows.`,
		Example: "  tidewater table optimize topics.flights --dry-run",
	}, job, func(table string, r maintain.Report) string {
		if r.Files == 0 {
			return fmt.Sprintf("table %s has no small files to merge", table)
		}
		return fmt.Sprintf("%s %s of table %s", did(job, "merge"), filesAndBytes(r), table)
	})
}

func tableExpire() *cobra.Command {
	job := &maintain.Job{Kind: maintain.JobExpire}
	c := jobCommand(&cobra.Command{
		Use:   "expire TABLE",
		Short: "Remove a table's old snapshots now",
		Long: `Without flags, this command applies the retention that the broker applies by itself: see the table
properties history.expire.*. By default the newest 20 snapshots stay, and up to 100 of the last day.

No row is removed, but time travel to a removed snapshot is no longer possible. Snapshots that a tag
or a branch needs stay. 'tidewater table clean' deletes the data files that only the removed
snapshots had.`,
		Example: "  tidewater table expire topics.flights --older-than 10m --keep 5",
	}, job, func(table string, r maintain.Report) string {
		line := fmt.Sprintf("%s %s of table %s", did(job, "remove"), count(r.Snapshots, "snapshot"), table)
		if r.Refs > 0 {
			line += fmt.Sprintf("\ntags and branches that have expired: %s %d", did(job, "remove"), r.Refs)
		}
		return line + gcNote(r)
	})
	c.Flags().Duration("older-than", 0, "remove only snapshots that are older than this, such as 10m; the table's retention if not set")
	c.Flags().IntVar(&job.Keep, "keep", 0, "number of the newest snapshots that stay whatever their age; the table's retention if not set")
	return c
}

func tableClean() *cobra.Command {
	job := &maintain.Job{Kind: maintain.JobClean}
	c := jobCommand(&cobra.Command{
		Use:   "clean TABLE",
		Short: "Delete the files of a table that no snapshot refers to",
		Long: `Merges and failed commits leave files that no snapshot refers to. The broker looks for them every six
hours; this command does so now.

A query that is running may still read such a file. So a file is deleted only if an earlier search
found it unused at least 30 minutes ago, unless you pass --now.`,
		Example: "  tidewater table clean topics.flights --older-than 2h --now",
	}, job, func(table string, r maintain.Report) string {
		if r.Refused {
			return fmt.Sprintf("kept the unused files of table %s: the bucket does not allow deletes; --dry-run counts them", table)
		}
		line := fmt.Sprintf("%s %s of table %s", did(job, "delete"), filesAndBytes(r), table)
		if r.Waiting > 0 {
			line += fmt.Sprintf("\nkept %s that running queries may still read; clean again in 30 minutes, or pass --now", count(r.Waiting, "unused file"))
		}
		if r.More {
			line += "\nthe table may have more unused files than one search takes; clean again"
		}
		return line + gcNote(r)
	})
	c.Flags().Duration("older-than", maintain.OrphanAge,
		"delete only files that were written longer ago than this; at least 1h, and longer than any engine's write takes")
	c.Flags().BoolVar(&job.Now, "now", false, "do not wait 30 minutes for running queries; they may fail")
	return c
}
