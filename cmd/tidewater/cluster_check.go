package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"tidewater/broker/admin"
)

func clusterCheck() *cobra.Command {
	var idsBelow int32
	var hint string
	c := &cobra.Command{
		Use:   "check",
		Short: "Fail unless it is safe to restart the brokers one at a time",
		Long: `Fail unless it is safe to restart the brokers one at a time: the cluster has a controller, all
brokers are active, and no partition lacks a replica. The command changes nothing. It is
for scripts, and for the hook of the Helm chart.`,
		Example: "  tidewater cluster check\n  tidewater cluster check --ids-below 3",
		Args:    cobra.NoArgs,
		RunE: onAdmin(func(c *cobra.Command, a *adminClient, _ []string) error {
			var s admin.ClusterStatus
			var reasons []string
			if err := a.get(c.Context(), "/v1/cluster", &s); err != nil {
				reasons = []string{err.Error()}
			} else {
				reasons = append(stillRegistered(&s, idsBelow), unsafeToRestart(&s)...)
			}
			if len(reasons) > 0 {
				return errors.New(strings.TrimSpace("the change is not safe:\n  " + strings.Join(reasons, "\n  ") + "\n" + hint))
			}
			return printBrokers(c, s.Brokers)
		}),
	}
	c.Flags().Int32Var(&idsBelow, "ids-below", 0, "also fail if a broker with this ID or a higher one is registered; 0 disables this check")
	c.Flags().StringVar(&hint, "hint", "", "text to print after the reasons of a failure")
	return c
}

// stillRegistered names the brokers that must be decommissioned before their machines are removed.
func stillRegistered(s *admin.ClusterStatus, idsBelow int32) (reasons []string) {
	for _, b := range s.Brokers {
		if idsBelow > 0 && b.ID >= idsBelow {
			reasons = append(reasons, fmt.Sprintf("broker %d would be removed, but belongs to the cluster and has %s: "+
				"first run 'tidewater cluster decommission %[1]d'", b.ID, count(b.Replicas, "replica")))
		}
	}
	return reasons
}

// unsafeToRestart returns why the restart of one more broker could take a majority away.
func unsafeToRestart(s *admin.ClusterStatus) (reasons []string) {
	if s.Controller < 0 {
		reasons = append(reasons, fmt.Sprintf("broker %d reaches no controller: start the other brokers, or repair the network", s.Asked))
	}
	for _, b := range s.Brokers {
		switch {
		case !b.Up:
			reasons = append(reasons, fmt.Sprintf("broker %d is offline: bring it back, or decommission it", b.ID))
		case b.State != "active":
			reasons = append(reasons, fmt.Sprintf("broker %d is in the state %s: wait until it is active, or end that state", b.ID, b.State))
		}
	}
	switch {
	case s.Lost > 0:
		reasons = append(reasons, fmt.Sprintf("%d partitions have lost their majority: see 'tidewater cluster status'", s.Lost))
	case s.UnderReplicated > 0:
		reasons = append(reasons, fmt.Sprintf("%d partitions are under-replicated: wait until 'tidewater cluster status' reports none", s.UnderReplicated))
	}
	return reasons
}
