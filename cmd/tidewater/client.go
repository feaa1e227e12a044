package main

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/locate"
)

// addBrokers adds the flag with the addresses of the cluster.
func addBrokers(c *cobra.Command) {
	if c.PersistentFlags().Lookup("brokers") != nil {
		return
	}
	c.PersistentFlags().StringP("brokers", "b", "127.0.0.1:9092", "Kafka addresses of the cluster, host:port, comma-separated; also $"+brokersEnv)
	c.PersistentFlags().Bool("kerberos", false, "log in to the brokers with the Kerberos ticket from kinit, and not as --user")
	c.PersistentFlags().String("kerberos-service-name", "kafka", "first part of the brokers' Kerberos principals")
	addLogin(c)
}

// client opens a Kafka client on --brokers.
func client(c *cobra.Command, opts ...kgo.Opt) (*kgo.Client, error) {
	named, err := namedCluster(c)
	if err != nil {
		return nil, err
	}
	if len(named.Brokers) == 0 {
		return nil, usageError{locate.ErrNoBrokers}
	}
	brokers := strings.Join(named.Brokers, ",")
	k, err := kgo.NewClient(slices.Concat(named.Kafka, []kgo.Opt{kgo.SeedBrokers(named.Brokers...)}, opts)...)
	if err != nil {
		return nil, usageError{fmt.Errorf("--brokers %s: %w", brokers, err)}
	}
	if err := k.Ping(c.Context()); err != nil {
		k.Close()
		return nil, unreachable(brokers, err)
	}
	check := named.CheckLoopback
	if announceCluster(c, "", nil) {
		check = named.CheckAdvertised
	}
	if err := check(c.Context()); err != nil {
		k.Close()
		return nil, err
	}
	return k, nil
}

// unreachable returns an error that says what to do if no broker answers.
func unreachable(brokers string, err error) error {
	var dial *net.OpError
	if errors.Is(err, syscall.ECONNREFUSED) || errors.As(err, &dial) {
		return fmt.Errorf("no broker answers at %s; start one with 'tidewater dev', or set --brokers: %w", brokers, err)
	}
	if errors.Is(err, kerr.IllegalSaslState) {
		return fmt.Errorf("the listener at %s does not use SASL: omit --user and $%s, or use a SASL listener: %w", brokers, userEnv, err)
	}
	if errors.Is(err, kerr.UnsupportedSaslMechanism) {
		return fmt.Errorf("the brokers at %s do not accept this kind of login: use --kerberos for GSSAPI, and --user for SCRAM: %w", brokers, err)
	}
	return fmt.Errorf("request to brokers at %s: %w", brokers, err)
}

// onCluster makes a command of work with an open admin client.
func onCluster(do func(c *cobra.Command, adm *kadm.Client, args []string) error) func(*cobra.Command, []string) error {
	return onClient(func(c *cobra.Command, k *kgo.Client, args []string) error { return do(c, kadm.NewClient(k), args) })
}

// onClient makes a command of work with an open client.
func onClient(do func(c *cobra.Command, k *kgo.Client, args []string) error) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, args []string) error {
		k, err := client(c)
		if err != nil {
			return err
		}
		defer k.Close()
		return do(c, k, args)
	}
}
