package journal

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// frameBytesGoal is the size at which the entries of a Write are split into records. Replay checks
// each record as a whole, in memory.
const frameBytesGoal = 1 << 20

// Journal is the open journal of one disk. See the package documentation.
type Journal struct {
	cfg    Config
	groups map[record.PartitionID]*group

	// live is the chain of uses, from the oldest that replay still needs to the active one. It has no
	// gap and is never empty.
	live []*file
	// free are the files that may be overwritten, oldest first.
	free    []*file
	filling *preallocation
	names   uint64 // the highest number in a file name
	sharing sharedFileWriter

	buf      buffer
	head     []byte // for encoding: a record without the data of its entries
	block    []byte // for encoding: a header
	durable  int64  // everything before this journal position is synced
	noted    int64  // the value of durable in the newest note
	recycled uint64 // how many files were freed; for tests and metrics
	moving   bool   // a file is being emptied, so do not begin with another

	dead error // set once, by die or Close
}

// file is one journal file, live or free.
type file struct {
	header
	f    disk.File
	name string // in Config.Dir
	seed uint32 // of the use, header.seed
	end  int64  // journal position after the last record, if the use is closed
	pins int    // runs of needed entries in it
}

// active is the file being written.
func (j *Journal) active() *file { return j.live[len(j.live)-1] }

// position returns the journal position of the next record.
func (j *Journal) position() int64 { return j.active().start + j.buf.off + int64(j.buf.n) }

// room returns how many bytes still fit into the active file.
func (j *Journal) room() int64 {
	f := j.active()
	room := f.size - j.buf.off - int64(j.buf.n)
	if f.shared {
		room -= reservedBytes(f.size)
	}
	return room
}

// pin implements pinner.
func (j *Journal) pin(use uint64, n int) {
	if i := int(use - j.live[0].use); use >= j.live[0].use && i < len(j.live) {
		j.live[i].pins += n
	}
}

// die makes the journal refuse all further calls. The cause is only text in the error, not wrapped.
// Otherwise a full disk would look like ErrFull, after which callers retry, although part of a
// flush may have been written.
func (j *Journal) die(doing string, cause error) error {
	if j.dead == nil {
		j.dead = fmt.Errorf("%w: %s: %v", ErrDead, doing, cause)
	}
	return j.dead
}

// Append adds a write to the buffer. It is durable when the next Flush has returned. The data of
// entries is copied. If the buffer or a file is full, Append may write to the disk and flush
// earlier writes.
//
// After ErrFull the write has no effect and the journal works on. (Of a write with large entries, a
// prefix may remain; the caller appends the whole write again.) Other errors of the disk are final.
// Any other error is a mistake of the caller and changes nothing.
func (j *Journal) Append(w Write) error {
	if j.dead != nil {
		return j.dead
	}
	g := j.groups[w.Group]
	if g == nil {
		if w.Remove {
			return nil
		}
		g = newGroup(w.Group)
	}
	if err := w.check(g); err != nil {
		return err
	}
	if len(w.Entries) > 0 {
		if err := j.admit(&w, g); err != nil {
			return err
		}
	}
	if w.Remove {
		return j.remove(g)
	}
	return j.append(&w, g)
}

// admit refuses entries that cannot fit into a file, or that would exceed LiveBytesMax.
func (j *Journal) admit(w *Write, g *group) error {
	for i := range w.Entries {
		if n := entrySize(&w.Entries[i]); n > j.entryBytesMax() {
			return fmt.Errorf("append to journal: group %s: %d bytes, at most %d: %w", w.Group, n, j.entryBytesMax(), ErrTooLarge)
		}
	}
	if full, err := j.Full(); !full || err != nil {
		return err
	}
	// Entries that were accepted before Full reported true still pass, up to liveBytesEnd. So do Raft's
	// own entries: after a restart nothing is committed, and so nothing can be released, before the
	// first entry of a term.
	if j.LiveBytes() < j.liveBytesEnd() || dataless(w.Entries) {
		return nil
	}
	// A group that replaces all its entries has none left in the oldest file. That helps to free it.
	if len(g.spans) > 0 && g.spans[0].use == j.live[0].use && w.Entries[0].Index <= g.spans[0].first {
		return nil
	}
	return fmt.Errorf("append to journal: %d live bytes of at most %d: %w", j.LiveBytes(), j.liveBytesEnd(), ErrFull)
}

