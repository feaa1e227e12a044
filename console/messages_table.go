package console

import (
	"context"
	"time"

	"tidewater/console/internal/browse"
	"tidewater/console/predicate"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/sql"
)

// indexBudget is how long one request of a search may read the topic's table, in addition to
// searchBudget.
const indexBudget = 3 * time.Second

// readWithTable reads a page, and skips the records that the topic's table rules out. Whatever is
// wrong with the table only makes the search read more.
func (m *messageReader) readWithTable(q browse.Query) (browse.Page, error) {
	reading, end := m.v.console.tableMemory.Begin(m.v.ctx, string(m.v.who.Principal))
	defer end()
	left := indexBudget
	timed := func(fn func(ctx context.Context)) {
		began := time.Now()
		ctx, stop := context.WithTimeout(reading, left)
		defer stop()
		fn(ctx)
		left -= time.Since(began)
	}
	var index *sql.Index
	if !m.q.withoutTable && !m.withoutTable && !m.q.Follow && q.NoRoom == nil {
		timed(func(ctx context.Context) { index = m.openIndex(ctx) })
	}
	if index != nil {
		q.Skip = func(partition int32, offset int64, backward bool) (n int64) {
			timed(func(ctx context.Context) { n = index.Skip(ctx, partition, offset, backward) })
			return n
		}
	}
	page, err := browse.Read(m.v.ctx, m.log, q)
	if page.Skipped == 0 && (left <= 0 || index != nil && index.Err != nil) {
		m.withoutTable = true
	}
	return page, err
}

// openIndex returns nil if the search cannot use a table.
func (m *messageReader) openIndex(ctx context.Context) *sql.Index {
	c := m.v.cluster
	t := c.View().TopicByName(m.topic)
	if t == nil || c.Table == nil {
		return nil
	}
	settings := c.Settings(t).Iceberg
	test, ok := predicate.Of(predicate.Search{Filter: m.q.Filter, Key: m.q.Key, Value: m.q.Value})
	if !ok || !settings.On() {
		return nil
	}
	table, _, err := c.Table(ctx, t)
	if err != nil {
		return nil
	}
	return sql.NewIndex(table, snapshot.Owner{Topic: t.ID, Incarnation: c.View().Identity().Incarnation}, test, queryLimits)
}
