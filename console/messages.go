package console

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/cluster"
	"tidewater/console/advice"
	"tidewater/console/internal/browse"
	"tidewater/console/jsonfields"
	"tidewater/schema"
	"tidewater/schema/decode"
	"tidewater/security/auth"
)

// The bytes of a key and a value that a row shows.
const rowKeyBytes, rowValueBytes = 80, 300

func (c *Console) messageRoutes() {
	c.handle("GET /topics/{name}/messages", messagesPage)
	c.handleLong("GET /topics/{name}/messages/download", downloadMessages)
	c.handle("GET /topics/{name}/messages/new", producePage)
	c.handle("POST /topics/{name}/messages/new", listing(produceMessage))
	c.handle("GET /topics/{name}/messages/{partition}/{offset}", messagePage)
	c.handle("GET /topics/{name}/messages/{partition}/{offset}/{part}", downloadMessagePart)
}

// messageList is the data of the page, and of the parts that messages.js adds to it.
type messageList struct {
	Topic   string
	Query   *messageQuery
	Formats []decode.Format
	Read    bool // false if the request failed
	Rows    []messageRow
	Notes   []messageNote
	// Summary says what is shown. Percent is the progress of a search.
	Summary string
	Percent int
	// Continue is the rest of this page, Next the following page, and Poll what has come since this
	// one. Each is empty if there is none.
	Continue, Next, Poll string
	NextText             string
	Start, Download      string
	// Untouched is set if nothing limits the list, so an empty one means an empty topic.
	Untouched bool
	// Advice says which values fit the table of an empty topic. It is empty if any value does.
	Advice string
}

// messageNote is shown once for each Kind, however many requests a search takes.
type messageNote struct{ Kind, Tone, Text string }

type messageRow struct {
	URL        string
	Partition  int32
	Offset     int64
	Time       string
	Key, Value shownValue
	Fields     []string // as in messageQuery
	Tags       []tag
	Unreadable string
}

// shownValue is a key or value, or its start.
type shownValue struct {
	Format   decode.Format
	SchemaID string
	Problem  string
	Spans    []decode.Span
	Whole    bool
	Bytes    int
}

func showValue(v decode.Value, bytes int, indent bool, bytesMax int) shownValue {
	spans, whole := v.Spans(indent, bytesMax)
	for i := range spans { // a copy, so that the whole text can be freed
		spans[i].Text = string([]byte(spans[i].Text))
	}
	return shownValue{v.Format, v.SchemaID, v.Problem, spans, whole && !v.Cut, bytes}
}

// Null reports whether there is no key, or no value.
func (s shownValue) Null() bool { return s.Format == decode.Null }

// messagesFrame returns the page that all views of messages share.
func (v *pageRequest) messagesFrame() (page, *cluster.Topic, error) {
	p, t, err := v.topicPage("messages")
	if err != nil {
		return p, nil, err
	}
	p.Scripts, p.Styles = []string{"messages.js"}, []string{"messages.css"}
	if !t.Internal && t.Name != schema.Topic && !t.Followed() && v.may(auth.Write, auth.Topic, t.Name) {
		p.Actions = []link{{Text: "Produce", URL: topicURL(t.Name, "messages/new")}}
	}
	return p, t, nil
}

// partial reports whether a script asks for a part of a page.
func (v *pageRequest) partial() bool { return v.r.Header.Get("HX-Request") != "" }

func messagesPage(v *pageRequest) error {
	p, t, err := v.messagesFrame()
	if err == nil {
		err = v.need(auth.Read, auth.Topic, t.Name)
	}
	if err != nil {
		return err
	}
	q, err := parseMessageQuery(v.r.URL.Query())
	list := &messageList{Topic: t.Name, Query: q, Formats: decode.Choices()}
	if err == nil {
		err = list.fill(v)
	}
	if list.Untouched && len(list.Rows) == 0 {
		list.Advice = advice.OnValues(v.cluster.Settings(t).Iceberg)
	}
	switch {
	case v.partial() && err != nil:
		return err
	case v.partial():
		return v.fragment("messages", "results", list)
	case err != nil: // keep the form, so that the person can correct it
		p.Status, p.Error = explain(err).status, explain(err).text
	}
	p.Data = list
	return v.render("messages", p)
}

func (l *messageList) fill(v *pageRequest) error {
	m, err := v.messageReader(l.Topic, l.Query)
	if err != nil {
		return err
	}
	return m.read(l.Query.read, func(page *browse.Page) error {
		m.decoder.LimitGrowth()
		for i := range page.Records {
			r := &page.Records[i]
			key, value := m.decode(r)
			row := newMessageRow(l.Topic, r, l.Query)
			row.Key, row.Value = showValue(key, len(r.Key), false, rowKeyBytes), showValue(value, len(r.Value), false, rowValueBytes)
			row.Fields = jsonfields.Pick(value.Text, l.Query.Fields)
			l.Rows = append(l.Rows, row)
		}
		l.Read = true
		if m.withoutTable {
			l.Query.form.Set("table", "off") // for the rest of this search
		}
		l.link(page)
		l.summarize(page)
		l.note(page, m)
		return nil
	})
}

func messageURL(topic string, partition int32, offset int64) string {
	return topicURL(topic, fmt.Sprintf("messages/%d/%d", partition, offset))
}

