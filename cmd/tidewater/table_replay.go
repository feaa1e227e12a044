package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"tidewater/catalog"
	"tidewater/catalog/rest"
)

// A replay sends a request that failed for a passing reason again, replayTriesMax times in a row.
// That outlasts a change of the table's writer.
const replayTriesMax, replayPause = 10, time.Second

func tableReplay() *cobra.Command {
	return &cobra.Command{
		Use:   "replay TABLE",
		Short: "Move the dead letters that now fit to their table",
		Long: `After you have corrected a topic's schema or mode, this command gives each dead letter another try.
A letter that fits becomes a row of the table, and leaves the table of dead letters. The others stay.

No record gets two rows, also if you interrupt the command or run it twice. It needs the rights Read
and Write on the topic.`,
		Example: "  tidewater table replay events",
		Args:    cobra.ExactArgs(1),
		RunE:    func(c *cobra.Command, args []string) error { return replayLetters(c, args[0]) },
	}
}

func replayLetters(c *cobra.Command, name string) error {
	client, err := openCatalog(c)
	if err != nil {
		return err
	}
	// The load also commits the records that wait, which may be dead letters.
	table, err := loadTable(c.Context(), rest.Following{Client: client}, name)
	if err != nil {
		return err
	}
	total := catalog.ReplayResult{More: true}
	for begun, failures := false, 0; total.More; {
		step, err := client.Replay(c.Context(), table.Ident, begun)
		if failures++; errors.Is(err, catalog.ErrUnavailable) && failures < replayTriesMax && c.Context().Err() == nil {
			time.Sleep(replayPause)
			continue
		}
		if err != nil {
			return err
		}
		if step.Moved > 0 && total.Moved > 0 {
			fmt.Fprintf(c.ErrOrStderr(), "%d moved so far\n", total.Moved+step.Moved)
		}
		total, begun, failures = catalog.ReplayResult{Moved: total.Moved + step.Moved, More: step.More, Left: step.Left}, true, 0
	}
	if done, err := printJSON(c, total); done || err != nil {
		return err
	}
	_, err = fmt.Fprintf(c.OutOrStdout(), "moved %s to table %s; %d left\n", count(total.Moved, "dead letter"), table.Ident, total.Left)
	return err
}
