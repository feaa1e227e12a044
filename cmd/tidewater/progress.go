package main

import (
	"context"
	"log"
	"os"
	"slices"
	"sync"

	"github.com/spf13/cobra"

	"tidewater/internal/observe/progress"
)

// endless reports whether a command runs until it is stopped, so that it has no progress.
func endless(c *cobra.Command) bool {
	return slices.Contains([]string{"tidewater broker", "tidewater dev", "tidewater replica", "tidewater s3"}, c.CommandPath()) ||
		c.Flags().Changed("follow") || c.Flags().Changed("every") ||
		c.CommandPath() == "tidewater sql" && c.Flags().NArg() == 0
}

// showProgress makes c and all commands below it show their progress if standard error is a
// terminal. Commands must use the streams of their cobra.Command, not those of package os.
func showProgress(c *cobra.Command) {
	for _, sub := range c.Commands() {
		showProgress(sub)
	}
	run := c.RunE
	if run == nil {
		return
	}
	c.RunE = func(c *cobra.Command, args []string) error {
		line := progress.New(os.Stderr, c.CommandPath())
		if line == nil || endless(c) {
			return run(c, args)
		}
		c.SetIn(line.Input(os.Stdin))
		c.SetOut(line.Around(os.Stdout))
		c.SetErr(line.Around(os.Stderr))
		log.SetOutput(c.ErrOrStderr()) // slog's default logger writes there
		c.SetContext(progress.With(c.Context(), line))

		ctx, stop := context.WithCancel(c.Context())
		var drawing sync.WaitGroup
		drawing.Go(func() { line.Run(ctx) })
		defer drawing.Wait()
		defer stop()
		return run(c, args)
	}
}
