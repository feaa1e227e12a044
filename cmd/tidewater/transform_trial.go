package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"tidewater/transform/api"
	"tidewater/transform/guest"
	"tidewater/transform/schemas"
	"tidewater/transform/trial"
)

func transformTest() *cobra.Command {
	var f programFlags
	var file string
	var newest int
	c := &cobra.Command{
		Use:   "test --file FILE",
		Short: "Run code on the newest records of a topic, or on a file, and print the output; nothing is written",
		Long: "Run code on some records, and print the output. Nothing is written: no record, and no schema.\n" +
			"A broker runs it on a topic's records. With --records, this machine runs it, and needs no cluster.\n" +
			"The exit code is 1 if the code fails on a record.",
		Example: `  tidewater transform test --file transform.js --input logins
  echo '{"user":"ada","password":"x"}' | tidewater transform test --file transform.js --records -`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) (err error) {
			if err := f.load(); err != nil {
				return err
			}
			if f.Input = cmp.Or(f.Input, "input"); len(f.Outputs) == 0 {
				f.Outputs = []string{"output"}
			}
			var all []api.TrialResult
			if file != "" {
				all, err = tryOnFile(c, &f.Program, file)
			} else {
				all, err = tryOnTopic(c, &f, newest)
			}
			if err != nil {
				return err
			}
			if err := decodeTried(c, all); err != nil {
				fmt.Fprintln(c.ErrOrStderr(), "not decoding with schemas:", err) // the code has run, so its results count
			}
			return printTried(c, all)
		},
	}
	f.add(c, "the topic whose newest records are the input", "the names of the topics that the code may write to; a list")
	c.Flags().StringVar(&file, "records", "", "a file with one value per line, instead of the topic's records; - is standard input")
	c.Flags().IntVarP(&newest, "count", "n", 10, "how many records of the topic")
	c.Flags().String("registry", "", "URL of the schema registry, to print values as JSON, and for code with --records (default: the cluster's)")
	c.MarkFlagsOneRequired("input", "records")
	return c
}

func tryOnTopic(c *cobra.Command, f *programFlags, n int) ([]api.TrialResult, error) {
	var d api.Deployment
	if err := f.fill(&d); err != nil {
		return nil, err
	}
	resp, err := callTransform(c, api.Request{Verb: api.Test, Count: n, Deployment: &d})
	if err != nil {
		return nil, err
	}
	return resp.Tried, nil
}

func tryOnFile(c *cobra.Command, p *guest.Program, file string) (all []api.TrialResult, err error) {
	var text []byte
	if file == "-" {
		text, err = io.ReadAll(c.InOrStdin())
	} else {
		text, err = os.ReadFile(file)
	}
	if err != nil {
		return nil, fmt.Errorf("read the records: %w", err)
	}
	registry, err := registryIfNeeded(c)
	if err != nil {
		return nil, err
	}
	t, err := trial.Start(c.Context(), p, askRegistry(registry), guest.Host{})
	if err != nil {
		return nil, fmt.Errorf("the code does not start: %w", unreached(err))
	}
	defer t.Close()
	for line := range bytes.Lines(text) {
		r := api.Record{Topic: p.Input, Offset: int64(len(all)), TimestampMs: time.Now().UnixMilli(), Value: bytes.TrimRight(line, "\r\n")}
		one, err := t.Run(c.Context(), r)
		if err != nil {
			return nil, unreached(err)
		}
		all = append(all, one)
	}
	return all, nil
}

// trialResultJSON is api.TrialResult for --format json, with records as consume prints them.
type trialResultJSON struct {
	Input   recordJSON   `json:"input"`
	Outputs []recordJSON `json:"outputs"`
	Omitted int          `json:"omitted,omitempty"`
	Printed []string     `json:"printed,omitempty"`
	Failure string       `json:"failure,omitempty"`
}

func recordOfTrial(r api.Record) *kgo.Record {
	k := &kgo.Record{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Timestamp: time.UnixMilli(r.TimestampMs), Key: r.Key, Value: r.Value}
	for _, h := range r.Headers {
		k.Headers = append(k.Headers, kgo.RecordHeader{Key: string(h.Key), Value: h.Value})
	}
	return k
}

// decodeTried replaces the keys and values that have a schema by JSON.
func decodeTried(c *cobra.Command, all []api.TrialResult) error {
	var err error
	decoder := newRecordDecoder(c)
	decode := func(r *api.Record) {
		if err == nil {
			k := recordOfTrial(*r)
			err = decoder.record(c, k)
			r.Key, r.Value = k.Key, k.Value
		}
	}
	for i := range all {
		decode(&all[i].Input)
		for j := range all[i].Outputs {
			decode(&all[i].Outputs[j])
		}
	}
	return err
}

// printTried prints the results. It returns an error if the code has failed on a record.
func printTried(c *cobra.Command, all []api.TrialResult) error {
	failures := 0
	for _, t := range all {
		one := trialResultJSON{Input: recordJSONOf(recordOfTrial(t.Input)), Outputs: []recordJSON{}, Omitted: t.Omitted, Printed: t.Printed, Failure: t.Failure}
		text := fmt.Appendf(nil, "%d:%d\t%s\n", t.Input.Partition, t.Input.Offset, t.Input.Value)
		for _, line := range t.Printed {
			text = fmt.Appendf(text, "  log: %s\n", line)
		}
		for _, out := range t.Outputs {
			one.Outputs, text = append(one.Outputs, recordJSONOf(recordOfTrial(out))), fmt.Appendf(text, "  → %s\t%s\n", out.Topic, out.Value)
		}
		switch {
		case t.Failure != "":
			failures, text = failures+1, fmt.Appendf(text, "  fails: %s\n", t.Failure)
		case t.Omitted > 0:
			text = fmt.Appendf(text, "  %s not shown\n", count(t.Omitted, "large output"))
		case len(t.Outputs) == 0:
			text = append(text, "  dropped\n"...)
		}
		done, err := printJSON(c, one)
		if !done && err == nil {
			_, err = c.OutOrStdout().Write(text)
		}
		if err != nil {
			return err
		}
	}
	if failures > 0 {
		return fmt.Errorf("the code fails on %d of %s", failures, count(len(all), "record"))
	}
	return nil
}

// askRegistry adapts a client of the schema registry.
func askRegistry(registry *sr.Client) schemas.RequestFunc {
	return func(ctx context.Context, method, path string, in, out any) error {
		err := registry.Do(ctx, method, path, in, out)
		switch answer := (*sr.ResponseError)(nil); {
		case err == nil:
			return nil
		case !errors.As(err, &answer):
			return fmt.Errorf("%w: %w", guest.ErrUnavailable, err)
		case answer.StatusCode == http.StatusNotFound:
			return schemas.ErrNotFound
		}
		return err
	}
}
