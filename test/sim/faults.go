package sim

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// newFaults schedules the faults that the shape enables.
func (w *world) newFaults() {
	s := &w.shape
	w.again(s.CrashEvery, func() {
		if proc := w.active.anyProcess(); proc != nil && proc.fuse == 0 {
			proc.arm(1 + w.rng.IntN(80))
		}
	})
	w.again(s.OutageEvery, w.beginOutage)
	w.again(s.CutOffEvery, w.cutOff)
	w.again(s.FullEvery, w.fillDisk)
	w.again(s.SyncEvery, w.failSync)
	w.again(s.DeleteEvery, w.deleteRecords)
	w.again(s.FenceEvery, func() { w.newWriter(fmt.Sprintf("writer-%d", 1+w.rng.IntN(s.Transactions))) })
	if s.Copies {
		w.again(s.FenceEvery, func() { w.newWriter(copierID) })
	}
	w.again(s.RestoreEvery, func() { w.lose(w.rng.IntN(10) < s.ZombieShare) })
	w.again(s.PromoteEvery, func() { w.beginPromote() })
	w.again(s.BucketMoveEvery, w.bucketMoves.operate)
	w.again(s.MountEvery, w.mounts.begin)
	w.again(s.PartitionEvery, w.partition)
	w.again(s.PauseEvery, w.pause)
	w.again(s.ClockEvery, w.jumpClock)
	w.again(s.SlowEvery, w.slowDisk)
	w.again(s.TransferEvery, w.transfer)
	w.again(s.WipeEvery, w.wipeDisk)
	w.again(s.RotEvery, w.rotBits)
}

// again calls do repeatedly until the epilogue, d apart on average. It does nothing if d is 0.
func (w *world) again(d time.Duration, do func()) {
	if d == 0 {
		return
	}
	w.add(w.jitter(d), event{front: true, run: func() {
		if !w.closing {
			do()
			w.again(d, do)
		}
	}})
}

// deleteRecords moves the log start of a random partition to a random offset, like a DeleteRecords
// request.
func (w *world) deleteRecords() {
	p := w.active.leader(int32(w.rng.IntN(w.shape.Partitions)))
	if p == nil {
		return
	}
	w.guard(p.process, false, func() {
		o, err := p.Offsets()
		if err != nil {
			return
		}
		before := o.LogStart + record.Offset(w.rng.Int64N(int64(o.HighWatermark-o.LogStart)+1))
		start, err := p.Trim(context.Background(), before)
		w.say("delete records of %d before %d: %v", p.model.slot, before, err)
		switch {
		case err == nil && start < before:
			w.violate(offsets, "%d: records before %d were deleted, the log starts at %d", p.model.slot, before, start)
		case err == nil:
			w.stats.Deletes++
		}
	})
}

func (w *world) beginOutage() {
	if w.outage != healthy {
		return
	}
	w.outage = outage(1 + w.rng.IntN(3))
	if w.shape.Flaky {
		w.outage = flaky
	}
	if w.shape.DownFor > 0 {
		w.outage = down
	}
	w.stats.Outages++
	w.say("the bucket is %s", w.outage)
	w.add(max(w.millis(200, 2500), w.shape.DownFor), event{front: true, run: func() {
		w.outage, w.healed = healthy, w.now
		w.say("the bucket is %s", w.outage)
	}})
}

// cutOff disconnects one broker from the bucket for a while. The others still reach it.
func (w *world) cutOff() {
	n := w.anyNode()
	n.cutOff = w.now.Add(w.millis(500, 4000))
	w.disturbed = maxTime(w.disturbed, n.cutOff)
	w.stats.Outages++
	w.say("broker %d does not reach the bucket until %s", n.id, n.cutOff.Format("05.000"))
}

func maxTime(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// fillDisk leaves less than 64 KiB free on one disk for a while, so that writes fail and reads
// still work.
func (w *world) fillDisk() {
	n := w.anyNode()
	d := n.anyDrive().disk
	free, err := d.Free()
	if err != nil || n.lost {
		return
	}
	w.stats.Full++
	d.SetCapacity(diskBytes - free + w.rng.Int64N(64<<10))
	w.say("the disk is full")
	w.add(w.millis(200, 2000), event{front: true, run: func() {
		d.SetCapacity(diskBytes)
		w.say("the disk has room")
	}})
}

var errMedium = errors.New("medium error")

// failSync makes one fsync fail, alternating between journal files and partition files. The
// affected writes stay readable but never become durable. The broker must stop and restart, with or
// without a power cut in between.
func (w *world) failSync() {
	proc := w.active.anyProcess()
	if proc == nil {
		return
	}
	of := []string{"journal/", "partitions/"}[w.stats.SyncFailures%2]
	w.stats.SyncFailures++
	w.say("the next sync of a file in %s of broker %d fails", of, proc.node.id)
	proc.dirs.all[oneOf(w.rng, len(proc.dirs.all))].disk.Add(disk.Rule{Times: 1, Err: errMedium, LoseWrites: true, When: func(c disk.Call) bool {
		return c.Op == disk.OpSync && strings.HasPrefix(c.Name, of)
	}})
}

func (w *world) anyNode() *node { return w.active.nodes[w.rng.IntN(len(w.active.nodes))] }

// pause suspends a process for a while, like SIGSTOP. The process later continues without being
// notified.
func (w *world) pause() {
	n := w.anyNode()
	if w.active.alone() || n.process == nil || n.paused() {
		return
	}
	d := w.millis(300, 4000)
	n.stopped = w.now.Add(d)
	w.stats.Pauses++
	w.say("broker %d is stopped for %s", n.id, d)
}

// jumpClock sets a broker's clock to a random skew of up to 40 seconds.
func (w *world) jumpClock() {
	n := w.anyNode()
	n.skew = w.millis(-40_000, 40_000)
	w.stats.ClockJumps++
	w.say("broker %d's clock is off by %s", n.id, n.skew)
}

// slowDisk delays each flush of a broker for a while.
func (w *world) slowDisk() {
	n := w.anyNode()
	n.slow = true
	w.stats.SlowDisks++
	w.say("broker %d's disk is slow", n.id)
	w.add(w.millis(300, 2500), event{front: true, run: func() { n.slow = false }})
}

// transfer asks the leader of a random group to transfer its leadership to a random broker.
func (w *world) transfer() {
	ids := w.active.groupIDs()
	id := ids[w.rng.IntN(len(ids))]
	to := w.anyNode().replica(id)
	for _, proc := range w.active.processes() {
		_ = proc.dirs.of(id).raft.Do(id, func(g *multiraft.Group) { g.Transfer(to, nil) })
		proc.stepSoon()
	}
}

// heal ends all faults and shuts down the zombie clusters.
func (w *world) heal() {
	w.closing = true
	w.outage, w.healed = healthy, w.now
	for _, c := range w.clusters {
		if c != w.active {
			c.lose()
			continue
		}
		c.net.heal()
		for _, n := range c.nodes {
			for _, d := range n.drives {
				d.disk.SetCapacity(diskBytes)
			}
			n.cutOff = time.Time{}
			// A pause is left to expire. The process's events are already postponed to its end, and
			// readers must not reach the process before these events run.
			n.slow = false
			if n.process != nil {
				n.process.fuse = 0
				for _, d := range n.process.dirs.all {
					d.disk.Clear()
				}
			}
			if !n.mends {
				n.replaceRotten()
			}
		}
	}
}
