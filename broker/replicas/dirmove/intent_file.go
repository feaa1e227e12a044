package dirmove

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"tidewater/broker/log/journal"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// IntentFile is the small file in the target directory that says that a replica moves there. During
// a move both journals may have the replica, and the arrival decides which one counts. It is
// written before anything of the replica is copied, and removed after the losing directory has
// forgotten the replica.
type IntentFile struct {
	Version   int            `json:"version"`
	Topic     string         `json:"topic_id"`
	Partition int32          `json:"partition"`
	Folder    string         `json:"folder"` // of the replica, the same in both directories
	From      datadir.DiskID `json:"from"`
	// Source is the last state of the replica in the old journal. It is nil until the new
	// directory has all of the replica. Once it is set, only the new directory counts.
	Source *sourceState `json:"left,omitempty"`
}

const (
	intentFileVersion = 1
	// temporary ends the name of a file that is not complete yet. A start ignores it.
	temporary = ".new"
)

// sourceState is what the old journal has of a replica that was halted. It cannot change any more,
// so a difference shows that one of the directories was replaced by an older copy.
type sourceState struct {
	Term   uint64 `json:"term"`
	Vote   uint64 `json:"vote"`
	Commit uint64 `json:"commit"`
	Mark   uint64 `json:"mark"`
	Last   uint64 `json:"last"` // index of the last entry
}

func sourceStateOf(g *journal.Group) sourceState {
	return sourceState{Term: g.HardState.Term, Vote: g.HardState.Vote, Commit: g.HardState.Commit,
		Mark: uint64(g.Mark.Index), Last: uint64(g.Mark.Index) + uint64(len(g.Entries))}
}

// NewIntentFile returns the arrival for a replica that is to leave a directory.
func NewIntentFile(id record.PartitionID, folder string, from datadir.DiskID) IntentFile {
	return IntentFile{Version: intentFileVersion, Topic: id.Topic.String(), Partition: id.Partition, Folder: folder, From: from}
}

// complete reports whether the new directory has all of the replica, so that only it counts.
func (a *IntentFile) complete() bool { return a.Source != nil }

func (a *IntentFile) id() (record.PartitionID, error) {
	topic, err := record.ParseTopicID(a.Topic)
	return record.PartitionID{Topic: topic, Partition: a.Partition}, err
}

func (a *IntentFile) name() string {
	return fmt.Sprintf("%s/%s-%d.json", datadir.ArrivalsDir, a.Topic, a.Partition)
}

// prepare writes the file under a temporary name, durably. A start ignores it.
func (a *IntentFile) prepare(fsys disk.FS) error {
	text, err := json.Marshal(a)
	if err != nil {
		return err
	}
	if err := fsys.MkdirAll(datadir.ArrivalsDir); err != nil {
		return fmt.Errorf("make directory %s: %w", datadir.ArrivalsDir, err)
	}
	name := a.name() + temporary
	// An earlier try may have left one.
	if err := fsys.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := fsys.Create(name)
	if err != nil {
		return fmt.Errorf("create %s: %w", name, err)
	}
	// Direct I/O writes whole blocks. The rest is filled with newlines, which the JSON decoder
	// ignores.
	block := disk.Alloc(int(disk.RoundUp(int64(len(text)))))
	for i := copy(block, text); i < len(block); i++ {
		block[i] = '\n'
	}
	_, err = f.WriteAt(block, 0)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}

// publish gives a prepared file its real name, from which a start reads it. After an error it is
// unknown whether the next start will find the old file or the new one.
func (a *IntentFile) publish(fsys disk.FS) error {
	err := fsys.Rename(a.name()+temporary, a.name())
	if err == nil {
		err = fsys.SyncDir(datadir.ArrivalsDir)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", a.name(), err)
	}
	return nil
}

// Write writes the file, durably. From then on a start continues the move.
func (a *IntentFile) Write(fsys disk.FS) error {
	if err := a.prepare(fsys); err != nil {
		return err
	}
	return a.publish(fsys)
}

