package main

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
	"tidewater/link/api"
)

func topicCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "topic",
		Short: "Create, list, describe, change and delete topics",
	}
	addBrokers(c)
	c.AddCommand(topicCreate(), topicList(), topicDescribe(), topicAlter(), topicAddPartitions(),
		topicTrim(), topicDelete(), topicRestore(), topicUnmount(), topicMount())
	return c
}

func topicCreate() *cobra.Command {
	var partitions int32
	var replicas int16
	var configs []string
	var ifMissing bool
	var table tableFlags
	c := &cobra.Command{
		Use:   "create NAME...",
		Short: "Create topics",
		Example: `  tidewater topic create orders -p 3                          tiered if the cluster has a bucket, with the default retention
  tidewater topic create scratch --tiered=false               on the brokers' disks only; a restore loses its records
  tidewater topic create audit --tiered                       keeps for ever, in the bucket
  tidewater topic create events --table                       and is a table, with a column for each field of its values
  tidewater topic create flights --tiered --json-schema flight.schema.json
                                                              and is a table with exactly the columns of a schema
  tidewater topic create raw --tiered -c tidewater.iceberg.mode=key_value
                                                              and is a table with the bytes of keys and values`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(c *cobra.Command, names []string) error {
			props, err := properties(configs)
			if err != nil {
				return err
			}
			if c.Flags().Changed("tiered") && !table.tiered {
				setDefault(props, "remote.storage.enable", "false")
			}
			if err := table.apply(props, nil); err != nil {
				return err
			}
			return createTopics(c, names, partitions, replicas, props, ifMissing)
		},
	}
	f := c.Flags()
	f.Int32VarP(&partitions, "partitions", "p", -1, "number of partitions; -1 uses the broker's default")
	f.Int16VarP(&replicas, "replicas", "r", -1, "replication factor; -1 uses the broker's default")
	f.StringArrayVarP(&configs, "config", "c", nil, "topic property, name=value; repeatable")
	table.add(f)
	f.BoolVar(&ifMissing, "if-missing", false, "do not fail if the topic already exists")
	return c
}

func createTopics(c *cobra.Command, names []string, partitions int32, replicas int16, props map[string]*string, ifMissing bool) error {
	k, err := client(c)
	if err != nil {
		return err
	}
	defer k.Close()
	answers, err := kadm.NewClient(k).CreateTopics(c.Context(), partitions, replicas, props, names...)
	if err != nil {
		return fmt.Errorf("create topics: %w", err)
	}
	r, err := newRows(c, "Topic", "Partitions", "Replicas", "ID")
	if err != nil {
		return err
	}
	for _, a := range answers.Sorted() {
		if ifMissing && strings.HasPrefix(fmt.Sprint(a.Err), "TOPIC_ALREADY_EXISTS") {
			continue
		}
		if a.Err != nil {
			return answerError("create topic "+a.Topic, a.Err, a.ErrMessage)
		}
		if err := r.add(a.Topic, a.NumPartitions, a.ReplicationFactor, base64.RawURLEncoding.EncodeToString(a.ID[:])); err != nil {
			return err
		}
	}
	return r.flush()
}

func topicList() *cobra.Command {
	var internal bool
	c := &cobra.Command{
		Use:   "list",
		Short: "List topics with their partitions and replicas",
		Args:  cobra.NoArgs,
		RunE: onCluster(func(c *cobra.Command, adm *kadm.Client, _ []string) error {
			list := adm.ListTopics
			if internal {
				list = adm.ListTopicsWithInternal
			}
			topics, err := list(c.Context())
			if err != nil {
				return fmt.Errorf("list topics: %w", err)
			}
			r, err := newRows(c, "Topic", "Partitions", "Replicas", "Internal")
			if err != nil {
				return err
			}
			for _, t := range topics.Sorted() {
				if err := r.add(t.Topic, len(t.Partitions), t.Partitions.NumReplicas(), t.IsInternal); err != nil {
					return err
				}
			}
			return r.flush()
		}),
	}
	c.Flags().BoolVar(&internal, "internal", false, "include internal topics")
	return c
}

