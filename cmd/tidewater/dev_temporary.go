package main

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"tidewater/internal/devenv/run"
	"tidewater/server"
)

// devListeners are the flags with the addresses at which dev serves clients.
var devListeners = []string{"kafka-addr", "admin-addr", "registry-addr", "proxy-addr", "catalog-addr", "s3-addr"}

// useFreePorts sets each address that the command line does not have.
func useFreePorts(c *cobra.Command, nodes int) (err error) {
	for _, name := range append([]string{"rpc-addr"}, devListeners...) {
		if c.Flags().Changed(name) {
			continue
		}
		// The system chooses for one broker. Several need to know their ports, and restart on them.
		port := 0
		if nodes > 1 {
			if port, err = run.FreePorts(nodes); err != nil {
				return err
			}
		}
		if err := c.Flags().Set(name, run.Loopback(port)); err != nil {
			return err
		}
	}
	return nil
}

// runTemporary is runDev in a new folder, which it removes.
func runTemporary(c *cobra.Command, cfg server.Config, s3Addr string, nodes int) (err error) {
	// Neither a closed terminal nor a closed pipe may end the process before it has removed the folder.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	if !signal.Ignored(syscall.SIGHUP) {
		ctx, stop := signal.NotifyContext(c.Context(), syscall.SIGHUP)
		defer stop()
		c.SetContext(ctx)
	}
	if cfg.DataDir, err = os.MkdirTemp("", "tidewater-dev-"); err != nil {
		return fmt.Errorf("create a temporary folder: %w (choose another place with $TMPDIR)", err)
	}
	err = runDev(c, cfg, s3Addr, nodes)
	return errors.Join(err, os.RemoveAll(cfg.DataDir))
}

// devAddresses is what dev prints with --format json. The first four keys are also the flags of the
// other commands.
type devAddresses struct {
	Brokers  string `json:"brokers"`
	Admin    string `json:"admin,omitempty"`
	Registry string `json:"registry,omitempty"`
	Catalog  string `json:"catalog,omitempty"`
	Proxy    string `json:"proxy,omitempty"`
	Bucket   string `json:"bucket"`
	DataDir  string `json:"data_dir"`
}

// devAddressesOf takes the settings of all brokers, with the ports on which they listen.
func devAddressesOf(dir string, all ...server.Config) devAddresses {
	url := func(scheme, addr string) string {
		if addr == "" {
			return ""
		}
		return scheme + "://" + addr
	}
	var brokers []string
	for i := range all {
		brokers = append(brokers, all[i].KafkaAddr)
	}
	first, scheme := all[0], all[0].HTTPScheme()
	return devAddresses{Brokers: strings.Join(brokers, ","), Admin: url(adminScheme(first), first.AdminAddr), Registry: url(scheme, first.RegistryAddr),
		Catalog: url(scheme, first.CatalogAddr), Proxy: url(scheme, first.ProxyAddr), Bucket: first.Bucket, DataDir: dir}
}
