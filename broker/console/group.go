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
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/auth"
	"tidewater/broker/console/report"
)

// group is a group of any protocol.
type group struct {
	ID, Type, State string
	Coordinator     int32
	Members         []member
}

type member struct {
	ID, Client, Host string
	Assigned         kadm.TopicsSet
}

// Partitions says which partitions a member reads, such as "orders 0, 1".
func (m member) Partitions() string {
	var parts []string
	for _, t := range m.Assigned.Sorted() {
		parts = append(parts, t.Topic+" "+listNodes(t.Partitions))
	}
	return shorten(strings.Join(parts, "; "), 300)
}

// Members write their assignments themselves, and decoding can multiply their size. So these limit
// the bytes that are decoded, of one member and of a group.
const (
	assignmentBytesMax  = 64 << 10
	assignmentsBytesMax = 1 << 20
)

// describeClassic returns nil if there is no such group of the classic protocol.
func describeClassic(ctx context.Context, client *kgo.Client, id string) (*group, error) {
	// One group makes one shard. Unlike a plain response, it names the coordinator.
	shards := client.RequestSharded(ctx, &kmsg.DescribeGroupsRequest{Groups: []string{id}})
	if len(shards) == 0 {
		return nil, nil
	}
	response, ok := shards[0].Resp.(*kmsg.DescribeGroupsResponse)
	if shards[0].Err != nil || !ok || len(response.Groups) != 1 {
		return nil, shards[0].Err
	}
	d := response.Groups[0]
	if d.ErrorCode != 0 || d.State == "Dead" {
		return nil, nil
	}
	g, decoded := &group{ID: id, Type: "classic", State: d.State, Coordinator: shards[0].Meta.NodeID}, 0
	for _, m := range d.Members {
		var a kmsg.ConsumerMemberAssignment
		assigned := kadm.TopicsSet{}
		decoded += len(m.MemberAssignment)
		if d.ProtocolType == "consumer" && len(m.MemberAssignment) <= assignmentBytesMax && decoded <= assignmentsBytesMax && a.ReadFrom(m.MemberAssignment) == nil {
			for _, t := range a.Topics {
				assigned.Add(t.Topic, t.Partitions...)
			}
		}
		g.Members = append(g.Members, member{m.MemberID, m.ClientID, m.ClientHost, assigned})
	}
	return g, nil
}

// describeGroup asks with the API of each protocol in turn. It returns nil if there is no such
// group.
func describeGroup(ctx context.Context, client *kgo.Client, id string) (*group, error) {
	if g, err := describeClassic(ctx, client, id); g != nil || err != nil {
		return g, err
	}
	adm := kadm.NewClient(client)
	consumer, err := adm.DescribeConsumerGroups(ctx, id)
	if err != nil {
		return nil, err
	}
	if d, ok := consumer[id]; ok && d.Err == nil {
		g := &group{ID: id, Type: "consumer", State: d.State, Coordinator: d.Coordinator.NodeID}
		for _, m := range d.Members {
			g.Members = append(g.Members, member{m.MemberID, m.ClientID, m.ClientHost, m.Assignment})
		}
		return g, nil
	}
	share, err := adm.DescribeShareGroups(ctx, id)
	if d, ok := share[id]; ok && d.Err == nil {
		g := &group{ID: id, Type: "share", State: d.GroupState, Coordinator: d.Coordinator.NodeID}
		for _, m := range d.Members {
			g.Members = append(g.Members, member{m.MemberID, m.ClientID, m.ClientHost, m.Assignment})
		}
		return g, nil
	}
	return nil, err
}

// offsetRow is a partition that a group reads. Committed is -1 if there is no offset, and Log is
// nil if the leader has not answered.
type offsetRow struct {
	Topic     string
	Partition int32
	Committed int64
	Log       *report.Partition
	Lag       lag
	Reader    string // the client id of the member
	// Target is the offset after a reset.
	Target int64
}

