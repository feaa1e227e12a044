package journal

import (
	"errors"
	"fmt"
	"path"
	"slices"

	"tidewater/internal/disk"
)

const (
	// spareGoal is how many free files Prepare keeps: one in which entries can continue, and one that
	// entries may not use (class).
	spareGoal = 2
	// freeFilesMax is how many files that are filled with zeros stay after a burst of writes. Filling
	// is expensive, so these are more than spareGoal.
	freeFilesMax = 8
	// freeFilesTight replaces freeFilesMax while the disk cannot afford a file of full size.
	freeFilesTight = spareGoal + 1
	// plentyFiles is the free space, in files, below which the journal grows only if it must.
	plentyFiles = 3
	// fillStepBytes limits how much one call of Prepare writes.
	fillStepBytes = 1 << 20
)

// How the journal gets free space again.
//
// The journal reuses its oldest file when no group needs an entry in it:
//
//	oldest file   [ hard state of a │ entries of b │ mark of c ]
//	                     │              b's mark has     │
//	                     ▼              passed these     ▼
//	active file   [ … hard state of a,               mark of c,  note: oldest file is not needed ]  flush
//
// So a full journal gets free space only by more writes: marks that release entries, then the
// states that move out of the file, then the note. Entries must leave space for these.

// class is the priority of a write: a lower class may use space that a higher one must leave.
type class int

const (
	classMove      class = iota // states that move out of a file, and the note that frees it
	classMark                   // marks and removals
	classState                  // hard states, ConfStates, raft's own entries
	classEssential              // entries that can lead to a removal, such as the deletion of a topic
	classEntries
)

// class returns the class of a record. Client data has the highest class, whatever else is in the
// record. A mark makes space, so a hard state or ConfState next to it may use the space for marks,
// too.
func (f *frame) class() class {
	switch {
	case len(f.entries) > 0 && !dataless(f.entries):
		if f.essential {
			return classEssential
		}
		return classEntries
	case f.mark == nil && f.kind == kindWrite:
		return classState
	}
	return classMark
}

// kept returns how many bytes of the active file a write must leave for lower classes: nothing
// while there is a free file, else one eighth of the file for each lower class. In addition,
// mayAdvance does not give the last free file to classEntries.
func (j *Journal) kept(c class) int64 {
	if len(j.free) > 0 {
		return 0
	}
	return j.active().size / 8 * int64(c)
}

// reserve makes space for a record of size bytes in the active file, and continues in another file
// if necessary. If it returns ErrFull, the journal can go on as before.
func (j *Journal) reserve(size int64, c class) error {
	// Each round succeeds, adds one free file or releases a shared one. A round can also use space,
	// because it may move states into the active file. So check again from the start.
	for {
		if j.room() >= size+j.kept(c) {
			return nil
		}
		// Shared files use no free ones, so replenish would never run. A journal that is too busy for
		// Prepare would then grow to its limit.
		if j.active().shared && j.emptiable() {
			if err := j.recycle(); err == nil {
				continue
			} else if !errors.Is(err, ErrFull) {
				return err
			}
		}
		if j.mayAdvance(size, c) {
			return j.advance(size)
		}
		if err := j.replenish(size, c); err != nil {
			return err
		}
	}
}

// mayAdvance reports whether a record of size bytes may begin a free file. Client data never begins
// the last one. Essential entries do if they leave half of it, because marks must still fit.
func (j *Journal) mayAdvance(size int64, c class) bool {
	if c < classEssential {
		return j.spares(size) > 0
	}
	return j.spares(size) >= spareGoal || c == classEssential && j.spares(2*size) > 0
}

// leaveActive continues in another file, although the active one has room.
func (j *Journal) leaveActive() error {
	if j.spares(0) == 0 {
		if err := j.create(j.nextFileBytes()); err != nil {
			return err
		}
	}
	return j.advance(0)
}

// spares returns how many free files can hold a record of size bytes.
func (j *Journal) spares(size int64) int {
	n := 0
	for _, f := range j.free {
		if f.size-disk.BlockBytes >= size {
			n++
		}
	}
	return n
}

