package cluster

import (
	"fmt"
	"maps"
	"slices"

	"tidewater/internal/record"
)

// What deleted topics leave behind: files and objects that have to be removed, and tables that were
// kept.

const (
	kindForgetDeletions = 11
	kindForgetKeptTable = 12
)

var deletionTable = table[record.TopicID, *Deletion]{
	tableInfo: tableInfo{letter: 'd', title: "deleted topics whose files are being collected",
		commands: map[uint64]func() Command{kindForgetDeletions: func() Command { return &ForgetDeletions{} }}},
	rows:  func(v *View) *map[record.TopicID]*Deletion { return &v.deletions },
	key:   topicKeys,
	codec: withKey(func(d *Deletion) record.TopicID { return d.Topic }),
}

var keptTableTable = table[record.TopicID, *KeptTable]{
	tableInfo: tableInfo{letter: 'k', title: "tables of deleted topics",
		commands: map[uint64]func() Command{kindForgetKeptTable: func() Command { return &ForgetKeptTable{} }}},
	rows:  func(v *View) *map[record.TopicID]*KeptTable { return &v.keptTables },
	key:   topicKeys,
	codec: withKey(func(k *KeptTable) record.TopicID { return k.Topic }),
}

// Deletion is a deleted topic whose files and objects still have to be removed.
type Deletion struct {
	Topic     record.TopicID `cbor:"1,keyasint"`
	Name      string         `cbor:"2,keyasint,omitempty"`
	DeletedMs int64          `cbor:"3,keyasint,omitempty"`
	// Partitions is how many the topic had.
	Partitions int32 `cbor:"4,keyasint,omitempty"`
	// KeepObjects: the bucket's objects stay (tidewater.remote.delete=false).
	KeepObjects bool `cbor:"5,keyasint,omitempty"`
	// KeepTable: the table stays, and is listed among the KeptTables.
	KeepTable bool `cbor:"6,keyasint,omitempty"`
	// Tiered and Namespace say what has to be removed. Namespace is empty for a topic without a table.
	Tiered    bool   `cbor:"7,keyasint,omitempty"`
	Namespace string `cbor:"8,keyasint,omitempty"`
}

// KeptTable is a table whose topic was deleted. It is forgotten with its Deletion. Only the frozen
// format needs it: a table itself names the id of its topic.
type KeptTable struct {
	Topic     record.TopicID `cbor:"1,keyasint"`
	Name      string         `cbor:"2,keyasint,omitempty"` // the topic's name
	Namespace string         `cbor:"3,keyasint,omitempty"`
	DeletedMs int64          `cbor:"4,keyasint,omitempty"`
}

// Deletions returns the topics whose cleanup is not complete, the oldest first.
func (v *View) Deletions() []*Deletion {
	return slices.SortedFunc(maps.Values(v.deletions), func(a, b *Deletion) int {
		if a.DeletedMs != b.DeletedMs {
			return int(min(max(a.DeletedMs-b.DeletedMs, -1), 1))
		}
		return record.PartitionID{Topic: a.Topic}.Compare(record.PartitionID{Topic: b.Topic})
	})
}

// KeptTables lists the tables whose topic was deleted, by topic id.
func (v *View) KeptTables() []*KeptTable {
	return slices.SortedFunc(maps.Values(v.keptTables), func(a, b *KeptTable) int {
		return record.PartitionID{Topic: a.Topic}.Compare(record.PartitionID{Topic: b.Topic})
	})
}

// ForgetDeletions removes deletions whose cleanup is complete.
type ForgetDeletions struct {
	Topics []record.TopicID `cbor:"1,keyasint,omitempty"`
}

func (f *ForgetDeletions) kind() uint64 { return kindForgetDeletions }

func (f *ForgetDeletions) apply(s *state) (any, error) {
	for _, id := range f.Topics {
		if s.v.deletions[id] != nil {
			deletionTable.remove(s, id)
		}
	}
	return nil, nil
}

// ForgetKeptTable removes a table from the KeptTables.
type ForgetKeptTable struct {
	Topic record.TopicID `cbor:"1,keyasint"`
}

func (f *ForgetKeptTable) kind() uint64 { return kindForgetKeptTable }

func (f *ForgetKeptTable) apply(s *state) (any, error) {
	if s.v.keptTables[f.Topic] == nil {
		return nil, fmt.Errorf("%w: no kept table of topic id %s", ErrUnknownTopic, f.Topic)
	}
	keptTableTable.remove(s, f.Topic)
	return nil, nil
}
