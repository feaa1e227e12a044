package tables

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/catalog"
	"tidewater/catalog/external"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/worker"
	"tidewater/internal/observe/problem"
	"tidewater/internal/tablefile"
	"tidewater/internal/topicconfig"
)

// busyMax is how long one round or job of a committer may take before that is a problem. A round
// takes seconds.
const busyMax = 10 * time.Minute

// A table is late if work has been due for as long as its target lag, within these bounds. A round
// for a reader is late after lateMin.
const lateMin, lateMax = 15 * time.Second, time.Minute

// keepsRecords ends the remedy for a table that is not written.
const keepsRecords = "Until then, the topic takes records, and retention keeps those that the table lacks"

// Problems returns the tables of this broker that do not start, fail, hang, are behind or lack
// records, and those for which it slows producers.
func (t *Tables) Problems() []problem.Problem {
	now := time.Now()
	out := slices.Concat(t.lagging(now), perCatalog(publicationFaults(t.all(), now)), t.loads.problems(now), t.Final.problems(now),
		vendingProblems(t.opened.Load()), unapplied(t.all()), rebuildProblems(t.all()))
	t.backpressure.each(func(topic string, p *topicLimit) {
		if p.logged {
			out = append(out, problem.Problem{Cause: fmt.Sprintf("producers of topic %s are slowed, since its table does not keep up", topic),
				Remedy: "add partitions, cores or brokers, or raise tidewater.iceberg.max.lag.ms (-1 never slows producers)"})
		}
	})
	// The status shows only the first problems, so many notices must not hide a stopped table.
	byUrgency := [][]problem.Problem{perCatalog(t.failing(now)), out, deviationProblems(t.all()), notices(t.all(), now), keyProblems(t.all(), now)}
	for _, some := range byUrgency {
		slices.SortFunc(some, func(x, y problem.Problem) int { return cmp.Compare(x.Cause, y.Cause) })
	}
	return slices.Concat(byUrgency...)
}

// lagging returns one problem for all tables that work and are late, and one for all that leave a
// partition out.
func (t *Tables) lagging(now time.Time) (out []problem.Problem) {
	var late, lateElsewhere, partial []string
	for _, one := range t.all() {
		behind, topic := one.loop.Behind(now), t.cfg.View().Topic(one.id)
		switch status, _ := one.loop.Status(); {
		case one.loop.Failure() != nil || topic == nil:
		case status.LeftOut != nil:
			partial = append(partial, one.name)
		case behind <= max(lateMin, min(t.cfg.Settings(topic).Iceberg.TargetLag, lateMax)) && one.loop.ReaderDelay(now) <= lateMin:
		case one.external != "":
			lateElsewhere = append(lateElsewhere, one.name)
		default:
			late = append(late, one.name)
		}
	}
	if len(lateElsewhere) > 0 {
		out = append(out, problem.Problem{Cause: "tables in external catalogs are behind: " + someTopics(lateElsewhere),
			Remedy: "check that those catalogs and their stores answer. Wait, if a table is reading a long log for the first time"})
	}
	if len(late) > 0 {
		out = append(out, problem.Problem{Cause: "tables are behind, because the broker has too much work for them or the bucket is slow: " + someTopics(late),
			Remedy: "check that the bucket answers. Wait, if a table is reading a long log for the first time. Otherwise raise or remove " +
				"tidewater.iceberg.target.lag.ms (queries through the catalog get the newest records without it), or add cores, memory or brokers"})
	}
	if len(partial) > 0 {
		out = append(out, problem.Problem{Cause: "tables lack the records of partitions that cannot be read: " + someTopics(partial),
			Remedy: "start the brokers of these partitions. Until then queries fail, unless the topic has tidewater.iceberg.allow.incomplete=true, " +
				"which also allows deletions of records that the table lacks"})
	}
	return out
}

// noticeShown is how long a table's notice is a problem. Its cause stays, but by then the queries
// have been changed.
const noticeShown = 7 * 24 * time.Hour

// aheadMax is how far the time of a snapshot may be ahead of this broker's clock.
const aheadMax = 15 * time.Second

// notices returns a problem for each table with a recent commit.Notice, or a time in the future.
func notices(tables []*tableWriter, now time.Time) (out []problem.Problem) {
	for _, one := range tables {
		s, _ := one.loop.Status()
		if s.HeadTime.Sub(now) > aheadMax {
			out = append(out, problem.Problem{
				Cause:  fmt.Sprintf("table %s has snapshots dated %s, and DuckDB misses their rows until then", s.Table, s.HeadTime.UTC().Format(time.RFC3339)),
				Remedy: "correct the clocks of all brokers and engines. Then wait for that time, or rename the table to get a new one from the log"})
		}
		if now.Sub(s.Notice.Since).Abs() < noticeShown {
			out = append(out, problem.Problem{Cause: fmt.Sprintf("in table %s, %s", s.Table, s.Notice.Text),
				Remedy: "tell those who query the table. This notice ends after a week, or with the next commit after the table property " +
					snapshot.PropertyNotice + " is removed"})
		}
	}
	return out
}

