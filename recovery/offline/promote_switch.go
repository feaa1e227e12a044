package offline

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"tidewater/broker/replicas/datadir"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// How the data directory of a read replica becomes that of the promoted cluster:
//
//	what is there            the next start
//	promote/                 is a read replica; the promote has to run again
//	promote/promote.json     replaces the replica's files by those in promote/, and goes on below
//	promote.json             is the writable cluster, even if it is configured as a read replica
const (
	// PromoteDir has the restore of a promote, until the read replica has stopped.
	PromoteDir = "promote"
	// PromoteFile has a Promotion.
	PromoteFile    = "promote.json"
	promoteVersion = 1
)

// Promotion is PromoteFile.
type Promotion struct {
	Version int           `json:"version"`
	Report  PromoteReport `json:"report"`
	// Offsets are what groups committed on the read replica, until the promoted cluster has them.
	Offsets []GroupOffsets `json:"offsets,omitempty"`
	// Replica is the id of the read replica's own cluster if it had other brokers; see Join. Spread
	// says that they have joined, and have been given replicas.
	Replica string `json:"replica,omitempty"`
	Spread  bool   `json:"spread,omitempty"`
}

// GroupOffsets are the committed offsets of one group.
type GroupOffsets struct {
	Group   string        `json:"group"`
	Offsets []GroupOffset `json:"offsets"`
}

// GroupOffset is a committed offset.
type GroupOffset struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	Metadata  string `json:"metadata,omitempty"`
	TimeMs    int64  `json:"time_ms,omitempty"` // of the commit
	// Epoch and TopicID say which records the offset refers to.
	Epoch   int32          `json:"leader_epoch,omitempty"`
	TopicID record.TopicID `json:"topic_id,omitzero"`
}

// Stage decides that the next start on the data directory dir is that of the promoted cluster.
// Promote has succeeded, and the read replica serves no more clients.
func (p *Promotion) Stage(dir string) error { return p.Save(filepath.Join(dir, PromoteDir)) }

// Save writes the file into a directory.
func (p *Promotion) Save(dir string) error {
	p.Version = promoteVersion
	text, err := json.Marshal(p)
	if err != nil {
		return err
	}
	return datadir.WriteFile(filepath.Join(dir, PromoteFile), text)
}

// PromoteInterrupted reports whether a promote has begun in a data directory and has not ended.
func PromoteInterrupted(dir string) bool {
	return exists(filepath.Join(dir, PromoteDir, disk.LockFile))
}

// SwitchToPromoted replaces a read replica's files if a promote was staged, and continues a switch
// that was cut off. It returns the promotion that made the directory, nil if none did.
func SwitchToPromoted(dir string) (*Promotion, error) {
	if exists(filepath.Join(dir, PromoteDir, PromoteFile)) {
		unlock, err := disk.Lock(dir)
		if err != nil {
			return nil, err
		}
		defer unlock()
		if err := runSteps(switchSteps(dir)); err != nil {
			return nil, fmt.Errorf("finish the promote in %s: %w; remove the cause and start the broker again", dir, err)
		}
	}
	var p Promotion
	if found, err := readPlan(filepath.Join(dir, PromoteFile), promoteVersion, &p); !found {
		return nil, err
	}
	// The file does not count if the directory has been used for another cluster since.
	id, _, err := datadir.LoadIdentity(dir)
	if r := p.Report.Restore; err != nil || r == nil || id.Cluster != r.ClusterID || id.Incarnation != uint64(r.Incarnation) {
		return nil, err
	}
	if exists(filepath.Join(dir, PromoteDir)) { // a crash came before the last step
		return &p, os.RemoveAll(filepath.Join(dir, PromoteDir))
	}
	return &p, nil
}

// switchSteps returns what is left of a switch. Each step lasts before the next one begins.
func switchSteps(dir string) (steps []func() error) {
	staged := filepath.Join(dir, PromoteDir)
	// Until the identity has moved, these files are the replica's. They have no records.
	if exists(filepath.Join(staged, datadir.IdentityFile)) {
		for _, name := range []string{datadir.ControllerDir, datadir.PartitionsDir, datadir.ArrivalsDir,
			datadir.JournalEndFile, datadir.JournalDir, datadir.SpoolDir} {
			steps = append(steps, func() error { return errors.Join(os.RemoveAll(filepath.Join(dir, name)), disk.SyncDir(dir)) })
		}
	}
	for _, name := range []string{RestoreFile, datadir.IdentityFile, PromoteFile} {
		if exists(filepath.Join(staged, name)) {
			steps = append(steps, func() error { return move(name, staged, dir) })
		}
	}
	return append(steps, func() error { return os.RemoveAll(staged) })
}

func runSteps(steps []func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// move moves a file or folder from one directory to another, so that it lasts.
func move(name, from, to string) error {
	if err := os.Rename(filepath.Join(from, name), filepath.Join(to, name)); err != nil {
		return err
	}
	return errors.Join(disk.SyncDir(to), disk.SyncDir(from))
}

// exists reports whether a path exists. One that cannot be read does: its use fails with the
// reason.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}
