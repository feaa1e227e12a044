package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"tidewater/recovery/failover"
	"tidewater/server"
)

const replicaAdminAddr = "127.0.0.1:9744"

func replicaCommand() *cobra.Command {
	cfg := server.Default()
	cfg.Replica = true
	cfg.Build = buildName()
	cfg.DataDir = "tidewater-replica"
	cfg.KafkaAddr, cfg.AdminAddr, cfg.CatalogAddr = "127.0.0.1:9192", replicaAdminAddr, ""
	var file string
	c := &cobra.Command{
		Use:   "replica --bucket URL",
		Short: "Run a read replica: serve another cluster's topics from its bucket",
		Long: `Run a read replica: a cluster that serves another cluster's topics from its bucket. It never
contacts the source cluster, and read-only credentials for the bucket are enough. Consumers
work as on the source, one to three seconds behind it; their groups belong to the replica.
Produce requests fail. With --rpc-addr and --seeds, several brokers share the partitions and
readers. With --replica-topics, the replica follows only some topics.

'tidewater replica promote' makes it the writable cluster. The same command line starts that
cluster from then on; the settings for writing take effect then.`,
		Example: `  tidewater replica --bucket 's3://tidewater?endpoint=http://127.0.0.1:9000' \
      --bucket-access-key tidewater-readonly --bucket-secret-key tidewater`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if err := fillConfig(c, file); err != nil {
				return err
			}
			if err := needBucket(cfg); err != nil {
				return usageError{err}
			}
			return serve(c, cfg, func(w io.Writer, b *server.Broker) {
				if b.Promotion.Status().State == failover.PromotionDone {
					fmt.Fprintln(w, promotedBanner(b))
					return
				}
				fmt.Fprintf(w, "read replica is ready: Kafka on %s, following %s\n", b.KafkaAddr(), cfg.Bucket)
			})
		},
	}
	addSettings(c, &cfg, "data-dir", "bucket", "bucket-access-key", "bucket-secret-key", "replica-of", "replica-topics",
		"kafka-addr", "kafka-advertised", "admin-addr", "catalog-addr", "node-id", "rpc-addr", "seeds", "metadata-key-file")
	c.Flags().StringVar(&file, "config", "", "configuration file; "+configFile+" if there is one")
	c.AddCommand(promoteCommand(), cancelPromoteCommand(), failbackCommand(), replayCommand())
	return c
}

func promotedBanner(b *server.Broker) string {
	return fmt.Sprintf("promoted replica is ready: writable cluster %s, Kafka on %s", b.ClusterID(), b.KafkaAddr())
}
