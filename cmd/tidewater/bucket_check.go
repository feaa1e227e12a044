package main

import (
	"errors"
	"fmt"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"tidewater/internal/limit/parallel"
	"tidewater/server"
	"tidewater/tiering/archive"
	"tidewater/tiering/check"
	"tidewater/tiering/manifest"
)

func bucketCheckCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "check --bucket URL",
		Short: "Find missing, damaged and orphaned objects",
		Long: `Find missing, damaged and orphaned objects of a cluster's logs. The command needs no broker,
and may run while the cluster works. Without --repair it only reads the bucket. It reads
manifests and tail objects, and compares the sizes of segments. To find changed bytes in
segments and indexes, add --read-all. Tables are not checked: use 'tidewater verify'.

If an object is missing or damaged, the exit code is 3. Orphans do not change the exit code.`,
		Example: `  tidewater bucket check --bucket 's3://logs?region=eu-west-1' --read-all`,
	}
	readAll := c.Flags().Bool("read-all", false, "read every segment and index, and compare their checksums")
	repair := c.Flags().Bool("repair", false,
		"delete the orphans that no manifest, replica or restore can need; does not bring back missing or damaged objects")
	onBucket(c, func(cfg server.Config, cluster check.Config) (err error) {
		// Findings are printed as they come: there may be millions.
		opts := check.CheckOptions{ReadAll: *readAll, OrphanGrace: archive.OrphanGrace, AtOnce: parallel.AtMost(check.PartitionsAtOnce),
			Found: func(f check.Finding) error { return printFinding(c, f) }}
		if *repair {
			if opts.DeleteFrom, err = server.OpenStore(cfg); err != nil {
				return err
			}
		}
		s, err := check.Check(c.Context(), cluster, opts)
		if errors.Is(err, manifest.ErrFenced) {
			return fmt.Errorf("%w: a restore has begun, so nothing is deleted; complete the restore, or omit --repair", err)
		}
		if err != nil {
			return err
		}
		if err := printCheck(c, s, *readAll); err != nil {
			return err
		}
		if s.Missing+s.Damaged > 0 {
			return verificationError("the bucket has missing or damaged objects; docs/operations/bucket.md says what to do")
		}
		return nil
	})
	return c
}

func printFinding(c *cobra.Command, f check.Finding) error {
	if printed, err := printJSON(c, f); printed || err != nil {
		return err
	}
	if f.Deleted {
		f.Detail += "; deleted"
	}
	_, err := fmt.Fprintf(c.OutOrStdout(), "%s %s: %s\n", f.Problem, f.Key, f.Detail)
	return err
}

func printCheck(c *cobra.Command, s check.Summary, readAll bool) error {
	if printed, err := printJSON(c, s); printed || err != nil {
		return err
	}
	depth := "segments by size only; --read-all compares their checksums"
	if readAll {
		depth = "with all checksums"
	}
	_, err := fmt.Fprintf(c.OutOrStdout(), "cluster %s, incarnation %d: checked %s of %s (%s)\n%d missing, %d damaged, %d orphaned (%s), %d deleted\n",
		s.Cluster, s.Incarnation, count(s.Objects, "object"), count(s.Partitions, "partition"), depth,
		s.Missing, s.Damaged, s.Orphaned, humanize.IBytes(uint64(s.OrphanedBytes)), s.Deleted)
	return err
}
