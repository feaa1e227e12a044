package shared

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"sync"
	"sync/atomic"

	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// fileSuffix ends the name of a released file. The name begins with its use in 16 hex digits.
const fileSuffix = ".shared"

// ErrMissing: a shared file does not exist, or ends before the place. Either the segment with the
// reference was removed during the read, or the disk has lost data.
var ErrMissing = errors.New("shared file is missing or too short")

// Location is where the data of an entry is.
type Location struct {
	Use      uint64 // of the journal file; a journal never gives a number to two uses
	Position int64  // of the first byte, in the file
}

// Key identifies an entry of a group.
type Key struct {
	Index record.Index
	term  uint64
	// headSum is the checksum of the first headBytes of the data. Index and term alone would do within
	// one Raft log. But a group can be removed, and founded again with another log.
	headSum uint32
}

// headBytes includes the header of a record batch, with its length and CRC.
const headBytes = 64

// KeyOf returns the key of an entry.
func KeyOf(index record.Index, term uint64, data []byte) Key {
	return Key{index, term, crc32.Checksum(data[:min(len(data), headBytes)], castagnoli)}
}

// Entry is a large entry in a file that the journal still needs.
type Entry struct {
	Group record.PartitionID
	Key
	Location
}

// Store has the shared files of one journal. It is safe for concurrent use.
type Store struct {
	fs      disk.FS
	dir     string
	enabled atomic.Bool

	mu sync.Mutex // guards what follows
	// files are those that the Sweeper has not taken yet, by use.
	files map[uint64]*journalFile
	// entries are those of the files that are not released, by group and in the order of its log.
	entries map[record.PartitionID][]Entry
	// changed are the groups that may need fewer entries than at the last sweep.
	changed map[record.PartitionID]bool
	// reusable are the uses whose files nothing needs.
	reusable []uint64
}

// journalFile is a shared file from its first write until the Sweeper takes it.
type journalFile struct {
	name     string // in the directory
	released bool
	borrowed int // number of places that may get a reference
}

// NewStore returns the store for the journal in dir. Opening that journal fills it.
func NewStore(fs disk.FS, dir string) *Store {
	return &Store{fs: fs, dir: dir, files: map[uint64]*journalFile{}, entries: map[record.PartitionID][]Entry{},
		changed: map[record.PartitionID]bool{}}
}

// Enable lets the journal begin shared files, if the file system can free a part of a file.
// Existing ones are read and swept without it.
func (s *Store) Enable() { s.enabled.Store(s.fs.Sparse()) }

// Enabled reports whether the journal may begin shared files.
func (s *Store) Enabled() bool { return s.enabled.Load() }

func releasedName(use uint64) string { return fmt.Sprintf("%016x%s", use, fileSuffix) }

func (s *Store) path(name string) string { return path.Join(s.dir, name) }

// Begin registers the journal file of a use as a shared one.
func (s *Store) Begin(use uint64, name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files[use] = &journalFile{name: name}
}

// Add registers entries that are durable, in the order in which they were written. Each replaces
// those of its group from its index on.
func (s *Store) Add(entries []Entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range entries {
		own := s.entries[e.Group]
		keep, _ := slices.BinarySearchFunc(own, e.Index, compareIndex)
		s.entries[e.Group] = append(own[:keep], e)
	}
}

func compareIndex(e Entry, index record.Index) int { return cmp.Compare(e.Index, index) }

// Release takes over the file of a use, after a durable note has said that replay does not need it.
func (s *Store) Release(use uint64) {
	s.mu.Lock()
	for id, own := range s.entries {
		gone := 0
		for gone < len(own) && own[gone].Use <= use {
			gone++
		}
		if s.entries[id] = own[gone:]; gone == len(own) {
			delete(s.entries, id)
		}
	}
	s.mu.Unlock()
	// The new name spares the next start from reading the file. If this fails, the Sweeper tries again.
	_ = s.rename(use)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files[use].released = true
}

// rename gives a file the name of a released one. The new name need not be durable: a journal that
// finds the old one releases the file again. A missing file is no error: the Sweeper reports it.
func (s *Store) rename(use uint64) error {
	from, to := s.name(use), releasedName(use)
	if from == to {
		return nil
	}
	if err := s.fs.Rename(s.path(from), s.path(to)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.files[use].name = to
	return nil
}

// name returns the name of the file of a use.
func (s *Store) name(use uint64) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if f := s.files[use]; f != nil {
		return f.name
	}
	return releasedName(use)
}

