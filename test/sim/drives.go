package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/multiraft"
	sharedfiles "tidewater/broker/log/shared"
	"tidewater/broker/replicas/datadir"
	"tidewater/broker/replicas/dirmove"
	"tidewater/internal/disk"
	"tidewater/internal/record"
	"tidewater/tiering/restore"
)

// drive is one data directory of a broker, with the state that its journal reported as durable. It
// outlives the broker's processes.
type drive struct {
	node     *node
	id       datadir.DiskID
	disk     *disk.Mem
	promised map[record.PartitionID]durableState
	written  map[record.PartitionID][][]uint64     // voter sets appended since the last flush
	ends     map[record.PartitionID][]record.Index // log ends appended since the last flush
	// writeBytesMax is the size of the entry data in the largest write to the journal, with padding.
	writeBytesMax int64
	writing       string // the journal file that was written last
}

func (n *node) newDrive(i int) *drive {
	return &drive{
		node: n, id: datadir.DiskID{byte(i + 1)}, disk: disk.NewMem(diskBytes), promised: map[record.PartitionID]durableState{},
		written: map[record.PartitionID][][]uint64{}, ends: map[record.PartitionID][]record.Index{},
	}
}

// newDrives replaces a broker's disks with empty ones.
func (n *node) newDrives() {
	n.drives, n.stop = nil, restore.Step{}
	for i := range max(n.w.shape.Dirs, 1) {
		n.drives = append(n.drives, n.newDrive(i))
	}
}

// anyDrive returns a random data directory of the broker.
func (n *node) anyDrive() *drive { return n.drives[oneOf(n.w.rng, len(n.drives))] }

// oneOf returns a random number in [0, n). It consumes no randomness if n is 1.
func oneOf(rng *rand.Rand, n int) int {
	if n == 1 {
		return 0
	}
	return rng.IntN(n)
}

// cutPower drops a random part of the unsynced writes on all disks of a broker.
func (n *node) cutPower() {
	for _, d := range n.drives {
		d.disk.Crash(n.w.rng)
	}
}

// dir is a drive as one process has opened it: its journal, and the Raft groups of its replicas.
type dir struct {
	*drive
	process  *process
	disk     *disk.Fault
	journal  *journal.Journal
	shared   *sharedfiles.Store
	sweeper  *sharedfiles.Sweeper
	raft     *multiraft.Node
	flushing bool // a flush is scheduled
	broken   bool // its journal has failed
}

// dirs holds the open data directories of a process.
type dirs struct {
	process *process
	all     []*dir
	at      map[record.PartitionID]int // index in all, for each replica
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

// called runs before every disk operation. It traces the operation and may crash the process.
func (d *dir) called(c disk.Call) {
	proc := d.process
	proc.w.trace.note("disk", string(c.Op), c.Name)
	if c.Op == disk.OpWrite && strings.HasPrefix(c.Name, "journal/") {
		d.writing = c.Name
		if c.Offset == 0 {
			proc.w.stats.JournalUses++
		}
	}
	switch {
	case c.Op == disk.OpPunch:
		proc.w.stats.Holes++
	case c.Op == disk.OpRename && strings.HasSuffix(c.Name, sharedSuffix):
		proc.w.stats.SharedFilesReused++
	}
	proc.burn(c.Changes())
}

// openRaft replays the journals and checks that they kept their promises. Package dirmove decides
// which directory holds each replica.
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
	d.shared = sharedfiles.NewStore(d.disk, "journal")
	d.sweeper = sharedfiles.NewSweeper(d.shared, w.log)
	d.sweeper.Fault = w.cfg.Sweeps
	if w.shape.LargeBytes > 0 {
		d.shared.Enable()
	}
	d.journal, found, err = journal.Open(journal.Config{
		Shared: d.shared, LargeBytes: w.shape.LargeBytes,
		FS: d.disk, Dir: "journal", ClusterID: proc.node.c.layout.ClusterID, Incarnation: uint64(proc.node.c.layout.Incarnation),
		FileBytes: size, FirstBytes: size, LiveBytesMax: liveFilesMax * size, Salt: w.rng.Uint64, Log: w.log, Fault: w.cfg.Journal,
	})
	return found, err
}

func (d *dir) openRaft(found []journal.Group) (err error) {
	proc := d.process
	w := proc.w
	d.raft, err = multiraft.NewNode(multiraft.Config{
		Node: proc.node.id, Recovered: found, EntryBytesMax: entryBytesMax,
		Journal:        &journalRecorder{Journal: d.journal, drive: d.drive, largeBytes: w.shape.LargeBytes},
		PinnedBytesMax: w.shape.JournalFileBytes, Transport: &wire{proc}, Log: w.log, Fault: w.cfg.Raft,
		RoundTrip: func(int32) time.Duration { return w.roundTrip() },
		OnDead:    func(error) { d.broken = true },
	})
	return err
}

// of returns the directory of a replica. New replicas are spread by partition number.
func (ds *dirs) of(id record.PartitionID) *dir {
	i, ok := ds.at[id]
	if !ok {
		i = int(id.Partition) % len(ds.all)
		ds.at[id] = i
	}
	return ds.all[i]
}

// receive delivers Raft messages to their groups.
func (ds *dirs) receive(messages []multiraft.Message) {
	if len(ds.all) == 1 {
		ds.all[0].raft.Receive(messages)
		return
	}
	for _, m := range messages {
		ds.of(m.Group).raft.Receive([]multiraft.Message{m})
	}
}

// pinning returns the groups that keep journal files in use.
func (ds *dirs) pinning() (ids []record.PartitionID) {
	for _, d := range ds.all {
		ids = append(ids, d.raft.Pinning()...)
	}
	return ids
}

// step steps all groups once, and reports whether any had work.
func (ds *dirs) step() (busy bool) {
	for _, d := range ds.all {
		busy = d.raft.Step() || busy
	}
	return busy
}

// work steps the groups of one directory. With Shape.SlowFlushes, half of the flushes are delayed,
// and the groups keep working meanwhile.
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

// look runs after each step. It sometimes does the journal's background work, and checks that the
// journal stays within its size limit.
func (d *dir) look() {
	w := d.process.w
	if w.rng.IntN(4) == 0 {
		_, _ = d.journal.Prepare() // a full disk is expected; Flush reports a dead journal
	}
	// Entries that were accepted before the journal reached its cap may exceed the cap by half. The
	// last accepted write is stored whole, however far a follower had to catch up. The unused file
	// ends that this write leaves at most double its size.
	if live, most := d.journal.LiveBytes(), (liveFilesMax*3/2+1)*w.shape.JournalFileBytes+2*d.writeBytesMax; live > most {
		w.violate(bounded, "the journal has %d live bytes, the limit is %d", live, most)
	}
}

// stopped reports whether the process runs no Raft group any more, or one of several journals has
// failed.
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