func newMessageRow(topic string, r *browse.Record, q *messageQuery) messageRow {
	row := messageRow{URL: messageURL(topic, r.Partition, int64(r.Offset)) + q.formats(), Partition: r.Partition, Offset: int64(r.Offset),
		Time: "none", Unreadable: r.Unreadable}
	if r.Timestamp >= 0 {
		row.Time = time.UnixMilli(r.Timestamp).UTC().Format("2006-01-02 15:04:05.000")
	}
	switch r.State {
	case browse.Aborted:
		row.Tags = []tag{{"aborted", "bad"}}
	case browse.Undecided:
		row.Tags = []tag{{"undecided", "warn"}}
	}
	return row
}

func (l *messageList) link(page *browse.Page) {
	q, path := l.Query, topicURL(l.Topic, "messages")
	l.Download = q.url(path+"/download", "at", q.read.Cursor.String())
	l.Untouched = q.read.Cursor == nil && !q.Searches() && q.Partition == "" && (q.From == "newest" || q.From == "oldest") &&
		len(page.Failed) == 0 && page.Held == 0 && page.Passed == 0
	if q.read.Cursor != nil {
		l.Start = q.url(path)
	}
	if q.Follow {
		// A partition that has failed keeps its earlier place, unless that would repeat shown records.
		since := slices.Clone(page.Origin)
		for i, offset := range q.read.Floor[:min(len(q.read.Floor), len(since))] {
			if page.Failed[int32(i)] != nil && page.Next[i] == page.Origin[i] {
				since[i] = offset
			}
		}
		l.Poll = q.url(path, "follow", "1", "since", since.String())
		return
	}
	if page.Left == 0 {
		return
	}
	l.Next, l.NextText = q.url(path, "at", page.Next.String()), "Newer messages"
	if q.read.Backward {
		l.NextText = "Older messages"
	}
	if page.MatchErr != nil {
		l.NextText = "Skip that message and continue"
	} else if !page.Full {
		l.NextText = "Continue"
		l.Continue = q.url(path, "at", page.Next.String(), "looked", strconv.FormatInt(q.looked+page.Passed, 10),
			"skipped", strconv.FormatInt(q.skipped+page.Skipped, 10), "found", strconv.FormatInt(q.found+int64(len(l.Rows)), 10))
	}
}

func (l *messageList) summarize(page *browse.Page) {
	q := l.Query
	looked, found := q.looked+page.Passed, plural(q.found+int64(len(l.Rows)), "message")
	order := map[bool]string{true: "newest first", false: "oldest first"}[q.read.Backward]
	l.Percent = int(100 * float64(looked) / float64(max(looked+page.Left, 1)))
	switch {
	case q.Follow:
		l.Summary = "New messages appear at the top."
	case q.Searches() && page.Left == 0 && len(page.Failed) == 0:
		l.Summary = fmt.Sprintf("Found %s. The search is complete: it looked at %s.", found, plural(looked, "offset"))
	case q.Searches():
		l.Summary = fmt.Sprintf("Found %s in %s of %s.", found, formatCount(looked), plural(looked+page.Left, "offset"))
	case page.Left > 0:
		l.Summary = fmt.Sprintf("%s, %s. Up to %s more follow.", found, order, formatCount(page.Left))
	default:
		l.Summary = fmt.Sprintf("%s, %s.", found, order)
	}
	if skipped := q.skipped + page.Skipped; skipped > 0 {
		l.Summary += fmt.Sprintf(" The table ruled out %s of these, so they were not read.", formatCount(skipped))
	}
}

func (l *messageList) note(page *browse.Page, m *messageReader) {
	add := func(when bool, kind, tone, format string, args ...any) {
		if when {
			l.Notes = append(l.Notes, messageNote{kind, tone, fmt.Sprintf(format, args...)})
		}
	}
	add(len(page.Failed) > 0, "failed", "bad", "%s", failedPartitions(page))
	add(page.MatchErr != nil, "stopped", "bad", "The search stopped at %v.", page.MatchErr)
	add(m.threw != "", "threw", "warn", "The filter threw an error for some messages, so they do not match. %s", m.threw)
	add(m.undecoded != "", "undecoded", "warn", "Some values could not be decoded, and were searched as text or hex. %s", m.undecoded)
	add(page.Held > 0 && l.Query.read.Floor == nil, "held", "", "An open transaction holds back the last %s. Select Uncommitted to see them.",
		plural(page.Held, "offset"))
	add(l.Query.read.Floor != nil && page.Left > 0, "skipped", "", "Messages arrive faster than this page shows them, so it skips some. "+
		"Press Search to page through all of them.")
	add(page.Early && page.Full && !l.Query.Follow, "early", "", "The time ran out before all partitions were compared. "+
		"The following pages can have messages that belong between these.")
}

// failedPartitions describes the partitions that could not be read, by the first of them.
func failedPartitions(page *browse.Page) string {
	ids := slices.Sorted(maps.Keys(page.Failed))
	if len(ids) == 0 {
		return ""
	}
	err, others := page.Failed[ids[0]], ""
	if len(ids) > 1 {
		others = fmt.Sprintf(" and %s", plural(int64(len(ids)-1), "other"))
	}
	if errors.Is(err, kerr.LeaderNotAvailable) {
		err = errors.New("there is no leader")
	}
	return fmt.Sprintf("Messages of partition %d%s are missing: %s. Reload to try again; the tab Partitions shows their state.",
		ids[0], others, strings.TrimSuffix(err.Error(), "."))
}

var errNoMessage = refuse(http.StatusNotFound, "There is no message at this offset. Retention or compaction has removed it, "+
	"it is the marker of a transaction, or it has not been produced yet. The tab Messages shows those that exist.")
