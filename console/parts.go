package console

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidewater/console/report"
	"tidewater/console/widget"
	"tidewater/internal/logio"
)

// This file has the data of the parts in templates/parts.html.

// verdict is the sentence with which a page begins. Tone is "ok", "warn" or "bad".
type verdict struct {
	Tone, Headline, Detail string
	Next                   *link
}

// missingNote says which brokers are not in the numbers of a page; it is empty if all are.
func missingNote(rs *report.Reports) string {
	switch len(rs.Missing) {
	case 0:
		return ""
	case 1:
		return fmt.Sprintf("Broker %d does not answer, so the numbers on this page lack its part.", rs.Missing[0])
	}
	return fmt.Sprintf("Brokers %s do not answer, so the numbers on this page lack their part.", listNodes(rs.Missing))
}

func listNodes(nodes []int32) string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(nodes), "[]"), " ", ", ")
}

// bytesBar shows how much of a topic, or of several, the bucket has. Each record counts once.
func bytesBar(t report.Topic) widget.Bar {
	label := fmt.Sprintf("%s in the bucket, %s only on brokers", formatBytes(t.BucketBytes), formatBytes(t.LocalOnlyBytes()))
	return widget.NewBar(label, t.Bytes, widget.Of("bucket", t.BucketBytes), widget.Of("disk", t.LocalOnlyBytes()))
}

// withCharts adds what a page with charts of the history needs.
func (p page) withCharts() page {
	p.Live = true
	return p.withPlots()
}

func (p page) withPlots() page {
	p.Scripts, p.Styles = append(p.Scripts, "third_party/uPlot.iife.min.js", "charts.js"), append(p.Styles, "third_party/uPlot.min.css")
	return p
}

// withEditor turns each textarea with the attribute data-language into an editor for code.
func (p page) withEditor() page {
	const library = "third_party/prism-code-editor.min"
	p.Scripts, p.Styles = append(p.Scripts, library+".js", "editor.js"), append(p.Styles, library+".css", "editor.css")
	return p
}

// span returns the span that the query parameter "span" chooses, and links to all spans.
func (v *pageRequest) span() (chosen report.Span, links []link) {
	for span, s := range []struct{ value, text string }{{"15m", "15 minutes"}, {"1h", "1 hour"}, {"24h", "24 hours"}} {
		if v.r.URL.Query().Get("span") == s.value {
			chosen = report.Span(span)
		}
		links = append(links, link{Text: s.text, URL: v.withQuery("span", s.value)})
	}
	links[chosen].Current = true
	return chosen, links
}

// withQuery returns the address of the current page with one query parameter changed.
func (v *pageRequest) withQuery(key, value string) string {
	query := url.Values(maps.Clone(v.r.URL.Query()))
	query.Del("done")
	query.Set(key, value)
	return v.r.URL.EscapedPath() + "?" + query.Encode()
}

// rowsMax is how many rows of a list one page shows.
const rowsMax = 100

// pager leads through a list with more than rowsMax rows. First and Last count from 1.
type pager struct {
	First, Last, Total int
	Previous, Next     string
}

// paginate returns the part of a list that the query parameter "page" chooses.
func paginate[T any](v *pageRequest, all []T) ([]T, pager) {
	n, _ := strconv.Atoi(v.r.URL.Query().Get("page")) // anything else is the first page
	n = min(max(n, 1), max((len(all)+rowsMax-1)/rowsMax, 1))
	p := pager{First: (n-1)*rowsMax + 1, Last: min(n*rowsMax, len(all)), Total: len(all)}
	if n > 1 {
		p.Previous = v.withQuery("page", strconv.Itoa(n-1))
	}
	if p.Last < p.Total {
		p.Next = v.withQuery("page", strconv.Itoa(n+1))
	}
	return all[p.First-1 : p.Last], p
}

// ages returns how old the records at some positions are, by their timestamps. The result lacks
// those that no broker could read in time, and all after the first report.TimesMax. An age can be
// noRecord.
func (v *pageRequest) ages(positions []report.Position) map[report.Position]time.Duration {
	ages := map[report.Position]time.Duration{}
	if len(positions) == 0 {
		return ages
	}
	positions = positions[:min(len(positions), report.TimesMax)]
	rs := v.cluster.Reports.Ask(v.ctx, report.Request{Times: positions})
	for i, at := range positions {
		if t, ok := rs.Time(i); ok {
			ages[at] = max(time.Since(t), 0)
		} else if rs.OnlyMarkers(i) {
			ages[at] = noRecord
		}
	}
	return ages
}

// noRecord is the age of a position after which the log has only markers of transactions.
const noRecord time.Duration = -1

// behindByMarkers is lag.Behind at such a position.
var behindByMarkers = tag{"behind by markers", "ok"}

// lag is how far a group or a table is behind the logs that it reads.
type lag struct {
	Records int64
	// Partial is set if the end of some partition is unknown.
	Partial bool
	// Behind says for how long the next record of the partition with the highest lag has waited.
	Behind tag

	// allowed is a time behind that is intended.
	allowed time.Duration
	next    report.Position
	most    int64 // the lag at next
}

// add counts a partition that is read up to offset. p is nil if its leader has not answered.
func (l *lag) add(p *report.Partition, offset int64) {
	if p == nil {
		l.Partial = true
		return
	}
	n := logio.Lag(p.Start, p.End, offset)
	if l.Records += n; n > l.most {
		l.most, l.next = n, report.Position{Topic: p.Topic, Partition: p.Number, Offset: p.End - n}
	}
}

// lateAfter is the time behind from which a lag is shown as a warning.
const lateAfter = time.Minute

// timeLags sets Behind in some lags.
func (v *pageRequest) timeLags(lags []*lag) {
	var positions []report.Position
	for _, l := range lags {
		if l.Records > 0 && !slices.Contains(positions, l.next) {
			positions = append(positions, l.next)
		}
	}
	ages := v.ages(positions)
	for _, l := range lags {
		switch age, known := ages[l.next]; {
		case l.Records == 0 && l.Partial:
			l.Behind = tag{Text: "unknown"}
		case l.Records == 0:
			l.Behind = tag{"up to date", "ok"}
		case !known:
			l.Behind = tag{Text: "behind"}
		case age == noRecord:
			l.Behind = behindByMarkers
		case age < l.allowed+lateAfter:
			l.Behind = tag{formatDuration(age) + " behind", "ok"}
		default:
			l.Behind = tag{formatDuration(age) + " behind", "warn"}
		}
	}
}
