package main

import (
	"github.com/spf13/cobra"

	"tidewater/internal/objstore"
	"tidewater/server"
	"tidewater/tiering/check"
)

func bucketCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "bucket",
		Short: "Count, check and move the objects of a cluster in its bucket",
	}
	c.AddCommand(bucketInventoryCommand(), bucketCheckCommand(), bucketMoveCommand())
	return c
}

// onBucket makes c a command that works on a cluster's bucket, without a broker. It accepts the
// configuration file of a broker, and uses only the keys of the bucket.
func onBucket(c *cobra.Command, do func(server.Config, check.Config) error) {
	cfg := server.Default()
	addSettings(c, &cfg, "bucket", "bucket-access-key", "bucket-secret-key", "replica-of")
	c.Flags().Lookup("bucket").Usage = "object store, " + objstore.Forms
	c.Flags().Lookup("replica-of").Usage = "ID of the cluster; optional if the bucket holds only one"
	file := c.Flags().String("config", "", "configuration file; "+configFile+" if there is one")
	c.Args = cobra.NoArgs
	c.RunE = func(c *cobra.Command, _ []string) error {
		if err := fillConfig(c, *file); err != nil {
			return err
		}
		if err := needBucket(cfg); err != nil {
			return usageError{err}
		}
		cluster, err := server.Audit(cfg)
		if err != nil {
			return usageError{err}
		}
		return do(cfg, cluster)
	}
}
