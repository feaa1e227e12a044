package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Fork says where the logs of an incarnation leave those of its source. A failback finds with it
// the records that only the old cluster has, and a table the rows that only it has.
//
//	source    ├──── in both ────┼── only in the old data directories ──┤
//	restored  ├──── in both ────┼ markers ┼── new records ──▶
//	                            ▲ End
type Fork struct {
	Source uint32 `json:"source"`
	// KeptOpen says that open transactions continued in the new incarnation. Otherwise the restore
	// aborted those in ForkPartition.Open.
	KeptOpen bool `json:"kept_open,omitempty"`
	// AtMs is the past time that the operator chose, and RestoredMs when the restore ran, in ms since
	// the Unix epoch. Both are 0 for a restore of the newest state.
	AtMs       int64           `json:"at_ms,omitempty"`
	RestoredMs int64           `json:"restored_ms,omitempty"`
	Partitions []ForkPartition `json:"partitions"`
	// Whole says that the restore left out neither a topic nor later records.
	Whole bool `json:"whole,omitempty"`
}

// ForkPartition is one log of a Fork.
type ForkPartition struct {
	TopicID   string        `json:"topic_id"`
	Partition int32         `json:"partition"`
	Start     record.Offset `json:"start,omitempty"`
	End       record.Offset `json:"end"`
	// Open has the first offsets of the transactions that were open at End and that the restore did
	// not commit, by producer id. The source may have committed them later. If the restore aborted
	// earlier transactions of the producer, too, the offset is that of the first one.
	Open map[int64]record.Offset `json:"open,omitempty"`
	// Aborted has the records of the transactions in Open. It has only those that a table may have.
	Aborted manifest.AbortedRecords `json:"aborted,omitempty"`
	// Acked and Copies are as in Partition.
	Acked  record.Offset `json:"acked,omitempty"`
	Copies []string      `json:"copies,omitempty"`
}

func forkKey(l manifest.Layout) string { return l.Prefix() + "fork" }

// Save stores the fork of the incarnation l, which must not be complete yet.
func (f *Fork) Save(ctx context.Context, store objstore.Store, l manifest.Layout) error {
	if err := manifest.PutNew(ctx, store, forkKey(l), encodeJSON(f)); err != nil {
		return fmt.Errorf("store where the restored logs end: %w", err)
	}
	return nil
}

// ErrNotReplaced reports that no complete incarnation is newer than the given one.
var ErrNotReplaced = errors.New("no promote or restore has replaced this cluster")

// FindFork returns where the newest incarnation, or one that it continues, has left the incarnation
// old. The fork is nil if that is not known: the bucket has lost it, or the newest incarnation does
// not descend from old.
func FindFork(ctx context.Context, store objstore.Store, old manifest.Layout) (*Fork, error) {
	l, err := newestComplete(ctx, store, old)
	if err != nil {
		return nil, err
	}
	if l.Incarnation <= old.Incarnation {
		return nil, ErrNotReplaced
	}
	for {
		var f Fork
		switch err := getJSON(ctx, store, forkKey(l), &f); {
		case errors.Is(err, objstore.ErrNotFound):
			return nil, nil
		case err != nil:
			return nil, err
		case f.Source == old.Incarnation:
			return &f, nil
		case f.Source < old.Incarnation || f.Source >= l.Incarnation:
			return nil, nil
		}
		l = l.At(f.Source)
	}
}

// CommonPrefix is the part of a log that two incarnations have in common.
type CommonPrefix struct {
	// End is the first offset at which they may have different records.
	End record.Offset
	// Uncommitted has the first offsets of transactions that the restores in between did not commit,
	// sorted. The older incarnation may have committed them.
	Uncommitted []record.Offset
	// Aborted has the records of those for which the restores have listed them.
	Aborted manifest.AbortedRecords
	// Base is the newest incarnation that both continue, or that one of them is.
	Base uint32
	// Pasts has the restores to a past time that lead from Base to the newer incarnation, the oldest
	// first.
	Pasts []PastFork
}

// PastFork has the fields of a Fork that describe a restore to a past time.
type PastFork struct {
	Source           uint32
	AtMs, RestoredMs int64
}

// SharedLogs returns what the logs of incarnation l have in common with those of an older one. A
// log that is not in the result has nothing in common. The result is nil if a fork is missing or
// damaged.
//
// After a restore to a past time, l may not descend from older. So both go back to their common
// source:
//
//	1 ──┬── 2 (older)
//	    └────── 3 ── 4 (l)      the forks of 4, 3 and 2 count
func SharedLogs(ctx context.Context, store objstore.Store, l manifest.Layout, older uint32) (map[record.PartitionID]CommonPrefix, error) {
	var shared map[record.PartitionID]CommonPrefix
	for ours, theirs := l.Incarnation, older; ours != theirs; {
		var f Fork
		at := max(ours, theirs)
		err := getJSON(ctx, store, forkKey(l.At(at)), &f)
		if errors.Is(err, objstore.ErrNotFound) || errors.Is(err, manifest.ErrCorrupt) || err == nil && f.Source >= at {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		if shared = f.narrow(shared, at == ours); shared == nil {
			return nil, nil
		}
		if at == ours {
			ours = f.Source
		} else {
			theirs = f.Source
		}
	}
	return shared, nil
}

// narrow returns what remains of shared after the fork; nil stands for all logs. ours says that the
// fork leads to the newer of the two incarnations. The result is nil if the fork is damaged.
func (f *Fork) narrow(shared map[record.PartitionID]CommonPrefix, ours bool) map[record.PartitionID]CommonPrefix {
	rest := map[record.PartitionID]CommonPrefix{}
	for _, p := range f.Partitions {
		topic, err := record.ParseTopicID(p.TopicID)
		if err != nil {
			return nil
		}
		id := record.PartitionID{Topic: topic, Partition: p.Partition}
		s, ok := shared[id]
		if shared == nil {
			s.End = p.End
		} else if !ok {
			continue
		}
		s.End = min(s.End, p.End)
		s.Base = f.Source // the last fork of the walk leaves the common source
		if ours && f.AtMs != 0 {
			s.Pasts = slices.Insert(s.Pasts, 0, PastFork{f.Source, f.AtMs, f.RestoredMs})
		}
		for _, first := range p.Open {
			if !ours {
				s.End = min(s.End, first) // the older incarnation may lack what the newer one has committed
			} else if first >= p.Start {
				s.Uncommitted = append(s.Uncommitted, first)
			}
		}
		if ours {
			s.Aborted = s.Aborted.With(p.Aborted)
		}
		slices.Sort(s.Uncommitted)
		rest[id] = s
	}
	return rest
}
