package main

import (
	"fmt"
	"maps"
	"slices"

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
  tidewater cluster properties --set auto.create.topics.enable=true
  tidewater cluster properties --set log.retention.ms=-1 --unset log.retention.bytes`,
		Args: cobra.NoArgs,
		RunE: onCluster(func(c *cobra.Command, adm *kadm.Client, _ []string) error {
			changes, err := configChanges(set, unset)
			if err != nil {
				return err
			}
			now, err := readClusterProperties(c, adm)
			if err != nil {
				return err
			}
			if len(changes) == 0 {
				return printClusterProperties(c, now)
			}
			// The Kafka API accepts any name here, so a typo would go unnoticed.
			for _, name := range unset {
				if _, ok := now[name]; !ok {
					fmt.Fprintf(c.ErrOrStderr(), "%s is not set; 'tidewater cluster properties' lists those that are\n", name)
				}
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
	c.Flags().StringArrayVar(&set, "set", nil, "property to set, name=value; repeatable")
	c.Flags().StringArrayVar(&unset, "unset", nil, "property to remove, so that the brokers' own settings apply; repeatable")
	return c
}

func readClusterProperties(c *cobra.Command, adm *kadm.Client) (map[string]string, error) {
	answers, err := adm.DescribeBrokerConfigs(c.Context())
	if err != nil {
		return nil, fmt.Errorf("read the cluster's properties: %w", err)
	}
	props := map[string]string{}
	for _, a := range answers {
		if a.Err != nil {
			return nil, answerError("read the cluster's properties", a.Err, a.ErrMessage)
		}
		for _, p := range a.Configs {
			props[p.Key] = p.MaybeValue()
		}
	}
	return props, nil
}

func printClusterProperties(c *cobra.Command, props map[string]string) error {
	r, err := newRows(c, "Property", "Value")
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(props)) {
		if err := r.add(name, props[name]); err != nil {
			return err
		}
	}
	return r.flush()
}