// Full first frees files that no entry needs. Then it reports whether the live bytes have reached
// LiveBytesMax. If so, the caller should accept no more entries with data. Append still takes those
// that were accepted before, up to one and a half times LiveBytesMax.
func (j *Journal) Full() (bool, error) {
	// A file that was made for one large record can reach the limit alone. Only closed files are freed,
	// and no further entry would come to close it. So continue in another file.
	if j.dead == nil && len(j.live) == 1 && j.LiveBytes() >= j.cfg.LiveBytesMax {
		if err := j.leaveActive(); err != nil && !errors.Is(err, ErrFull) {
			return true, err
		}
	}
	for j.dead == nil && j.LiveBytes() >= j.cfg.LiveBytesMax && j.emptiable() {
		if err := j.recycle(); errors.Is(err, ErrFull) {
			break
		} else if err != nil {
			return true, err
		}
	}
	return j.LiveBytes() >= j.cfg.LiveBytesMax, j.dead
}

// liveBytesEnd is the number of live bytes from which on Append refuses entries.
func (j *Journal) liveBytesEnd() int64 { return j.cfg.LiveBytesMax + j.cfg.LiveBytesMax/2 }

// changeBytesMax is the size up to which a change of members counts as one of Raft's own entries.
const changeBytesMax = 512

// dataless reports whether all entries are Raft's own: the first of a term, or a change of members.
func dataless(entries []raftpb.Entry) bool {
	for i := range entries {
		if e := &entries[i]; len(e.Data) > changeBytesMax || e.Type == raftpb.EntryNormal && len(e.Data) > 0 {
			return false
		}
	}
	return true
}

// entryBytesMax returns the largest entry that fits into a file, next to the header and the parts
// of a Write in the same record.
func (j *Journal) entryBytesMax() int64 {
	fixed := int64(disk.BlockBytes + frameBytes + entriesHeadSize + hardBytes)
	return j.cfg.FileBytes - fixed
}

func (j *Journal) remove(g *group) error {
	if err := j.write(&frame{kind: kindRemove, group: g.id}, classMark); err != nil {
		return err
	}
	g.cutFrom(0, j)
	delete(j.groups, g.id)
	j.cfg.Shared.Changed(g.id)
	return nil
}

// append writes the parts of w in an order in which Raft can start from every prefix: first mark
// and ConfState, then the entries, then the hard state. The hard state comes last because its
// commit index may refer to the entries.
func (j *Journal) append(w *Write, g *group) error {
	rest := w.Entries
	// Without entries, everything is one record. With them, a large mark or ConfState gets its own.
	if len(rest) == 0 || j.large(w) {
		f := frame{kind: kindWrite, group: w.Group, mark: w.Mark, conf: w.ConfState}
		if len(rest) == 0 {
			f.hard = w.HardState
		}
		if err := j.apply(&f, g); err != nil || len(rest) == 0 {
			return err
		}
		w.Mark, w.ConfState = nil, nil
	}
	// Mark and ConfState go into the first record, the hard state into the last one.
	for len(rest) > 0 {
		n := split(rest[:j.sharing.split(rest)])
		f := frame{kind: kindWrite, group: w.Group, mark: w.Mark, conf: w.ConfState, entries: rest[:n], sum: w.Sum, essential: w.Essential}
		if rest = rest[n:]; len(rest) == 0 {
			f.hard = w.HardState
		}
		if err := j.apply(&f, g); err != nil {
			return err
		}
		w.Mark, w.ConfState = nil, nil
	}
	return nil
}

// large reports whether mark and ConfState get a record of their own, because together with the
// first entry they could be too large for a file.
func (j *Journal) large(w *Write) bool {
	n := int64(0)
	if w.Mark != nil {
		n += markHeadBytes + int64(len(w.Mark.Data))
	}
	if w.ConfState != nil {
		n += confSize(w.ConfState)
	}
	return n > 0 && n+entrySize(&w.Entries[0]) > min(frameBytesGoal, j.entryBytesMax())
}

// split returns how many entries go into the next record: at least one.
func split(entries []raftpb.Entry) int {
	bytes := entrySize(&entries[0])
	for n := 1; n < len(entries); n++ {
		if bytes += entrySize(&entries[n]); bytes > frameBytesGoal {
			return n
		}
	}
	return len(entries)
}

// apply writes a record and updates the group in memory.
func (j *Journal) apply(f *frame, g *group) error {
	if f.mark == nil && f.conf == nil && f.hard == nil && len(f.entries) == 0 {
		return nil
	}
	// Store in the record whether the mark replaces the log. Replay could not determine it when older
	// files are gone.
	f.reset = f.mark != nil && g.resets(*f.mark)
	if err := j.write(f, f.class()); err != nil {
		return err
	}
	j.groups[g.id] = g
	g.apply(f, j.active().use, j)
	return nil
}

