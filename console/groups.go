package console

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/console/report"
	"tidewater/internal/phrase"
	"tidewater/security/auth"
)

const (
	// partTimeout limits the wait for one part of a page. The page is shown without a part that is
	// late.
	partTimeout = 4 * time.Second
	// topicGroupsMax limits the groups whose offsets are searched for a topic.
	topicGroupsMax = 1000
)

// groupURL returns the address of a group's page. An id may have any character, so it is no part of
// the path.
func groupURL(id string) string { return "/group?id=" + url.QueryEscape(id) }

// groupRow is a group in a list.
type groupRow struct {
	ID, URL, Type string
	State         tag
	Topics        []string
	Lag           lag
}

// groupList is a part of the groups that the visitor may describe, the highest lag first.
type groupList struct {
	Rows  []*groupRow
	Total int
	// Gap says what the list lacks.
	Gap string
}

func groupState(state string) tag {
	switch state {
	case "Stable":
		return tag{"stable", "ok"}
	case "Empty":
		return tag{Text: "no members"}
	case "PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling":
		return tag{"rebalancing", "warn"}
	}
	return tag{Text: cmp.Or(strings.ToLower(state), "unknown")}
}

// allGroups asks each broker for the groups that it coordinates. complete is false if a broker has
// not answered, or still loads its groups.
func (v *pageRequest) allGroups(client *kgo.Client) (rows []*groupRow, complete bool) {
	ctx, stop := context.WithTimeout(v.ctx, partTimeout)
	defer stop()
	seen, complete := map[string]bool{}, true
	for _, shard := range client.RequestSharded(ctx, kmsg.NewPtrListGroupsRequest()) {
		response, ok := shard.Resp.(*kmsg.ListGroupsResponse)
		if shard.Err != nil || !ok {
			complete = false
			continue
		}
		complete = complete && kerr.ErrorForCode(response.ErrorCode) == nil
		for _, g := range response.Groups {
			// The right to describe the cluster lists all groups, but does not show their lag.
			// A transform has its own page, with the remedies that fit it.
			if !seen[g.Group] && !auth.OfTransform(auth.Group, g.Group) && v.may(auth.Describe, auth.Group, g.Group) {
				seen[g.Group] = true
				rows = append(rows, &groupRow{ID: g.Group, Type: strings.ToLower(g.GroupType), State: groupState(g.GroupState)})
			}
		}
	}
	return rows, complete
}

// listGroups returns groups with their lag. rs must have the partitions. With a topic, it returns
// the groups that have offsets in it. choose selects the rows to show.
func (v *pageRequest) listGroups(rs *report.Reports, topic string, choose func([]*groupRow) []*groupRow) *groupList {
	client, err := v.client()
	if err != nil {
		return &groupList{Gap: explain(err).text}
	}
	list, adm := &groupList{}, kadm.NewClient(client)
	rows, complete := v.allGroups(client)
	if !complete {
		list.Gap = "A broker has not listed its groups, so some may be missing. They return when other brokers have taken them over."
	}
	// The coordinators' last measurement orders all groups. Offsets are fetched only for those shown.
	for _, g := range rows {
		g.Lag.Records = int64(rs.Latest(report.LagOf(g.ID)))
	}
	byLag := func(a, b *groupRow) int {
		return cmp.Or(cmp.Compare(b.Lag.Records, a.Lag.Records), cmp.Compare(a.ID, b.ID))
	}
	slices.SortFunc(rows, byLag)
	if topic == "" {
		list.Total, list.Rows = len(rows), choose(rows)
		v.measureGroups(adm, list.Rows, rs.Topics(), "")
	} else {
		if len(rows) > topicGroupsMax {
			rows, list.Gap = rows[:topicGroupsMax], fmt.Sprintf("Only the %s groups with the highest lag were searched.", formatCount(topicGroupsMax))
		}
		v.measureGroups(adm, rows, rs.Topics(), topic)
		rows = slices.DeleteFunc(rows, func(g *groupRow) bool { return len(g.Topics) == 0 && !g.Lag.Partial })
		list.Total, list.Rows = len(rows), choose(rows)
	}
	slices.SortFunc(list.Rows, byLag)
	var lags []*lag
	for _, g := range list.Rows {
		g.URL = groupURL(g.ID) // only now, because it can be three times as long as the id
		if g.Type == "share" {
			g.Lag.Behind = tag{Text: "not measured"}
		} else if len(g.Topics) == 0 && !g.Lag.Partial {
			g.Lag.Behind = tag{"no offsets", "accent"}
		} else {
			lags = append(lags, &g.Lag)
		}
	}
	v.timeLags(lags)
	return list
}