// groupOffsets returns the partitions in which a group has an offset or a member, by topic and
// number. g may be nil.
func (v *visit) groupOffsets(g *group, committed kadm.OffsetResponses, topics map[string]report.Topic) (rows []*offsetRow) {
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
	committed.Each(func(o kadm.OffsetResponse) {
		if o.Err == nil && o.At >= 0 {
			row := rowOf(o.Topic, o.Partition)
			row.Committed = o.At
			row.Lag.add(row.Log, o.At)
		}
	})
	if g != nil {
		for _, m := range g.Members {
			m.Assigned.Each(func(topic string, n int32) {
				if topics[topic].Led[n] != nil || committed[topic][n].Topic != "" {
					rowOf(topic, n).Reader = cmp.Or(m.Client, m.ID)
				}
			})
		}
	}
	slices.SortFunc(rows, func(a, b *offsetRow) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return rows
}

func groupPage(v *visit) error {
	id := v.r.URL.Query().Get("id")
	if err := v.need(auth.Describe, auth.Group, id); err != nil {
		return err
	}
	client, err := v.client()
	if err != nil {
		return err
	}
	span, spans := v.span()
	rs := v.cluster.Reports.Ask(v.ctx, report.Request{Partitions: true, Series: []string{report.LagOf(id)}, Span: span})
	ctx, stop := context.WithTimeout(v.ctx, partTimeout)
	defer stop()
	g, describeErr := describeGroup(ctx, client, id)
	var committed kadm.OffsetResponses
	if g == nil || g.Type != "share" {
		committed, err = kadm.NewClient(client).FetchOffsets(ctx, id)
	}
	if err = cmp.Or(describeErr, err); err == nil && g == nil && len(committed) == 0 {
		return refuse(http.StatusNotFound, "There is no group %q. The page Groups lists all of them.", shorten(id, 100))
	}
	rows := v.groupOffsets(g, committed, rs.Topics())
	slices.SortStableFunc(rows, func(a, b *offsetRow) int { return cmp.Compare(b.Lag.Records, a.Lag.Records) })
	shown, pages := paginate(v, rows)
	total := new(lag)
	lags := []*lag{total}
	for _, row := range rows {
		if row.Committed >= 0 {
			total.add(row.Log, row.Committed)
		}
	}
	for _, row := range shown {
		lags = append(lags, &row.Lag)
	}
	v.timeLags(lags)
	p := page{Title: shorten(id, 200), Section: "/groups", Parent: &link{Text: "Groups", URL: "/groups"}}
	data := map[string]any{
		"Health": groupVerdict(g, total, rs.Latest(report.LagOf(id)), err), "Rows": shown, "Pager": pages, "Missing": missingNote(rs), "Spans": spans,
		"Chart": newChart(rs, "Lag", "records that wait", "records", lineOf("Lag", "accent", report.LagOf(id))),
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

// groupVerdict says whether a group keeps up, and if not, why. measured is the lag that its
// coordinator has measured, and err why the coordinator has not answered.
func groupVerdict(g *group, total *lag, measured float64, err error) verdict {
	switch {
	case err != nil:
		return verdict{Tone: "bad", Headline: "The group's coordinator does not answer.", Detail: explain(err).text, Next: &link{Text: "See the brokers", URL: "/brokers"}}
	case g != nil && g.Type == "share":
		return verdict{Tone: "ok", Headline: "This share group has " + plural(int64(measured), "unfinished record") + ".", Detail: "Its members acknowledge each record, and commit no offsets."}
	case total.Records == 0 && total.Partial:
		return verdict{Tone: "warn", Headline: "The lag is unknown for some partitions.", Detail: "Their leaders do not answer.", Next: &link{Text: "See the brokers", URL: "/brokers"}}
	case total.Records == 0:
		return verdict{Tone: "ok", Headline: "The group is up to date.", Detail: "No record waits after its committed offsets."}
	}
	h := verdict{
		Tone: cmp.Or(total.Behind.Tone, "warn"), Headline: fmt.Sprintf("The group is %s, with a lag of %s.", total.Behind.Text, plural(total.Records, "record")),
		Detail: fmt.Sprintf("Partition %d of %s has the highest lag.", total.next.Partition, total.next.Topic),
	}
	switch {
	case g == nil:
	case len(g.Members) == 0:
		h.Tone, h.Detail = "warn", "It has no members. Start its consumers, or reset its offsets to skip the records."
	case groupState(g.State).Tone == "warn":
		h.Detail += " The group is rebalancing, and members may pause until that ends."
	case h.Tone == "warn":
		h.Detail += " Check the member that reads it, or add members."
	}
	return h
}