// Reuse renames a file that nothing needs to name, for the journal. It returns false if there is
// none. The file may have holes, and still has the header of its last use.
func (s *Store) Reuse(name string) (bool, error) {
	s.mu.Lock()
	if len(s.reusable) == 0 {
		s.mu.Unlock()
		return false, nil
	}
	use := s.reusable[0]
	s.reusable = s.reusable[1:]
	s.mu.Unlock()
	err := s.fs.Rename(s.path(releasedName(use)), s.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil // it was deleted, and nothing is lost
	}
	if err != nil {
		s.offer(use)
	}
	return err == nil, err
}

// offer lets Reuse take the file of a use.
func (s *Store) offer(use uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reusable = append(s.reusable, use)
}

// withdraw undoes offer. It returns false if Reuse has taken the file.
func (s *Store) withdraw(use uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.reusable, use)
	if i >= 0 {
		s.reusable = slices.Delete(s.reusable, i, i+1)
	}
	return i >= 0
}

// Borrow returns the places of n consecutive entries of a group, or nil if it has none. key returns
// the key of entry i, and first is the index of entry 0. An entry that is in no shared file has the
// zero Location.
//
// The places stay valid until Return. By then, a file that refers to them must exist in the group's
// folder.
func (s *Store) Borrow(id record.PartitionID, first record.Index, n int, key func(i int) Key) (places []Location) {
	s.mu.Lock()
	defer s.mu.Unlock()
	own := s.entries[id]
	from, _ := slices.BinarySearchFunc(own, first, compareIndex)
	for _, e := range own[from:] {
		i := int(e.Index - first)
		if e.Index-first >= record.Index(n) {
			break
		}
		if key(i) != e.Key {
			continue // a later write has replaced this entry by a small one, or in an ordinary file
		}
		if places == nil {
			places = make([]Location, n)
		}
		places[i] = e.Location
		s.files[e.Use].borrowed++
	}
	return places
}

// Return ends a Borrow.
func (s *Store) Return(places []Location) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range places {
		if p != (Location{}) {
			s.files[p.Use].borrowed--
		}
	}
}

// Read returns the n bytes at a place, as a view of a buffer from alloc. alloc gets a multiple of a
// block, and returns aligned memory. The caller must check the bytes: if its reference was removed
// meanwhile, they may be zeros or belong to another entry.
func (s *Store) Read(at Location, n int64, alloc func(int) []byte) ([]byte, error) {
	name := s.name(at.Use)
	f, err := s.fs.Open(s.path(name))
	if errors.Is(err, fs.ErrNotExist) && name != releasedName(at.Use) {
		// The file was released in between.
		name = releasedName(at.Use)
		f, err = s.fs.Open(s.path(name))
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w: %s", ErrMissing, s.path(name))
	}
	if err != nil {
		return nil, fmt.Errorf("open shared file: %w", err)
	}
	defer f.Close() // only read
	skip := at.Position % disk.BlockBytes
	b := alloc(int(disk.RoundUp(skip + n)))
	got, err := f.ReadAt(b, at.Position-skip)
	switch {
	case got == len(b):
		return b[skip : skip+n : skip+n], nil
	case err == nil || errors.Is(err, io.EOF):
		return nil, fmt.Errorf("%w: %s: position %d", ErrMissing, s.path(name), at.Position)
	}
	return nil, fmt.Errorf("read %s at %d: %w", s.path(name), at.Position, err)
}

// Describe returns the file and position of a place, for messages.
func (s *Store) Describe(at Location) string {
	return fmt.Sprintf("%s at byte %d", s.path(s.name(at.Use)), at.Position)
}

// Changed reports that a group may need fewer entries: one of its segments was removed, or the
// group itself.
func (s *Store) Changed(id record.PartitionID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changed[id] = true
}

// takeChanged returns the groups for which Changed was called since the last call.
func (s *Store) takeChanged() []record.PartitionID {
	s.mu.Lock()
	defer s.mu.Unlock()
	ids := slices.Collect(maps.Keys(s.changed))
	clear(s.changed)
	return ids
}

// takeFinal returns the uses of the released files that cannot get another reference, sorted, and
// forgets them. They have the names of released files then.
func (s *Store) takeFinal() (taken []uint64, err error) {
	var final []uint64
	s.mu.Lock()
	for use, f := range s.files {
		if f.released && f.borrowed == 0 {
			final = append(final, use)
		}
	}
	s.mu.Unlock()
	slices.Sort(final)
	for _, use := range final {
		if err := s.rename(use); err != nil {
			return taken, err
		}
		s.mu.Lock()
		delete(s.files, use)
		s.mu.Unlock()
		taken = append(taken, use)
	}
	return taken, nil
}

// has reports whether the file of a use is registered, and not taken by the Sweeper yet.
func (s *Store) has(use uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.files[use] != nil
}