func topicDescribe() *cobra.Command {
	return &cobra.Command{
		Use:               "describe NAME",
		ValidArgsFunction: completeTopics,
		Short:             "Show a topic's partitions with their offsets and sizes, and its properties",
		Args:              cobra.ExactArgs(1),
		RunE: onClient(func(c *cobra.Command, k *kgo.Client, args []string) error {
			if err := describePartitions(c, k, args[0]); err != nil {
				return err
			}
			return describeProperties(c, kadm.NewClient(k), args[0])
		}),
	}
}

func describePartitions(c *cobra.Command, k *kgo.Client, name string) error {
	adm := kadm.NewClient(k)
	topics, err := adm.ListTopicsWithInternal(c.Context(), name)
	if err != nil {
		return fmt.Errorf("describe topic %s: %w", name, err)
	}
	if err := topics[name].Err; err != nil {
		return fmt.Errorf("describe topic %s: %w", name, err)
	}
	starts, err := adm.ListStartOffsets(c.Context(), name)
	if err != nil {
		return fmt.Errorf("list start offsets of %s: %w", name, err)
	}
	ends, err := adm.ListEndOffsets(c.Context(), name)
	if err != nil {
		return fmt.Errorf("list end offsets of %s: %w", name, err)
	}
	sizes := partitionSizes(c.Context(), k, topics[name])
	r, err := newRows(c, "Partition", "Leader", "Epoch", "Replicas", "Log start", "High watermark",
		"Local bytes", "Bucket bytes", "In segments", "Waiting bytes")
	if err != nil {
		return err
	}
	for _, p := range topics[name].Partitions.Sorted() {
		start, _ := starts.Lookup(name, p.Partition)
		end, _ := ends.Lookup(name, p.Partition)
		size := sizes[p.Partition]
		if err := r.add(p.Partition, p.Leader, p.LeaderEpoch, p.Replicas, start.Offset, end.Offset,
			size.local, size.bucket, size.segments, size.waiting); err != nil {
			return err
		}
	}
	return r.then(c)
}

// partitionSize is where the bytes of a partition are, as its leader reports it.
type partitionSize struct{ local, bucket, segments, waiting optionalBytes }

// optionalBytes is a size that may be missing: "-" in a table, null in JSON.
type optionalBytes struct {
	bytes int64
	known bool
}

func (b optionalBytes) String() string {
	if !b.known {
		return "-"
	}
	return fmt.Sprint(b.bytes)
}

// MarshalJSON implements json.Marshaler.
func (b optionalBytes) MarshalJSON() ([]byte, error) {
	if !b.known {
		return []byte("null"), nil
	}
	return []byte(b.String()), nil
}

// sizesTimeout limits the wait for the leaders' sizes.
const sizesTimeout = 5 * time.Second

// partitionSizes asks the leaders for the sizes of a topic's partitions. Sizes are missing if a
// leader does not answer, or if the user may describe the topic but not the cluster.
func partitionSizes(ctx context.Context, k *kgo.Client, t kadm.TopicDetail) map[int32]partitionSize {
	ctx, stop := context.WithTimeout(ctx, sizesTimeout)
	defer stop()
	led := map[int32][]int32{}
	for _, p := range t.Partitions {
		if p.Leader >= 0 {
			led[p.Leader] = append(led[p.Leader], p.Partition)
		}
	}
	sizes := map[int32]partitionSize{}
	for leader, partitions := range led {
		req := kmsg.NewPtrDescribeLogDirsRequest()
		req.Topics = []kmsg.DescribeLogDirsRequestTopic{{Topic: t.Topic, Partitions: partitions}}
		req.UnknownTags.Set(logio.TieredSizeTag, nil)
		resp, err := req.RequestWith(ctx, k.Broker(int(leader)))
		if err != nil {
			continue
		}
		for _, dir := range resp.Dirs {
			for _, topic := range dir.Topics {
				for _, p := range topic.Partitions {
					if !p.IsFuture {
						sizes[p.Partition] = sizeOf(&p)
					}
				}
			}
		}
	}
	return sizes
}

func sizeOf(p *kmsg.DescribeLogDirsResponseDirTopicPartition) partitionSize {
	size := partitionSize{local: optionalBytes{p.Size, true}}
	p.UnknownTags.Each(func(tag uint32, value []byte) {
		if s, ok := logio.DecodeTieredSize(value); ok && tag == logio.TieredSizeTag {
			size.bucket, size.segments = optionalBytes{s.StoredBytes(), s.BucketBytes >= 0}, optionalBytes{s.BucketBytes, s.BucketBytes >= 0}
			size.waiting = optionalBytes{s.MissingBytes(), true}
		}
	})
	return size
}

