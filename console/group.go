package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/console/members"
	"tidewater/console/report"
	"tidewater/console/widget"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/phrase"
	"tidewater/security/auth"
)

// offsetRow is a partition that a group reads. Committed is -1 if there is no offset, and Log is
// nil if the leader has not answered.
type offsetRow struct {
	Topic     string
	Partition int32
	Committed int64
	Log       *report.Partition
	Lag       lag
	Reader    string          // the client id of the member
	member    *members.Member // nil if none reads the partition
	Why       reason
	// Target is the offset after a reset.
	Target int64
}

// groupOffsets returns the partitions of the topics in which a group has an offset or a member, by
// topic and number. g may be nil.
func (v *pageRequest) groupOffsets(g *members.Group, committed kadm.OffsetResponses, topics map[string]report.Topic) (rows []*offsetRow) {
	found := map[report.Position]*offsetRow{}
	rowOf := func(topic string, n int32) *offsetRow {
		key := report.Position{Topic: topic, Partition: n}
		if found[key] == nil {
			found[key] = &offsetRow{Topic: topic, Partition: n, Committed: -1, Log: topics[topic].Led[n]}
			// A member may claim any topic, so its assignment does not show that the visitor may see it.
			if v.may(auth.Describe, auth.Topic, topic) {
				rows = append(rows, found[key])
			}
		}
		return found[key]
	}
	read := map[string]bool{}
	for topic := range committed {
		read[topic] = true
	}
	if g != nil {
		for i := range g.Members {
			m := &g.Members[i]
			m.Assigned.Each(func(topic string, n int32) {
				if topics[topic].Led[n] != nil || committed[topic][n].Topic != "" {
					row := rowOf(topic, n)
					row.Reader, row.member = cmp.Or(m.Client, m.ID), m
					read[topic] = true
				}
			})
		}
	}
	if g != nil && g.Type == "share" {
		clear(read) // it commits no offsets
	}
	for topic := range read { // sorted below
		v.eachPosition(topic, committed[topic], func(n int32, next int64) {
			row := rowOf(topic, n)
			row.Committed = next
			row.Lag.add(row.Log, next)
		})
	}
	slices.SortFunc(rows, func(a, b *offsetRow) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return rows
}

func groupPage(v *pageRequest) error {
	id := v.r.URL.Query().Get("id")
	if err := v.need(auth.Describe, auth.Group, id); err != nil {
		return err
	}
	if name, ok := strings.CutPrefix(id, auth.TransformPrefix); ok && strings.Contains(name, ".") {
		return v.redirect(transformURL(name[:strings.LastIndex(name, ".")])) // the id ends with the transform's run
	}
	client, err := v.client()
	if err != nil {
		return err
	}
	span, spans := v.span()
	rs := v.cluster.Reports.Ask(v.ctx, report.Request{Partitions: true, Group: id})
	ctx, stop := context.WithTimeout(v.ctx, partTimeout)
	defer stop()
	g, describeErr := members.Describe(ctx, client, id)
	var committed kadm.OffsetResponses
	if g == nil || g.Type != "share" {
		committed, err = kadm.NewClient(client).FetchOffsets(ctx, id)
	}
	if err = cmp.Or(describeErr, err); err == nil && g == nil && len(committed) == 0 {
		return refuse(http.StatusNotFound, "There is no group %q. The page Groups lists all of them.", phrase.Shorten(id, 100))
	}
	topics := rs.Topics()
	rows := v.groupOffsets(g, committed, topics)
	slices.SortStableFunc(rows, func(a, b *offsetRow) int { return cmp.Compare(b.Lag.Records, a.Lag.Records) })
	shown, pages := paginate(v, rows)
	total := new(lag)
	lags := []*lag{total}
	for _, row := range rows {
		if row.Lag != (lag{}) {
			total.add(row.Log, row.Committed)
		}
	}
	// The verdict and the chart are about the highest lags, on every page of the list.
	highest := rows[:min(len(rows), len(partitionColours))]
	for _, row := range slices.Concat(highest, shown) {
		lags = append(lags, &row.Lag)
	}
	v.timeLags(lags)
	for _, row := range rows {
		row.Why = lagInputsOf(g, row, len(rows), rs, topics[row.Topic]).reason()
	}
	p := page{Title: phrase.Shorten(id, 200), Section: "/groups", Parent: &link{Text: "Groups", URL: "/groups"}}
	health := groupVerdict(g, rows, total, rs.Latest(report.LagOf(id)), err)
	var problems []finding
	if g != nil && g.Type == "share" {
		health, problems = v.withDeadLetters(health, id)
	}
	data := map[string]any{
		"Health": health, "Findings": problems, "Rows": shown, "Pager": pages, "Missing": missingNote(rs), "Spans": spans,
		"Charts": lagCharts(v, id, highest, span),
	}
	if g != nil {
		p.Tags = []tag{{g.Type + " protocol", "accent"}}
		data["Group"], data["State"], data["Members"] = g, groupState(g.State), g.Members[:min(len(g.Members), rowsMax)]
	}
	if len(committed) > 0 {
		p.Actions = []link{{Text: "Reset offsets", URL: "/group/reset?id=" + url.QueryEscape(id)}}
	}
	p.Data = data
	return v.render("group", p.withCharts())
}

// withDeadLetters adds the dead-letter topic of a share group to its verdict, and returns why its
// letters wait. The topic is a property of the group, so the visitor needs the right to read those.
func (v *pageRequest) withDeadLetters(h verdict, id string) (verdict, []finding) {
	if !v.may(auth.DescribeConfigs, auth.Group, id) {
		return h, nil
	}
	topic := v.cluster.View().ResourceConfigs(cluster.Resource{Kind: cluster.Group, Name: id})[kafkaconfig.DeadLetterTopic]
	if topic == "" {
		h.Detail += " It has no dead-letter topic."
		return h, nil
	}
	h.Detail += " Its dead-letter topic is " + topic + "."
	if v.may(auth.Read, auth.Topic, topic) && v.cluster.View().TopicByName(topic) != nil {
		h.Next = &link{Text: "See the dead letters", URL: "/topics/" + topic + "/messages"}
	}
	problems := slices.DeleteFunc(v.problems(admin.ProblemDeadLetters), func(f finding) bool { return !strings.Contains(f.Cause, "share group "+id+" wait") })
	if len(problems) > 0 {
		h.Tone = "warn"
	}
	return h, problems
}

// partitionColours are those of the lines in the chart of a group's partitions.
var partitionColours = []string{"accent", "memory", "table", "bucket", "faint"}

// lagCharts returns the history of a group's lag: in total, and in some partitions.
func lagCharts(v *pageRequest, id string, rows []*offsetRow, span report.Span) []widget.Chart {
	request := report.Request{Series: []string{report.LagOf(id)}, Span: span}
	var lines []widget.Line
	for i, row := range rows {
		series := report.PartitionLagOf(id, row.Topic, row.Partition)
		request.Series, lines = append(request.Series, series), append(lines,
			widget.LineOf(fmt.Sprintf("%s %d", phrase.Shorten(row.Topic, 30), row.Partition), partitionColours[i], series))
	}
	rs := v.cluster.Reports.Ask(v.ctx, request)
	charts := []widget.Chart{widget.NewChart(rs, "Lag", "records that wait", "records", widget.LineOf("Lag", "accent", report.LagOf(id)))}
	if len(lines) > 0 {
		charts = append(charts, widget.NewChart(rs, "Lag by partition", "those with the highest lag now", "records", lines...))
	}
	return charts
}
