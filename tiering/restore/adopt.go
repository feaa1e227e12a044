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

// StoredLog is a log that no broker writes, and that its newest manifest names completely. A
// partition of a new topic can begin with it.
type StoredLog struct {
	Partition
	store objstore.Store
	m     *manifest.Manifest
}

// OpenStoredLog reads the newest manifest of a log, and finds its newest producer state. The error
// is objstore.ErrNotFound if there is no manifest.
func OpenStoredLog(ctx context.Context, store objstore.Store, dir manifest.Dir) (*StoredLog, error) {
	reader := manifest.NewReader(store, dir)
	if err := reader.Load(ctx); err != nil {
		return nil, err
	}
	// Load relies on a list. If that is old, the new partition would lack records for good, so look for
	// later manifests by their numbers, too.
	if _, err := reader.Poll(ctx); err != nil {
		return nil, err
	}
	m := reader.Current()
	s := &StoredLog{store: store, m: m, Partition: Partition{Dir: dir, LogStart: m.LogStart, End: m.End,
		Manifest: m.Number, Epochs: m.Epochs, FloorTerm: floor(m, nil)}}
	r := &recovery{cfg: Config{Store: store}}
	return s, r.snapshot(ctx, &s.Partition, m)
}

// Adoption says how a new partition gets a stored log.
type Adoption struct {
	Store objstore.Store
	Dir   manifest.Dir
	// Writer is unique to this attempt.
	Writer string
	// Producers is the state of the producers with which the new partition continues.
	Producers []byte
	// Copied, if not nil, has the segments copied, and is called with the size of each. Otherwise the
	// new partition takes over the objects, and no other one may delete them any more.
	Copied func(bytes int64)
	// Work bounds the memory of all adoptions that share it.
	Work *Workspace
}

// Adopt writes the first manifest of a new partition, which names the records of s at the same
// offsets. It does nothing if that partition has a manifest.
func (s *StoredLog) Adopt(ctx context.Context, a Adoption) error {
	w, err := manifest.OpenWriter(ctx, manifest.WriterConfig{Store: a.Store, Dir: a.Dir, Epoch: s.FloorTerm, Name: a.Writer})
	if err != nil || w.Current().Number > 0 {
		return err
	}
	now, err := a.Store.Now(ctx)
	if err != nil {
		return err
	}
	m := s.m.Clone()
	m.Topic, m.Partition = a.Dir.Topic, a.Dir.ID
	if a.Copied != nil {
		if m.Entries, err = s.m.AllEntries(ctx, s.store); err != nil {
			return err
		}
		m.Pages, m.Retired = nil, nil
		m.Entries = slices.DeleteFunc(m.Entries, func(e manifest.Entry) bool { return e.Next() <= m.LogStart })
		for i, e := range m.Entries {
			if m.Entries[i], err = a.Work.copySegment(ctx, s.store, &e, e.Next(), a.Store, a.Dir, w.NextName()); err != nil {
				return err
			}
			a.Copied(e.Length)
		}
	}
	// Restores and read replicas take the producers from the newest index, so the last segment gets a
	// new one.
	if n := len(m.Entries) - 1; n >= 0 && m.Entries[n].Index != "" {
		e := &m.Entries[n]
		x, err := manifest.ReadIndex(ctx, a.Store, e)
		if err != nil {
			return err
		}
		x.ProducersAtEnd = a.Producers
		m.Retired = append(m.Retired, manifest.Retired{Key: e.Index, Since: now.UnixMilli()})
		e.Index = a.Dir.Index(manifest.Range{Base: e.Base, Last: e.Last, Epoch: e.LastEpoch, Writer: w.NextName()})
		if err := manifest.PutNew(ctx, a.Store, e.Index, x.AppendTo(nil)); err != nil {
			return err
		}
	}
	return writePaged(ctx, a.Store, a.Dir, w, m)
}

// CloseLog writes the last manifest of a log whose topic is gone. Its epoch fences all leaders that
// have not noticed that, so they retire and delete nothing more.
func CloseLog(ctx context.Context, store objstore.Store, dir manifest.Dir, writer string) error {
	reader := manifest.NewReader(store, dir)
	epoch := floor(&manifest.Manifest{}, nil)
	if err := reader.Load(ctx); err == nil {
		epoch = floor(reader.Current(), nil)
	} else if !errors.Is(err, objstore.ErrNotFound) {
		return err
	}
	w, err := manifest.OpenWriter(ctx, manifest.WriterConfig{Store: store, Dir: dir, Epoch: epoch, Name: writer})
	if err != nil {
		return err
	}
	m := w.Current().Clone()
	m.End = max(m.End, m.LogStart) // all records may have been deleted before their upload
	return writePaged(ctx, store, dir, w, m)
}

// SaveDeleted stores the newest records of deleted topics as segments in their folders. Tail
// objects keep these records for about a minute only, and the topics can be restored for a grace
// period. Of cfg it uses Store, AtOnce and Work.
func SaveDeleted(ctx context.Context, cfg Config, l manifest.Layout, topics []Topic) error {
	cfg.EndAtDamage = true
	tails := newTails(cfg, l, topics)
	tails.onlySaves = true
	if err := tails.read(ctx); err != nil {
		return err
	}
	if err := manifest.CheckRoot(ctx, cfg.Store, l); err != nil {
		return err
	}
	ids := tails.left()
	return cfg.Each(ctx, len(ids), func(ctx context.Context, i int) error {
		name := tails.topic(ids[i])
		if _, err := tails.save(ctx, ids[i]); err != nil {
			return fmt.Errorf("save the newest records of deleted partition %s-%d: %w", name, ids[i].Partition, err)
		}
		return nil
	})
}

// save takes a partition, and stores its tail batches as segments of their own incarnation.
func (t *tails) save(ctx context.Context, id record.PartitionID) (_ Partition, err error) {
	r := &recovery{cfg: t.cfg, plan: &Plan{Layout: t.layout}, dir: manifest.Dir{Layout: t.layout, Topic: t.topic(id), ID: id}}
	if r.tail, err = t.take(id); err != nil {
		return Partition{}, err
	}
	return r.run(ctx)
}
