package tables

import (
	"time"

	"tidewater/iceberg/commit"
	"tidewater/internal/logio"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// Metrics say whether tables keep up with their topics.
func (t *Tables) Metrics() metrics.Collector {
	return append(vendingMetrics(func() *Tables { return t }),
		metrics.Gauges("table_behind_seconds", "Time for which a commit of a topic's table has been due and not done. "+
			"0 while its records only wait for a reader or for the target lag.", []string{"topic"},
			func() []metrics.Sample { return behind(t.all(), time.Now()) }),
		metrics.Counter("table_tasks_total", "Translations and merges that this broker has done as its part of a busy table's work.",
			func() float64 { return float64(t.tasks.done.Load()) }),
		metrics.Counter("table_failed_loads_total", "Loads of tables that failed because the table did not catch up with its topic in time.",
			func() float64 { return float64(t.loads.failed.Load()) }),
		metrics.Counter("table_stale_loads_total",
			"Loads that got a table as it was: it is stopped or keeps failing, its uploads are paused, or its topic allows that.",
			func() float64 { return float64(t.loads.stale.Load()) }),
		metrics.Gauges("table_lag_records", "Committed offsets, in the partitions that this broker leads, that are not in the topic's table yet.",
			[]string{"topic"}, t.lag),
		metrics.Gauges("table_lag_seconds", "Time for which a topic's table has lacked its oldest missing record, since this broker leads its partition. "+
			"Without readers it grows up to the target lag. Checked every five seconds.", []string{"topic"}, t.ages.read),
		metrics.Counters("table_producer_delay_seconds_total",
			"How long producers had to wait because the topic's table was further behind than tidewater.iceberg.max.lag.ms.", "topic", t.delays),
		metrics.Counters("table_commits_total", "Commits that added records to a topic's table, since this broker writes the table.", "topic",
			func() []metrics.Sample { return t.each(func(s commit.Status) int64 { return s.Commits }) }),
		metrics.Counters("table_dead_letters_total",
			"Records of a topic that did not fit its table and became dead letters, since this broker writes the table.", "topic",
			func() []metrics.Sample { return t.each(func(s commit.Status) int64 { return s.DeadLetters }) }),
		metrics.Counters("table_dropped_records_total", "Records of a topic that did not fit its table and were dropped, since this broker writes the table.",
			"topic",
			func() []metrics.Sample { return t.each(func(s commit.Status) int64 { return s.Dropped }) }),
		metrics.Gauges("table_rebuild_lag_records", "Offsets of a topic's table that its rebuild has yet to read. Absent without a rebuild.",
			[]string{"topic"}, func() []metrics.Sample { return rebuildBacklogs(t.all()) }),
		metrics.Gauges("table_files", "Data files of a topic's table.", []string{"topic"},
			func() []metrics.Sample { return t.each(func(s commit.Status) int64 { return s.Files }) }),
		metrics.Gauges("table_small_files",
			"Data files of a topic's table that are small enough to be merged. A number that keeps growing means that merging does not keep up.",
			[]string{"topic"}, func() []metrics.Sample { return t.each(func(s commit.Status) int64 { return s.Merges.Waiting }) }),
		metrics.Counters("table_merged_files_total", "Small data files that were merged into larger ones, since this broker writes the table.", "topic",
			func() []metrics.Sample { return t.each(func(s commit.Status) int64 { return s.Merges.Files }) }),
		metrics.Counters("table_merged_bytes_total", "Size of the small data files that were merged into larger ones, since this broker writes the table.",
			"topic",
			func() []metrics.Sample { return t.each(func(s commit.Status) int64 { return s.Merges.Bytes }) }),
		metrics.Gauges("table_snapshots", "Snapshots of a topic's table.", []string{"topic"},
			func() []metrics.Sample { return t.each(func(s commit.Status) int64 { return s.Snapshots }) }),
		metrics.Counters("table_expired_snapshots_total", "Old snapshots that were removed, since this broker writes the table.", "topic",
			func() []metrics.Sample { return t.each(func(s commit.Status) int64 { return s.Expired }) }),
		metrics.Counters("table_deleted_files_total", "Files that were deleted because no snapshot refers to them, since this broker writes the table.",
			"topic",
			func() []metrics.Sample { return t.each(func(s commit.Status) int64 { return s.Deleted }) }),
		metrics.Counters("table_uncarried_values_total",
			"Values that Debezium left out of an update and that no earlier row had, since this broker writes the table. They are null.", "topic",
			func() []metrics.Sample { return t.each(func(s commit.Status) int64 { return s.Uncarried }) }),
		metrics.Gauges("table_publication_failing_seconds", "Time for which the publication of a topic's table to Glue has failed. Absent while it works.",
			[]string{"topic"}, func() []metrics.Sample { return publicationDelays(t.all(), time.Now()) }),
		metrics.Counters("table_skipped_events_total",
			"Events of Debezium that were skipped for a position below that of an earlier truncate, since this broker writes the table.", "topic",
			func() []metrics.Sample { return t.each(func(s commit.Status) int64 { return s.Skipped }) }),
		metrics.Gauges("table_deviations", "Records, rows or columns in which a topic's table differs from its source, accepted or not. Absent while 0.",
			[]string{"topic", "kind"}, func() []metrics.Sample { return deviationCounts(t.all()) }),
		metrics.Gauge("tables_deviating", "Tables with one row per key, written by this broker, whose deviations are neither repaired nor accepted.",
			func() float64 { return deviating(t.all()) }),
		metrics.Gauge("table_key_index_bytes", "Part of key-index-bytes that the tables with one row per key use on this broker.",
			func() float64 { return float64(t.keys.Bytes()) }),
		metrics.Gauge("tables_failing",
			"Tables written by this broker that cannot start, hang, or whose last commit round failed; see the broker's log. 0 on a fenced cluster.",
			func() float64 { return float64(len(t.failingTopics())) }),
		metrics.Gauges("table_failing", "1 for each table that tidewater_tables_failing counts. Absent for the others.", []string{"topic"}, t.failingTopics),
	)
}

func (t *Tables) failingTopics() (out []metrics.Sample) {
	if t.cfg.Fenced() {
		return nil // the new cluster has taken the tables over
	}
	seen := map[record.TopicID]bool{} // a table can fail, and also have properties that it cannot use
	for _, p := range t.failing(time.Now()) {
		if topic := t.cfg.View().Topic(p.topic); topic != nil && !seen[p.topic] {
			seen[p.topic] = true
			out = append(out, metrics.Of(1, topic.Name))
		}
	}
	return out
}

func behind(tables []*tableWriter, now time.Time) (out []metrics.Sample) {
	for _, one := range tables {
		out = append(out, metrics.Of(one.loop.Behind(now).Seconds(), one.name))
	}
	return out
}

func (t *Tables) lag() (out []metrics.Sample) {
	t.eachLed(func(topic string, _ *topicconfig.Iceberg, led []ledPartition) {
		behind := record.Offset(0)
		for _, p := range led {
			behind += logio.Lag(p.LogStart, p.HighWatermark, p.tableEnd)
		}
		out = append(out, metrics.Of(float64(behind), topic))
	})
	return out
}

func (t *Tables) delays() (out []metrics.Sample) {
	t.backpressure.each(func(topic string, p *topicLimit) { out = append(out, metrics.Of(p.delayed.Seconds(), topic)) })
	return out
}

// each returns a number of the status of each table that is written here.
func (t *Tables) each(of func(commit.Status) int64) (out []metrics.Sample) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, one := range t.topics {
		status, _ := one.loop.Status()
		out = append(out, metrics.Of(float64(of(status)), one.name))
	}
	return out
}
