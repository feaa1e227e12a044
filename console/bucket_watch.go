package console

import (
	"fmt"
	"slices"
	"time"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/console/report"
	"tidewater/console/watch"
	"tidewater/console/widget"
)

// This file has the read replicas and the last drill, for the page Bucket and the overview.

// drillOldAfter is the age from which a drill proves too little. It allows for a weekly schedule.
const drillOldAfter = 8 * 24 * time.Hour

// watchView is what the pages show of package watch. It requires Describe on the cluster.
type watchView struct {
	Replicas []replicaRow
	Drill    drillCard
	Findings []finding
}

// replicaRow is an address of console-replicas. Lag is empty unless it follows this cluster.
type replicaRow struct {
	watch.Replica
	State tag
	Lag   string
}

type drillCard struct {
	watch.Drill
	State tag // of Last
}

// watchViewOf returns the newest results. It waits for no other process.
func watchViewOf(c *Cluster) (w watchView) {
	if c.Watcher == nil {
		return w
	}
	identity := c.View().Identity()
	id := cluster.FormatID(identity.ClusterID)
	for _, r := range c.Watcher.Replicas() {
		state, cause, remedy := judgeReplica(r, id, identity.Incarnation)
		row := replicaRow{Replica: r, State: state}
		if r.Follows(id) {
			row.Lag = roughSeconds(r.Role.LagSeconds)
		}
		w.Replicas = append(w.Replicas, row)
		if cause != "" {
			w.Findings = append(w.Findings,
				finding{tag{"replica", state.Tone}, fmt.Sprintf("The read replica %s %s.", r.Name, cause), remedy, "/bucket#replicas"})
		}
	}
	w.Drill.Drill = c.Watcher.Drill()
	state, found := judgeDrill(w.Drill.Drill, time.Now())
	w.Drill.State, w.Findings = state, append(w.Findings, found...)
	return w
}

// judgeReplica compares a replica's answer with this cluster's ID and incarnation. If an operator
// should act, cause continues the sentence "The read replica NAME".
func judgeReplica(r watch.Replica, id string, incarnation uint64) (state tag, cause, remedy string) {
	const checkURL = "Check its URL in console-replicas."
	role := r.Role
	switch {
	case r.Failure != "":
		return tag{"no answer", "warn"}, "does not answer: " +
			r.Failure, "Check that it runs, and that this broker can reach its admin-addr at the URL in console-replicas."
	case role == nil:
		return tag{Text: "not asked yet"}, "", ""
	case role.Cluster != id && role.Kind == admin.RoleReadReplica:
		return tag{"other source", "warn"}, "follows another cluster, " + role.Cluster, "Check its bucket and replica-of, and its URL in console-replicas."
	case role.Cluster != id:
		return tag{"no replica", "warn"}, "is a broker of another cluster, " + role.Cluster, checkURL
	case role.Kind == admin.RoleRehearsal:
		return tag{"no replica", "warn"}, "is a rehearsed restore, which gets no new records", checkURL
	}
	// The cluster ID stays through restores and promotes. Each of them raises the incarnation.
	writable := role.Kind == admin.RoleWritable
	switch {
	case writable && role.Incarnation > incarnation:
		// Whoever controls the address can claim this. The fence in the bucket is the proof.
		return tag{"promoted", "bad"}, fmt.Sprintf("was promoted or restored, and replaces this cluster as incarnation %d", role.Incarnation),
			"Check that 'tidewater cluster status' calls this cluster fenced. " +
				"Then send clients to the new cluster, stop this one, and run 'tidewater replica failback'."
	case writable && role.Incarnation == incarnation:
		return tag{"no replica", "warn"}, "is a broker of this cluster", "If it was promoted, remove it from console-replicas. Otherwise check its URL there."
	case writable:
		return tag{"replaced", "warn"}, fmt.Sprintf("still runs as the writable incarnation %d, which this cluster has replaced", role.Incarnation),
			"Stop it, run 'tidewater replica failback' on its data directory, and start 'tidewater replica'."
	case role.Incarnation != incarnation:
		return tag{"other source", "warn"}, fmt.Sprintf("follows incarnation %d, and this cluster is incarnation %d", role.Incarnation, incarnation),
			"After a restore or a promote, it changes over within a minute. " +
				"If this stays, run 'tidewater cluster status' on both clusters, and compare their buckets."
	case role.Promoting:
		return tag{"promoting", "warn"}, "is being promoted, which stops the writes of this cluster",
			"'tidewater cluster status' shows whether this cluster still accepts records, and how to go on."
	case role.LagSeconds >= lateAfter.Seconds():
		return tag{"behind", "warn"}, "is " + seconds(role.LagSeconds) + " behind the bucket", "Its own console names the cause. " +
			"Check its access to the bucket, and its free disk space."
	}
	return tag{"follows", "ok"}, "", ""
}

// judgeDrill returns the state of the last drill, and what an operator should do about drills.
func judgeDrill(d watch.Drill, now time.Time) (state tag, found []finding) {
	add := func(tone, cause, remedy string) {
		found = append(found, finding{tag{"drill", tone}, cause, remedy, "/bucket#drill"})
	}
	switch {
	case d.Last == nil:
	case d.Last.Failures > 0:
		state = tag{"failed", "bad"}
		add("bad", "The last restore drill found "+plural(d.Last.Failures, "failure")+", so a restore may not work.",
			"Its report lists the failures. Repair the bucket while the brokers still have the records: 'tidewater bucket check' shows what is missing.")
	case now.Sub(d.Last.Finished) >= drillOldAfter:
		state = tag{"passed long ago", "warn"}
		add("warn", "The last restore drill ended "+formatDuration(now.Sub(d.Last.Finished))+" ago.", "Check that its schedule still runs.")
	default:
		state = tag{"passed", "ok"}
	}
	if d.Failure != "" {
		add("warn", "The console cannot read the result of the restore drill: "+d.Failure+".",
			"Check that a drill of this cluster has ended, and that console-drill-metrics leads to its --metrics-file.")
	}
	return state, found
}

// headline is that of the page Bucket if there are findings, and the bucket itself has no problem.
func (w watchView) headline() string {
	has := func(kind string) bool {
		return slices.ContainsFunc(w.Findings, func(f finding) bool { return f.Kind.Text == kind })
	}
	switch {
	case !has("drill"):
		return "The bucket keeps up, but a read replica needs you."
	case !has("replica"):
		return "The bucket keeps up, but the restore drill needs you."
	}
	return "The bucket keeps up, but a read replica and the restore drill need you."
}

// charts returns the chart of the replicas' lag, or none if the broker watches no replica.
func (w watchView) charts(rs *report.Reports) []widget.Chart {
	if len(w.Replicas) == 0 {
		return nil
	}
	return []widget.Chart{widget.NewChart(rs, "Lag of read replicas", "behind the bucket, of those that answer",
		"seconds", widget.LineOf("Slowest replica", "accent", report.WatchedLag))}
}
