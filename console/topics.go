package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"tidewater/broker/admin"
	"tidewater/console/report"
	"tidewater/console/widget"
	"tidewater/internal/topicconfig"
	"tidewater/security/auth"
)

// topicRow is a topic in a list.
type topicRow struct {
	report.Topic
	Name                 string
	Internal, Tiered     bool
	Followed             bool // by this read replica
	Kinds                string
	Partitions, Replicas int
	Health               tag
	Where                widget.Bar
}

// topicRows returns the topics that the visitor may describe, by name.
func (v *pageRequest) topicRows(reported map[string]report.Topic) (rows []topicRow) {
	for _, t := range v.cluster.View().Topics() {
		if !v.may(auth.Describe, auth.Topic, t.Name) {
			continue
		}
		settings := v.cluster.Settings(t)
		var kinds []string
		for _, kind := range v.topicTags(t, &settings) {
			kinds = append(kinds, kind.Text)
		}
		rows = append(rows, topicRow{
			Topic: reported[t.Name], Name: t.Name, Internal: t.Internal || strings.HasPrefix(t.Name, "_"), Tiered: settings.Tiered, Followed: t.Followed(),
			Kinds: cmp.Or(strings.Join(kinds, " · "), "local"), Partitions: len(t.Partitions),
			Replicas: t.ReplicationFactor(), Where: bytesBar(reported[t.Name]),
		})
	}
	slices.SortFunc(rows, func(a, b topicRow) int { return cmp.Compare(a.Name, b.Name) })
	return rows
}

func totalOf(rows []topicRow) (total report.Topic) {
	for _, t := range rows {
		total.Bytes += t.Bytes
		total.BucketBytes += t.BucketBytes
		total.DiskBytes += t.DiskBytes
		total.Rate += t.Rate
	}
	return total
}

var healthy = tag{"healthy", "ok"}

// healthOf returns the state of the worst of some partitions.
func healthOf(partitions ...admin.PartitionStatus) tag {
	switch {
	case slices.ContainsFunc(partitions, func(p admin.PartitionStatus) bool { return p.Leader < 0 }):
		return tag{"no leader", "bad"}
	case slices.ContainsFunc(partitions, func(p admin.PartitionStatus) bool { return len(p.Missing) > 0 }):
		return tag{"replica missing", "warn"}
	case slices.ContainsFunc(partitions, func(p admin.PartitionStatus) bool { return len(p.Adding)+len(p.Removing) > 0 }):
		return tag{"moving", "accent"}
	}
	return healthy
}

// urgency orders tones, the worst first.
func urgency(t tag) int { return map[string]int{"bad": -2, "warn": -1}[t.Tone] }

// oneIf orders false before true.
func oneIf(b bool) int { return map[bool]int{true: 1}[b] }

func topicsPage(v *pageRequest) error {
	statuses, err := v.cluster.Admin.Partitions("")
	if err != nil {
		return err
	}
	byTopic := map[string][]admin.PartitionStatus{}
	for _, p := range statuses {
		byTopic[p.Topic] = append(byTopic[p.Topic], p)
	}
	rs := v.cluster.Reports.Ask(v.ctx, report.Request{Partitions: true})
	rows := v.topicRows(rs.Topics())
	var own, internal, ill, unwritten int64
	for i := range rows {
		t := &rows[i]
		if t.Health = healthOf(byTopic[t.Name]...); urgency(t.Health) < 0 {
			ill++
		} else if t.TableFailing {
			t.Health = tag{"table not written", "warn"}
			unwritten++
		}
		if t.Internal {
			internal++
		} else {
			own++
		}
	}
	// Topics with trouble come first, internal ones last.
	slices.SortStableFunc(rows, func(a, b topicRow) int {
		return cmp.Or(urgency(a.Health)-urgency(b.Health), oneIf(a.Internal)-oneIf(b.Internal))
	})
	total := totalOf(rows)
	h := verdict{Tone: "ok", Headline: "All topics are healthy.", Detail: fmt.Sprintf("%s and %s, with %s. Producers write %s.",
		plural(own, "topic"), plural(internal, "internal one"), formatBytes(total.Bytes), formatRate(total.Rate))}
	if ill > 0 {
		h.Tone, h.Headline, h.Next = rows[0].Health.Tone, "A leader or a replica is missing in "+plural(ill, "topic")+".",
			&link{Text: "See the brokers", URL: "/brokers"}
	} else if unwritten > 0 {
		h.Tone, h.Headline, h.Next = "warn", "The cluster does not write the table of "+plural(unwritten, "topic")+".", whyUnwritten
	}
	headings := sortTopics(v, rows)
	shown, pages := paginate(v, rows)
	return v.render("topics", page{Title: "Topics", Section: "/topics", Live: true,
		Actions: []link{{Text: "Create topic", URL: "/create-topic"}}, Data: map[string]any{
			"Health": h, "Rows": shown, "Pager": pages, "Missing": missingNote(rs), "Own": own, "Sort": headings,
		}})
}

// sortHeading is the heading of a column that sorts its list. Order is a value of aria-sort.
type sortHeading struct{ Text, URL, Order string }

