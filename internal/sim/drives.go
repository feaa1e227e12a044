package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"tidewater/broker/datadir"
	"tidewater/broker/journal"
	"tidewater/broker/multiraft"
	"tidewater/broker/replicas/dirmove"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// drive is one data directory of a broker, and what its journal has promised.
type drive struct {
	node     *node
	id       datadir.DiskID
	disk     *disk.Mem
	promised map[record.PartitionID]promise
	written  map[record.PartitionID][][]uint64     // members given to the journal since the last flush that was answered
	ends     map[record.PartitionID][]record.Index // last entries given to it since then
	// writeBytesMax is the data of the largest write that the journal was given.
	writeBytesMax int64
	writing       string // the journal file that is written
}

func (n *node) newDrive(i int) *drive {
	return &drive{
		node: n, id: datadir.DiskID{byte(i + 1)}, disk: disk.NewMem(diskBytes), promised: map[record.PartitionID]promise{},
		written: map[record.PartitionID][][]uint64{}, ends: map[record.PartitionID][]record.Index{},
	}
}

// newDrives gives a broker empty disks.
func (n *node) newDrives() {
	n.drives = nil
	for i := range max(n.w.shape.Dirs, 1) {
		n.drives = append(n.drives, n.newDrive(i))
	}
}

// anyDrive is one of a broker's data directories.
func (n *node) anyDrive() *drive { return n.drives[oneOf(n.w.rng, len(n.drives))] }

// oneOf draws one of n things. Where there is no choice it draws nothing.
func oneOf(rng *rand.Rand, n int) int {
	if n == 1 {
		return 0
	}
	return rng.IntN(n)
}

// cutPower has all disks of a broker forget what they may.
func (n *node) cutPower() {
	for _, d := range n.drives {
		d.disk.Crash(n.w.rng)
	}
}

// dir is a data directory in one life: its journal, and the groups of the replicas in it.
type dir struct {
	*drive
	process  *process
	disk     *disk.Fault
	journal  *journal.Journal
	raft     *multiraft.Node
	flushing bool // a flush is scheduled
	broken   bool // its journal has failed
}

// dirs are the data directories of a life.
type dirs struct {
	process *process
	all     []*dir
	at      map[record.PartitionID]int // the directory of each replica
}

func (ds *dirs) openDisks() {
	proc := ds.process
	for _, drive := range proc.node.drives {
		d := &dir{drive: drive, process: proc, disk: disk.NewFault(drive.disk)}
		for _, r := range proc.w.cfg.Disk {
			d.disk.Add(r)
		}
		d.disk.Before(d.called)
		ds.all = append(ds.all, d)
	}
}

// called is told every call to the disk before it happens.
func (d *dir) called(c disk.Call) {
	proc := d.process
	proc.w.trace.note("disk", string(c.Op), c.Name)
	if c.Op == disk.OpWrite && strings.HasPrefix(c.Name, "journal/") {
		d.writing = c.Name
		if c.Offset == 0 {
			proc.w.stats.JournalUses++
		}
	}
	proc.burn(c.Changes())
}

// openRaft reads the journals. The product's code decides which directory has each replica.
func (ds *dirs) openRaft() error {
	proc := ds.process
	found := make([][]journal.Group, len(ds.all))
	for i, d := range ds.all {
		var err error
		if found[i], err = d.openJournal(); err != nil {
			return fmt.Errorf("open journal: %w", err)
		}
	}
	moves, err := dirmove.Recover(ds.movable(), found)
	if err != nil {
		return err
	}
	if ds.at, err = dirmove.Locate(ds.movable(), found); err != nil {
		return err
	}
	proc.node.checkPromises(slices.Concat(found...))
	for i, d := range ds.all {
		if err := d.openRaft(found[i]); err != nil {
			return err
		}
	}
	return proc.mover.recover(moves)
}

func (d *dir) openJournal() (found []journal.Group, err error) {
	proc := d.process
	w, size := proc.w, proc.w.shape.JournalFileBytes
	d.journal, found, err = journal.Open(journal.Config{
		FS: d.disk, Dir: "journal", ClusterID: w.ids.cluster, Incarnation: uint64(proc.node.c.layout.Incarnation),
		FileBytes: size, FirstBytes: size, LiveBytesMax: liveFilesMax * size, Salt: w.rng.Uint64, Log: w.log, Fault: w.cfg.Journal,
	})
	return found, err
}

func (d *dir) openRaft(found []journal.Group) (err error) {
	proc := d.process
	w := proc.w
	d.raft, err = multiraft.NewNode(multiraft.Config{
		Node: proc.node.id, Journal: &journalRecorder{Journal: d.journal, drive: d.drive}, Recovered: found, EntryBytesMax: entryBytesMax,
		PinnedBytesMax: w.shape.JournalFileBytes, Transport: &wire{proc}, Log: w.log, Fault: w.cfg.Raft,
		RoundTrip: func(int32) time.Duration { return w.roundTrip() },
		OnDead:    func(error) { d.broken = true },
	})
	return err
}

// of returns the directory of a replica. A new one goes to each in turn.
func (ds *dirs) of(id record.PartitionID) *dir {
	i, ok := ds.at[id]
	if !ok {
		i = int(id.Partition) % len(ds.all)
		ds.at[id] = i
	}
	return ds.all[i]
}

// receive gives messages to the groups that they are for.
func (ds *dirs) receive(messages []multiraft.Message) {
	if len(ds.all) == 1 {
		ds.all[0].raft.Receive(messages)
		return
	}
	for _, m := range messages {
		ds.of(m.Group).raft.Receive([]multiraft.Message{m})
	}
}

// pinning are the groups that keep journal files in use.
func (ds *dirs) pinning() (ids []record.PartitionID) {
	for _, d := range ds.all {
		ids = append(ids, d.raft.Pinning()...)
	}
	return ids
}

// step is one step of all groups.
func (ds *dirs) step() (busy bool) {
	for _, d := range ds.all {
		busy = d.raft.Step() || busy
	}
	return busy
}

// work is a step. Where flushes take their time, it is often long before one.
func (d *dir) work() bool {
	proc := d.process
	w := proc.w
	if !w.shape.SlowFlushes {
		return d.raft.Step()
	}
	busy := d.raft.Work()
	if d.flushing {
		return busy
	}
	if w.rng.IntN(2) == 0 {
		return d.raft.Flush() || busy
	}
	d.flushing = true
	w.add(w.millis(1, 60), event{process: proc, front: true, run: func() {
		d.flushing = false
		if d.raft.Flush() {
			proc.stepSoon()
		}
		proc.afterStep()
	}})
	return busy
}

// look checks a journal after a step.
func (d *dir) look() {
	w := d.process.w
	if w.rng.IntN(4) == 0 {
		_, _ = d.journal.Prepare() // a full disk; a dead journal shows in Flush
	}
	// Entries that were accepted before the cap may pass it by half. The last write that passes is
	// written whole, however many entries a follower had to catch up on; the ends of files that it
	// leaves empty at most double its size.
	if live, most := d.journal.LiveBytes(), (liveFilesMax*3/2+1)*w.shape.JournalFileBytes+2*d.writeBytesMax; live > most {
		w.violate(bounded, "%d bytes are live, at most %d may be", live, most)
	}
}

// stopped reports that this process runs no groups any more, or not those of one directory.
func (ds *dirs) stopped() bool {
	groups := 0
	for _, d := range ds.all {
		if d.broken && len(ds.all) > 1 {
			return true
		}
		groups += len(d.raft.Groups())
	}
	return groups == 0
}
