package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
)

// consumeFlags are the flags of consume.
type consumeFlags struct {
	from, group, format    string
	offset                 int64
	time                   string
	at                     time.Time // time, parsed
	onlyNew                bool      // it starts at the end
	partition              int32
	count                  int64
	follow, committed, raw bool
}

func consumeCommand() *cobra.Command {
	var f consumeFlags
	c := &cobra.Command{
		Use:               "consume TOPIC",
		ValidArgsFunction: completeTopics,
		Short:             "Print a topic's values, from any offset or time; those with a schema as JSON",
		Example: `  tidewater consume orders --from earliest
  tidewater consume orders --offset -10 -o table      the last ten of each partition, with offsets and keys
  tidewater consume orders --time 1h -o json          the last hour, with times and headers
  tidewater consume orders --offset 1200 --partition 0 --count 10
  tidewater consume orders --group billing --follow`,
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			// Without a chosen format, a line has only the value, as other programs and produce expect it.
			if format := c.Flag("format"); format.Changed || c.Flags().Changed("output") || format.Value.String() != format.DefValue {
				f.format = format.Value.String()
			}
			start, err := f.start(c)
			if err != nil {
				return err
			}
			return consume(c, args[0], f, start)
		},
	}
	addBrokers(c)
	fl := c.Flags()
	fl.StringVar(&f.from, "from", "latest", "where to start: earliest or latest; latest implies --follow")
	fl.Int64Var(&f.offset, "offset", 0, "first offset to print, in each selected partition; -10 prints its last ten records")
	fl.StringVarP(&f.time, "time", "t", "", "print records from this time on: RFC 3339, or an age such as 1h")
	fl.Int32VarP(&f.partition, "partition", "p", -1, "only this partition")
	fl.Int64VarP(&f.count, "count", "n", -1, "stop after this many records")
	fl.StringVarP(&f.group, "group", "g", "", "consume as a member of this group, follow, and commit the offsets of printed records")
	fl.BoolVarP(&f.follow, "follow", "F", false, "wait for new records at the end instead of stopping")
	fl.BoolVar(&f.committed, "committed", true, "skip records of open and aborted transactions")
	fl.String("registry", "", "URL of the schema registry (default: the cluster's)")
	fl.BoolVar(&f.raw, "raw", false, "print keys and values as they are stored, also if they have a schema")
	c.MarkFlagsMutuallyExclusive("from", "offset", "time")
	c.MarkFlagsMutuallyExclusive("group", "partition")
	c.MarkFlagsMutuallyExclusive("group", "offset")
	c.MarkFlagsMutuallyExclusive("group", "time")
	return c
}

func (f *consumeFlags) start(c *cobra.Command) (kgo.Offset, error) {
	switch {
	case f.time != "":
		at, err := time.Parse(time.RFC3339, f.time)
		if age, errAge := time.ParseDuration(f.time); errAge == nil {
			at = time.Now().Add(-age.Abs())
		} else if err != nil {
			return kgo.Offset{}, usageError{fmt.Errorf("--time %q: want a time such as 2026-01-31T06:00:00Z, or an age such as 48h", f.time)}
		}
		f.at = at
		return kgo.NewOffset().AfterMilli(at.UnixMilli()), nil
	case f.offset < -lastRecordsMax:
		return kgo.Offset{}, usageError{fmt.Errorf("--offset %d: want at most the last %d records; --time can go further back", f.offset, lastRecordsMax)}
	case f.offset < 0: // findLastRecords refines this
		return kgo.NewOffset().AtStart(), nil
	case c.Flags().Changed("offset"):
		return kgo.NewOffset().At(f.offset), nil
	case f.from == "earliest":
		return kgo.NewOffset().AtStart(), nil
	case f.from == "latest":
		f.follow, f.onlyNew = true, f.group == ""
		return kgo.NewOffset().AtEnd(), nil
	}
	return kgo.Offset{}, usageError{fmt.Errorf("--from %q: want earliest or latest", f.from)}
}

