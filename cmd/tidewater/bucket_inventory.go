package main

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"tidewater/broker/admin/bill"
	"tidewater/internal/objstore/storemeter"
	"tidewater/server"
	"tidewater/tiering/check"
)

func bucketInventoryCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "inventory --bucket URL",
		Short: "Count objects, bytes and monthly cost by topic",
		Long: `Count the objects and bytes of a cluster in its bucket, by topic and kind. With --prices, also
show what storing them costs per month. The command only reads the bucket, and needs no broker.
With -b or --admin, it also asks the brokers for their requests to the store, and adds a row of
the kind requests for each topic.

Kinds: log, table, tails (the newest records of all topics), metadata, history (restore
points), deleting (waits for its grace period or the end of the restore window), unmounted
(belongs to the cluster that mounts the topic), unused (neither read nor deleted by the cluster),
other (not from Tidewater).`,
		Example: `  printf 'currency: USD\nper-gib-month: 0.023\n' > prices.yaml
  tidewater bucket inventory --bucket 's3://logs?region=eu-west-1' --prices prices.yaml`,
	}
	file := c.Flags().String("prices", "",
		"YAML file with the store's prices: per-gib-month, and optionally currency, per-1000-puts and others (docs/operations/bucket.md)")
	addAdmin(c)
	c.PersistentFlags().Lookup("admin").DefValue = "" // no broker is asked unless the flag is given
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
		requests, err := readBill(c)
		if err != nil {
			return err
		}
		found, err := check.Inventory(c.Context(), cluster, *cmp.Or(prices, &check.Prices{}))
		if err != nil {
			return err
		}
		return printInventory(c, found, requests.Monthly, prices)
	})
	return c
}

// readBill returns the brokers' requests if the user has named a broker.
func readBill(c *cobra.Command) (b bill.Bill, _ error) {
	if !c.Flags().Changed("admin") && (!c.Flags().Changed("brokers") || targetOf(c).inProfile) {
		return b, nil
	}
	a, err := newAdminClient(c)
	if err != nil {
		return b, err
	}
	if err := a.get(c.Context(), "/v1/bucket/requests", &b); err != nil {
		return b, fmt.Errorf("ask the brokers for their requests: %w", err)
	}
	if len(b.Missing) > 0 {
		fmt.Fprintf(c.ErrOrStderr(), "The requests of brokers %v are missing: they did not answer.\n", b.Missing)
	}
	return b, nil
}

// inventoryRow has either objects or requests. The total has both.
type inventoryRow struct {
	check.Row
	requests storemeter.Requests
}

// inventoryRows returns the objects and then the requests of each topic, and their sum.
func inventoryRows(found []check.Row, requests map[string]storemeter.Requests) (rows []inventoryRow) {
	total := inventoryRow{Row: check.Row{Kind: "total"}}
	for _, x := range found {
		total.Objects, total.Bytes, total.BilledBytes = total.Objects+x.Objects, total.Bytes+x.Bytes, total.BilledBytes+x.BilledBytes
		rows = append(rows, inventoryRow{Row: x})
	}
	for topic, r := range requests {
		total.requests = total.requests.Plus(1, r)
		rows = append(rows, inventoryRow{check.Row{Topic: topic, Kind: "requests"}, r})
	}
	// '~' is above every character of a topic's name.
	slices.SortStableFunc(rows, func(a, b inventoryRow) int { return cmp.Compare(cmp.Or(a.Topic, "~"), cmp.Or(b.Topic, "~")) })
	return append(rows, total)
}

// printInventory prints the rows and their sum. requests and prices may be nil.
func printInventory(c *cobra.Command, found []check.Row, requests map[string]storemeter.Requests, prices *check.Prices) error {
	headings := []string{"Topic", "Kind", "Objects", "Bytes"}
	if requests != nil {
		headings = append(headings, "Monthly requests")
	}
	if prices != nil {
		headings = append(headings, "Monthly cost")
	}
	r, err := newRows(c, headings...)
	if err != nil {
		return err
	}
	for _, x := range inventoryRows(found, requests) {
		values := []any{x.Topic, x.Kind, x.Objects, x.Bytes}
		if r.json == nil {
			values = []any{cmp.Or(x.Topic, "-"), x.Kind, x.Objects, humanize.IBytes(uint64(x.Bytes))}
		}
		if requests != nil {
			values = append(values, int64(math.Round(x.requests.Count())))
		}
		if prices != nil {
			var cost any = prices.Monthly(x.Row) + x.requests.Cost(&prices.RequestPrices)
			if r.json == nil {
				cost = strings.TrimSpace(fmt.Sprintf("%.4f %s", cost, prices.Currency))
			}
			values = append(values, cost)
		}
		if err := r.add(values...); err != nil {
			return err
		}
	}
	return r.flush()
}
