package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidewater/internal/disk"
)

// LockedDirs are the data directories of a broker that this process has locked
// and found to be the broker's, all of them, each once.
type LockedDirs struct {
	Dirs []*Dir // the first of the configuration first
	// Identity is that of the first directory, a new one if it had none.
	Identity Identity
	found    bool // the first directory had an identity
}

// Config says which directories a broker has.
type Config struct {
	First string   // data-dir
	More  []string // more-data-dirs
	Node  int32    // the broker's id
}

// All returns the paths of all directories, beginning with First.
func (c Config) All() []string { return append([]string{c.First}, c.More...) }

// Dir is a locked data directory.
type Dir struct {
	Path   string
	ID     DiskID
	Added  bool // it is new to the broker
	Unlock func() error
}

// Lock locks the data directories and checks that they belong together. Until all
// are found to be right it writes nothing but the first one's lock file. On a full disk it
// releases reserved space.
func Lock(cfg Config) (*LockedDirs, error) {
	l, err := LockUnchecked(cfg)
	if err != nil {
		return nil, err
	}
	for _, d := range l.Dirs {
		if err := CheckJournal(d.Path); err != nil {
			return nil, errors.Join(err, l.Unlock())
		}
		// If this fails and the space is needed, the next write reports the full disk.
		_ = disk.ReleaseReserve(d.Path)
	}
	return l, nil
}

// LockUnchecked is Lock without CheckJournal. No replica may start in the directories.
func LockUnchecked(cfg Config) (_ *LockedDirs, err error) {
	if err := CheckLevels(cfg.All()...); err != nil {
		return nil, err
	}
	l := &LockedDirs{}
	defer func() {
		if err != nil {
			err = errors.Join(err, l.Unlock())
		}
	}()
	if err := l.lockFirst(cfg); err != nil {
		return nil, err
	}
	found, err := findDirs(cfg)
	if err != nil {
		return nil, err
	}
	if err := l.Identity.relist(cfg.First, found); err != nil {
		return nil, err
	}
	for _, f := range found {
		if err := l.lock(f.path); err != nil {
			return nil, err
		}
		d := l.Dirs[len(l.Dirs)-1]
		d.ID, d.Added = f.identity.Disk, f.added
	}
	return l, nil
}

// lockFirst locks the first directory and reads its identity, or makes a new one.
func (l *LockedDirs) lockFirst(cfg Config) (err error) {
	if err := l.lock(cfg.First); err != nil {
		return err
	}
	if l.Identity, l.found, err = LoadIdentity(cfg.First); err != nil {
		return err
	}
	if !l.found {
		l.Identity = NewIdentity(cfg.Node)
	}
	i := &l.Identity
	l.Dirs[0].ID = i.Disk
	if i.NodeID != cfg.Node {
		return fmt.Errorf("data directory %s belongs to node %d, this is node %d: change --node-id or --data-dir", cfg.First, i.NodeID, cfg.Node)
	}
	if len(i.Disks) > 0 && i.Disks[0].ID != i.Disk {
		return fmt.Errorf("data directory %s is not the first one of node %d: set --data-dir to %s, and list this one in --more-data-dirs",
			cfg.First, i.NodeID, i.Disks[0].Dir)
	}
	return nil
}

func (l *LockedDirs) lock(path string) error {
	unlock, err := disk.Lock(path)
	if err == nil {
		l.Dirs = append(l.Dirs, &Dir{Path: path, Unlock: unlock})
	}
	return err
}

// Unlock releases all directories.
func (l *LockedDirs) Unlock() error {
	var errs []error
	for _, d := range l.Dirs {
		errs = append(errs, d.Unlock())
	}
	return errors.Join(errs...)
}

// foundDir is a further data directory as the start found it.
type foundDir struct {
	path        string
	identity    Identity
	hasIdentity bool
	used        bool   // it has a journal, or files that a broker makes beside one
	other       string // a file in it that no data directory has, "" for none
	added       bool   // it is new to the broker: relist gave it its disk id
}

// findDirs looks into the further data directories.
func findDirs(cfg Config) ([]foundDir, error) {
	var found []foundDir
	for i, path := range cfg.More {
		if other := sameDir(path, append([]string{cfg.First}, cfg.More[:i]...)); other != "" {
			return nil, fmt.Errorf("data directory %s is listed twice, as %s and in more-data-dirs: list each directory once", path, other)
		}
		f, err := findDir(path)
		if err != nil {
			return nil, err
		}
		found = append(found, f)
	}
	return found, nil
}

// sameDir returns the one of others that is the directory path, however written.
func sameDir(path string, others []string) string {
	info, err := os.Stat(path)
	for _, o := range others {
		if filepath.Clean(o) == filepath.Clean(path) {
			return o
		}
		if other, failed := os.Stat(o); err == nil && failed == nil && os.SameFile(info, other) {
			return o
		}
	}
	return ""
}

func findDir(path string) (f foundDir, err error) {
	f.path = path
	if f.identity, f.hasIdentity, err = LoadIdentity(path); err != nil {
		return f, err
	}
	entries, err := os.ReadDir(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return f, fmt.Errorf("read data directory %s: %w", path, err)
	}
	for _, e := range entries {
		name, _, _ := strings.Cut(e.Name(), ".new-") // left by a crash in WriteFile
		switch name {
		case JournalDir, JournalEndFile, PartitionsDir:
			f.used = true
		case disk.LockFile, disk.ReserveFile, CheckedFile, WritersFile, BehindFile, IdentityFile, "lost+found", ".direct-probe":
		default:
			f.other = e.Name()
		}
	}
	return f, nil
}

