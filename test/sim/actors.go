package sim

import (
	"context"
	"errors"
	"slices"
	"time"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/partition"
	"tidewater/broker/log/segment"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
)

// openActors starts the actors of a process. Each actor stands for a background loop of package
// broker.
func (proc *process) openActors() {
	ctx := context.Background()
	proc.tier.errs = map[string]error{}
	proc.every("segments", 120*time.Millisecond, func() error { return proc.writeSegments(ctx) })
	proc.every("retain", 500*time.Millisecond, func() error { return proc.retain(ctx) })
	proc.every("mend", 400*time.Millisecond, func() error { return proc.mend(ctx) })
	if proc.w.shape.LargeBytes > 0 {
		proc.every("sweep", 150*time.Millisecond, func() error { return proc.dirs.sweep(ctx) })
	}
	if proc.w.shape.Transactions > 0 {
		proc.compaction = proc.newCompaction()
		proc.every("compact", 400*time.Millisecond, func() error { return proc.compact(ctx) })
		if proc.w.shape.TieredRegister {
			c := &bucketCompactor{proc: proc}
			proc.every("compact bucket", 150*time.Millisecond, func() error { return c.turn(ctx) })
		}
	}
	if proc.w.shape.Link {
		proc.startLink(ctx)
	}
	proc.every("archive", 300*time.Millisecond, func() error { return proc.tier.set.RunOnce(ctx) })
	if proc.w.shape.SegmentMerges {
		proc.every("merge segments", 500*time.Millisecond, func() error { return mergeSegments(ctx, proc) })
	}
	proc.every("tail", 700*time.Millisecond, func() error { return proc.uploadTails(ctx) })
	proc.every("keeper", time.Second, func() error {
		if proc.tier.keeper == nil {
			return errUnreached
		}
		return proc.tier.keeper.RunOnce(ctx)
	})
	if !proc.node.c.alone() {
		proc.every("members", 250*time.Millisecond, proc.changeMembers)
	}
	if len(proc.dirs.all) > 1 {
		proc.every("moves", 60*time.Millisecond, proc.mover.turn)
	}
	commitEvery := 2 * time.Second
	if proc.w.shape.Merges || proc.w.shape.Upserts > 0 {
		commitEvery = 700 * time.Millisecond // for more files
	}
	if proc.w.shape.Merges {
		startMerges(ctx, proc)
	}
	proc.every("table", commitEvery, func() error { return proc.commitTable(ctx) })
	watch := &archive.RootWatch{Store: proc.bucket, Layout: proc.node.c.layout, Passed: func(error) { proc.passed() }}
	proc.every("root", time.Second, func() error { return watch.RunOnce(ctx) })
}

// every schedules the turns of an actor, about pause apart, until the process dies.
func (proc *process) every(name string, pause time.Duration, turn func() error) {
	var run func()
	run = func() {
		if name == proc.w.shape.CrashIn && !proc.w.closing && proc.w.rng.IntN(proc.w.shape.CrashShare) == 0 {
			proc.arm(1 + proc.w.rng.IntN(20))
		}
		err, before := turn(), proc.tier.errs[name]
		if _, ok := errors.AsType[*snapshot.StoppedError](err); ok {
			proc.burn(false) // the readers of data files turn the panic of a crash into a refused file
		}
		proc.tier.errs[name] = err
		if err != nil {
			if errText(err) != errText(before) {
				proc.w.say("node %d.%d %s: %v", proc.node.c.layout.Incarnation, proc.node.id, name, err)
			}
			proc.judge(name, err)
		}
		proc.stepSoon()
		proc.w.add(proc.w.jitter(pause), event{process: proc, run: run})
	}
	proc.w.add(proc.w.jitter(pause), event{process: proc, run: run})
}

