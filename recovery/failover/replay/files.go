package replay

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math/bits"
	"os"

	"tidewater/broker/replicas/datadir"
	"tidewater/internal/record"
	"tidewater/recovery/offline"
)

const (
	progressSuffix  = ".replayed"
	progressVersion = 1
)

// savedFile is a file with records that a failback has saved.
type savedFile struct {
	path     string
	progress fileProgress
}

// fileProgress says which lines of a savedFile a cluster has acked; see
// docs/formats/data-directory.md.
type fileProgress struct {
	Version int    `json:"version"`
	Cluster string `json:"cluster_id"`
	savedPosition
	// Sent is the batch under way, nil for none.
	Sent *sentBatch `json:"sent,omitempty"`
}

// savedPosition is the place behind the first lines of a file. The checksum covers only those
// lines, so an operator may correct or remove a later one.
type savedPosition struct {
	Lines    int64  `json:"lines"`
	Checksum uint32 `json:"crc32"`
}

// openSaved reads the progress of a file, unless force is set, and adds its acked records to acked.
func openSaved(path string, force bool, acked savedSet) (*savedFile, error) {
	f := &savedFile{path: path}
	text, err := os.ReadFile(path + progressSuffix)
	if force || errors.Is(err, fs.ErrNotExist) {
		return f, nil
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &f.progress); err != nil || f.progress.Version != progressVersion {
		return nil, fmt.Errorf("%s is damaged, or from a newer build: use that build, or add --force to produce all records again", path+progressSuffix)
	}
	var reached savedPosition
	err = f.each(func(s *offline.SavedRecord, at savedPosition) error {
		if at.Lines <= f.progress.Lines {
			acked.add(s)
			reached = at
		}
		return nil
	})
	if err == nil && reached != f.progress.savedPosition {
		err = fmt.Errorf("%s has changed within the first %s, which an earlier run has produced: undo the change, or add --force to produce all records again",
			path, count(f.progress.Lines, "line"))
	}
	return f, err
}

// beginReplay checks that earlier runs went to the same cluster, and that progress can be saved.
func beginReplay(files []*savedFile, cluster string) error {
	for _, f := range files {
		if err := f.checkCluster(cluster); err != nil {
			return err
		}
	}
	for _, f := range files {
		f.progress.Version, f.progress.Cluster = progressVersion, cluster
		if err := f.save(f.progress.savedPosition); err != nil {
			return err
		}
	}
	return nil
}

// checkCluster fails if an earlier run has produced the file to another cluster.
func (f *savedFile) checkCluster(cluster string) error {
	if (f.progress.Lines > 0 || f.progress.Sent != nil) && f.progress.Cluster != cluster {
		return fmt.Errorf("an earlier run has produced %s to cluster %s, and this is cluster %s: correct --brokers, or add --force to produce all records here",
			f.path, f.progress.Cluster, cluster)
	}
	return nil
}

// save durably notes that all records up to a position are acked.
func (f *savedFile) save(at savedPosition) error {
	f.progress.savedPosition = at
	text, err := json.Marshal(f.progress)
	if err == nil {
		err = datadir.WriteFile(f.path+progressSuffix, append(text, '\n'))
	}
	if err != nil {
		return fmt.Errorf("save the progress: %w; the replay must be able to write to the folder of each file", err)
	}
	return nil
}

// each calls fn with each record of the file and the position behind it, until fn fails.
func (f *savedFile) each(fn func(*offline.SavedRecord, savedPosition) error) error {
	in, err := os.Open(f.path)
	if err != nil {
		return err
	}
	defer in.Close()
	var at savedPosition
	for lines := json.NewDecoder(in); ; {
		var line json.RawMessage
		var s offline.SavedRecord
		err := lines.Decode(&line)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = json.Unmarshal(line, &s)
		}
		at = savedPosition{at.Lines + 1, crc32.Update(at.Checksum, crc32.IEEETable, line)}
		if err != nil || s.Topic == "" || s.Partition < 0 || s.Offset < 0 {
			return errors.Join(fmt.Errorf("read %s: line %d is not a record that 'tidewater replica failback' has saved", f.path, at.Lines), err)
		}
		if err := fn(&s, at); err != nil {
			return err
		}
	}
}

// savedSet is a set of saved records, a bit each. The copies that several brokers have saved of a
// record are one member.
type savedSet map[savedBlock]uint64

// savedBlock names 64 offsets.
type savedBlock struct {
	topic     string
	partition int32
	epoch     record.LeaderEpoch
	number    record.Offset
}

// add adds a record, and reports whether it is new.
func (set savedSet) add(s *offline.SavedRecord) bool {
	at, bit := savedBlock{s.Topic, s.Partition, s.Epoch, s.Offset / 64}, uint64(1)<<(s.Offset%64)
	added := set[at]&bit == 0
	set[at] |= bit
	return added
}

func (set savedSet) count() (n int) {
	for _, block := range set {
		n += bits.OnesCount64(block)
	}
	return n
}
