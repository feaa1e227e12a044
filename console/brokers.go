package console

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"

	"tidewater/broker/admin"
	"tidewater/broker/admin/bill"
	"tidewater/console/report"
	"tidewater/console/widget"
	"tidewater/security/auth"
)

// brokerRow is a broker with its disks. Report is nil if it has not answered.
type brokerRow struct {
	admin.BrokerStatus
	Tag        tag
	Controller bool
	Report     *report.Report
	Written    float64
	Ack        string
}

type diskRow struct {
	report.Disk
	Broker int32
	Used   widget.Bar
	Tag    tag
}

func brokersPage(v *pageRequest) error {
	if err := v.need(auth.Describe, auth.Cluster, auth.ClusterName); err != nil {
		return err
	}
	status, rs := v.cluster.Admin.Status(v.ctx), v.cluster.Reports.Ask(v.ctx, report.Request{})
	var brokers []brokerRow
	var disks []diskRow
	for _, b := range status.Brokers {
		row := brokerRow{BrokerStatus: b, Tag: tag{b.State, "warn"}, Controller: b.ID == status.Controller, Ack: "–"}
		if !b.Up {
			row.Tag.Tone = "bad"
		} else if b.State == "active" {
			row.Tag.Tone = "ok"
		}
		if i := slices.IndexFunc(rs.Brokers, func(r *report.Report) bool { return r.Node == b.ID }); i >= 0 {
			row.Report = rs.Brokers[i]
			row.Written = row.Report.Latest[report.Written]
			if p99, ok := row.Report.Latest[report.AckP99]; ok {
				row.Ack = seconds(p99)
			}
			for _, d := range row.Report.Disks {
				disks = append(disks, newDiskRow(b.ID, d))
			}
		}
		brokers = append(brokers, row)
	}
	found := findings(status)
	for i := range found {
		if found[i].URL == "/brokers" {
			found[i].URL = ""
		}
	}
	return v.render("brokers", page{Title: "Brokers", Section: "/brokers", Live: true, Data: map[string]any{
		"Health": clusterVerdict(status, len(found)), "Findings": found, "Status": status, "Brokers": brokers, "Disks": disks,
		"Proxy": v.reachable(v.cluster.Proxy),
	}})
}

// reachable returns the URL of one of this broker's servers as the visitor can use it, or nil if
// listening is empty or no URL.
func (v *pageRequest) reachable(listening string) *url.URL {
	u, err := url.Parse(listening)
	if err != nil || listening == "" {
		return nil
	}
	// A server that listens on all addresses is at the host by which the browser came.
	if addr, err := netip.ParseAddr(u.Hostname()); err == nil && addr.IsUnspecified() {
		u.Host = net.JoinHostPort((&url.URL{Host: v.r.Host}).Hostname(), u.Port())
	}
	return u
}

func newDiskRow(broker int32, d report.Disk) diskRow {
	row := diskRow{Disk: d, Broker: broker, Tag: tag{Text: "unknown"}}
	if d.Total > 0 && d.Free >= 0 {
		row.Tag = tag{fmt.Sprintf("%.0f %% used", 100*float64(d.Total-d.Free)/float64(d.Total)), "ok"}
		row.Used = widget.NewBar(row.Tag.Text, d.Total, widget.Of("disk", d.Total-d.Free))
		if d.Free < d.Total/10 {
			row.Tag.Tone = "warn"
		}
	}
	if d.Failure != "" {
		row.Tag = tag{"failed", "bad"}
	}
	return row
}

// bucketRow is a tiered topic. Waiting counts the records that the bucket lacks.
type bucketRow struct {
	topicRow
	Waiting lag
	// Requests to the store in a month, and their cost; "" without prices.
	Requests int64
	Cost     string
}