// sortTopics sorts by the column that the query parameter "sort" names, in descending order if a
// "-" comes before it. It returns the headings by their names. Their links lead to the first page.
func sortTopics(v *pageRequest, rows []topicRow) map[string]sortHeading {
	by, descending := strings.CutPrefix(v.r.URL.Query().Get("sort"), "-")
	headings := map[string]sortHeading{}
	for text, compare := range map[string]func(a, b topicRow) int{
		"Topic":      func(a, b topicRow) int { return cmp.Compare(a.Name, b.Name) },
		"State":      func(a, b topicRow) int { return urgency(b.Health) - urgency(a.Health) },
		"Partitions": func(a, b topicRow) int { return a.Partitions - b.Partitions },
		"Replicas":   func(a, b topicRow) int { return a.Replicas - b.Replicas },
		"Written":    func(a, b topicRow) int { return cmp.Compare(a.Rate, b.Rate) },
		"Size":       func(a, b topicRow) int { return cmp.Compare(a.Bytes, b.Bytes) },
	} {
		name := strings.ToLower(text)
		order, next := "none", "-"+name
		switch {
		case name == by && descending:
			slices.SortStableFunc(rows, func(a, b topicRow) int { return compare(b, a) })
			order, next = "descending", name
		case name == by:
			slices.SortStableFunc(rows, compare)
			order = "ascending"
		case name == "topic": // a first click shows the largest numbers, but the first names
			next = name
		}
		headings[text] = sortHeading{text, "/topics?sort=" + next, order}
	}
	return headings
}

// partitionRow is a partition on the page of its topic. Log is nil if its leader has not answered.
type partitionRow struct {
	admin.PartitionStatus
	Health tag
	Why    reason
	Log    *report.Partition
	Bars   []widget.Bar
}

func partitionsPage(v *pageRequest) error {
	p, t, err := v.topicPage("partitions")
	if err != nil {
		return err
	}
	statuses, err := v.cluster.Admin.Partitions(t.Name)
	if err != nil {
		return err
	}
	span, spans := v.span()
	series := report.TopicRecords(t.Name)
	rs := v.cluster.Reports.Ask(v.ctx, report.Request{Partitions: true, Topic: t.Name, Series: []string{series}, Span: span})
	topic, settings := rs.Topics()[t.Name], v.cluster.Settings(t)
	var rows []partitionRow
	for _, s := range statuses {
		why := partitionReason(s, topic)
		rows = append(rows, partitionRow{PartitionStatus: s, Health: cmp.Or(why.Tag, healthOf(s)), Why: why, Log: topic.Led[s.Partition]})
	}
	slices.SortStableFunc(rows, func(a, b partitionRow) int { return reasonRank(a.Why) - reasonRank(b.Why) })
	shown, pages := paginate(v, rows)
	for i := range shown {
		shown[i].Bars = partitionBars(shown[i].Log, &settings)
	}
	kept := "kept without a time limit"
	if settings.CleanupDelete && settings.Retention != topicconfig.Unlimited {
		kept = "kept for " + formatDuration(settings.Retention)
	}
	inBucket := widget.NewTile("In the bucket", formatBytes(topic.BucketBytes), "a restore brings these back", nil)
	if t.Followed() {
		inBucket = widget.NewTile(inBucket.Label, "all", "the source has the size", nil)
	} else if !settings.Tiered {
		inBucket.Note = "the topic is not tiered"
	}
	p.Data = map[string]any{
		"Health": partitionsVerdict(rows), "Rows": shown, "Pager": pages, "Missing": missingNote(rs),
		"Spans": spans, "Tiered": settings.Tiered, "Table": settings.Iceberg.On(),
		"Tiles": []widget.Tile{
			widget.NewTile("Written", formatRate(topic.Rate), "to "+plural(int64(len(statuses)), "partition"), nil),
			widget.NewTile("Offsets", formatCount(topic.Offsets), kept, nil),
			widget.NewTile("On local disks", formatBytes(topic.DiskBytes), "with "+plural(int64(t.ReplicationFactor()), "replica"), nil),
			inBucket,
		},
		"Chart": widget.NewChart(rs, "Written", "", "records/s", widget.LineOf("Written", "accent", series)),
	}
	return v.render("partitions", p.withCharts())
}

// partitionBars returns a bar that shows from where each offset of a partition is read, and one
// for each copy: in the bucket, and in the table.
func partitionBars(p *report.Partition, s *topicconfig.Settings) []widget.Bar {
	if p == nil {
		return nil
	}
	within := func(offset int64) int64 { return max(min(offset, p.End), p.Start) - p.Start }
	total, memory := within(p.End), within(p.MemoryStart)
	local := min(within(p.LocalStart), memory)
	label := fmt.Sprintf("%s offsets are read from the bucket, %s from local disk, %s from memory",
		formatCount(local), formatCount(memory-local), formatCount(total-memory))
	bars := []widget.Bar{widget.NewBar(label, total, widget.Of("bucket", local), widget.Of("disk", memory-local), widget.Of("memory", total-memory))}
	if n := within(p.BucketEnd); s.Tiered {
		bars = append(bars, widget.NewBar(formatCount(n)+" offsets are in the bucket", total, widget.Of("bucket", n)))
	}
	if n := within(p.TableEnd); s.Iceberg.On() {
		bars = append(bars, widget.NewBar(formatCount(n)+" offsets are in the table", total, widget.Of("rows", n)))
	}
	return bars
}

// topicHome leads to the first tab of a topic.
func topicHome(v *pageRequest) error {
	_, t, err := v.topicPage("")
	if err != nil {
		return err
	}
	return v.redirect(topicURL(t.Name, "partitions"))
}