func describeProperties(c *cobra.Command, adm *kadm.Client, name string) error {
	all, err := adm.DescribeTopicConfigs(c.Context(), name)
	if err != nil {
		return fmt.Errorf("describe properties of %s: %w", name, err)
	}
	r, err := newRows(c, "Property", "Value")
	if err != nil {
		return err
	}
	for _, t := range all {
		for _, p := range t.Configs {
			if p.Source.String() != "DYNAMIC_TOPIC_CONFIG" || p.Value == nil {
				continue
			}
			if err := r.add(p.Key, r.cell(*p.Value)); err != nil {
				return err
			}
		}
	}
	return r.flush()
}

func topicAlter() *cobra.Command {
	var set, unset []string
	var replace, keepRules bool
	var table tableFlags
	c := &cobra.Command{
		Use:               "alter NAME",
		ValidArgsFunction: completeTopics,
		Short:             "Set or unset properties of a topic",
		Example: `  tidewater topic alter orders --set retention.ms=86400000 --unset max.message.bytes
  tidewater topic alter orders --table                        makes it a table; retention.ms becomes -1 unless it is set
  tidewater topic alter orders --json-schema order.json       fixes the types of its fields`,
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			changes, err := table.changes(c.Flags(), set, unset)
			if err != nil {
				return err
			}
			if len(changes) == 0 && table == (tableFlags{}) {
				return usageError{fmt.Errorf("nothing to change: use --set name=value or --unset name")}
			}
			k, err := client(c)
			if err != nil {
				return err
			}
			defer k.Close()
			if changes, err = table.extend(c.Context(), kadm.NewClient(k), args[0], changes); err != nil {
				return err
			}
			if !replace {
				if err := refuseReplacedPolicy(c.Context(), k, args[0], changes); err != nil {
					return err
				}
			}
			if !keepRules {
				if err := confirmRules(c.Context(), k, args[0], changes); err != nil {
					return err
				}
			}
			answers, err := kadm.NewClient(k).AlterTopicConfigs(c.Context(), changes, args[0])
			if err != nil {
				return fmt.Errorf("alter topic %s: %w", args[0], err)
			}
			for _, a := range answers {
				if a.Err != nil {
					return answerError("alter topic "+args[0], a.Err, a.ErrMessage)
				}
			}
			return nil
		},
	}
	c.Flags().StringArrayVar(&set, "set", nil, "property to set, name=value; repeatable")
	c.Flags().StringArrayVar(&unset, "unset", nil, "property to reset to its default; repeatable")
	table.add(c.Flags())
	c.Flags().BoolVar(&keepRules, "keep-rules", false, "allow a new mask although the topic's rules can read the original values")
	c.Flags().BoolVar(&replace, "replace-policy", false, "allow a new list of masks or rules that lacks some of the present ones")
	return c
}

// configChanges reads the values of --set and --unset.
func configChanges(set, unset []string) (changes []kadm.AlterConfig, _ error) {
	props, err := properties(set)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(props)) {
		changes = append(changes, kadm.AlterConfig{Op: kadm.SetConfig, Name: name, Value: props[name]})
	}
	for _, name := range unset {
		changes = append(changes, kadm.AlterConfig{Op: kadm.DeleteConfig, Name: name})
	}
	return changes, nil
}

func topicAddPartitions() *cobra.Command {
	return &cobra.Command{
		Use:               "add-partitions NAME COUNT",
		ValidArgsFunction: completeTopics,
		Short:             "Add COUNT partitions to a topic",
		Args:              cobra.ExactArgs(2),
		RunE: func(c *cobra.Command, args []string) error {
			var add int
			if _, err := fmt.Sscanf(args[1], "%d", &add); err != nil || add < 1 {
				return usageError{fmt.Errorf("COUNT %q: want a number above 0", args[1])}
			}
			k, err := client(c)
			if err != nil {
				return err
			}
			defer k.Close()
			answers, err := kadm.NewClient(k).CreatePartitions(c.Context(), add, args[0])
			if err != nil {
				return fmt.Errorf("add partitions to %s: %w", args[0], err)
			}
			for _, a := range answers {
				if a.Err != nil {
					return answerError("add partitions to "+args[0], a.Err, a.ErrMessage)
				}
			}
			return nil
		},
	}
}

