package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
)

// auditFlags are the flags of audit.
type auditFlags struct {
	filter auditlog.Filter
	since  string
	follow bool
}

func auditCommand() *cobra.Command {
	var f auditFlags
	c := &cobra.Command{
		Use:   "audit",
		Short: "Show who changed what, from the audit log",
		Example: `  tidewater audit
  tidewater audit --action topic.delete --resource orders --since 720h
  tidewater audit --outcome denied --follow
  tidewater audit --principal alice --since all --format json`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			since, err := f.check()
			if err != nil {
				return usageError{err}
			}
			return showAudit(c, &f, since)
		},
	}
	addBrokers(c)
	fl := c.Flags()
	fl.StringVar(&f.since, "since", "24h", "first event to show: an age such as 2h, a time (RFC 3339), or all")
	fl.BoolVarP(&f.follow, "follow", "F", false, "wait for new events at the end instead of stopping")
	fl.StringVar(&f.filter.Principal, "principal", "", "only events of this principal, such as alice or User:alice")
	fl.StringVar(&f.filter.Action, "action", "", "only this action, such as topic.delete, or all actions of a kind, such as acl")
	fl.StringVar(&f.filter.Resource, "resource", "", "only resources whose type and name contain this text")
	fl.StringVar((*string)(&f.filter.Interface), "interface", "", "only this interface: kafka, console, admin, catalog, schema-registry, proxy or transform")
	fl.StringVar((*string)(&f.filter.Outcome), "outcome", "", "only this outcome: success, denied, failed or unknown")
	return c
}

// check validates the flags, and returns the time of the first event to show; zero for all.
func (f *auditFlags) check() (time.Time, error) {
	if via := f.filter.Interface; via != "" && !slices.Contains(auditlog.Interfaces(), via) {
		return time.Time{}, fmt.Errorf("--interface %q: want one of %v", via, auditlog.Interfaces())
	}
	if outcome := f.filter.Outcome; outcome != "" && !slices.Contains(auditlog.Outcomes(), outcome) {
		return time.Time{}, fmt.Errorf("--outcome %q: want one of %v", outcome, auditlog.Outcomes())
	}
	if age, err := time.ParseDuration(f.since); err == nil && age >= 0 {
		return time.Now().Add(-age), nil
	}
	since, err := time.Parse(time.RFC3339, f.since)
	if err != nil && f.since != "all" {
		return since, fmt.Errorf("--since %q: want an age such as 2h, a time such as 2026-01-31T06:00:00Z, or all", f.since)
	}
	return since, nil
}

func showAudit(c *cobra.Command, f *auditFlags, since time.Time) error {
	start := kgo.NewOffset().AtStart()
	if !since.IsZero() {
		start = kgo.NewOffset().AfterMilli(since.UnixMilli())
	}
	k, err := client(c, kgo.ConsumeTopics(cluster.AuditLogTopic), kgo.ConsumeResetOffset(start))
	if err != nil {
		return err
	}
	defer k.Close()
	end, err := endsOf(c.Context(), k, cluster.AuditLogTopic, consumeFlags{partition: -1, offset: -1, at: since, follow: f.follow})
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		fmt.Fprintln(c.ErrOrStderr(), "the audit log has no events yet; brokers record changes once clients log in, or with --audit-log on")
		if err = nil; !f.follow {
			return nil
		}
	}
	if err != nil {
		return explainAudit(err)
	}
	out := auditPrinter{c: c}
	for !end.done() {
		fetches := k.PollFetches(c.Context())
		if c.Context().Err() != nil {
			return nil // interrupted: the printed events are valid
		}
		if err := fetches.Err(); err != nil && !errors.Is(err, kerr.UnknownTopicOrPartition) {
			return explainAudit(err)
		}
		for r := range fetches.RecordsAll() {
			e, err := auditlog.Decode(r.Value)
			if err != nil {
				return fmt.Errorf("read the event at offset %d of %s: %w", r.Offset, r.Topic, err)
			}
			if !end.past(r) && f.filter.Matches(&e) {
				if err := out.print(&e, r.Value); err != nil {
					return err
				}
			}
		}
		if err := out.flush(); err != nil {
			return err
		}
		fetches.EachPartition(end.saw)
	}
	if out.printed == 0 {
		fmt.Fprintf(c.ErrOrStderr(), "no event matches (--since %s)\n", f.since)
	}
	return nil
}

func explainAudit(err error) error {
	if denied := (*kadm.AuthError)(nil); errors.As(err, &denied) || errors.Is(err, kerr.TopicAuthorizationFailed) {
		return fmt.Errorf("read the audit log: this user lacks the right; "+
			"an administrator grants it with 'tidewater acl allow User:NAME --operation read --topic %s'", cluster.AuditLogTopic)
	}
	return fmt.Errorf("read the audit log: %w", err)
}

// auditPrinter prints events as --format says. A table gets its heading with the first event.
type auditPrinter struct {
	c       *cobra.Command
	table   *rows
	printed int
}

// print prints an event. JSON and YAML have all fields of the record, also those of later versions.
func (p *auditPrinter) print(e *auditlog.Event, record json.RawMessage) error {
	p.printed++
	done, err := printJSON(p.c, record)
	if done || err != nil {
		return err
	}
	if p.table == nil {
		if p.table, err = newRows(p.c, "TIME", "PRINCIPAL", "ADDRESS", "INTERFACE", "ACTION", "RESOURCE", "OUTCOME", "DETAILS"); err != nil {
			return err
		}
	}
	return p.table.add(e.Time.Format(time.RFC3339), e.Principal, e.Address, e.Interface, e.Action,
		cmp.Or(e.Resource.Name, "-"), e.Outcome, cutSummary(e.Summary()))
}

// summaryRunesMax is how much of an event's details a table shows. --format json shows all.
const summaryRunesMax = 160

func cutSummary(text string) string {
	if runes := []rune(text); len(runes) > summaryRunesMax {
		return string(runes[:summaryRunesMax]) + "…"
	}
	return text
}

func (p *auditPrinter) flush() error {
	if p.table == nil {
		return nil
	}
	return p.table.flush()
}