// Remove deletes the file, and the temporary one that a failed write may have left, durably.
func (a *IntentFile) Remove(fsys disk.FS) error {
	for _, name := range []string{a.name() + temporary, a.name()} {
		if err := fsys.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove %s: %w", name, err)
		}
	}
	if err := fsys.SyncDir(datadir.ArrivalsDir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("sync directory %s: %w", datadir.ArrivalsDir, err)
	}
	return nil
}

func readArrivals(fsys disk.FS) ([]IntentFile, error) {
	names, err := fsys.List(datadir.ArrivalsDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", datadir.ArrivalsDir, err)
	}
	var all []IntentFile
	for _, name := range names {
		if !strings.HasSuffix(name, ".json") {
			// A temporary file that a crash has left. It never counted.
			continue
		}
		a, err := readIntentFile(fsys, path.Join(datadir.ArrivalsDir, name))
		if err != nil {
			return nil, fmt.Errorf("read %s/%s: %w", datadir.ArrivalsDir, name, err)
		}
		all = append(all, a)
	}
	return all, nil
}

func readIntentFile(fsys disk.FS, name string) (a IntentFile, err error) {
	f, err := fsys.Open(name)
	if err != nil {
		return a, err
	}
	defer f.Close() // only read
	size, err := f.Size()
	if err != nil {
		return a, err
	}
	text := disk.Alloc(int(disk.RoundUp(min(size, intentFileBytesMax))))
	n, err := f.ReadAt(text, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return a, err
	}
	if err := json.Unmarshal(bytes.TrimSpace(text[:n]), &a); err != nil {
		return a, err
	}
	if a.Version != intentFileVersion {
		return a, fmt.Errorf("file has version %d, this build reads %d: start the broker with the build that wrote the file", a.Version, intentFileVersion)
	}
	_, err = a.id()
	return a, err
}

const intentFileBytesMax = 64 << 10

// InterruptedMove is an unfinished move that Recover has found.
type InterruptedMove struct {
	ID record.PartitionID
	// To is the target directory, by its index.
	To int
	// Resume: the replica is still in its old directory, so the move has to be made again.
	Resume bool

	arrival IntentFile
	// loser is the index of the directory that does not keep the replica: its journal entries and
	// files of the replica are deleted. It is -1 if there is nothing to delete.
	loser int
}

// Recover decides for each unfinished move which of the two directories keeps the replica.
// recovered are the groups in the journal of each directory. Recover removes the replica from the
// groups of the other one, so that it is not opened there.
func Recover(dirs []Dir, recovered [][]journal.Group) ([]InterruptedMove, error) {
	var all []InterruptedMove
	for i, d := range dirs {
		arrivals, err := readArrivals(d.Disk)
		if err != nil {
			return nil, fmt.Errorf("data directory %s: %w", d.Path, err)
		}
		for _, a := range arrivals {
			one, err := recoverOne(dirs, recovered, i, a)
			if err != nil {
				return nil, err
			}
			all = append(all, one)
		}
	}
	return all, nil
}

// recoverOne decides about one move into directory to:
//
//	complete   old journal   new journal   decision
//	no         has it        any           the old directory keeps it
//	no         -             -             it was removed from the broker: clear the new directory
//	no         -             has it        it was removed, and a new replica was placed here: keep that
//	yes        has it        has it        the new directory keeps it; error if the old copy has changed
//	yes        -             has it        the same, and the old journal has already forgotten it
//	yes        -             -             it was removed from the broker after the move
//	yes        has it        -             error: one of the directories is an older copy
func recoverOne(dirs []Dir, recovered [][]journal.Group, to int, a IntentFile) (InterruptedMove, error) {
	id, err := a.id()
	if err != nil {
		return InterruptedMove{}, err
	}
	// The arrival names the old directory by the id of its disk, since paths may change between
	// two starts.
	from := slices.IndexFunc(dirs, func(d Dir) bool { return d.ID == a.From })
	if from < 0 || from == to {
		return InterruptedMove{}, fmt.Errorf("data directory %s: a replica of group %s moved here from disk %x, which no other data directory has: "+
			"restore the missing directory", dirs[to].Path, id, a.From[:])
	}
	find := func(dir int) int {
		return slices.IndexFunc(recovered[dir], func(g journal.Group) bool { return g.ID == id })
	}
	was, is := find(from), find(to)
	if was < 0 && a.complete() == (is < 0) {
		// The third and the sixth line of the table. There is nothing to delete but the arrival.
		return InterruptedMove{ID: id, To: to, arrival: a, loser: -1}, nil
	}
	loser, lost := to, is
	// Until the move is complete, the new directory loses.
	if a.complete() {
		if is < 0 || was >= 0 && sourceStateOf(&recovered[from][was]) != *a.Source {
			return InterruptedMove{}, fmt.Errorf("a replica of group %s moved from data directory %s to %s, but the two directories do not match: "+
				"one of them is an older copy; restore its newest version", id, dirs[from].Path, dirs[to].Path)
		}
		loser, lost = from, was
	}
	if lost >= 0 {
		recovered[loser] = slices.Delete(slices.Clone(recovered[loser]), lost, lost+1)
	}
	return InterruptedMove{ID: id, To: to, Resume: !a.complete() && was >= 0, arrival: a, loser: loser}, nil
}

