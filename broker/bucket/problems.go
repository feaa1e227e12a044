package bucket

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/observe/problem"
	"tidewater/tiering/archive"
	"tidewater/tiering/restore"
)

// awayAfter is how long work on the bucket must fail before that is a problem:
// single requests fail now and then, and are tried again.
const awayAfter = 20 * time.Second

// behindAfter is how far the bucket may be behind before that is a problem, with one round of tail
// objects a second. A longer interval adds to it.
const behindAfter = 10 * time.Second

// Problems reports that a newer incarnation owns the bucket, or that data do not reach it. A
// fenced cluster reports nothing else, because no other remedy would help.
func (b *Bucket) Problems(now time.Time) []problem.Problem {
	if b.Fenced() {
		return b.failures(now)
	}
	found := append(b.failures(now), b.pausedProblems()...)
	loss := b.restoreLoss(now)
	if loss != "" && len(found) > 0 {
		found[0].Cause += "; " + loss
	} else if loss != "" {
		why, remedy := b.whyBehind(now)
		found = append(found, problem.Problem{Cause: loss + ", because " + why, Remedy: remedy})
	}
	if loss != "" && b.lag.estimated() {
		found[0].Cause += "; this broker has only begun to lead some of these partitions, " +
			"so older acks may be missing, too, or an earlier leader may have uploaded these"
	}
	if len(found) > 0 && !b.Stopped() {
		_, _, err := b.failing(now, 0)
		found[0].Cause += "; " + b.cfg.DiskForecast(!errors.Is(err, objstore.ErrDenied))
	}
	if lost := b.predecessorMonitor.lost.Load(); lost != nil {
		found = append(found, *lost)
	}
	return found
}

// restoreLoss says what a restore would lose now, if the bucket is too far behind.
func (b *Bucket) restoreLoss(now time.Time) string {
	age := b.lag.age(now)
	if age <= behindAfter+max(b.cfg.TailEvery-time.Second, 0) {
		return ""
	}
	behind := slices.DeleteFunc(b.ledHere(), func(l ledLog) bool { return l.there >= l.committed })
	if len(behind) == 0 {
		return ""
	}
	return fmt.Sprintf("a restore would now lose the acks of the last %s (records: up to %d, partitions: %d)",
		age.Round(time.Second), missing(behind), len(behind))
}

// whyBehind returns the cause of a lag that no other problem explains, and its remedy.
func (b *Bucket) whyBehind(now time.Time) (why, remedy string) {
	const checkStore = "check the store, the network to it, and tidewater_bucket_request_seconds; the brokers still have these records"
	if what, _, err := b.failing(now, 0); err != nil {
		return fmt.Sprintf("%s: %v", what, err), checkStore
	}
	round, _ := b.uploader.lastRound()
	switch {
	case b.limiter.Throttling():
		return fmt.Sprintf("uploads are limited to %d bytes per second", b.limits().BytesPerSecond),
			"raise remote.log.manager.copy.max.bytes.per.second to at least twice the rate of producers, or remove it"
	case slices.ContainsFunc(b.archives.List(), awaitsManifest):
		return "this broker still reads the manifests of partitions that it has begun to lead", "wait; if this lasts, " + checkStore
	case round.Holdup == archive.Backlog:
		return "segments are working off a backlog", "wait; if the lag does not fall, " + checkStore
	}
	return "the store is slow or does not answer", checkStore
}

// failures returns the gravest problem that no operator has chosen, if there is one.
func (b *Bucket) failures(now time.Time) []problem.Problem {
	step := b.handover.newest.Load()
	if b.Fenced() && step.Action == restore.Promote {
		return []problem.Problem{{Cause: "this cluster is fenced: a read replica was promoted, and it owns the bucket and the tables; " +
			"tiered topics here reject all writes",
			Remedy: "point clients to the promoted cluster and stop this one; then run 'tidewater replica failback' on each of its brokers"}}
	}
	if b.Fenced() {
		return []problem.Problem{{Cause: "this cluster was restored elsewhere and is fenced: " +
			"the restored cluster owns the bucket and the tables; tiered topics here reject all writes",
			Remedy: "point clients to the restored cluster and stop this one; 'tidewater replica failback' then saves the records that only this cluster has"}}
	}
	if step.Action == restore.Promote {
		return []problem.Problem{{Cause: "a read replica is being promoted: tiered topics here reject all writes", Remedy: ErrPromoting.Error()}}
	}
	if step.Action == restore.Stop {
		left := max(time.Duration(step.ExpiresMs)*time.Millisecond-now.Sub(step.at), 0)
		return []problem.Problem{{Cause: "a read replica is being promoted: tiered topics here reject all writes",
			Remedy: fmt.Sprintf("if the promote has failed, writes continue in %s, or at once after 'tidewater replica cancel-promote'",
				left.Round(time.Second))}}
	}
	if d, err := b.MetadataFailing(now); d >= awayAfter {
		return []problem.Problem{{Cause: fmt.Sprintf("the cluster's metadata has not been saved to the bucket for %s, by any broker: %v",
			d.Round(time.Second), err),
			Remedy: "make the bucket reachable; until then, a restore would lose newly created topics with their records, users and ACLs"}}
	}
	if what, since, err := b.failing(now, awayAfter); err != nil {
		return []problem.Problem{{Cause: fmt.Sprintf("%s for %s: %v", what, now.Sub(since).Round(time.Second), err),
			Remedy: "make the bucket reachable, and check that its credentials can list, read, write and delete; " +
				"no acked record is lost, but a restore would lose the newest records, and local disks fill up"}}
	}
	return nil
}
