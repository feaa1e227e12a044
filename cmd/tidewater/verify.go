package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/sr"

	"tidewater/broker/tables"
	"tidewater/catalog"
	"tidewater/catalog/rest"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/translate"
	"tidewater/iceberg/verify"
	"tidewater/internal/fetch"
	"tidewater/internal/logio"
	"tidewater/internal/topicconfig"
	"tidewater/schema/serde"
)

func verifyCommand() *cobra.Command {
	c := &cobra.Command{
		Use:               "verify TOPIC",
		ValidArgsFunction: completeTopics,
		Short:             "Verify that a topic's table matches its log: every record exactly once, and no other rows",
		Long: `Compare a topic's log, read through the Fetch API, with its Iceberg table, read through the
catalog, by offset and checksum, up to the offsets that the table covers. Every committed
record must be in the table or in the dead-letter table, exactly once. It must also be in a
file that query engines find by table partition and column bounds.

The command reads the table's files from the bucket, so it needs credentials for the bucket.
Unless the catalog passes a key, set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to one that
may read. Run it against the writable cluster, not a read replica.

The output also lists the table's deviations from its source, such as dead letters and clamped values.

Exit code 0: log and table match. 3: they differ, and the output shows the first differences; or a
table with one row per key has deviations that are not accepted.`,
		Example: "  tidewater verify flights",
		Args:    cobra.ExactArgs(1),
		RunE:    func(c *cobra.Command, args []string) error { return verifyTopic(c, args[0]) },
	}
	addBrokers(c)
	addCatalog(c)
	c.Flags().String("registry", "", "URL of the schema registry, for values that have a schema ID; that of the cluster if empty")
	return c
}

func verifyTopic(c *cobra.Command, topic string) error {
	ctx := c.Context()
	k, err := client(c)
	if err != nil {
		return err
	}
	defer k.Close()
	props, err := topicProperties(ctx, kadm.NewClient(k), topic)
	if err != nil {
		return err
	}
	if onReadReplica(props) {
		return fmt.Errorf("topic %s is on a read replica, whose log can be behind the table: set --brokers to the source cluster", topic)
	}
	registry, err := registryIfNeeded(c)
	if err != nil {
		return err
	}
	ident, want, err := tables.Of(topic, props, schemasOf(registry))
	if err != nil {
		return err
	}
	log, err := fetch.Open(ctx, k, topic)
	if err != nil {
		return err
	}
	var sources []translate.Source
	for _, p := range log.Partitions {
		sources = append(sources, fetchSource{p, ctx})
	}
	own, err := openCatalog(c)
	if err != nil {
		return err
	}
	anywhere := rest.NewReader(own, tableFiles)
	loaded, err := anywhere.LoadTable(ctx, ident)
	if errors.Is(err, catalog.ErrNoTable) {
		return fmt.Errorf("topic %s has no table %s yet: %w", topic, ident, err)
	}
	if err != nil {
		return fmt.Errorf("load table %s: %w", ident, err)
	}
	files, err := anywhere.Files(loaded)
	if err != nil {
		return err
	}
	cfg, err := verify.Open(ctx, anywhere, files, ident, want, sources)
	if err != nil {
		return deniedFiles(loaded, err)
	}
	cfg.Warm = log.Warm
	report, err := verify.Run(ctx, cfg)
	if err != nil {
		return deniedFiles(loaded, fmt.Errorf("verify %s: %w", topic, err))
	}
	if err := printReport(c, report); err != nil {
		return err
	}
	if !report.Passes() {
		return errDifference
	}
	return nil
}

// schemasOf asks a registry for schemas as the table's committer does.
func schemasOf(client *sr.Client) mode.Schemas {
	cache := serde.NewCache(time.Now, serde.SchemaBytesMax)
	return func(ctx context.Context, ref serde.Ref) (*serde.Schema, error) {
		return cache.Lookup(ctx, registryOf(client), ref)
	}
}

// printReport shows a report as the --format flag asks.
func printReport(c *cobra.Command, report *verify.Report) error {
	format, err := c.Flags().GetString("format")
	if err != nil {
		return err
	}
	if format == "table" {
		_, err := fmt.Fprint(c.OutOrStdout(), report)
		return err
	}
	return newEncoder(c.OutOrStdout(), format).Encode(struct {
		Agree bool `json:"agree"`
		*verify.Report
	}{report.Passes(), report})
}

// topicProperties asks a broker for a topic's own properties.
func topicProperties(ctx context.Context, adm *kadm.Client, topic string) (map[string]string, error) {
	all, err := adm.DescribeTopicConfigs(ctx, topic)
	if err == nil && len(all) == 1 {
		err = all[0].Err
	}
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		return nil, fmt.Errorf("describe topic %s: %w (the user needs an ACL for the operation describe_configs on the topic)", topic, err)
	}
	if err != nil {
		return nil, fmt.Errorf("describe topic %s: %w", topic, err)
	}
	props := map[string]string{}
	for _, r := range all {
		for _, p := range r.Configs {
			if p.Value != nil && p.Source.String() == "DYNAMIC_TOPIC_CONFIG" {
				props[p.Key] = *p.Value
			}
		}
	}
	return props, nil
}

// onReadReplica reports whether a topic's properties are those of a topic on a read replica.
func onReadReplica(props map[string]string) bool {
	s, _ := topicconfig.Parse(props) // a fault in another property does not matter here
	return s.ReadReplica != ""
}

// fetchSource is a partition read through the Fetch API, as verify wants it.
type fetchSource struct {
	*fetch.Partition
	ctx context.Context // verify asks for offsets within one call of the command
}

// Offsets implements translate.Source.
func (f fetchSource) Offsets() (logio.Offsets, error) { return f.Partition.Offsets(f.ctx) }