// emptiable reports whether the oldest file can be emptied, and whether that is worth the writes.
// Moving the states of all groups through all closed files must free at least half of the space. So
// the states must fit into half of the closed files. Otherwise states would be moved from file to
// file forever, and a new file is better.
func (j *Journal) emptiable() bool {
	// moving prevents recursion: moving states needs space, too. pins counts the runs of needed entries
	// in a file.
	if j.moving || len(j.live) < 2 || j.live[0].pins > 0 {
		return false
	}
	room := int64(0)
	for _, f := range j.live[:len(j.live)-1] {
		room += f.size
	}
	for _, g := range j.groups {
		room -= 2 * g.stateBytes()
	}
	return room >= 0
}

// replenish adds one free file: the oldest one if it can be emptied, else a new one. If the oldest
// one is shared, it only releases that.
func (j *Journal) replenish(size int64, c class) error {
	if j.emptiable() {
		err := j.recycle()
		// ErrFull: there is no space for the states that would have to move. Try a new file instead.
		if err == nil || !errors.Is(err, ErrFull) {
			return err
		}
	}
	size = max(j.nextFileBytes(), disk.RoundUp(size)+disk.BlockBytes)
	if c == classEntries && j.filling == nil {
		if err := j.needFree(size + j.cfg.LeaveBytes); err != nil {
			return j.unfilled(err)
		}
	}
	return j.create(size)
}

// nextFileBytes doubles the active file's size up to Config.FileBytes.
func (j *Journal) nextFileBytes() int64 {
	return j.affordable(min(2*j.active().size, j.cfg.FileBytes))
}

// affordable limits the size of a new file to an eighth of the free space. One file of full size
// could otherwise fill a small disk before the broker has stopped its largest users.
func (j *Journal) affordable(size int64) int64 {
	if size <= FirstBytesDefault {
		return size
	}
	free, err := j.cfg.FS.Free()
	if err != nil {
		return size // a broken disk also fails to create the file
	}
	return min(size, max(disk.RoundUp(free/8), FirstBytesDefault))
}

// recycle frees the oldest file. After a crash at any point, replay finds every state:
//
//  1. Append the states whose newest version is in this file. If the crash comes now, replay reads
//     the same states twice.
//  2. Append a note that the file is not needed, and flush all of it. From here on replay does not
//     need the file.
//  3. Add the file to the free ones. Only now may it be overwritten. A shared file is released
//     instead.
func (j *Journal) recycle() error {
	j.moving = true
	defer func() { j.moving = false }()
	oldest := j.live[0]
	for _, g := range sortedGroups(j.groups, func(g *group) bool { return g.standsIn(oldest.use) }) {
		if err := j.rewrite(g, oldest.use); err != nil {
			return err
		}
	}
	// Make sure that the note fits before the file leaves live. After ErrFull the file is still in use.
	if err := j.reserve(frameBytes+8, classMove); err != nil {
		return err
	}
	// The note names the first file of live as the oldest one that is needed.
	j.live = j.live[1:]
	if err := j.note(); err != nil {
		return err
	}
	j.recycled++
	if oldest.shared && !j.cfg.Fault.ReuseShared {
		j.sharing.release(oldest)
		return nil
	}
	j.free = append(j.free, oldest)
	return j.retire(oldest)
}

// retire writes the header of an unused file. Without it, the next Open would read the old records
// until it finds the note. The header need not be durable: if it is lost, Open does that extra
// work.
func (j *Journal) retire(f *file) error {
	if err := j.putHeader(f, header{size: f.size}); err != nil {
		return j.die("retire "+f.name, err)
	}
	return nil
}

// tidy frees all files that no entry needs, while the active file has space for their states.
func (j *Journal) tidy() error {
	for j.emptiable() {
		room := j.room() - 2*disk.BlockBytes // for the last block of the flush, and for the note
		for _, g := range j.groups {
			if g.standsIn(j.live[0].use) {
				room -= g.stateBytes()
			}
		}
		if room < 0 {
			return nil
		}
		if err := j.recycle(); err != nil {
			return err
		}
	}
	return nil
}

// rewrite appends those states of a group whose newest version is in the given use.
func (j *Journal) rewrite(g *group, use uint64) error {
	f := frame{kind: kindWrite, group: g.id}
	if g.markUse == use {
		f.mark = &g.mark
	}
	if g.confUse == use {
		f.conf = &g.conf
	}
	if g.hardUse == use && !j.cfg.Fault.KeepHardStates {
		f.hard = &g.hard
	}
	if f.mark == nil && f.conf == nil && f.hard == nil {
		return nil
	}
	if err := j.write(&f, classMove); err != nil {
		return err
	}
	// write may have continued in another file, so ask for the active one afterwards.
	to := j.active().use
	if f.mark != nil {
		g.markUse = to
	}
	if f.conf != nil {
		g.confUse = to
	}
	if f.hard != nil {
		g.hardUse = to
	}
	return nil
}

