package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/locate"
	"tidewater/security/certfile"
)

// brokersEnv has the same meaning as --brokers.
const brokersEnv = "TIDEWATER_BROKERS"

// destructive are the commands that name their cluster before they act.
var destructive = []string{
	"topic delete", "topic trim", "topic unmount", "group delete", "group seek", "user delete", "acl remove", "role delete", "schema delete",
	"transform delete", "table drop", "table expire", "table clean", "table rebuild", "table resolve", "cluster decommission", "replica promote",
	"quota delete", "role revoke", "role remove-member", "link delete", "link cutover", "link rollback",
}

// target is what a running command knows about its cluster.
type target struct {
	inProfile bool // the profile has an address, for which the command may have no flag
	announced bool
	cluster   *locate.Cluster

	ignoredProfile string // not applied, because the command has an address
}

type targetKey struct{}

func targetOf(c *cobra.Command) *target {
	t, ok := c.Context().Value(targetKey{}).(*target)
	if !ok {
		t = &target{}
		c.SetContext(context.WithValue(c.Context(), targetKey{}, t))
	}
	return t
}

// subcommandOf returns a text such as "topic delete".
func subcommandOf(c *cobra.Command) string {
	return strings.TrimPrefix(c.CommandPath(), c.Root().Name()+" ")
}

// namedCluster returns the cluster that flags, variables and profile name. That is the one on this
// machine only if they have no address at all.
func namedCluster(c *cobra.Command) (_ *locate.Cluster, err error) {
	t, flags := targetOf(c), c.Flags()
	if t.cluster != nil {
		return t.cluster, nil
	}
	named := &locate.Cluster{Given: map[locate.Service]string{}}
	for _, s := range []locate.Service{locate.Admin, locate.Catalog, locate.Registry} {
		if flags.Changed(string(s)) {
			named.Given[s] = flagOr(c, string(s), "")
		}
	}
	if !t.inProfile && !slices.ContainsFunc(profileAddresses, flags.Changed) {
		named.Defaults = map[locate.Service]string{locate.Admin: flagOr(c, "admin", ""), locate.Catalog: "127.0.0.1:8181", locate.Registry: devRegistry}
	}
	if named.Defaults != nil || flags.Changed("brokers") {
		named.Brokers = strings.FieldsFunc(flagOr(c, "brokers", ""), func(r rune) bool { return r == ',' || r == ' ' })
	}
	if named.TLS, err = clientTLS(c); err != nil {
		return nil, err
	}
	if named.Kafka, err = loginOptions(c); err != nil {
		return nil, err
	}
	named.Kafka = append(named.Kafka, kgo.ClientID("tidewater-cli"))
	if path := flagOr(c, "admin-ca", ""); path != "" {
		named.AdminTLS = &tls.Config{MinVersion: tls.VersionTLS12}
		if named.AdminTLS.RootCAs, err = certfile.ReadPool(path); err != nil {
			return nil, fmt.Errorf("--admin-ca: %w", err)
		}
	}
	t.cluster = named
	return named, nil
}

// findService returns the command's cluster, and at least one endpoint of a service there.
func findService(c *cobra.Command, s locate.Service) (*locate.Cluster, []locate.Endpoint, error) {
	named, err := namedCluster(c)
	if err != nil {
		return nil, nil, err
	}
	found, err := named.Find(c.Context(), s, subcommandOf(c) == "debug bundle")
	if errors.As(err, new(*locate.AddressError)) || errors.Is(err, locate.ErrNoBrokers) {
		err = usageError{err}
	}
	if err == nil {
		announceCluster(c, s, found)
	}
	return named, found, err
}

// announceCluster prints the cluster of a destructive command, once. It reports whether it has.
func announceCluster(c *cobra.Command, s locate.Service, at []locate.Endpoint) bool {
	t := targetOf(c)
	if t.announced || !slices.Contains(destructive, subcommandOf(c)) {
		return false
	}
	t.announced = true
	fmt.Fprintln(c.ErrOrStderr(), "using", t.cluster.Name(c.Context(), s, at))
	return true
}