// relist rebuilds the identity's list of data directories from the first directory and
// the further ones that were found. All that were on the list must be among them.
func (i *Identity) relist(first string, found []foundDir) error {
	list := []diskLocation{{ID: i.Disk, Dir: first}}
	for n := range found {
		place, err := i.place(&found[n])
		if err != nil {
			return err
		}
		if twice := slices.IndexFunc(list, place.same); twice >= 0 {
			return fmt.Errorf("data directories %s and %s have the same disk id: one is a copy of the other; use only the newer one",
				list[twice].Dir, place.Dir)
		}
		list = append(list, place)
	}
	for _, d := range i.Disks {
		if slices.ContainsFunc(list, d.same) {
			continue
		}
		hint := ""
		if slices.ContainsFunc(found, func(f foundDir) bool { return f.path == d.Dir }) {
			hint = fmt.Sprintf(" (%s is empty now: is its disk mounted?)", d.Dir)
		}
		return fmt.Errorf("a data directory of node %d is missing: disk %x, last used at %s%s: restore it and list it in --more-data-dirs. %s",
			i.NodeID, d.ID[:], d.Dir, hint, missingAdvice)
	}
	if i.Disks = list; len(list) == 1 {
		i.Disks = nil
	}
	return nil
}

// missingAdvice is what to do about a disk that is gone for good.
const missingAdvice = "If it is lost, empty all data directories of this broker: " +
	"the broker then joins the cluster as a new one, and copies its replicas from other brokers"

// place returns the entry of a further directory for the list: the one that it has, or a new
// one with a new disk id. The error says why the directory cannot be this broker's.
func (i *Identity) place(f *foundDir) (diskLocation, error) {
	at := -1
	if f.hasIdentity {
		at = slices.IndexFunc(i.Disks, diskLocation{ID: f.identity.Disk}.same)
	}
	if at < 0 {
		if err := i.checkNew(f); err != nil {
			return diskLocation{}, err
		}
		f.added, f.identity = true, NewIdentity(i.NodeID)
		return diskLocation{ID: f.identity.Disk, Dir: f.path}, nil
	}
	place := i.Disks[at]
	place.Dir = f.path
	switch {
	case at == 0:
		return place, fmt.Errorf("data directory %s is a copy of the first one: an additional data directory must be empty", f.path)
	case f.identity.Session < place.Session:
		return place, fmt.Errorf("data directory %s is an older copy: it was last used at start %d of this broker, and the newest version at start %d: "+
			"restore the newest version", f.path, f.identity.Session, place.Session)
	case place.Session > 0 && !f.used:
		return place, fmt.Errorf("data directory %s has lost its journal: restore it. %s", f.path, missingAdvice)
	}
	return place, nil
}

// checkNew refuses a directory that is not on the list and not empty either. An identity of
// this broker may be in it: a start was cut off before it saved the list.
func (i *Identity) checkNew(f *foundDir) error {
	ours := len(f.identity.Disks) > 0 && f.identity.Disks[0].ID == i.Disk
	switch {
	case !f.hasIdentity && f.used:
		return fmt.Errorf("data directory %s has no %s and is not empty: restore that file, or empty the directory to use it as a new one",
			f.path, IdentityFile)
	case f.other != "":
		return fmt.Errorf("data directory %s is not empty (it contains %s): an additional data directory must be empty", f.path, f.other)
	case f.used && ours:
		return fmt.Errorf("data directory %s was removed from this broker, and its replicas were copied from other brokers: empty it to use it again", f.path)
	case f.hasIdentity && !ours:
		return fmt.Errorf("data directory %s belongs to another broker (node %d of cluster %q): an additional data directory must be empty",
			f.path, f.identity.NodeID, f.identity.Cluster)
	}
	return nil
}

// Begin counts a start of the broker and saves the list of its directories. New ones get
// their identity before that: every directory on a saved list has one.
func (l *LockedDirs) Begin(now time.Time) error {
	id := &l.Identity
	first := l.Dirs[0].Path
	if !l.found && len(l.Dirs) > 1 {
		// The identities of the others name the first one's disk id. It is saved before
		// them: after a crash a new one would be drawn, and they would seem another broker's.
		alone := *id
		alone.Disks = nil
		if err := alone.Save(first); err != nil {
			return err
		}
	}
	id.begin(now)
	for _, d := range l.Dirs {
		if !d.Added {
			continue
		}
		if err := id.SaveFurther(d.Path, d.ID); err != nil {
			return err
		}
	}
	return id.Save(first)
}

// SaveFurther gives a further directory the broker's identity, with the disk id of that directory.
func (i Identity) SaveFurther(path string, id DiskID) error {
	i.Disk, i.Controller = id, nil
	return i.Save(path)
}

// CheckJournal refuses a directory whose journal is gone: its replicas would
// start empty and forget what they had promised.
func CheckJournal(dir string) error {
	for _, beside := range []string{ControllerDir, JournalEndFile, PartitionsDir} {
		if _, err := os.Stat(filepath.Join(dir, beside)); err != nil {
			continue // it has never been there
		}
		if _, err := os.Stat(filepath.Join(dir, JournalDir)); errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("data directory %s has lost its journal: restore it, or empty the directory so that the broker joins the cluster as a new one",
				dir)
		}
	}
	return nil
}

// SaveSession notes in all directories, the first one last, that this start has opened their
// journals. A copy that was made of a directory before has a lower session: a later start refuses
// it.
func (i *Identity) SaveSession(dirs []*Dir) error {
	if len(dirs) == 1 {
		return nil
	}
	next := *i
	next.Disks = slices.Clone(next.Disks)
	for n, d := range dirs[1:] {
		if err := next.SaveFurther(d.Path, d.ID); err != nil {
			return err
		}
		next.Disks[n+1].Session = next.Session
	}
	if err := next.Save(dirs[0].Path); err != nil {
		return err
	}
	*i = next
	return nil
}
