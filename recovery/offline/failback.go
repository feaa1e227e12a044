package offline

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// A failback deletes nothing. It leaves a folder in each data directory:
//
//	failback-INCARNATION/
//	  records/      1. what only this broker has, a file per topic (first directory only)
//	  report.json   2. names these files
//	  old/          3. the broker's files; the first directory's identity.json moves last
//
// Until that identity has moved, the directory belongs to the fenced cluster, and the failback can
// run again. It then removes the report first, so a report never names an incomplete file.
const (
	failbackReportFile = "report.json"
	failbackVersion    = 1
)

// FailbackConfig says which stopped broker leaves a cluster that was replaced.
type FailbackConfig struct {
	Dirs  datadir.Config
	Store objstore.Store
	Log   *slog.Logger
}

// FailbackReport says what a failback has saved.
type FailbackReport struct {
	Version int    `json:"version"`
	Cluster string `json:"cluster"`
	// Folder has the saved records, this report and the broker's old files.
	Folder string `json:"folder"`
	// Whole says that the bucket does not show where the new cluster's logs begin. All local records
	// are saved then, also those that the new cluster has.
	Whole bool        `json:"whole,omitempty"`
	Files []SavedFile `json:"files"`
	// Gaps name offsets that the new cluster lacks, and that this broker does not have either.
	Gaps []string `json:"gaps,omitempty"`
	// Unread names the partitions whose replica could not be read to its end, and why. Files may have
	// their first records.
	Unread []string `json:"unread,omitempty"`
	// UnreadJournals names each data directory whose journal or controller state could not be read, and
	// why. Unread names the partitions that this has kept from being saved.
	UnreadJournals []string `json:"unread_journals,omitempty"`
}

// SavedFile has records of one topic, a SavedRecord per line.
type SavedFile struct {
	Topic string `json:"topic"`
	Path  string `json:"path"`
	// Transactional says that the records belong to committed transactions. Their producer may write
	// them again by itself, so a replay can double them.
	Transactional bool `json:"transactional,omitempty"`
	// Undecided says that the records belong to transactions whose outcome this broker's log does
	// not show.
	Undecided bool `json:"undecided,omitempty"`
	// Schemas says that the records are the schema registry's. Their ids may be taken by now, so they
	// must not be produced again.
	Schemas bool         `json:"schemas,omitempty"`
	Ranges  []SavedRange `json:"ranges"`
}

// SavedRange is what a SavedFile has of one partition. Last is inclusive.
type SavedRange struct {
	Partition int32         `json:"partition"`
	First     record.Offset `json:"first"`
	Last      record.Offset `json:"last"`
	Records   int64         `json:"records"`
}

// Failback prepares the data directories of a stopped broker for a read replica, after a promote or
// restore has replaced its cluster. It saves the records that the new cluster lacks, and moves the
// broker's files aside. It only reads the bucket.
func Failback(ctx context.Context, cfg FailbackConfig) (*FailbackReport, error) {
	dir := cfg.Dirs.First
	id, _, err := datadir.LoadIdentity(dir)
	if err != nil {
		return nil, err
	}
	if !id.InBucket || id.Rehearsal {
		if done := failbackReports(dir); len(done) > 0 {
			return nil, fmt.Errorf("the failback of %s is done: %s names the saved records; 'tidewater replica' can use the directory", dir, done[len(done)-1])
		}
		return nil, fmt.Errorf("%s is not the data directory of a writable cluster with a bucket: set --data-dir as for the old broker", dir)
	}
	folder := fmt.Sprintf("failback-%d", id.Incarnation)
	report := &FailbackReport{Version: failbackVersion, Cluster: id.Cluster, Folder: filepath.Join(dir, folder)}
	// Until a journal has moved, the broker can start and ack more, so an earlier report may be old.
	saved := slices.ContainsFunc(append([]string{dir}, cfg.Dirs.More...), func(d string) bool {
		// A directory may have lost its journal. The report is final then when its replicas have moved.
		return exists(filepath.Join(d, folder, "old", datadir.JournalDir)) || exists(filepath.Join(d, folder, "old", datadir.PartitionsDir))
	})
	if saved {
		saved, err = readPlan(filepath.Join(report.Folder, failbackReportFile), failbackVersion, report)
		if err == nil && !saved {
			err = fmt.Errorf("%s is missing: move the files in %s/old of each data directory back", filepath.Join(report.Folder, failbackReportFile), folder)
		}
	} else {
		err = saveOwnRecords(ctx, cfg, report)
	}
	if err == nil {
		err = moveAside(cfg.Dirs, &id, folder)
	}
	if errors.Is(err, disk.ErrLocked) {
		return nil, fmt.Errorf("stop this broker first: %v", err) // not the advice to take another directory
	}
	return report, err
}

