package main

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"tidewater/internal/observe/bundle"
	"tidewater/server"
)

func debugCommand() *cobra.Command {
	c := &cobra.Command{Use: "debug", Short: "Collect information to diagnose a problem"}
	addAdmin(c)
	c.AddCommand(debugBundle())
	return c
}

func debugBundle() *cobra.Command {
	var path string
	var profile time.Duration
	c := &cobra.Command{
		Use:   "bundle",
		Short: "Save the state, settings, recent logs, metrics and profiles of brokers in a zip file",
		Long: `Save the state, settings, recent logs, metrics and profiles of brokers in a zip file. The command
reads every broker in --admin. It continues if one is down, and lists what is missing. With only
--brokers, it reads the brokers that it can reach.
Passwords, keys and tokens are removed, and no records are read. The names of topics, groups,
users and hosts stay, so look at the files before you publish them.`,
		Example: "  tidewater debug bundle\n  tidewater debug bundle --admin broker-1:9644,broker-2:9644,broker-3:9644 --token-file token",
		Args:    cobra.NoArgs,
		RunE: onAdmin(func(c *cobra.Command, a *adminClient, _ []string) error {
			if profile != 0 && (profile < time.Second || profile > time.Minute) {
				return usageError{fmt.Errorf("--cpu-profile %s: want 0, or from 1s to 1m", profile)}
			}
			if a.withheld != nil {
				fmt.Fprintln(c.ErrOrStderr(), a.withheld)
			}
			now := time.Now().UTC()
			collector := bundle.Collector{URLs: a.urls, Token: a.token, User: a.user, Password: a.password,
				HTTP: &a.http, CPUProfile: profile, Progress: c.ErrOrStderr(),
				About: fmt.Sprintf("Debug bundle of %s, made by tidewater %s.", now.Format(time.RFC3339), buildName())}
			if path == "-" {
				_, err := collector.Write(c.Context(), c.OutOrStdout())
				return err
			}
			if path == "" {
				path = "tidewater-bundle-" + now.Format("20060102-150405") + ".zip"
			}
			return saveBundle(c, &collector, path)
		}),
	}
	c.Flags().StringVar(&path, "file", "", "new file for the bundle, or - for standard output; tidewater-bundle-TIME.zip if empty")
	c.Flags().DurationVar(&profile, "cpu-profile", 5*time.Second, "how long to profile the CPU of each broker; 0 leaves the profile out")
	return c
}

func saveBundle(c *cobra.Command, collector *bundle.Collector, path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return fmt.Errorf("create the bundle: %w (choose another name with --file)", err)
	}
	missing, err := collector.Write(c.Context(), f)
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	r, err := newRows(c, "Bundle", "Missing files")
	if err != nil {
		return err
	}
	return errors.Join(r.add(path, missing), r.flush())
}

// bundleSource returns what a broker with cfg adds to debug bundles. The caller writes to its log.
func bundleSource(cfg server.Config) *bundle.Source {
	s := &bundle.Source{Log: &bundle.Log{}, Settings: map[string]string{}, Environment: os.Environ()}
	flags := pflag.NewFlagSet("broker", pflag.ContinueOnError)
	cfg.Flags(flags)
	flags.VisitAll(func(f *pflag.Flag) { s.Settings[f.Name] = f.Value.String() })
	return s
}
