package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidewater/broker/admin"
	"tidewater/console/report"
	"tidewater/console/widget"
	"tidewater/security/auth"
)

// overviewRows is how many topics, groups and tables the overview shows.
const overviewRows = 5

// overviewGroups is how many groups the overview searches for late ones, the highest lags first.
const overviewGroups = 30

type overview struct {
	// Health, Findings, Tiles and Charts need the right to describe the cluster.
	Health   *verdict
	Findings []finding
	Tiles    []widget.Tile
	Charts   []widget.Chart
	Spans    []link

	// ReadReplica hides Total: a read replica does not know the sizes of its topics.
	ReadReplica bool

	Missing string
	Total   report.Topic
	Where   widget.Bar
	Topics  []topicRow
	Groups  *groupList
	Tables  []*tableRow
	// TopicCount and TableCount include those that are not shown. Internal topics do not count.
	TopicCount, TableCount int
}

// finding is something that needs an operator.
type finding struct {
	Kind          tag
	Cause, Remedy string
	URL           string
}

func overviewPage(v *pageRequest) error {
	o := overview{ReadReplica: v.cluster.ReadReplica}
	request := report.Request{Partitions: true, Series: []string{
		report.Written, report.Read, report.AckMedian, report.AckP99, report.DiskBytes, report.BucketBytes,
		report.BucketLag, report.ReplicaLag, report.WatchedLag, report.GroupLag, report.TableLag,
	}}
	request.Span, o.Spans = v.span()
	rs := v.cluster.Reports.Ask(v.ctx, request)
	reported := rs.Topics()
	o.Groups = v.listGroups(rs, "", func(all []*groupRow) []*groupRow { return all[:min(len(all), overviewGroups)] })
	if v.may(auth.Describe, auth.Cluster, auth.ClusterName) {
		status, watched := v.cluster.Admin.Status(v.ctx), watchViewOf(v.cluster)
		o.Findings = slices.Concat(findings(status), slowPartitions(v, reported), lateGroups(o.Groups.Rows), watched.Findings)
		o.Health = clusterVerdict(status, len(o.Findings))
		o.Tiles, o.Charts = overviewTiles(v.cluster, rs), slices.Concat(overviewCharts(v.cluster, rs), watched.charts(rs))
	}
	topics := v.topicRows(reported)
	o.Total = totalOf(topics)
	topics = slices.DeleteFunc(topics, func(t topicRow) bool { return t.Internal })
	slices.SortStableFunc(topics, func(a, b topicRow) int { return cmp.Or(cmp.Compare(b.Rate, a.Rate), cmp.Compare(b.Bytes, a.Bytes)) })
	tables := v.tableRows(reported)
	slices.SortStableFunc(tables, func(a, b *tableRow) int {
		return cmp.Or(cmp.Compare(oneIf(b.Failing), oneIf(a.Failing)), cmp.Compare(b.Lag.Records, a.Lag.Records))
	})
	o.Missing, o.Where, o.TopicCount, o.TableCount = missingNote(rs), bytesBar(o.Total), len(topics), len(tables)
	o.Topics, o.Tables = topics[:min(len(topics), overviewRows)], tables[:min(len(tables), overviewRows)]
	o.Groups.Rows = o.Groups.Rows[:min(len(o.Groups.Rows), overviewRows)]
	v.timeTables(o.Tables)
	return v.render("overview", page{Title: "Overview", Section: "/", Data: o}.withCharts())
}

// findings lists what is wrong in a cluster, the worst first.
func findings(s *admin.ClusterStatus) (all []finding) {
	add := func(when bool, kind tag, url, cause, remedy string) {
		if when {
			all = append(all, finding{kind, cause, remedy, url})
		}
	}
	add(s.Controller < 0, tag{"controller", "bad"}, "/brokers", "The controller has no leader, so topics, users and ACLs cannot change.",
		"Start the brokers that are down: the controller needs a majority.")
	add(s.Leaderless > 0, tag{"partitions", "bad"}, "/topics", plural(int64(s.Leaderless), "partition")+" without a leader cannot be written or read.",
		"An election takes seconds. If this stays, start the brokers that are down.")
	down := 0
	for _, b := range s.Brokers {
		if !b.Up {
			down++
			add(true, tag{"broker", "warn"}, "/brokers", fmt.Sprintf("Broker %d is down.", b.ID),
				"Start it again. If it is lost for good, remove it with 'tidewater cluster decommission'.")
		}
	}
	add(s.UnderReplicated > 0 && down == 0, tag{"partitions", "warn"}, "/topics", "A replica is missing in "+plural(int64(s.UnderReplicated), "partition")+".",
		"The cluster replaces lost replicas by itself. 'tidewater cluster status' shows the progress.")
	for _, p := range s.Problems {
		url := map[admin.ProblemKind]string{admin.ProblemBucket: "/bucket", admin.ProblemTable: "/tables", admin.ProblemLink: "/links"}[p.Kind]
		add(true, tag{string(p.Kind), "warn"}, cmp.Or(url, "/brokers"), fmt.Sprintf("Broker %d: %s.", p.Broker, p.Cause), sentence(p.Remedy))
	}
	return all
}