// judge reports a violation for an actor's error that no injected fault explains. Other errors are
// tolerated here, but must stop when the faults end: the epilogue waits for that.
func (proc *process) judge(name string, err error) {
	var stopped *snapshot.StoppedError
	switch {
	case errors.As(err, &stopped):
		if !proc.node.c.zombie {
			proc.w.violate(rows, "%s: %v", name, err)
		}
	case errors.Is(err, manifest.ErrFenced):
		// With several brokers this error is legitimate: a replaced leader may first learn of its
		// successor from the bucket.
		// So is an unmount, which fences the leaders of its topic.
		if c := proc.node.c; !c.zombie && c.alone() && (proc.view == nil || c.controller.View().Topic(c.topic().id) != nil) {
			proc.w.violateUnlessBlind(fencing, "the newest incarnation was fenced: %s: %v", name, err)
		}
	case errors.Is(err, manifest.ErrCorrupt), errors.Is(err, record.ErrCorrupt), errors.Is(err, partition.ErrCorrupt), errors.Is(err, journal.ErrCorrupt):
		if proc.node.rotten {
			proc.w.stats.RotSeen++
			return
		}
		proc.w.violate(sane, "%s: %v", name, err)
	}
}

// writeSegments writes committed entries to segment files, for the partitions that are due or that
// keep a journal file in use.
func (proc *process) writeSegments(ctx context.Context) error {
	var errs []error
	pinning := proc.dirs.pinning()
	for _, p := range proc.parts {
		before := len(p.Sealed(0))
		if p.Due(4<<10, 400*time.Millisecond) || slices.Contains(pinning, p.ID()) {
			errs = append(errs, p.WriteSegments(ctx, false))
		}
		proc.w.stats.Segments += max(len(p.Sealed(0))-before, 0)
	}
	for _, p := range proc.idle {
		if p.Due(1, 0) || slices.Contains(pinning, p.ID()) {
			errs = append(errs, p.WriteSegments(ctx, false))
		}
	}
	proc.stepToRest()
	err := errors.Join(errs...)
	if errors.Is(err, segment.ErrDead) {
		proc.end("segments are dead")
	}
	return err
}

// mend scrubs a part of each partition's segments, and repairs the corrupt ones.
func (proc *process) mend(ctx context.Context) error {
	var errs []error
	for _, id := range proc.node.c.groupIDs() {
		p := proc.partition(id)
		_, _, err := p.Scrub(ctx, 16<<10)
		errs = append(errs, err)
		if damaged := p.Damaged(); len(damaged) > 0 {
			// A repair would hide the bug that has destroyed the data.
			if proc.w.stats.Rot == 0 {
				proc.w.violate(sane, "a segment is damaged although no bit was flipped: %v", damaged[0].Err)
			}
			errs = append(errs, p.Repair(ctx))
			proc.stepToRest()
		}
	}
	return errors.Join(errs...)
}

func (proc *process) retain(ctx context.Context) error {
	if proc.released {
		return nil
	}
	var errs []error
	for _, p := range proc.parts {
		errs = append(errs, p.Retain(ctx))
		proc.stepToRest()
	}
	return errors.Join(errs...)
}

// commitTable runs one round of the table committer. Whatever the result, the table must not be
// ahead of the bucket afterwards.
func (proc *process) commitTable(ctx context.Context) error {
	if proc.tier.committer == nil {
		return errUnreached
	}
	if proc.tier.tableIn.left() {
		if err := openTable(proc); err != nil {
			return err
		}
	}
	if !proc.commits() {
		return nil
	}
	round, err := proc.tier.committer.RunOnce(ctx)
	if round.Moved {
		proc.w.stats.Rounds++
		for _, d := range round.Done {
			proc.w.stats.Rows += int(d.Rows)
		}
		proc.w.say("node %d.%d table: %s", proc.node.c.layout.Incarnation, proc.node.id, proc.tier.committer.Offsets())
	}
	proc.w.checkTableHeld(ctx)
	if errors.Is(err, snapshot.ErrMoved) {
		return nil
	}
	return resolveStop(ctx, proc, err)
}