// measureGroups sets the topics and the lag of groups from their committed offsets, in one topic or
// in all. Share groups commit none, and keep the lag that their coordinator has measured.
func (v *pageRequest) measureGroups(adm *kadm.Client, rows []*groupRow, topics map[string]report.Topic, only string) {
	ctx, stop := context.WithTimeout(v.ctx, partTimeout)
	defer stop()
	rows = slices.DeleteFunc(slices.Clone(rows), func(g *groupRow) bool { return g.Type == "share" })
	var ids []string
	for _, g := range rows {
		ids = append(ids, g.ID)
	}
	const atOnce = 16 // the offsets of all groups can take hundreds of MiB
	var fetched kadm.FetchOffsetsResponses
	for i, g := range rows {
		if i%atOnce == 0 {
			fetched = adm.FetchManyOffsets(ctx, ids[i:min(i+atOnce, len(ids))]...)
		}
		offsets, ok := fetched[g.ID]
		g.Lag = lag{Partial: !ok || offsets.Err != nil}
		for _, name := range slices.Sorted(maps.Keys(offsets.Fetched)) {
			if only != "" && name != only {
				continue
			}
			g.Topics = append(g.Topics, name)
			v.eachPosition(name, offsets.Fetched[name], func(n int32, next int64) { g.Lag.add(topics[name].Led[n], next) })
		}
	}
}

// eachPosition calls fn with a group's offset in each partition of a topic, or -1 if it has none.
func (v *pageRequest) eachPosition(topic string, offsets map[int32]kadm.OffsetResponse, fn func(n int32, next int64)) {
	t := v.cluster.View().TopicByName(topic)
	for n := int32(0); t != nil && int(n) < len(t.Partitions); n++ {
		if o, ok := offsets[n]; !ok {
			fn(n, -1)
		} else if o.Err == nil {
			fn(n, o.At)
		}
	}
}

func groupsPage(v *pageRequest) error {
	return showGroups(v, page{Title: "Groups", Section: "/groups"}, "")
}

func topicGroupsPage(v *pageRequest) error {
	p, t, err := v.topicPage("groups")
	if err != nil {
		return err
	}
	return showGroups(v, p, t.Name)
}

func showGroups(v *pageRequest, p page, topic string) error {
	var pages pager
	rs := v.cluster.Reports.Ask(v.ctx, report.Request{Partitions: true, Topic: topic})
	list := v.listGroups(rs, topic, func(all []*groupRow) (shown []*groupRow) {
		shown, pages = paginate(v, all)
		return shown
	})
	h := verdict{Tone: "ok", Headline: "No group here is more than a minute behind.", Detail: plural(int64(list.Total), "group") + ", the highest lag first."}
	if i := slices.IndexFunc(list.Rows, func(g *groupRow) bool { return g.Lag.Behind.Tone == "warn" }); i >= 0 {
		g := list.Rows[i]
		h.Tone, h.Headline, h.Next = "warn", fmt.Sprintf("%s is %s.", phrase.Shorten(g.ID, 100), g.Lag.Behind.Text), &link{Text: "See why", URL: g.URL}
	} else if slices.ContainsFunc(list.Rows, func(g *groupRow) bool { return g.Lag.Partial || g.Type != "share" && g.Lag.Behind.Tone == "" }) {
		h.Tone, h.Headline = "warn", "For some groups it is unknown how far they are behind."
	}
	p.Live, p.Data = true, map[string]any{"Health": h, "List": list, "Pager": pages, "Missing": missingNote(rs), "Topic": cmp.Or(topic, "orders")}
	return v.render("groups", p)
}