func bucketPage(v *pageRequest) error {
	if err := v.need(auth.Describe, auth.Cluster, auth.ClusterName); err != nil {
		return err
	}
	if v.cluster.Bucket == nil {
		return v.render("bucket", page{Title: "Bucket", Section: "/bucket"})
	}
	if v.cluster.ReadReplica {
		return replicaBucketPage(v)
	}
	span, spans := v.span()
	rs := v.cluster.Reports.Ask(v.ctx, report.Request{Partitions: true, Bucket: true, Span: span,
		Series: []string{report.BucketBytes, report.DiskBytes, report.WatchedLag, report.BucketLag}})
	var requests bill.Bill
	if s := v.cluster.Admin.Bill; s != nil {
		requests = s.Read(v.ctx)
	}
	var rows []bucketRow
	for _, t := range v.topicRows(rs.Topics()) {
		if !t.Tiered {
			continue
		}
		row := bucketRow{topicRow: t, Requests: int64(requests.Monthly[t.Name].Count())}
		if p := requests.Prices; p != nil {
			row.Cost = formatMoney(requests.Monthly[t.Name].Cost(&p.RequestPrices), p.Currency)
		}
		for _, p := range t.Led {
			row.Waiting.add(p, p.BucketEnd)
		}
		rows = append(rows, row)
	}
	slices.SortStableFunc(rows, func(a, b bucketRow) int { return cmp.Compare(b.BucketBytes, a.BucketBytes) })
	problems := v.problems(admin.ProblemBucket)
	h := verdict{Tone: "ok", Headline: "The bucket keeps up.",
		Detail: fmt.Sprintf("It is %s behind. If all brokers were lost now, a restore would bring back the tiered topics up to that point.",
			roughSeconds(rs.Latest(report.BucketLag)))}
	h.Detail += lostTopicsNote(v)
	watched := watchViewOf(v.cluster)
	if len(watched.Findings) > 0 {
		h.Tone, h.Headline = "warn", watched.headline()
	}
	if len(problems) > 0 || rs.Latest(report.BucketLag) > lateAfter.Seconds() {
		h.Tone, h.Headline = "warn", "The bucket needs you."
	}
	for _, f := range watched.Findings {
		f.URL = "" // it leads to this page
		problems = append(problems, f)
	}
	shown, pages := paginate(v, rows)
	return v.render("bucket", page{Title: "Bucket", Section: "/bucket", Data: map[string]any{
		"Health": h, "Findings": problems, "Location": v.cluster.Bucket(), "Rows": shown, "Pager": pages, "Missing": missingNote(rs), "Spans": spans,
		"Tiles": slices.Concat(costTiles(rs), recoveryTiles(v, rs)), "Jobs": jobRows(v, rs), "Incarnation": v.cluster.View().Identity().Incarnation,
		"Charts": append([]widget.Chart{storedChart(rs),
			widget.NewChart(rs, "Behind in the bucket", "", "seconds", widget.LineOf("Behind", "bucket", report.BucketLag))},
			watched.charts(rs)...), "Watched": watched,
	}}.withCharts())
}

// replicaBucketPage is the page Bucket of a read replica, which stores nothing there.
func replicaBucketPage(v *pageRequest) error {
	span, spans := v.span()
	rs := v.cluster.Reports.Ask(v.ctx, report.Request{Partitions: true, Bucket: true, Span: span, Series: []string{report.ReplicaLag}})
	rows := slices.DeleteFunc(v.topicRows(rs.Topics()), func(t topicRow) bool { return !t.Followed })
	behind, problems := rs.Latest(report.ReplicaLag), v.problems(admin.ProblemBucket, admin.ProblemReplica)
	h := verdict{Tone: "ok", Headline: "This cluster is a read replica.",
		Detail: fmt.Sprintf("It follows the cluster %s. It only reads the bucket, and is %s behind it.", v.cluster.Source, seconds(behind))}
	if len(problems) > 0 || behind > lateAfter.Seconds() {
		h.Tone, h.Headline = "warn", "This read replica needs you."
	}
	tiles := []widget.Tile{
		widget.NewTile("Behind the source", seconds(behind), "by what the source has in the bucket", nil),
		widget.NewTile("Followed topics", formatCount(int64(len(rows))), "are read-only here", nil),
		widget.NewTile("Brokers", fmt.Sprint(len(rs.Brokers)), "serve this read replica", nil),
		costTiles(rs)[1], // only the requests cost money
	}
	shown, pages := paginate(v, rows)
	return v.render("bucket_replica", page{Title: "Bucket", Section: "/bucket", Data: map[string]any{
		"Health": h, "Findings": problems, "Location": v.cluster.Bucket(), "Rows": shown, "Pager": pages, "Missing": missingNote(rs), "Spans": spans,
		"Tiles": tiles, "Chart": sourceLagChart(rs),
	}}.withCharts())
}