// write adds a record to the buffer. reserve may continue in another file or write states again. So
// the record's positions and checksum seed are determined after it.
func (j *Journal) write(f *frame, c class) error {
	if err := j.reserve(f.size(), c); err != nil {
		return err
	}
	file := j.active()
	if err := j.sharing.place(f); err != nil {
		return j.die("write "+file.name, err)
	}
	f.position, f.durable = j.position(), j.durable
	j.head = f.appendHead(j.head[:0], file.seed)
	j.sharing.add(f, file)
	if err := j.buf.put(j.head, file.f); err != nil {
		return j.die("write "+file.name, err)
	}
	for i := range f.entries {
		if err := j.buf.put(f.entries[i].Data, file.f); err != nil {
			return j.die("write "+file.name, err)
		}
	}
	return nil
}

// Flush makes everything durable that was appended. An error is final: nobody knows which part of
// the data is on the disk, and every later call returns ErrDead.
func (j *Journal) Flush() error {
	if j.dead != nil {
		return j.dead
	}
	if j.cfg.Fault.AckBeforeFlush {
		return j.writeOut()
	}
	return j.sync()
}

func (j *Journal) writeOut() error {
	if err := j.buf.writeOut(j.active().f); err != nil {
		return j.die("write "+j.active().name, err)
	}
	return nil
}

// sync writes and syncs the buffer. The next record begins on a new block and says that everything
// before it is durable.
func (j *Journal) sync() error {
	if err := j.writeOut(); err != nil {
		return err
	}
	if !j.buf.dirty {
		return nil
	}
	err := j.active().f.Sync()
	if err != nil && j.cfg.Fault.RetrySync {
		err = j.active().f.Sync()
	}
	if err != nil {
		return j.die("sync "+j.active().name, err)
	}
	j.buf.dirty = false
	j.durable = j.position()
	j.buf.flushed()
	j.sharing.synced()
	return nil
}

// note appends a record that says which uses are needed and, like every record, what is durable.
// Then it flushes.
func (j *Journal) note() error {
	if err := j.write(&frame{kind: kindNote, needed: j.live[0].use}, classMove); err != nil {
		return err
	}
	if err := j.sync(); err != nil {
		return err
	}
	j.noted = j.durable
	return nil
}

// LiveBytes returns how many bytes replay would read now: from the oldest needed file to the last
// record.
func (j *Journal) LiveBytes() int64 {
	n := j.buf.off + int64(j.buf.n)
	for _, f := range j.live[:len(j.live)-1] {
		n += f.end - f.start
	}
	return n
}

// Pinning returns up to limit groups, sorted by id, whose entries keep the oldest file in use.
// Write the entries of these groups to segments first, however few they are. Entries that stay
// uncommitted are written again instead (Relocate). It returns nil if only the active file is live.
func (j *Journal) Pinning(limit int) []record.PartitionID {
	for i := range j.live[:len(j.live)-1] {
		// Skip files that can be freed without writing entries to segments.
		if j.live[i].pins == 0 {
			continue
		}
		use := j.live[i].use
		pinning := sortedGroups(j.groups, func(g *group) bool { return len(g.spans) > 0 && g.spans[0].use <= use })
		ids := make([]record.PartitionID, 0, min(limit, len(pinning)))
		for _, g := range pinning[:min(limit, len(pinning))] {
			ids = append(ids, g.id)
		}
		return ids
	}
	return nil
}

// End returns the journal position before which everything is durable. It never decreases, also
// over restarts.
func (j *Journal) End() int64 { return j.durable }

// Close flushes what was appended, frees files that no entry needs so that the next Open reads
// little, and closes the files.
func (j *Journal) Close() error {
	if errors.Is(j.dead, ErrClosed) {
		return nil
	}
	failed := j.dead
	if failed == nil {
		failed = j.sync()
	}
	if failed == nil {
		failed = j.tidy()
	}
	// The note says that the last flush was durable. If its records are damaged later, Open can detect
	// that. If there is no space for the note, the journal is as good as after a crash.
	if failed == nil && j.noted != j.durable && j.room() >= disk.BlockBytes {
		failed = j.note()
	}
	if failed == nil && j.filling != nil {
		failed = j.abandon() // the next Open would have to search it for records
	}
	if failed == nil {
		failed = j.sharing.discardBlank()
	}
	j.closeFiles()
	j.dead = ErrClosed
	return failed
}

// closeFiles closes all files. Errors do not matter: everything durable was synced before.
func (j *Journal) closeFiles() {
	for _, f := range append(j.live[:len(j.live):len(j.live)], j.free...) {
		_ = f.f.Close()
	}
	if j.filling != nil {
		_ = j.filling.f.Close()
	}
	if f := j.sharing.blank; f != nil {
		_ = f.f.Close()
	}
}
