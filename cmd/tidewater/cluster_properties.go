package main

import (
	"fmt"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
)

func clusterProperties() *cobra.Command {
	var set, unset []string
	c := &cobra.Command{
		Use:   "properties",
		Short: "Show or change the properties that hold for all brokers",
		Long: `Show or change the properties that hold for all brokers, such as the defaults of topics. They have
Kafka's names, and override the brokers' kafka-properties. A restore or promote sets those that
keep the promises of the old cluster. The command uses the Kafka API (--brokers).`,
		Example: `  tidewater cluster properties
  tidewater cluster properties --set log.retention.ms=-1 --unset log.retention.bytes`,
		Args: cobra.NoArgs,
		RunE: onCluster(func(c *cobra.Command, adm *kadm.Client, _ []string) error {
			changes, err := configChanges(set, unset)
			if err != nil {
				return err
			}
			if len(changes) == 0 {
				return printClusterProperties(c, adm)
			}
			answers, err := adm.AlterBrokerConfigs(c.Context(), changes)
			if err != nil {
				return fmt.Errorf("change the cluster's properties: %w", err)
			}
			for _, a := range answers {
				if a.Err != nil {
					return answerError("change the cluster's properties", a.Err, a.ErrMessage)
				}
			}
			return nil
		}),
	}
	addBrokers(c)
	c.Flags().StringArrayVar(&set, "set", nil, "property to set, name=value; repeatable")
	c.Flags().StringArrayVar(&unset, "unset", nil, "property to remove, so that the brokers' own settings apply; repeatable")
	return c
}

func printClusterProperties(c *cobra.Command, adm *kadm.Client) error {
	answers, err := adm.DescribeBrokerConfigs(c.Context())
	if err != nil {
		return fmt.Errorf("read the cluster's properties: %w", err)
	}
	r, err := newRows(c, "Property", "Value")
	if err != nil {
		return err
	}
	for _, a := range answers {
		if a.Err != nil {
			return answerError("read the cluster's properties", a.Err, a.ErrMessage)
		}
		for _, p := range a.Configs {
			if err := r.add(p.Key, p.MaybeValue()); err != nil {
				return err
			}
		}
	}
	return r.flush()
}