func (f *consumeFlags) readOptions() []kgo.Opt {
	// Fetch control records, too, but do not print them: the last record of a partition may be one.
	opts := []kgo.Opt{kgo.KeepControlRecords()}
	if f.committed {
		opts = append(opts, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	return opts
}

func consume(c *cobra.Command, topic string, f consumeFlags, start kgo.Offset) error {
	opts := append(f.readOptions(), kgo.ConsumeResetOffset(start))
	switch {
	case f.offset < 0:
		firsts, err := findLastRecords(c, topic, f)
		if err != nil {
			return err
		}
		opts = append(opts, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: firsts}))
	case f.group != "":
		opts = append(opts, kgo.ConsumerGroup(f.group), kgo.ConsumeTopics(topic), kgo.AutoCommitMarks(), kgo.BlockRebalanceOnPoll())
	case f.partition >= 0:
		opts = append(opts, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {f.partition: start}}))
	default:
		opts = append(opts, kgo.ConsumeTopics(topic))
	}
	k, err := client(c, opts...)
	if err != nil {
		return err
	}
	defer k.Close()
	end, err := endsOf(c.Context(), k, topic, f)
	if err != nil {
		return err
	}
	if end.done() && f.offset > 0 {
		fmt.Fprintf(c.ErrOrStderr(), "offset %d is at or past the end: nothing to print\n", f.offset)
	}
	if end.done() && f.time != "" {
		fmt.Fprintf(c.ErrOrStderr(), "no record is from %s or later: nothing to print\n", f.time)
	}
	if f.onlyNew {
		fmt.Fprintln(c.ErrOrStderr(), "waiting for new records; --from earliest or --offset -10 prints earlier ones")
	}
	var by *recordDecoder
	if !f.raw {
		by = newRecordDecoder(c)
	}
	err = poll(c, k, f, by, end)
	if f.group != "" {
		err = errors.Join(err, k.CommitMarkedOffsets(context.WithoutCancel(c.Context())))
		k.AllowRebalance()
	}
	return err
}

func poll(c *cobra.Command, k *kgo.Client, f consumeFlags, by *recordDecoder, end *stopOffsets) error {
	left := f.count
	for left != 0 && !end.done() {
		fetches := k.PollFetches(c.Context())
		if c.Context().Err() != nil {
			return nil // interrupted: the printed records are valid
		}
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("consume: %w", err)
		}
		for it := fetches.RecordIter(); !it.Done() && left != 0; {
			r := it.Next()
			if end.past(r) || r.Attrs.IsControl() {
				continue
			}
			if err := by.record(c, r); err != nil {
				return fmt.Errorf("%w; --raw needs no registry", err)
			}
			if err := printRecord(c.OutOrStdout(), r, f.format); err != nil {
				return err
			}
			if f.group != "" {
				k.MarkCommitRecords(r)
			}
			left--
		}
		fetches.EachPartition(end.saw)
		k.AllowRebalance()
	}
	return nil
}

// recordJSON is a record as --format json shows it; binary fields are base64 under
// names of their own. A value that is a JSON object or array appears as such, not as a string.
type recordJSON struct {
	Topic     string            `json:"topic"`
	Partition int32             `json:"partition"`
	Offset    int64             `json:"offset"`
	Timestamp time.Time         `json:"timestamp"`
	Key       *string           `json:"key,omitempty"`
	KeyBytes  []byte            `json:"key_base64,omitempty"`
	Value     any               `json:"value,omitempty"`
	ValBytes  []byte            `json:"value_base64,omitempty"`
	Headers   map[string]string `json:"headers,omitempty"`
}

func printRecord(w io.Writer, r *kgo.Record, format string) error {
	switch format {
	case "":
		_, err := fmt.Fprintf(w, "%s\n", r.Value)
		return err
	case "table":
		if len(r.Key) > 0 {
			_, err := fmt.Fprintf(w, "%d:%d\t%s\t%s\n", r.Partition, r.Offset, r.Key, r.Value)
			return err
		}
		_, err := fmt.Fprintf(w, "%d:%d\t%s\n", r.Partition, r.Offset, r.Value)
		return err
	default:
		return newEncoder(w, format).Encode(recordJSONOf(r))
	}
}

func recordJSONOf(r *kgo.Record) recordJSON {
	p := recordJSON{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Timestamp: r.Timestamp.UTC()}
	p.Key, p.KeyBytes = textOrBytes(r.Key)
	switch text, binary := textOrBytes(r.Value); {
	case text == nil:
		p.ValBytes = binary
	case strings.IndexAny(*text, "{[") == 0 && json.Valid(r.Value):
		p.Value = json.RawMessage(r.Value)
	default:
		p.Value = text
	}
	for _, h := range r.Headers {
		if p.Headers == nil {
			p.Headers = map[string]string{}
		}
		p.Headers[h.Key] = string(h.Value)
	}
	return p
}

func textOrBytes(b []byte) (*string, []byte) {
	if b == nil {
		return nil, nil
	}
	if !utf8.Valid(b) {
		return nil, b
	}
	s := string(b)
	return &s, nil
}