// unapplied returns a problem for each table that does not follow a property of its topic.
func unapplied(tables []*tableWriter) (out []problem.Problem) {
	for _, one := range tables {
		if s, _ := one.loop.Status(); s.Unapplied != nil {
			out = append(out, problem.Problem{Cause: fmt.Sprintf("table %s does not follow a property of its topic: %v", s.Table, s.Unapplied),
				Remedy: "correct the property with 'tidewater topic alter " + one.name + "', or run 'tidewater table rebuild " +
					one.ident.String() + "'. Until then, the table gets its rows as before"})
		}
	}
	return out
}

func (t *Tables) failing(now time.Time) (out []tableProblem) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, p := range t.unstarted {
		p.topic = id
		out = append(out, p)
	}
	for _, one := range t.topics {
		if since, busy := one.loop.BusySince(); busy && now.Sub(since) > busyMax {
			p := problem.Problem{Cause: fmt.Sprintf("the work on table %s has not ended since %s", one.ident, since.UTC().Format(time.RFC3339)),
				Remedy: "check that the bucket answers, and what engines have committed to the table; " +
					"to end the work, set tidewater.iceberg.mode=disabled with tidewater.iceberg.allow.incomplete=true, and set both back. " + keepsRecords}
			out = append(out, tableProblem{Problem: p, topic: one.id})
		} else if err := one.loop.Failure(); err != nil {
			out = append(out, tableProblem{failure(one.ident, err), one.ident.String(), sharedFailure(one, err), one.id})
		}
	}
	return out
}

// failure is the problem of a table whose last round failed.
func failure(ident catalog.Ident, err error) problem.Problem {
	p := problem.Problem{Cause: fmt.Sprintf("writing table %s has failed: %v", ident, err),
		Remedy: "fix the cause; the broker retries automatically. Until then, retention keeps the records that the table lacks"}
	var stopped *snapshot.StoppedError
	var crash *worker.CrashError
	switch {
	case errors.As(err, &crash):
		p.Cause = fmt.Sprintf("table %s is stopped: %v", ident, err)
		p.Remedy = "the broker tries again each minute. If the worker lacks memory, raise --memory. If that does not help, " +
			"report the fault, and pass the batch with tidewater.iceberg.mode=key_value or 'tidewater topic trim'. " + keepsRecords
	case errors.As(err, &stopped) && len(stopped.Choices) > 0:
		p.Cause, p.Remedy = stopped.Cause(), stopped.Remedy()
	case stopped != nil:
		p.Cause = stopped.Cause()
	case errors.Is(err, catalog.ErrUnreadable):
		p.Remedy = "register an earlier metadata file for the table, or drop the table, which the broker then makes again from the log. " + keepsRecords
	case errors.Is(err, tablefile.ErrRefused) && !errors.Is(err, catalog.ErrInvalid):
		p.Remedy = "with an engine, roll the table back to a snapshot without that file, and expire the later ones; " +
			"or rename or drop the table, which the broker then makes again from the log. " + keepsRecords
	}
	return p
}

// unstartable is the problem of a topic whose committer cannot start, or cannot use the topic's
// properties.
func unstartable(topic string, s *topicconfig.Iceberg, err error) tableProblem {
	f := tableProblem{table: Ident(topic, s.Namespace).String()}
	change := "correct the topic's tidewater.iceberg properties with 'tidewater topic alter " + topic + "'"
	if errors.Is(err, external.ErrNotAllowed) {
		change = "correct the setting external-catalogs and restart the broker, or " + change
		f.shared = "catalog " + s.Catalog + " is missing or not allowed"
	} else if errors.Is(err, catalog.ErrInvalid) {
		change = "run 'tidewater topic alter " + topic + " --set tidewater.iceberg.namespace=NAME'"
	} else if errors.Is(err, errMemoryExhausted) {
		change = "the table starts when memory is free. Delete unused topics, raise the setting memory"
		f.shared = "the broker has no memory left for large schemas"
	}
	f.Problem = problem.Problem{Cause: fmt.Sprintf("the table of topic %s cannot start: %v", topic, err),
		Remedy: change + ", or set tidewater.iceberg.mode=disabled. " + keepsRecords}
	return f
}