// Locate returns the directory of each group, by its index, after Recover.
//
// It refuses a group that is in two journals. Somebody has copied a directory, and the older copy
// does not know the newest votes. If it ran, the replica could vote twice in one term.
func Locate(dirs []Dir, recovered [][]journal.Group) (map[record.PartitionID]int, error) {
	at := map[record.PartitionID]int{}
	for i, d := range dirs {
		for _, g := range recovered[i] {
			if other, twice := at[g.ID]; twice {
				return nil, fmt.Errorf("data directories %s and %s both have a replica of group %s: one is a copy of the other; "+
					"start the broker with the data directories that it used last", dirs[other].Path, d.Path, g.ID)
			}
			at[g.ID] = i
		}
	}
	return at, nil
}

// End deletes what the losing directory has of the replica, and then the arrival.
func (i *InterruptedMove) End(dirs []Dir) error {
	if i.loser < 0 {
		return i.arrival.end(i.ID, &dirs[i.To], nil)
	}
	return i.arrival.end(i.ID, &dirs[i.To], &dirs[i.loser])
}

// Sweep deletes the temporary files that crashes have left, after Recover and before the next move.
func (d *Dir) Sweep() error {
	names, err := d.Disk.List(datadir.ArrivalsDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, name := range names {
		if strings.HasSuffix(name, temporary) {
			err = errors.Join(err, d.Disk.Remove(path.Join(datadir.ArrivalsDir, name)))
		}
	}
	if err != nil {
		return fmt.Errorf("sweep %s in %s: %w", datadir.ArrivalsDir, d.Path, err)
	}
	return nil
}

// end deletes what the losing directory has of the replica, and then the arrival. The journal
// entries go first: while they exist, the arrival must say that they do not count. Files without
// journal entries do no harm, so the arrival is deleted even if some files are left. It must not
// stay: the replica may be moved again, and then an old arrival would be wrong.
func (a *IntentFile) end(id record.PartitionID, to, loser *Dir) error {
	var errFiles error
	if loser != nil {
		if err := loser.forget(id); err != nil {
			return err
		}
		errFiles = loser.remove(a.Folder)
	}
	// Even if some files could not be deleted.
	return errors.Join(errFiles, a.Remove(to.Disk))
}

// Clear deletes the journal entries and files of a replica that does not run in the directory.
func (d *Dir) Clear(id record.PartitionID, folder string) error {
	if err := d.forget(id); err != nil {
		return err
	}
	return d.remove(folder)
}

func (d *Dir) forget(id record.PartitionID) error {
	if err := d.Groups.Forget(id); err != nil {
		return fmt.Errorf("forget group %s in %s: %w", id, d.Path, err)
	}
	return nil
}

func (d *Dir) remove(folder string) error {
	if err := d.Disk.RemoveAll(folder); err != nil {
		return fmt.Errorf("remove %s in %s: %w", folder, d.Path, err)
	}
	if err := d.Disk.SyncDir(path.Dir(folder)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("sync %s in %s: %w", path.Dir(folder), d.Path, err)
	}
	return nil
}
