package offline

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/partition"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/record"
)

// RestoreFile holds what a restore found, until every partition has begun from it. It is written
// before the identity: a data directory without an identity counts as empty.
const RestoreFile = "restore.json"

// RestorePlan is RestoreFile: what each partition of a restored cluster begins with. The broker has
// it from the start after the restore until every partition has begun. Methods that say so accept a
// nil plan, which is that of a directory without a restore under way.
type RestorePlan struct {
	Version        int                       `json:"version"`
	Metadata       []byte                    `json:"metadata"` // cluster.View, with its secrets decrypted
	NextProducerID int64                     `json:"next_producer_id"`
	Partitions     []RestoredPartition       `json:"partitions"`
	Floors         cluster.IncarnationFloors `json:"floors,omitzero"`
	// CopyBack are the topics that the broker restores by itself, as they were at the time At.
	CopyBack []string  `json:"copy_back,omitempty"`
	At       time.Time `json:"at,omitzero"`
	// KeptOpen says that the logs are those of a cluster that stopped with everything in the bucket.
	// The coordinators continue from them as after a restart.
	KeptOpen bool `json:"kept_open,omitempty"`

	dir  string
	byID map[record.PartitionID]*partition.RestoredState
	// removed is set by Remove. Ends is called from other goroutines.
	removed atomic.Bool
}

// RestoredPartition is one partition of a RestorePlan.
type RestoredPartition struct {
	ID       record.PartitionID
	Restored partition.RestoredState
}

const restoreVersion = 1

// Save writes the plan into a data directory.
func (p *RestorePlan) Save(dir string) error {
	p.Version = restoreVersion
	text, err := json.Marshal(p)
	if err != nil {
		return err
	}
	return datadir.WriteFile(filepath.Join(dir, RestoreFile), text)
}

// LoadRestorePlan reads the plan of a restored data directory; nil if there is none.
func LoadRestorePlan(dir string) (*RestorePlan, error) {
	plan := &RestorePlan{dir: dir, byID: map[record.PartitionID]*partition.RestoredState{}}
	if found, err := readPlan(filepath.Join(dir, RestoreFile), restoreVersion, plan); !found {
		return nil, err
	}
	for i := range plan.Partitions {
		p := &plan.Partitions[i]
		plan.byID[p.ID] = &p.Restored
	}
	return plan, nil
}

// DropRestorePlan deletes the plan of a restore that was cut off. The caller has found no identity
// in the directory, so the broker founds or joins another cluster, and the plan must not apply to
// it.
func DropRestorePlan(dir string) error {
	if err := os.Remove(filepath.Join(dir, RestoreFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove %s: %w", RestoreFile, err)
	}
	return nil
}

// Partition returns what a partition begins with, nil for one that was not restored. The plan may
// be nil.
func (p *RestorePlan) Partition(id record.PartitionID) *partition.RestoredState {
	if p == nil {
		return nil
	}
	return p.byID[id]
}

// ImportOptions say from where on the restored cluster assigns producer ids, offsets and epochs.
func (p *RestorePlan) ImportOptions() cluster.ImportOptions {
	return cluster.ImportOptions{ProducerIDFloor: p.NextProducerID, Floors: p.Floors, Log: func(id record.PartitionID) (record.Offset, record.LeaderEpoch) {
		if begun := p.Partition(id); begun != nil {
			return begun.Next, record.LeaderEpoch(begun.FloorTerm)
		}
		return 0, 0
	}}
}

// Begun reports whether every partition of the plan has begun: its group leads here, or another
// broker's replica leads by now, so its start is in the journal. leadership returns false for a
// partition that has no replica here, and true for a replica that could not be opened.
func (p *RestorePlan) Begun(leadership func(id record.PartitionID) (l cluster.Leadership, ok bool)) bool {
	for id := range p.byID {
		l, ok := leadership(id)
		if ok && !l.Ready && (l.Leading || l.Term == 0 || l.Leader == cluster.NoLeader) {
			return false
		}
	}
	return true
}

// LogEnd returns a function that returns where a partition's log ended when it was restored, by the
// topic's name: 0 for one whose records were not in the bucket. ok is false for an unknown topic.
func (p *RestorePlan) LogEnd(v *cluster.View) func(topic string, partition int32) (end record.Offset, ok bool) {
	return func(topic string, partition int32) (record.Offset, bool) {
		t := v.TopicByName(topic)
		if t == nil {
			return 0, false
		}
		if begun := p.Partition(record.PartitionID{Topic: t.ID, Partition: partition}); begun != nil {
			return begun.Next, true
		}
		return 0, true
	}
}

// PastEnds returns a function that returns where the restored records of each partition of a
// coordinators' topic end, or 0 once the restore is complete. Later records lie above. The plan
// may be nil.
func (p *RestorePlan) PastEnds(topic string, view func() *cluster.View) func(partition int32) record.Offset {
	return func(partition int32) record.Offset {
		t := view().TopicByName(topic)
		if p == nil || p.KeptOpen || p.removed.Load() || t == nil {
			return 0
		}
		if begun := p.Partition(record.PartitionID{Topic: t.ID, Partition: partition}); begun != nil {
			return begun.Next
		}
		return 0
	}
}

// Remove deletes the plan's file, when nothing needs it any more.
func (p *RestorePlan) Remove() error {
	if err := DropRestorePlan(p.dir); err != nil {
		return err
	}
	p.removed.Store(true)
	return nil
}
