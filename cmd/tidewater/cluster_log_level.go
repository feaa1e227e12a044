package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/observe/loglevel"
)

func clusterLogLevel() *cobra.Command {
	var logger string
	var nodes []int32
	c := &cobra.Command{
		Use:   "log-level [LEVEL]",
		Short: "Show the log levels of the running brokers, or change them until their next start",
		Long: `Show the log levels of the running brokers, or change them until their next start. LEVEL is trace,
debug, info, warn, error or fatal; 'default' undoes a change. The list has the logger root, and
each logger with another level. The command uses the Kafka API (--brokers).`,
		Example: "  tidewater cluster log-level debug\n  tidewater cluster log-level debug --logger broker.kafka --node-id 2",
		Args:    cobra.MaximumNArgs(1),
		RunE: onClient(func(c *cobra.Command, k *kgo.Client, args []string) error {
			if len(nodes) == 0 {
				brokers, err := kadm.NewClient(k).ListBrokers(c.Context())
				if err != nil {
					return fmt.Errorf("list brokers: %w", err)
				}
				nodes = brokers.NodeIDs()
			}
			r, err := newRows(c, "Broker", "Logger", "Level")
			if err != nil {
				return err
			}
			// Levels matter most during trouble, so a broker that fails does not stop the others.
			var faults []error
			for _, node := range nodes {
				var err error
				if len(args) > 0 {
					err = setLogLevel(c.Context(), k, node, logger, args[0])
				}
				if err == nil {
					err = addLogLevels(c.Context(), k, node, r)
				}
				if err != nil {
					faults = append(faults, fmt.Errorf("broker %d: %w", node, err))
				}
			}
			return errors.Join(append(faults, r.flush())...)
		}),
	}
	addBrokers(c)
	c.Flags().StringVar(&logger, "logger", loglevel.Root, "the part of the broker to change, such as broker.kafka or iceberg.commit")
	c.Flags().Int32SliceVar(&nodes, "node-id", nil, "IDs of the brokers, comma-separated; empty means all that run")
	return c
}

func setLogLevel(ctx context.Context, k *kgo.Client, node int32, logger, level string) error {
	change := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: logger, Op: kmsg.IncrementalAlterConfigOpSet, Value: &level}
	if reset := strings.EqualFold(level, "default"); reset && logger == loglevel.Root {
		change.Value = new("INFO")
	} else if reset {
		change.Op, change.Value = kmsg.IncrementalAlterConfigOpDelete, nil
	}
	request := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeBrokerLogger, ResourceName: fmt.Sprint(node), Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{change},
	}}}
	answer, err := request.RequestWith(ctx, k.Broker(int(node)))
	if err != nil {
		return fmt.Errorf("set the log level: %w", err)
	}
	for _, a := range answer.Resources {
		if err := kerr.ErrorForCode(a.ErrorCode); err != nil {
			return answerError("set the log level", err, *cmp.Or(a.ErrorMessage, new("")))
		}
	}
	return nil
}

// addLogLevels adds a row for a broker's root logger, and for each logger with another level.
func addLogLevels(ctx context.Context, k *kgo.Client, node int32, r *rows) error {
	request := kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeBrokerLogger, ResourceName: fmt.Sprint(node),
	}}}
	answer, err := request.RequestWith(ctx, k.Broker(int(node)))
	if err != nil {
		return fmt.Errorf("read the log levels: %w", err)
	}
	levels := map[string]string{}
	for _, a := range answer.Resources {
		if err := kerr.ErrorForCode(a.ErrorCode); err != nil {
			return answerError("read the log levels", err, *cmp.Or(a.ErrorMessage, new("")))
		}
		for _, logger := range a.Configs {
			levels[logger.Name] = *cmp.Or(logger.Value, new(""))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(levels)) {
		if name == loglevel.Root || levels[name] != levels[loglevel.Root] {
			if err := r.add(node, name, levels[name]); err != nil {
				return err
			}
		}
	}
	return nil
}
