package journal

import (
	"errors"
	"fmt"
	"path"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/shared"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// How large entries are written once.
//
// While most of what arrives is large entries, the journal writes to shared files. Segments then
// refer to these entries instead of copying them, and package shared keeps the files. Each large
// entry gets blocks of its own, so that a hole can free it without its neighbors:
//
//	| header | large entry, fill | small records, fill | large entry, fill | … | contents |
//
// A shared file is allocated and not filled with zeros, which would be the second write. That makes
// each sync slower by about a third. So small entries keep the ordinary files.

// largeShare decides which kind of file comes next: a shared one if at least one part in
// largeShare of the last use's blocks had large entries. With fewer, the slower syncs cost more
// than the saved writes are worth.
const largeShare = 2

// fillBytesMax is the space that a shared file keeps for a fill before its last record.
const fillBytesMax = 2 * disk.BlockBytes

// sharedFileWriter is the part of a journal that writes shared files.
type sharedFileWriter struct {
	j     *Journal
	store *shared.Store

	// Of the active use:
	largeBytes int64
	rows       []shared.Row
	unsynced   []shared.Entry // of the rows whose records are not durable yet
	afterRow   bool           // the last record has a row, so the next one begins on a new block
	copied     bool           // records after the last row have entries

	// blank is the next shared file, nil if none is ready.
	blank *file
}

// reservedBytes returns the bytes at the end of a shared file that reserve does not give out.
func reservedBytes(fileBytes int64) int64 { return shared.ContentsBytes(fileBytes) + fillBytesMax }

// large reports whether an entry gets a record of its own, so that it can stay in a shared file.
func (s *sharedFileWriter) large(e *raftpb.Entry) bool {
	return int64(len(e.Data)) >= s.j.cfg.LargeBytes && e.Type == raftpb.EntryNormal && s.store.Enabled()
}

// split returns how many of the entries may go into the next record: a large one alone, or all
// before the next large one.
func (s *sharedFileWriter) split(entries []raftpb.Entry) int {
	for i := range entries {
		if s.large(&entries[i]) {
			return max(i, 1)
		}
	}
	return len(entries)
}

// place decides whether a record for the active file gets a row, and writes the fill that has to
// come before it. A fill is a record, because replay takes zeros inside a flush for a torn write.
func (s *sharedFileWriter) place(f *frame) error {
	j, active := s.j, s.j.active()
	// A row stays as long as the segment of its index, so each relocation would leave one more.
	large := len(f.entries) == 1 && !f.relocated && s.large(&f.entries[0])
	f.shared = large && active.shared && len(s.rows) < shared.RowsMax(active.size)
	if large && !f.shared {
		s.largeBytes += disk.RoundUp(f.size()) // add counts the others, also in a replay
	}
	at := j.position() - active.start
	if !f.shared && !s.afterRow || at%disk.BlockBytes == 0 {
		return nil
	}
	fill := frame{kind: kindFill, position: j.position(), durable: j.durable, zeros: disk.RoundUp(at+frameBytes) - at - frameBytes}
	j.head = fill.appendHead(j.head[:0], active.seed)
	return j.buf.put(j.head, active.f)
}

// add notes a record of a file, after it was appended or replayed.
func (s *sharedFileWriter) add(f *frame, in *file) {
	if s.afterRow = f.shared; !f.shared {
		s.copied = s.copied || len(f.entries) > 0
		return
	}
	e := &f.entries[0]
	s.largeBytes += disk.RoundUp(f.size())
	from := f.position - in.start
	end := from + f.size()
	s.rows = append(s.rows, shared.Row{Group: f.group, Index: record.Index(e.Index), From: from, To: disk.RoundUp(end), AfterCopied: s.copied})
	s.copied = false
	s.unsynced = append(s.unsynced, shared.Entry{
		Group: f.group, Key: shared.KeyOf(record.Index(e.Index), e.Term, e.Data),
		Location: shared.Location{Use: in.use, Position: end - int64(len(e.Data))},
	})
}

// synced lets segments refer to the entries that were added. They must be durable.
func (s *sharedFileWriter) synced() {
	if len(s.unsynced) > 0 {
		s.store.Add(s.unsynced)
		s.unsynced = nil
	}
}

// begin starts with the use of a file, for appending or for replay.
func (s *sharedFileWriter) begin(f *file) {
	s.largeBytes, s.rows, s.afterRow, s.copied = 0, s.rows[:0], false, false
	if f.shared {
		s.store.Begin(f.use, f.name)
	}
}

// end makes the contents of the active file durable, if it is a shared one. The header of the next
// use must follow. After a crash in between, the use continues and gets its contents again.
func (s *sharedFileWriter) end() error {
	f := s.j.active()
	if !f.shared {
		return nil
	}
	err := shared.WriteContents(f.f, f.size, f.use, s.rows)
	if err == nil {
		err = f.f.Sync()
	}
	if err != nil {
		return s.j.die("write the contents of "+f.name, err)
	}
	return nil
}

// next returns a shared file for the next use, whose first record has size bytes. It returns nil if
// that use should be an ordinary one, or if the disk has no space.
func (s *sharedFileWriter) next(size int64) (*file, error) {
	j := s.j
	// A shared file never becomes a free one. So the free files that make space must exist already.
	if !s.store.Enabled() || s.largeBytes*largeShare < j.position()-j.active().start || j.spares(0) < spareGoal {
		return nil, nil
	}
	if s.blank == nil {
		if err := s.makeBlank(); errors.Is(err, ErrFull) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
	}
	f := s.blank
	if f.size-disk.BlockBytes-reservedBytes(f.size) < size {
		return nil, nil
	}
	s.blank = nil
	return f, nil
}

// unprepared reports whether prepare has something to do.
func (s *sharedFileWriter) unprepared() bool {
	return (s.blank == nil) == (s.j.active().shared && s.store.Enabled())
}

// prepare makes the next shared file while one is written, and removes it otherwise.
func (s *sharedFileWriter) prepare() error {
	if s.blank == nil {
		return s.makeBlank()
	}
	return s.discardBlank()
}

func (s *sharedFileWriter) discardBlank() error {
	f := s.blank
	if f == nil {
		return nil
	}
	s.blank = nil
	return s.j.discard(f)
}

// makeBlank makes the next shared file. ErrFull means that there is no space, and the journal goes
// on. After a crash, Open removes a new file because it has no header. A reused one still has the
// header of its last use, so Open releases it again.
func (s *sharedFileWriter) makeBlank() error {
	if size := s.j.cfg.FileBytes; s.j.affordable(size) < size {
		return fmt.Errorf("make shared file: %w", ErrFull)
	}
	err := s.openBlank()
	// Size and name must be durable before a header says that the file is in use.
	if err == nil {
		err = s.blank.f.Allocate(s.blank.size)
	}
	if err == nil {
		err = s.blank.f.Sync()
	}
	if err == nil {
		err = s.j.cfg.FS.SyncDir(s.j.cfg.Dir)
	}
	switch {
	case err == nil:
		return nil
	case !errors.Is(err, ErrFull):
		return s.j.die("make shared file", err)
	}
	if failed := s.discardBlank(); failed != nil {
		return failed
	}
	return fmt.Errorf("make shared file: %w", err)
}

// openBlank sets blank to a file that nothing needs any more, or else to a new one. Many disks
// overwrite a block faster than they write a new one.
func (s *sharedFileWriter) openBlank() error {
	cfg := &s.j.cfg
	s.j.names++
	f := &file{name: fileName(s.j.names), header: header{size: cfg.FileBytes}}
	full := path.Join(cfg.Dir, f.name)
	reused, err := s.store.Reuse(f.name)
	if err != nil {
		return err
	}
	if reused {
		if f.f, err = cfg.FS.Open(full); err != nil {
			return err
		}
		s.blank = f
		f.size, err = f.f.Size()
		return err
	}
	// Leave space for an ordinary file, and for the segments that refer to this one.
	free, err := cfg.FS.Free()
	if err != nil {
		return err
	}
	if free < 3*f.size {
		return fmt.Errorf("new file of %d bytes, %d are free: %w", f.size, free, ErrFull)
	}
	if f.f, err = cfg.FS.Create(full); err == nil {
		s.blank = f
	}
	return err
}

// release passes a shared file that replay does not need to the store.
func (s *sharedFileWriter) release(f *file) {
	_ = f.f.Close() // everything in it was synced
	s.store.Release(f.use)
}

// releaseFree releases the shared files that Open has found to be free.
func (s *sharedFileWriter) releaseFree() {
	var ordinary []*file
	for _, f := range s.j.free {
		if !f.shared {
			ordinary = append(ordinary, f)
			continue
		}
		s.store.Begin(f.use, f.name) // replay has not read the files before a gap
		s.release(f)
	}
	s.j.free = ordinary
}
