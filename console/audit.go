package console

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/console/connect"
	"tidewater/console/internal/browse"
	"tidewater/internal/phrase"
	"tidewater/security/auth"
)

// auditOnce is a hook of a visit's Kafka clients. The broker that answers a change records it, so
// the console must not record the visit's request again.
type auditOnce struct{ r *http.Request }

// OnBrokerWrite implements kgo.HookBrokerWrite.
func (h auditOnce) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if err == nil && auditlog.RecordsKafka(key) {
		auditlog.Skip(h.r)
	}
}

// auditConnector records a request to a Connect worker with its result. The page that follows does
// not show the result by its status, since it asks the worker again. The event does not have the
// worker's message, which may quote a secret.
func auditConnector(v *pageRequest, c *connect.Client, verb, name string, details auditlog.Details, err error) {
	status := http.StatusOK
	if err != nil {
		status = explain(err).status
	}
	details["cluster"] = c.Name()
	auditlog.Report(v.r, "connector."+verb, name, details, status)
}

const (
	// auditRows is the number of events on a page.
	auditRows = 50
	// auditSummaryMax is how many characters of an event's details a row shows.
	auditSummaryMax = 240
)

var outcomeTones = map[auditlog.Outcome]string{auditlog.Success: "ok", auditlog.Denied: "bad", auditlog.Failed: "warn", auditlog.Unknown: "warn"}

// auditList is the data of the audit log's page.
type auditList struct {
	Recording  bool // this broker records events
	Filter     auditlog.Filter
	Filtered   bool
	Interfaces []auditlog.Interface
	Outcomes   []auditlog.Outcome
	Rows       []auditRow
	Older      string // the URL of the next page; empty at the start of the log
	Missing    string
}

type auditRow struct {
	auditlog.Event
	Tag        tag
	When, Text string
	URL        string // of the whole record
}

// auditPage shows the newest events that match the query.
func auditPage(v *pageRequest) error {
	if err := v.need(auth.Read, auth.Topic, cluster.AuditLogTopic); err != nil {
		return err
	}
	query := v.r.URL.Query()
	get := func(name string) string { return strings.TrimSpace(query.Get(name)) }
	list := &auditList{Recording: v.console.cfg.Audited, Interfaces: auditlog.Interfaces(), Outcomes: auditlog.Outcomes(), Filter: auditlog.Filter{
		Principal: get("principal"), Action: get("action"), Resource: get("resource"),
		Interface: auditlog.Interface(get("interface")), Outcome: auditlog.Outcome(get("outcome")),
	}}
	list.Filtered = list.Filter != auditlog.Filter{}
	if v.cluster.View().TopicByName(cluster.AuditLogTopic) != nil {
		if err := v.withReadTurn(list.Filtered, func() error { return list.read(v, query) }); err != nil {
			return err
		}
	}
	return v.render("audit", page{Title: "Audit log", Section: "/audit", Styles: []string{"audit.css"}, Data: list})
}

// read reads one page, from the cursor in the query on.
func (list *auditList) read(v *pageRequest, query url.Values) error {
	// As with a search for messages, the time of the answer would tell another site about the events.
	if site := v.r.Header.Get("Sec-Fetch-Site"); list.Filtered && (site == "cross-site" || site == "same-site") {
		list.Missing = "This search comes from a link on another site, so it has not started. Check it, then press Search."
		return nil
	}
	cursor, err := browse.ParseCursor(query.Get("before"))
	if err != nil {
		return refuse(http.StatusBadRequest, "The address of this page is damaged. Choose Audit log from the menu.")
	}
	client, err := v.client()
	if err != nil {
		return err
	}
	topic, err := browse.Open(v.ctx, client, cluster.AuditLogTopic)
	if err != nil {
		return err
	}
	found, err := browse.Read(v.ctx, topic, browse.Query{Backward: true, Cursor: cursor, Limit: auditRows, Budget: searchBudget, Match: list.match})
	if err != nil {
		return err
	}
	for _, r := range found.Records {
		e, err := auditlog.Decode(r.Value)
		if err != nil {
			list.Missing = fmt.Sprintf("The record at offset %d is not readable as an event.", r.Offset)
			continue
		}
		list.Rows = append(list.Rows, auditRow{Event: e, Tag: tag{string(e.Outcome), outcomeTones[e.Outcome]}, When: e.Time.Format(time.DateTime),
			Text: phrase.Shorten(e.Summary(), auditSummaryMax), URL: messageURL(cluster.AuditLogTopic, r.Partition, int64(r.Offset))})
	}
	if err := found.Failed[0]; err != nil {
		list.Missing = "Events may be missing. " + explain(err).text
	}
	if found.Left > 0 {
		query.Set("before", found.Next.String())
		list.Older = "/audit?" + query.Encode()
	}
	return nil
}

// match implements browse.Query.Match.
func (list *auditList) match(records []browse.Record, _ time.Time) ([]bool, error) {
	matches := make([]bool, len(records))
	for i := range records {
		e, err := auditlog.Decode(records[i].Value)
		matches[i] = err != nil || list.Filter.Matches(&e)
	}
	return matches, nil
}