// sentence gives a text of the broker a capital letter and a full stop.
func sentence(text string) string {
	if text != "" && text[0] >= 'a' && text[0] <= 'z' {
		text = strings.ToUpper(text[:1]) + text[1:]
	}
	return strings.TrimSuffix(text, ".") + "."
}

func clusterVerdict(s *admin.ClusterStatus, findings int) *verdict {
	up := 0
	for _, b := range s.Brokers {
		if b.Up {
			up++
		}
	}
	h := &verdict{Tone: "ok", Headline: "Everything works.", Detail: fmt.Sprintf("%d of %s up, %s of %s with a leader.",
		up, plural(int64(len(s.Brokers)), "broker"), formatCount(int64(s.Partitions-s.Leaderless)), plural(int64(s.Partitions), "partition"))}
	if s.Partitions == 0 {
		h.Detail = fmt.Sprintf("%d of %s up.", up, plural(int64(len(s.Brokers)), "broker"))
	}
	switch {
	case s.Leaderless > 0:
		h.Tone, h.Headline = "bad", "Some data is not available."
	case s.Controller < 0:
		h.Tone, h.Headline = "bad", "The cluster cannot be changed."
	case findings == 1:
		h.Tone, h.Headline = "warn", "One thing needs you."
	case findings > 1:
		h.Tone, h.Headline = "warn", fmt.Sprintf("%d things need you.", findings)
	}
	return h
}

func seconds(s float64) string { return formatDuration(time.Duration(s * float64(time.Second))) }

func overviewTiles(c *Cluster, rs *report.Reports) []widget.Tile {
	perSecond := func(series string) string { return formatBytes(int64(rs.Latest(series))) + "/s" }
	ack := widget.NewTile("Time to ack, p99", "–", "no writes at the moment", rs.Series(report.AckP99))
	if p99 := rs.Latest(report.AckP99); p99 > 0 {
		ack = widget.NewTile(ack.Label, seconds(p99), "p50 "+seconds(rs.Latest(report.AckMedian)), rs.Series(report.AckP99))
	}
	last := widget.NewTile("On local disks", formatBytes(int64(rs.Latest(report.DiskBytes))), "this cluster has no bucket", rs.Series(report.DiskBytes))
	switch {
	case c.ReadReplica:
		last = widget.NewTile("Behind the source", seconds(rs.Latest(report.ReplicaLag)), "this cluster is a read replica", rs.Series(report.ReplicaLag))
	case c.Bucket != nil:
		last = widget.NewTile("Behind in the bucket", roughSeconds(rs.Latest(report.BucketLag)), "for tiered topics", rs.Series(report.BucketLag))
	}
	return []widget.Tile{
		widget.NewTile("Written", perSecond(report.Written), formatRate(rs.Latest(report.Records)), rs.Series(report.Written)),
		widget.NewTile("Read", perSecond(report.Read), "by all consumers", rs.Series(report.Read)),
		ack, last,
	}
}

// roughSeconds is for the lag of the bucket. Tail objects go there about once a second, so less
// than that depends only on the moment of the sample.
func roughSeconds(s float64) string {
	if s > 0 && s < 1 {
		return "<1 s"
	}
	return seconds(s)
}

func overviewCharts(c *Cluster, rs *report.Reports) []widget.Chart {
	charts := []widget.Chart{
		widget.NewChart(rs, "Throughput", "", "bytes/s", widget.LineOf("Written", "accent", report.Written), widget.LineOf("Read", "faint", report.Read)),
		widget.NewChart(rs, "Time to ack", "on the slowest broker", "seconds",
			widget.LineOf("p99", "accent", report.AckP99), widget.LineOf("p50", "faint", report.AckMedian)),
		storedChart(rs),
		widget.NewChart(rs, "Lag", "records that wait", "records",
			widget.LineOf("Groups", "accent", report.GroupLag), widget.LineOf("Tables", "table", report.TableLag)),
	}
	if c.ReadReplica {
		charts = append(charts, sourceLagChart(rs))
	}
	return charts
}

// sourceLagChart is for a read replica.
func sourceLagChart(rs *report.Reports) widget.Chart {
	return widget.NewChart(rs, "Behind the source", "in the slowest partition", "seconds", widget.LineOf("Behind", "bucket", report.ReplicaLag))
}

func storedChart(rs *report.Reports) widget.Chart {
	return widget.NewChart(rs, "Stored", "", "bytes",
		widget.LineOf("Bucket", "bucket", report.BucketBytes), widget.LineOf("Local disks", "disk", report.DiskBytes))
}