func topicTrim() *cobra.Command {
	var partition int32
	var before int64
	c := &cobra.Command{
		Use:               "trim NAME --partition P --before OFFSET",
		ValidArgsFunction: completeTopics,
		Short:             "Permanently delete a partition's records below an offset, from disk and bucket",
		Args:              cobra.ExactArgs(1),
		RunE: onCluster(func(c *cobra.Command, adm *kadm.Client, args []string) error {
			var offsets kadm.Offsets
			offsets.Add(kadm.Offset{Topic: args[0], Partition: partition, At: before})
			answers, err := adm.DeleteRecords(c.Context(), offsets)
			var shards *kadm.ShardErrors
			if errors.As(err, &shards) && len(shards.Errs) > 0 {
				err = shards.Errs[0].Err
			}
			if err != nil {
				return fmt.Errorf("trim %s partition %d: %w", args[0], partition, err)
			}
			a, ok := answers.Lookup(args[0], partition)
			if !ok {
				return fmt.Errorf("trim %s: no answer for partition %d", args[0], partition)
			}
			if errors.Is(a.Err, kerr.RequestTimedOut) { // this answer has no message
				return fmt.Errorf("trim %s partition %d: %w If the topic has a table, that may lack these records: see 'tidewater cluster status', "+
					"and try again, or set tidewater.iceberg.allow.incomplete=true", args[0], partition, a.Err)
			}
			if errors.Is(a.Err, kerr.PolicyViolation) {
				return fmt.Errorf("trim %s partition %d: %w If it is a mirror topic, trim it at its source", args[0], partition, a.Err)
			}
			if a.Err != nil {
				return fmt.Errorf("trim %s partition %d: %w", args[0], partition, a.Err)
			}
			fmt.Fprintf(c.OutOrStdout(), "log start is %d\n", a.LowWatermark)
			return nil
		}),
	}
	c.Flags().Int32Var(&partition, "partition", 0, "partition to trim")
	c.Flags().Int64Var(&before, "before", 0, "first offset to keep; -1 is the high watermark")
	_ = c.MarkFlagRequired("partition") // deleted records cannot be restored, so there is no default
	_ = c.MarkFlagRequired("before")
	return c
}

func topicDelete() *cobra.Command {
	return &cobra.Command{
		Use:               "delete NAME...",
		ValidArgsFunction: completeTopics,
		Short:             "Delete topics, and their tables if tidewater.iceberg.delete=true; objects in the bucket stay for a grace period",
		Args:              cobra.MinimumNArgs(1),
		RunE: onCluster(func(c *cobra.Command, adm *kadm.Client, names []string) error {
			k, err := client(c)
			if err != nil {
				return err
			}
			defer k.Close()
			notes := api.BlockNotes(c.Context(), k)
			for _, name := range names {
				notes[name] += tableNote(c.Context(), adm, name)
			}
			answers, err := adm.DeleteTopics(c.Context(), names...)
			if err != nil {
				return fmt.Errorf("delete topics: %w", err)
			}
			for _, a := range answers.Sorted() {
				if a.Err != nil {
					return answerError("delete topic "+a.Topic, a.Err, a.ErrMessage)
				}
				fmt.Fprint(c.ErrOrStderr(), notes[a.Topic])
			}
			return nil
		}),
	}
}

// properties parses name=value pairs.
func properties(pairs []string) (map[string]*string, error) {
	props := make(map[string]*string, len(pairs))
	for _, p := range pairs {
		name, value, ok := strings.Cut(p, "=")
		if !ok || name == "" {
			return nil, usageError{fmt.Errorf("property %q: want name=value", p)}
		}
		if earlier := props[name]; earlier != nil && *earlier != value {
			return nil, usageError{fmt.Errorf("property %s is given twice: give it once, with the whole list if it is a list", name)}
		}
		props[name] = &value
	}
	return props, nil
}

func setDefault(props map[string]*string, name, value string) {
	if _, ok := props[name]; !ok {
		props[name] = &value
	}
}

// answerError joins a broker's code with the message it gave along.
func answerError(what string, err error, message string) error {
	if message == "" {
		return fmt.Errorf("%s: %w", what, err)
	}
	return fmt.Errorf("%s: %s: %w", what, message, err)
}