// advance closes the active use and begins the next one, in a free file that can hold a record of
// size bytes. The records must be durable before the next header is written: that header says where
// they end, and replay treats everything before that end as durable.
func (j *Journal) advance(size int64) error {
	if err := j.sync(); err != nil {
		return err
	}
	return j.begin(size, j.position())
}

// begin makes a free file or a shared one the active one. prevEnd is the journal position where the
// records of the use before it end.
func (j *Journal) begin(size, prevEnd int64) error {
	if err := j.sharing.end(); err != nil {
		return err
	}
	last := j.active()
	next, err := j.sharing.next(size)
	if err != nil {
		return err
	}
	shared := next != nil
	if !shared {
		i := slices.IndexFunc(j.free, func(f *file) bool { return f.size-disk.BlockBytes >= size })
		next, j.free = j.free[i], slices.Concat(j.free[:i], j.free[i+1:])
	}
	// The positions of a use begin where the file of the use before it ends, also if its records end
	// earlier.
	h := header{
		use: last.use + 1, size: next.size, start: last.start + last.size,
		prevEnd: prevEnd, needed: j.live[0].use, shared: shared,
	}
	if err := j.writeHeader(next, h); err != nil {
		return j.die("begin "+next.name, err)
	}
	// The header is durable. Change the state in memory only now.
	last.end = prevEnd
	next.pins = 0
	j.live = append(j.live, next)
	j.sharing.begin(next)
	j.buf.off, j.buf.n, j.buf.dirty = disk.BlockBytes, 0, false
	j.durable = j.position()
	return nil
}

// writeHeader writes the header of f and syncs it.
func (j *Journal) writeHeader(f *file, h header) error {
	if err := j.putHeader(f, h); err != nil {
		return err
	}
	if err := f.f.Sync(); err != nil {
		return fmt.Errorf("sync header: %w", err)
	}
	return nil
}

// putHeader writes the header of f without a sync, so a power failure can undo it.
func (j *Journal) putHeader(f *file, h header) error {
	h.clusterID, h.incarnation = j.cfg.ClusterID, j.cfg.Incarnation
	if j.cfg.Salt != nil {
		h.salt = j.cfg.Salt()
	}
	h.put(j.block)
	if _, err := f.f.WriteAt(j.block, 0); err != nil {
		return fmt.Errorf("write header: %w", err)
	}
	f.header, f.seed = h, h.seed()
	return nil
}

// preallocation is a new file that is being filled with zeros.
type preallocation struct {
	file
	done int64
}

// create adds a new free file of at least size bytes. It continues with the file that Prepare
// began, if that is large enough.
func (j *Journal) create(size int64) error {
	if j.filling != nil && j.filling.size < size {
		if err := j.abandon(); err != nil {
			return err
		}
	}
	for {
		done, err := j.fill(size, size)
		if done || err != nil {
			return err
		}
	}
}

// fill writes at most step bytes of zeros to a new file of size bytes. done means that the file is
// complete and free. If the disk is full, fill removes the file.
func (j *Journal) fill(size, step int64) (done bool, err error) {
	if j.filling == nil {
		if err := j.beginFilling(size); err != nil {
			return false, j.unfilled(err)
		}
	}
	f := j.filling
	to := min(f.done+step, f.size)
	if err := disk.Zero(f.f, f.done, to); err != nil {
		return false, j.unfilled(err)
	}
	if f.done = to; to < f.size {
		return false, nil
	}
	// The order matters for a crash. A file without a header is unfinished, and Open removes it. So the
	// header comes after all zeros are durable, and the file is used after its name is durable, too.
	if err := f.f.Sync(); err != nil {
		return false, j.unfilled(err)
	}
	if err := j.writeHeader(&f.file, header{size: f.size}); err != nil {
		return false, j.unfilled(err)
	}
	if err := j.cfg.FS.SyncDir(j.cfg.Dir); err != nil {
		return false, j.unfilled(err)
	}
	j.free = append(j.free, &f.file)
	j.filling = nil
	return true, nil
}

// needFree returns ErrFull unless the disk has so much free space.
func (j *Journal) needFree(bytes int64) error {
	free, err := j.cfg.FS.Free()
	if err == nil && free < bytes {
		return fmt.Errorf("a new file needs %d free bytes, %d are free: %w", bytes, free, ErrFull)
	}
	return err
}

