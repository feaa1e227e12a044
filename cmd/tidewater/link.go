package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/setting"
	"tidewater/link/api"
)

// linkCallTimeout is above the broker's own limit for a call.
const linkCallTimeout = 2 * time.Minute

func linkCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "link",
		Short: "Mirror topics of another Kafka cluster with the same offsets, move here, and move back",
		Example: `  tidewater link create old --source kafka-1:9092 --topic-prefix orders. --table
  tidewater link describe old`,
	}
	addBrokers(c)
	c.AddCommand(linkCreate(), linkList(), linkDescribe(), linkAlter(), linkPause(), linkResume(), linkDelete(), linkVerify(), linkCutover(), linkRollback())
	return c
}

func callLink(c *cobra.Command, r api.Request) (*api.Response, error) {
	k, err := client(c, kgo.RequestTimeoutOverhead(linkCallTimeout))
	if err != nil {
		return nil, err
	}
	defer k.Close()
	return api.Call(c.Context(), k, r)
}

// changeLink makes a change, and prints what has happened to the link or its topics.
func changeLink(c *cobra.Command, r api.Request, happened string) error {
	resp, err := callLink(c, r)
	if err != nil {
		return err
	}
	if done, err := printJSON(c, resp); done || err != nil {
		return err
	}
	printLinkNotes(c, resp.Links...)
	_, err = fmt.Fprintln(c.OutOrStdout(), strings.Join(append([]string{"link " + r.Name + ":", happened}, r.Topics...), " "))
	return err
}

func printLinkNotes(c *cobra.Command, links ...api.Link) {
	for _, l := range links {
		for _, note := range l.Notes {
			fmt.Fprintf(c.ErrOrStderr(), "link %s: %s\n", l.Name, note)
		}
	}
}

// addSpecFlags declares the flags of create and alter. Its result applies those that were given.
func addSpecFlags(f *pflag.FlagSet) (apply func(*api.Spec) error) {
	var given api.Spec
	f.StringSliceVar(&given.Source, "source", nil, "brokers of the source cluster, as HOST:PORT; a list")
	f.StringVar(&given.Keys, "keys", "", "the entry of the brokers' link-keys-file with the login at the source")
	f.StringVar(&given.Registry, "source-registry", "", "URL of the source's schema registry, whose schemas are copied with their ids")
	f.StringSliceVar(&given.Topics, "topic", nil, "topics to mirror; without this and --topic-prefix, all that do not begin with _; a list")
	f.StringSliceVar(&given.Prefixes, "topic-prefix", nil, "mirror the topics that begin like this, also later ones; a list")
	f.StringSliceVar(&given.Exclude, "exclude", nil, "topics to leave out, as names or patterns such as test-*; a list")
	f.BoolVar(&given.Tiered, "tiered", false, "keep records forever, in the bucket, whatever the source's retention is")
	f.BoolVar(&given.Table, "table", false, "make each topic tiered and an Iceberg table")
	f.BoolVar(&given.ACLs, "acls", false, "copy the ACLs of the mirrored topics, of groups and of transactional ids")
	f.Var((*setting.Bytes)(&given.BytesPerSecond), "bytes-per-second", "most bytes per second that all brokers fetch, such as 50MiB; 0 is no limit")
	configs := f.StringArrayP("config", "c", nil, "a property of the mirror topics, as name=value, instead of the source's; repeatable")
	return func(s *api.Spec) error {
		given.Configs = map[string]string{}
		for _, pair := range *configs {
			if name, value, ok := strings.Cut(pair, "="); ok {
				given.Configs[name] = value
			} else if pair != "" {
				return usageError{errors.New("--config: want name=value")}
			}
		}
		ifGiven(f, "source", &s.Source, given.Source)
		ifGiven(f, "keys", &s.Keys, given.Keys)
		ifGiven(f, "source-registry", &s.Registry, given.Registry)
		ifGiven(f, "topic", &s.Topics, given.Topics)
		ifGiven(f, "topic-prefix", &s.Prefixes, given.Prefixes)
		ifGiven(f, "exclude", &s.Exclude, given.Exclude)
		ifGiven(f, "tiered", &s.Tiered, given.Tiered)
		ifGiven(f, "table", &s.Table, given.Table)
		ifGiven(f, "acls", &s.ACLs, given.ACLs)
		ifGiven(f, "bytes-per-second", &s.BytesPerSecond, given.BytesPerSecond)
		ifGiven(f, "config", &s.Configs, given.Configs)
		return nil
	}
}

func ifGiven[T any](f *pflag.FlagSet, flag string, field *T, value T) {
	if f.Changed(flag) {
		*field = value
	}
}

