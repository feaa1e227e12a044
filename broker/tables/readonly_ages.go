package tables

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"tidewater/broker/cluster"
	"tidewater/catalog"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/record"
)

// A load on a read replica causes no commit, so its tables are as old as the source's last one. The
// replica compares each table with its own log. A table that has all records costs no request, and
// the others take turns.

const (
	// AgesEvery is the pause between two calls of ReadOnly.CheckAges.
	AgesEvery = 5 * time.Second
	// agesLoadsMax bounds the tables that one call loads. A thousand busy tables take 17 minutes.
	agesLoadsMax = 5
)

// AgeStatus says how old the tables of a read replica are. It is a part of the cluster's status.
type AgeStatus struct {
	// Tables counts the topics with a table. Lacking of them lack records that the replica's log has,
	// and Unchecked have not been compared with the log yet.
	Tables    int `json:"tables"`
	Lacking   int `json:"lacking_records"`
	Unchecked int `json:"unchecked"`
	// Oldest is the topic of the oldest lacking table, and Seconds its age at its last check. A
	// table is as old as its last commit, or as the last moment at which it had all records, if
	// that is later.
	Oldest  string  `json:"oldest,omitempty"`
	Seconds float64 `json:"oldest_seconds"`
}

// tableAge is the last check of one table.
type tableAge struct {
	topic   string
	checked time.Time // zero before the first check
	ends    map[int32]snapshot.Mark
	lacking bool
	age     time.Duration // 0 unless the table is lacking
	// complete is when the table was last seen to have all records; zero if it never was.
	complete time.Time
}

// CheckAges compares some tables with their logs. It has one caller.
func (r *ReadOnly) CheckAges(ctx context.Context) error {
	last, ages := *r.ages.Load(), map[record.TopicID]tableAge{}
	var due []*cluster.Topic
	for _, topic := range r.t.cfg.View().Topics() {
		s := r.t.cfg.Settings(topic).Iceberg
		if _, followed := r.log(record.PartitionID{Topic: topic.ID}); !followed || !s.On() || s.Catalog != "" {
			continue
		}
		one := last[topic.ID]
		one.topic = topic.Name
		if one.checked.IsZero() || one.lacking || r.lacks(topic, one.ends) {
			due = append(due, topic)
		} else {
			one.complete = time.Now()
		}
		ages[topic.ID] = one
	}
	slices.SortStableFunc(due, func(a, b *cluster.Topic) int { return ages[a.ID].checked.Compare(ages[b.ID].checked) })
	var failed error
	for _, topic := range due[:min(len(due), agesLoadsMax)] {
		// After an error the last result stays, and the next turn is another table's.
		one := ages[topic.ID]
		failed = cmp.Or(r.check(ctx, topic, &one), failed)
		one.checked = time.Now()
		ages[topic.ID] = one
	}
	r.ages.Store(&ages)
	return failed
}

// check loads a table, and updates one.
func (r *ReadOnly) check(ctx context.Context, topic *cluster.Topic, one *tableAge) error {
	table, err := r.t.Catalog().LoadTable(ctx, r.t.tableOf(topic))
	if err != nil && !catalog.Unusable(err) {
		return fmt.Errorf("find the age of a table: %w", err)
	}
	since := one.complete
	if one.ends = nil; err == nil {
		offsets, _ := snapshot.ParseOffsets(table.Metadata.Properties()[snapshot.PropertyOffsets]) // an engine's table has none
		one.ends = EndsOf(&offsets, topic.ID)
		if committed := time.UnixMilli(table.Metadata.LastUpdatedMillis()); committed.After(since) {
			since = committed
		}
	}
	if one.lacking, one.age = r.lacks(topic, one.ends), 0; one.lacking && !since.IsZero() {
		one.age = max(time.Since(since), 0)
	}
	return nil
}

// lacks reports whether the log has stable records beyond the ends of a table.
func (r *ReadOnly) lacks(topic *cluster.Topic, ends map[int32]snapshot.Mark) bool {
	for n := range int32(len(topic.Partitions)) {
		if o, ok := r.log(record.PartitionID{Topic: topic.ID, Partition: n}); ok && max(ends[n].End, o.LogStart) < o.LastStable {
			return true
		}
	}
	return false
}

// Ages returns the result of the last checks, or nil if no followed topic has a table.
func (r *ReadOnly) Ages() *AgeStatus {
	all := slices.SortedFunc(maps.Values(*r.ages.Load()), func(a, b tableAge) int {
		return cmp.Or(cmp.Compare(b.age, a.age), cmp.Compare(a.topic, b.topic))
	})
	if len(all) == 0 {
		return nil
	}
	out := &AgeStatus{Tables: len(all)}
	for _, one := range all {
		if one.checked.IsZero() {
			out.Unchecked++
		} else if one.lacking {
			if out.Lacking++; out.Lacking == 1 {
				out.Oldest, out.Seconds = one.topic, one.age.Seconds()
			}
		}
	}
	return out
}

// Metrics returns the ages of the tables.
func (r *ReadOnly) Metrics() metrics.Collector {
	return append(vendingMetrics(func() *Tables { return r.t }), metrics.Gauges("replica_table_age_seconds",
		"Time since a table that lacks records of the read replica's log was last committed or complete. 0 if it has all records.",
		[]string{"topic"}, func() (out []metrics.Sample) {
			for _, one := range *r.ages.Load() {
				if !one.checked.IsZero() {
					out = append(out, metrics.Of(one.age.Seconds(), one.topic))
				}
			}
			return out
		}))
}
