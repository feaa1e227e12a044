package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"tidewater/server"
	"tidewater/server/preflight"
)

func checkCommand() *cobra.Command {
	cfg := server.Default()
	var file string
	c := &cobra.Command{
		Use:   "check",
		Short: "Check this machine and a broker's settings before the first start",
		Long: `Check this machine and a broker's settings before the first start: certificates, disks, direct
I/O, limits, clock, ports, and the rights in the bucket. The command says what to change.
It takes the same file, flags and variables as 'tidewater broker'. Run it as the broker's user.
It changes no existing data: it writes a few temporary files and objects, and removes them.
The exit code is 3 if a check fails. Warnings do not change it.`,
		Example: "  tidewater check --config /etc/tidewater/tidewater.yaml\n  tidewater check --data-dir /mnt/data --bucket 's3://logs?region=eu-west-1'",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if err := fillConfig(c, file); err != nil {
				return err
			}
			found := preflight.Run(c.Context(), cfg, cfg.MemoryBytes())
			if err := c.Context().Err(); err != nil {
				return err
			}
			return printPreflight(c, found)
		},
	}
	addSettings(c, &cfg, "data-dir", "bucket")
	c.Flags().StringVar(&file, "config", "", "configuration file; "+configFile+" if there is one")
	return c
}

func printPreflight(c *cobra.Command, found []preflight.Finding) error {
	r, err := newRows(c, "Status", "Check", "Detail")
	if err != nil {
		return err
	}
	failed := 0
	for _, f := range found {
		if f.Status == preflight.Failed {
			failed++
		}
		detail := strings.Join(strings.Fields(f.Detail), " ")
		if r.json != nil {
			err = r.json.Encode(map[string]any{"status": f.Status, "check": f.Check, "detail": detail, "remedy": f.Remedy})
		} else if err = r.add(f.Status, f.Check, detail); err == nil && f.Remedy != "" {
			err = r.add("", "", "Remedy: "+f.Remedy)
		}
		if err != nil {
			return err
		}
	}
	if err := r.flush(); err != nil {
		return err
	}
	if failed > 0 {
		return verificationError(count(failed, "check") + " failed")
	}
	fmt.Fprintln(c.ErrOrStderr(), "no check failed")
	return nil
}
