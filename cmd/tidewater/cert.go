package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"tidewater/security/authority"
)

func certCommand() *cobra.Command {
	var dir string
	var days int
	c := &cobra.Command{
		Use:   "cert NAME[,NAME...] ...",
		Short: "Create a certificate for each broker, and the authority that signs them",
		Long: `Create a certificate for each broker, and the authority that signs them, for TLS between brokers
(rpc-cert, rpc-key, rpc-ca) and towards clients (kafka-cert, kafka-key). You do not need this
command if you have a certificate authority.
Each argument is one broker: the host name or IP address in its rpc-advertised, and, after
commas, its other names. The first run creates the authority in --dir. Further runs use it to
add brokers, or to renew certificates: copy the new files over the old ones, and brokers use
them without a restart.`,
		Example: `  tidewater cert broker-1.example broker-2.example broker-3.example
  tidewater cert broker-1.example,kafka.example,10.0.0.1 --days 90`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			brokers := make([][]string, len(args))
			for i, arg := range args {
				brokers[i] = strings.Split(arg, ",")
				for _, name := range brokers[i] {
					if err := authority.CheckName(name); err != nil {
						return usageError{err}
					}
				}
			}
			if days < 1 {
				return usageError{fmt.Errorf("--days %d: want 1 or more", days)}
			}
			return createCertificates(c, dir, brokers, time.Duration(days)*24*time.Hour)
		},
	}
	c.Flags().StringVar(&dir, "dir", "certificates", "folder of the authority and the certificates")
	c.Flags().IntVar(&days, "days", 365, "how many days the certificates are valid")
	return c
}

func createCertificates(c *cobra.Command, dir string, brokers [][]string, valid time.Duration) error {
	now := time.Now()
	a, err := authority.Open(dir, now)
	if err != nil {
		return err
	}
	r, err := newRows(c, "Broker", "Certificate", "Key", "Expires")
	if err != nil {
		return err
	}
	for _, names := range brokers {
		pair, err := a.Issue(names, now, valid)
		if err != nil {
			return err
		}
		if err := r.add(names[0], pair.Cert, pair.Key, pair.NotAfter.UTC().Format(time.DateOnly)); err != nil {
			return err
		}
	}
	if err := r.flush(); err != nil {
		return err
	}
	fmt.Fprintf(c.ErrOrStderr(), `Copy each pair and %s to its broker, and set rpc-cert, rpc-key and rpc-ca there.
Keep %s away from the brokers: it can create further ones.
`, a.CertFile(), a.KeyFile())
	return nil
}