func (j *Journal) beginFilling(size int64) error {
	if err := j.needFree(size); err != nil {
		return err
	}
	j.names++
	name := fileName(j.names)
	f, err := j.cfg.FS.Create(path.Join(j.cfg.Dir, name))
	if err != nil {
		return err
	}
	j.filling = &preallocation{file: file{f: f, name: name, header: header{size: size}}}
	return nil
}

// unfilled handles an error while a file is created. A full disk is ErrFull, and the journal goes
// on. Any other error is final.
func (j *Journal) unfilled(cause error) error {
	if !errors.Is(cause, ErrFull) {
		return j.die("make journal file", cause)
	}
	if j.filling != nil {
		if err := j.abandon(); err != nil {
			return err
		}
	}
	return fmt.Errorf("make journal file: %w", cause)
}

// abandon removes the file that is being filled.
func (j *Journal) abandon() error {
	f := j.filling
	j.filling = nil
	return j.discard(&f.file)
}

// discard removes a file that is not needed. The removal need not be durable: if the file comes
// back after a crash, its header or the newest note says that it is free.
func (j *Journal) discard(f *file) error {
	err := errors.Join(f.f.Close(), j.cfg.FS.Remove(path.Join(j.cfg.Dir, f.name)))
	if err != nil {
		return j.die("remove "+f.name, err)
	}
	return nil
}

// Prepare does one bounded step of work that Append would otherwise have to do: it empties the
// oldest file, fills a spare file with zeros, removes a surplus file, or makes the next shared one.
// The caller's loop calls it while no flush waits, as long as more is true. ErrFull means that
// there is no space for a spare file. The journal goes on, and the caller tries again later.
func (j *Journal) Prepare() (more bool, err error) {
	// Finish a file that was begun. After that, reuse old files before creating new ones.
	switch {
	case j.dead != nil:
		return false, j.dead
	case j.filling != nil:
		_, err = j.fill(j.filling.size, fillStepBytes)
	case j.emptiable():
		err = j.recycle()
	case j.spares(0) < spareGoal:
		err = j.beginSpare()
	case len(j.free) > spareGoal && slices.ContainsFunc(j.free, j.oversize):
		err = j.discardFree(j.oversize)
	// Also replace small files from the journal's beginning by files of full size.
	case len(j.free) > freeFilesMax || len(j.free) > spareGoal && j.smallest() < j.cfg.FileBytes:
		err = j.discardSmallest()
	case len(j.free) > freeFilesTight && j.affordable(j.cfg.FileBytes) < j.cfg.FileBytes:
		err = j.discardSmallest()
	case j.sharing.unprepared():
		err = j.sharing.prepare()
	default:
		return false, nil
	}
	return err == nil, err
}

// beginSpare begins a spare file. On a nearly full disk, the second spare waits for an old file
// instead: the segments need the space to release that file, and the journal would keep it.
func (j *Journal) beginSpare() error {
	size := j.nextFileBytes()
	needed := size + j.cfg.LeaveBytes
	if len(j.free) > 0 && len(j.live) > 1 {
		needed = max(needed, plentyFiles*size)
	}
	if err := j.needFree(needed); err != nil {
		return j.unfilled(err)
	}
	_, err := j.fill(size, fillStepBytes)
	return err
}

// Capacity returns the size of the files that the journal uses again and again.
func (j *Journal) Capacity() (bytes int64) {
	for _, files := range [...][]*file{j.live, j.free} {
		for _, f := range files {
			if !f.shared {
				bytes += f.size
			}
		}
	}
	return bytes
}

func (j *Journal) smallest() int64 {
	size := j.free[0].size
	for _, f := range j.free {
		size = min(size, f.size)
	}
	return size
}

// oversize reports whether a file was made for a large relocation.
func (j *Journal) oversize(f *file) bool { return f.size > j.cfg.FileBytes }

func (j *Journal) discardSmallest() error {
	return j.discardFree(func(f *file) bool { return f.size == j.smallest() })
}

// discardFree deletes the first free file that is chosen.
func (j *Journal) discardFree(chosen func(*file) bool) error {
	for i, f := range j.free {
		if chosen(f) {
			j.free = append(j.free[:i:i], j.free[i+1:]...)
			return j.discard(f)
		}
	}
	return nil
}