// saveOwnRecords writes the files with records, and then the report.
func saveOwnRecords(ctx context.Context, cfg FailbackConfig, report *FailbackReport) error {
	locked, err := datadir.LockUnchecked(cfg.Dirs)
	if err != nil {
		return err
	}
	defer locked.Unlock()
	id := &locked.Identity
	fork, err := restore.FindFork(ctx, cfg.Store, manifest.Layout{ClusterID: id.ClusterID, Incarnation: uint32(id.Incarnation)})
	if errors.Is(err, restore.ErrNotReplaced) {
		return fmt.Errorf("%w, %s, so there is nothing to fail back from: start the broker as usual", err, id.Cluster)
	}
	if err != nil {
		return fmt.Errorf("find the cluster that replaced %s: %w", id.Cluster, err)
	}
	report.Whole = fork == nil
	first, err := disk.NewOS(cfg.Dirs.First, cfg.Log)
	if err != nil {
		return fmt.Errorf("open data directory %s: %w", cfg.Dirs.First, err)
	}
	s := newSaver(first, id, fork, report)
	topics, err := s.readDirs(locked.Dirs, cfg.Log)
	if err != nil {
		return err
	}
	if err := s.saveAll(ctx, topics); err != nil {
		return fmt.Errorf("save records: %w; the broker's files are still in place", err)
	}
	return nil
}

// moveAside moves the broker's files into folder/old of each data directory.
func moveAside(dirs datadir.Config, id *datadir.Identity, folder string) error {
	all := append(slices.Clone(dirs.More), dirs.First)
	for _, dir := range all {
		unlock, err := disk.Lock(dir)
		if err != nil {
			return err
		}
		defer unlock()
		// After an interruption the list of directories may be another one than that which was checked.
		other, found, err := datadir.LoadIdentity(dir)
		if err != nil || found && (other.Cluster != id.Cluster || other.Incarnation != id.Incarnation || other.NodeID != id.NodeID) {
			return errors.Join(err, fmt.Errorf("data directory %s belongs to another broker: correct more-data-dirs", dir))
		}
	}
	return runSteps(asideSteps(all, folder))
}

// asideSteps returns what is left of moveAside.
func asideSteps(dirs []string, folder string) (steps []func() error) {
	// The journal goes first: no broker starts on a directory that has lost it.
	names := []string{datadir.JournalDir, RestoreFile, recoverFile, PromoteFile, JoinFile, datadir.ControllerDir, datadir.PartitionsDir, datadir.ArrivalsDir,
		datadir.StopFile, datadir.JournalEndFile, datadir.IdentityFile}
	for _, dir := range dirs {
		old := filepath.Join(dir, folder, "old")
		steps = append(steps, func() error {
			return errors.Join(os.MkdirAll(old, 0o700), disk.SyncDir(filepath.Dir(old)), disk.SyncDir(dir))
		})
		for _, name := range names {
			if exists(filepath.Join(dir, name)) {
				steps = append(steps, func() error { return move(name, dir, old) })
			}
		}
	}
	return steps
}

// RefuseFounding returns why a writable broker must not found a cluster in a data directory, and
// nil if it may. After a failback, the broker's usual command would put a second, empty cluster
// into the bucket of the first.
func RefuseFounding(dir string) error {
	if len(failbackReports(dir)) == 0 {
		return nil
	}
	return fmt.Errorf("data directory %s was freed by a failback, so this broker does not found a new cluster: "+
		"run 'tidewater replica' on it, or set seeds to brokers of the running cluster to join that; "+
		"if you do want a new, empty cluster, move the failback-N folders out of the directory", dir)
}

// failbackReports returns the paths of the reports of all failbacks in a data directory.
func failbackReports(dir string) []string {
	found, _ := fs.Glob(os.DirFS(dir), "failback-*/"+failbackReportFile) // the pattern is valid
	for i, name := range found {
		found[i] = filepath.Join(dir, name)
	}
	return found
}
