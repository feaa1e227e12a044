package sim

import (
	"errors"
	"time"

	"tidewater/internal/disk"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// node is one broker: its data directories, and its current process.
type node struct {
	w       *world
	c       *cluster
	id      int32
	drives  []*drive
	ran     map[record.PartitionID]uint64       // newest replica id that has flushed to a journal
	told    map[record.PartitionID]record.Index // highest index that the broker has committed
	process *process                            // nil while the broker is down
	boots   int
	series  manifest.Series // tail series of the last process; a planted fault reuses it

	stop    restore.Step  // the stop of a promote that the data directory has
	stopped time.Time     // the process is paused until this time
	cutOff  time.Time     // the bucket is unreachable until this time
	skew    time.Duration // offset of the broker's clock
	slow    bool          // the disks are slow
	rotten  bool          // a flushed file is corrupt
	mends   bool          // that file is a segment, which the broker repairs itself
	bare    bool          // the disks are empty, and no new replica ids are assigned yet
	lost    bool          // the data directories are gone for good
}

const diskBytes = 64 << 20

func newNode(c *cluster, id int32) *node {
	n := &node{w: c.w, c: c, id: id, told: map[record.PartitionID]record.Index{}, ran: map[record.PartitionID]uint64{}}
	n.newDrives()
	return n
}

// clock returns the broker's local time.
func (n *node) clock() time.Time { return n.w.now.Add(n.skew) }

// paused reports whether the process is suspended; see world.pause.
func (n *node) paused() bool { return n.stopped.After(n.w.now) }

// boot starts a new process on the broker. The process may crash while it starts.
func (n *node) boot() {
	if n.process != nil || n.lost {
		return
	}
	n.boots++
	proc := &process{node: n, w: n.w, boot: n.boots}
	n.process = proc
	if !n.w.closing && n.w.shape.CrashEvery > 0 && n.boots > 1 && n.w.rng.IntN(5) == 0 {
		proc.arm(1 + n.w.rng.IntN(60))
	}
	n.w.guard(proc, false, func() {
		err := proc.start()
		n.w.say("node %d.%d boot %d: %v", n.c.layout.Incarnation, n.id, n.boots, err)
		switch {
		case err == nil:
			proc.up = true
			for _, id := range n.c.groupIDs() {
				n.c.ledgers[id].restarted()
			}
			return
		case n.rotten:
			n.w.stats.RotSeen++
			n.process = nil // the broker stays down until the disk is replaced
			if n.mends {
				n.mends = false
				n.w.add(n.w.millis(200, 2000), event{front: true, run: n.replaceRotten})
			}
		case !errors.Is(err, disk.ErrFull) && !errors.Is(err, errNoStart):
			n.w.violate(sane, "boot %d: %v", n.boots, err)
		}
		proc.dead = true
	})
}

// died handles the crash of a process: it may cut the power, and it schedules the restart.
func (n *node) died(proc *process) {
	w := n.w
	n.process = nil
	w.stats.Crashes++
	power := w.rng.IntN(10) < w.shape.PowerShare
	if power {
		w.stats.PowerCuts++
		n.cutPower()
	}
	w.say("node %d.%d boot %d died, power cut %t", n.c.layout.Incarnation, n.id, proc.boot, power)
	w.add(w.millis(20, 800), event{front: true, run: n.boot})
}

// kill ends the process at once, and schedules no restart.
func (n *node) kill() {
	if n.process != nil {
		n.process.dead = true
		n.process = nil
	}
}

// jitter returns a random duration in [d/2, 3d/2).
func (w *world) jitter(d time.Duration) time.Duration {
	return d/2 + time.Duration(w.rng.Int64N(int64(d)))
}
