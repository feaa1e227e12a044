package main

import (
	"fmt"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"tidewater/internal/objstore"
	"tidewater/security/clusterinit"
)

func clusterInit() *cobra.Command {
	var plan clusterinit.Cluster
	c := &cobra.Command{
		Use:   "init HOST... --bucket URL",
		Short: "Write the settings, certificates and secrets of a new, secured cluster",
		Long: `Write a folder for each broker of a new cluster with TLS, logins and ACLs, and a profile for its
administrator. Each HOST is the name or IP address at which clients and brokers reach one broker.
The command connects to nothing and overwrites nothing. You can move the folders.`,
		Example: `  tidewater cluster init broker-1.example broker-2.example broker-3.example --bucket 's3://logs?region=eu-west-1'
  tidewater cluster init 127.0.0.1 127.0.0.2 127.0.0.3 --bucket 's3://logs?region=eu-west-1'     on one machine`,
		Args:             cobra.MinimumNArgs(1),
		PersistentPreRun: func(*cobra.Command, []string) {}, // no profile applies to a new cluster
		RunE: func(c *cobra.Command, hosts []string) error {
			plan.Hosts = hosts
			plan.AccessKey = flagOr(c, "bucket-access-key", variable("bucket-access-key"))
			plan.SecretKey = flagOr(c, "bucket-secret-key", variable("bucket-secret-key"))
			if err := plan.Validate(); err != nil {
				return usageError{err}
			}
			now := time.Now()
			if err := plan.Write(now); err != nil {
				return err
			}
			return printInit(c, &plan, now.Add(clusterinit.CertificateLife))
		},
	}
	c.Flags().StringVar(&plan.Dir, "dir", "tidewater-cluster", "folder to create; it must not exist")
	c.Flags().StringVar(&plan.Bucket, "bucket", "", "object store, "+objstore.Forms)
	for _, key := range []string{"bucket-access-key", "bucket-secret-key"} {
		c.Flags().String(key, "", "written to the brokers' settings, for machines without access of their own; $"+variable(key)+" if empty")
	}
	_ = c.MarkFlagRequired("bucket")
	return c
}

func printInit(c *cobra.Command, plan *clusterinit.Cluster, expiry time.Time) error {
	profiles, err := filepath.Abs(plan.ProfilesFile())
	if err != nil {
		return err
	}
	r, err := newRows(c, "Broker", "Host", "Settings")
	if err != nil {
		return err
	}
	for i, host := range plan.Hosts {
		if err := r.add(i+1, host, plan.SettingsFile(i)); err != nil {
			return err
		}
	}
	if err := r.flush(); err != nil {
		return err
	}
	fmt.Fprintf(c.ErrOrStderr(), `
Copy each broker's folder to its host, and start all brokers:
  tidewater broker --config %[1]s
Then commands log in as the administrator after:
  export %[2]s=%[3]q
Back up %[4]s now. A restore needs metadata-keys and policy-keys, which are in each broker's folder:
  tidewater restore --config %[1]s
Keep %[5]s away from the brokers. 'tidewater cert' needs it to renew their certificates before %[6]s.
`, plan.SettingsFile(0), profilesFileEnv, profiles, plan.Dir, plan.AuthorityDir(), expiry.UTC().Format(time.DateOnly))
	return nil
}
