package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// produceFlags are the flags of produce.
type produceFlags struct {
	key, separator, file, compression string
	headers                           []string
	timeout                           time.Duration
	partition                         int32
	tombstones                        bool
}

func produceCommand() *cobra.Command {
	var f produceFlags
	c := &cobra.Command{
		Use:               "produce TOPIC",
		ValidArgsFunction: completeTopics,
		Short:             "Produce one record per line of standard input or a file, and wait until a majority has it on disk",
		Example: `  echo hello | tidewater produce orders -H source=shop
  tidewater produce orders --key-separator : < pairs.txt
  echo 'tea:' | tidewater produce prices --key-separator : --tombstones
  tidewater produce flights --file flights.jsonl --compression zstd`,
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error { return f.produce(c, args[0]) },
	}
	addBrokers(c)
	fl := c.Flags()
	fl.StringVarP(&f.key, "key", "k", "", "key of every record")
	fl.StringVar(&f.separator, "key-separator", "", "text between key and value in each line")
	fl.StringArrayVarP(&f.headers, "header", "H", nil, "NAME=VALUE, a header of every record; can be repeated")
	fl.String("schema", "", "subject or id of the schema that encodes the JSON of each value, or none (default TOPIC-value, if it exists)")
	fl.String("key-schema", "", "the same for keys (default TOPIC-key, if it exists)")
	fl.String("registry", "", "URL of the schema registry (default: the cluster's)")
	fl.BoolVar(&f.tombstones, "tombstones", false, "send each empty value as null, which deletes its key")
	fl.StringVarP(&f.file, "file", "f", "", "read lines from this file instead of standard input")
	fl.StringVarP(&f.compression, "compression", "z", "none", "none, gzip, snappy, lz4 or zstd")
	fl.DurationVar(&f.timeout, "timeout", 30*time.Second, "how long to wait for the ack of a record")
	fl.Int32VarP(&f.partition, "partition", "p", -1, "partition to write to; -1 selects it by key")
	return c
}

func (f *produceFlags) keyed() bool { return f.key+f.separator != "" }

func (f *produceFlags) produce(c *cobra.Command, topic string) error {
	codec, err := codec(f.compression)
	if err != nil {
		return err
	}
	template, err := f.template()
	if err != nil {
		return usageError{err}
	}
	in := c.InOrStdin()
	if f.file != "" {
		file, err := os.Open(f.file)
		if err != nil {
			return fmt.Errorf("open --file: %w", err)
		}
		defer file.Close()
		in = file
	}
	opts := []kgo.Opt{kgo.ProducerBatchCompression(codec), kgo.DefaultProduceTopic(topic), kgo.AllowAutoTopicCreation(),
		kgo.RecordDeliveryTimeout(f.timeout), kgo.ManualFlushing(), kgo.MaxBufferedRecords(roundLinesMax)}
	if f.partition >= 0 {
		opts = append(opts, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	}
	k, err := client(c, opts...)
	if err != nil {
		return err
	}
	defer k.Close()
	parse, err := f.parser(c, k, topic, template)
	if err != nil {
		return err
	}
	p, isNew := lineProducer{client: k}, topicIsMissing(c.Context(), k, topic)
	if err = p.run(c.Context(), in, parse); isNew && p.acked > 0 {
		fmt.Fprintf(c.ErrOrStderr(), "created topic %s\n", topic)
	}
	fmt.Fprintf(c.ErrOrStderr(), "%s acked\n", count(p.acked, "record"))
	if err != nil {
		return fmt.Errorf("produce: %w%s", err, refusalAdvice(c.Context(), k, topic, err, f.keyed()))
	}
	return nil
}

// topicIsMissing reports whether the cluster says that a topic does not exist. It creates none.
func topicIsMissing(ctx context.Context, k *kgo.Client, topic string) bool {
	got, err := (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}).RequestWith(ctx, k)
	return err == nil && len(got.Topics) == 1 && got.Topics[0].ErrorCode == kerr.UnknownTopicOrPartition.Code
}

// template returns what all records have in common.
func (f *produceFlags) template() (kgo.Record, error) {
	r := kgo.Record{Partition: max(f.partition, 0)}
	if f.tombstones && !f.keyed() {
		return r, errors.New("--tombstones: a tombstone deletes a key, so also use --key or --key-separator")
	}
	if f.key != "" {
		r.Key = []byte(f.key)
	}
	for _, header := range f.headers {
		at := strings.IndexAny(header, "=:") // kcat uses the first sign, and rpk the second
		if at <= 0 {
			return r, fmt.Errorf("--header %q: want NAME=VALUE", header)
		}
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: header[:at], Value: []byte(header[at+1:])})
	}
	return r, nil
}

// parser returns the function that makes the record of a line.
func (f *produceFlags) parser(c *cobra.Command, k *kgo.Client, topic string, template kgo.Record) (func([]byte) (kgo.Record, error), error) {
	var keys lineEncoder
	values, err := newLineEncoder(c, k, "schema", topic+"-value")
	if err == nil && f.keyed() {
		keys, err = newLineEncoder(c, k, "key-schema", topic+"-key")
	}
	return func(line []byte) (r kgo.Record, err error) {
		r = template
		if r.Value = line; f.separator != "" {
			var found bool
			if r.Key, r.Value, found = bytes.Cut(line, []byte(f.separator)); !found {
				return r, fmt.Errorf("it has no %q between key and value", f.separator)
			}
		}
		if f.tombstones && len(r.Value) == 0 {
			r.Value = nil
		}
		if r.Key, err = keys.encode(c.Context(), r.Key); err == nil {
			r.Value, err = values.encode(c.Context(), r.Value)
		}
		return r, err
	}, err
}

func codec(name string) (kgo.CompressionCodec, error) {
	switch name {
	case "none":
		return kgo.NoCompression(), nil
	case "gzip":
		return kgo.GzipCompression(), nil
	case "snappy":
		return kgo.SnappyCompression(), nil
	case "lz4":
		return kgo.Lz4Compression(), nil
	case "zstd":
		return kgo.ZstdCompression(), nil
	}
	return kgo.CompressionCodec{}, usageError{fmt.Errorf("--compression %q: want none, gzip, snappy, lz4 or zstd", name)}
}
