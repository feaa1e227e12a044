package main

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"tidewater/server"
	"tidewater/tiering/check"
)

func bucketInventoryCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "inventory --bucket URL",
		Short: "Count objects, bytes and monthly cost by topic",
		Long: `Count the objects and bytes of a cluster in its bucket, by topic and kind. With --prices, also
show what storing them costs per month. The command only reads the bucket, and needs no broker.

Kinds: log, table, tails (the newest records of all topics), metadata, history (restore
points), deleting (waits for its grace period or the end of the restore window), unmounted
(belongs to the cluster that mounts the topic), unused (neither read nor deleted by the cluster),
other (not from Tidewater).`,
		Example: `  printf 'currency: USD\nper-gib-month: 0.023\n' > prices.yaml
  tidewater bucket inventory --bucket 's3://logs?region=eu-west-1' --prices prices.yaml`,
	}
	file := c.Flags().String("prices", "",
		"YAML file with the store's prices: per-gib-month, and optionally currency, per-1000-objects-month and object-bytes-min")
	onBucket(c, func(_ server.Config, cluster check.Config) error {
		var prices *check.Prices
		if *file != "" {
			text, err := os.ReadFile(*file)
			if err != nil {
				return usageError{fmt.Errorf("--prices: %w (see '%s --help' for an example)", err, c.CommandPath())}
			}
			read, err := check.ReadPrices(bytes.NewReader(text))
			if err != nil {
				return usageError{fmt.Errorf("--prices %s: %w", *file, err)}
			}
			prices = &read
		}
		found, err := check.Inventory(c.Context(), cluster, *cmp.Or(prices, &check.Prices{}))
		if err != nil {
			return err
		}
		return printInventory(c, found, prices)
	})
	return c
}

// printInventory prints the rows and their sum. Without prices there is no cost.
func printInventory(c *cobra.Command, found []check.Row, prices *check.Prices) error {
	headings := []string{"Topic", "Kind", "Objects", "Bytes"}
	if prices != nil {
		headings = append(headings, "Monthly cost")
	}
	r, err := newRows(c, headings...)
	if err != nil {
		return err
	}
	total := check.Row{Kind: "total"}
	for _, x := range found {
		total.Objects, total.Bytes, total.BilledBytes = total.Objects+x.Objects, total.Bytes+x.Bytes, total.BilledBytes+x.BilledBytes
	}
	for _, x := range append(found, total) {
		cost, currency := 0.0, ""
		if prices != nil {
			cost, currency = prices.Monthly(x), prices.Currency
		}
		values := []any{x.Topic, x.Kind, x.Objects, x.Bytes, cost}
		if r.json == nil {
			values = []any{cmp.Or(x.Topic, "-"), x.Kind, x.Objects, humanize.IBytes(uint64(x.Bytes)), strings.TrimSpace(fmt.Sprintf("%.4f %s", cost, currency))}
		}
		if err := r.add(values[:len(headings)]...); err != nil {
			return err
		}
	}
	return r.flush()
}