func linkCreate() *cobra.Command {
	c := &cobra.Command{Use: "create NAME --source HOST:PORT", Short: "Start to mirror topics; this only reads the source", Args: cobra.ExactArgs(1)}
	apply := addSpecFlags(c.Flags())
	dryRun := c.Flags().Bool("dry-run", false, "list topics, bytes, missing rights and conflicts; create nothing")
	_ = c.MarkFlagRequired("source") // the flag exists
	c.RunE = func(c *cobra.Command, args []string) error {
		r := api.Request{Verb: api.Create, Name: args[0], Spec: &api.Spec{}, DryRun: *dryRun}
		if err := apply(r.Spec); err != nil {
			return err
		}
		err := printLinkTopics(c, r, []string{"Topic", "State", "Partitions", "Bytes", "Cause"}, func(t api.Topic) []any {
			return []any{t.Name, t.State, t.Partitions, dashIfNegative(t.Bytes), t.Cause}
		})
		if err == nil && !r.DryRun {
			fmt.Fprintf(c.ErrOrStderr(), "link %s: created; 'tidewater link describe %[1]s' shows its lag\n", r.Name)
		}
		return err
	}
	return c
}

func linkDescribe() *cobra.Command {
	return &cobra.Command{
		Use: "describe NAME", Short: "Show each topic of a link with its state, its lag, and why it has stopped", Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			r := api.Request{Verb: api.Describe, Name: args[0]}
			return printLinkTopics(c, r, []string{"Topic", "State", "Lag", "Time left", "Cause"}, func(t api.Topic) []any {
				state := strings.TrimSuffix(t.State+": "+t.Step, ": ")
				return []any{t.Name, state, dashIfNegative(t.Lag), dashIfNegative(time.Duration(t.SecondsLeft) * time.Second), t.Cause}
			})
		},
	}
}

func dashIfNegative[N ~int64](n N) string {
	if n < 0 {
		return "-"
	}
	return fmt.Sprint(n)
}

// printLinkTopics makes a call, and prints a row for each topic of its answer.
func printLinkTopics(c *cobra.Command, r api.Request, headings []string, row func(api.Topic) []any) error {
	resp, err := callLink(c, r)
	if err != nil {
		return err
	}
	l := resp.Links[0]
	if done, err := printJSON(c, l); done || err != nil {
		return err
	}
	out, err := newRows(c, headings...)
	if err != nil {
		return err
	}
	for _, t := range l.Topics {
		if err := out.add(row(t)...); err != nil {
			return err
		}
	}
	defer printLinkNotes(c, l)
	return out.flush()
}

func linkList() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List the links", Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			resp, err := callLink(c, api.Request{Verb: api.List})
			if err != nil {
				return err
			}
			out, err := newRows(c, "Link", "Source", "Paused", "Topics")
			if err != nil {
				return err
			}
			for _, l := range resp.Links {
				var states []string
				for _, state := range slices.Sorted(maps.Keys(l.States)) {
					states = append(states, fmt.Sprintf("%d %s", l.States[state], state))
				}
				if err := out.add(l.Name, strings.Join(l.Spec.Source, ","), l.Paused, strings.Join(states, ", ")); err != nil {
					return err
				}
			}
			return out.flush()
		},
	}
}

func linkAlter() *cobra.Command {
	c := &cobra.Command{
		Use: "alter NAME", Short: "Change a link; each flag replaces its old value, and mirror topics that exist go on", Args: cobra.ExactArgs(1),
		Example: `  tidewater link alter old --bytes-per-second 20MiB
  tidewater link alter old --source-registry ""`,
	}
	apply := addSpecFlags(c.Flags())
	c.RunE = func(c *cobra.Command, args []string) error {
		resp, err := callLink(c, api.Request{Verb: api.List})
		if err != nil {
			return err
		}
		r := api.Request{Verb: api.Alter, Name: args[0], Spec: &api.Spec{}}
		for _, l := range resp.Links {
			if l.Name == r.Name {
				r.Spec, r.Revision = &l.Spec, l.Revision
			}
		}
		if err := apply(r.Spec); err != nil {
			return err
		}
		return changeLink(c, r, "changed")
	}
	return c
}

func linkPause() *cobra.Command {
	return &cobra.Command{
		Use: "pause NAME [TOPIC...]", Short: "Pause a link, or some of its topics", Args: cobra.MinimumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			return changeLink(c, api.Request{Verb: api.Pause, Name: args[0], Topics: args[1:]}, "paused")
		},
	}
}

func linkResume() *cobra.Command {
	c := &cobra.Command{Use: "resume NAME [TOPIC...]", Short: "Resume a link, or topics that are paused, stopped or deleted", Args: cobra.MinimumNArgs(1)}
	acceptGap := c.Flags().Bool("accept-gap", false, "go on without the records that the source has deleted meanwhile")
	c.RunE = func(c *cobra.Command, args []string) error {
		return changeLink(c, api.Request{Verb: api.Resume, Name: args[0], Topics: args[1:], AcceptGap: *acceptGap}, "resumed")
	}
	return c
}

func linkDelete() *cobra.Command {
	return &cobra.Command{
		Use: "delete NAME", Short: "Delete a link; its topics stay and accept producers, and the source does not change", Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			return changeLink(c, api.Request{Verb: api.Delete, Name: args[0]},
				"deleted; its topics are ordinary topics. Those that were not cut over now accept producers on both sides")
		},
	}
}
