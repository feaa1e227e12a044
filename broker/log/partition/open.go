package partition

import (
	"errors"
	"fmt"
	"io/fs"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/segment"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// Open opens the partition in the state at its group's mark. The caller then starts the group with
// StateMachine and StartMark; the group replays the later entries. Without a mark, it is a new
// partition, or the one that cfg.Restored describes.
func Open(cfg Config) (*Partition, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	p := &Partition{cfg: cfg, settings: cfg.Settings, remote: cfg.Remote}
	p.cfg.Settings = topicconfig.Settings{} // they can be large, and Configure replaces only p.settings
	if err := p.open(); err != nil {
		return nil, fmt.Errorf("open partition %s: %w", p.Name(), err)
	}
	// Mark can point into the journal's group, and would keep all its replayed entries in memory.
	p.cfg.Mark, p.cfg.Restored, p.cfg.Remote = nil, nil, nil
	return p, nil
}

func (p *Partition) open() error {
	mark, at, known, err := p.startState()
	if err != nil {
		return err
	}
	// A crash during a copy may have left two logs in the directory. The mark decides which one counts
	// (copyfile.go).
	if err := settleCopy(p.cfg.FS, p.cfg.Dir, mark.Index); err != nil {
		return err
	}
	if err := checkFolder(&p.cfg, at); err != nil {
		return err
	}
	p.segments, err = segment.Open(segment.Config{
		FS: p.cfg.FS, Dir: p.cfg.Dir, Identity: p.cfg.Identity, Cache: p.cfg.Cache, Shared: p.cfg.Shared, SideBySide: p.cfg.SideBySide,
		// The partition seals segments itself, since a producer snapshot comes before each seal.
		SegmentBytes: segment.SegmentBytesMax,
		Start:        segment.Position{Index: mark.Index, Term: mark.Term, Next: at.next},
		Durable:      mark.Index,
	})
	if err != nil {
		return err
	}
	p.stable = state{index: mark.Index, term: mark.Term, position: at}
	if known != nil {
		p.stable.producers = *known
	} else if p.stable.producers, err = p.recoverProducers(at.next); err != nil {
		return errors.Join(err, p.segments.Close())
	}
	p.stable.producers.txns.forgetBefore(at.logStart)
	p.stable.producers.txns.commit(at.next)
	// An idle partition writes no new mark, so all marks together can have more than fits in memory.
	// Otherwise retention does this later, when the broker knows the cluster's newest settings.
	if limit := p.cfg.Budget.producers; limit.Used() > limit.Max()/2 {
		p.stable.producers.expire(p.producersExpireBefore())
	}
	p.live = p.stable.clone()
	p.chargeProducers()
	p.marks = position{logStart: at.logStart, archived: at.archived, manifest: at.manifest, floor: at.floor}
	p.committed, p.durable, p.released, p.highWatermark = mark.Index, mark.Index, mark.Index, at.next
	p.localStart = at.next
	if infos := p.segmentInfos(); len(infos) > 0 {
		// The first segment may begin above at.next, if a trim was durable and the newest mark was not. The
		// journal then still has the entries in between.
		p.localStart = infos[0].Base
	}
	p.activeSinceMs = p.activeSince()
	return nil
}

// checkFolder returns an error if the folder is missing although the mark says that it has records.
// The log would take that for a partition whose segments were all deleted. It would serve nothing
// below the mark, and its first new segment would let a sweep free the batches in shared files.
func checkFolder(cfg *Config, at position) error {
	first := max(at.logStart, at.archived)
	if cfg.Mark == nil || first >= at.next {
		return nil
	}
	if _, err := cfg.FS.List(cfg.Dir); !errors.Is(err, fs.ErrNotExist) {
		return nil // the log reports any other error
	}
	return fmt.Errorf("%w: the folder %s is missing, and has the records from offset %d to %d: put it back",
		segment.ErrCorrupt, cfg.Dir, first, at.next-1)
}

// activeSince returns when the active segment was begun, by its oldest record. So a partition with
// few records seals its segment in time, even if the broker restarts often. If the records were
// already old when they arrived, each start makes one more segment.
func (p *Partition) activeSince() int64 {
	now := p.nowMs()
	if in, ok := p.segments.Active(); ok && in.MinTimestamp >= 0 {
		return min(now, in.MinTimestamp)
	}
	return now
}

// startState returns the mark that the group starts with and its content. The producers are nil if
// the mark does not have them.
func (p *Partition) startState() (journal.CheckpointMark, position, *producers, error) {
	if m := p.cfg.Mark; m != nil {
		if m.Index == 0 {
			return *m, position{}, nil, nil
		}
		at, known, err := decodeMark(m.Data)
		return *m, at, known, err
	}
	r := p.cfg.Restored
	if r == nil {
		return journal.CheckpointMark{}, position{}, nil, nil
	}
	// The log of a restored partition continues at r.Next. Index 1 stands for everything before that;
	// it was never an entry here.
	at := position{next: r.Next, logStart: r.LogStart, archived: r.Archived, manifest: r.Manifest, epochs: r.Epochs}
	p.first = journal.CheckpointMark{Index: 1, Term: max(r.FloorTerm, 1), Data: at.encode()}
	if _, _, err := decodeMark(p.first.Data); err != nil {
		return p.first, at, nil, fmt.Errorf("restored state: %w", err)
	}
	if r.Producers == nil {
		return p.first, at, nil, nil
	}
	_, next, _, err := decodeSnapshot(r.Producers)
	if err != nil {
		return p.first, at, nil, fmt.Errorf("restored state: %w", err)
	}
	if next != r.Next {
		return p.first, at, nil, fmt.Errorf("%w: restored state: producer snapshot at offset %d, the log goes on at %d", ErrCorrupt, next, r.Next)
	}
	if err := p.cfg.FS.MkdirAll(p.cfg.Dir); err != nil {
		return p.first, at, nil, fmt.Errorf("make directory %s: %w", p.cfg.Dir, err)
	}
	return p.first, at, nil, p.snapshots.write(&p.cfg, r.Next, r.Producers)
}

// recoverProducers returns the producers' state at next. It begins with the newest snapshot up to
// there and applies the batches in between.
func (p *Partition) recoverProducers(next record.Offset) (producers, error) {
	from, s, err := p.newestSnapshot(next)
	if err != nil || from == next {
		return s, err
	}
	r := producerRebuilder{producers: s, infos: p.segments.Segments(), from: from,
		next: next, nowMs: p.nowMs(), ended: map[int64]record.Offset{}}
	if err := p.segments.Scan(from, r.take); err != nil && !errors.Is(err, errRebuilt) {
		return r.producers, fmt.Errorf("rebuild producers from offset %d: %w", from, err)
	}
	r.leave(next)
	if len(r.infos) > 0 && r.infos[0].Sparse && r.infos[0].Base < next {
		r.txns.settle()
	}
	return r.producers, nil
}

// newestSnapshot returns the newest readable snapshot at or below next from which on this disk has
// all batches. Without one it returns the empty state at the beginning of the log. A corrupt
// snapshot is skipped with a warning if the batches after an older one lead to the same state.
// Otherwise it is an error: the partition would forget producers, and append the batches that they
// retry a second time.
func (p *Partition) newestSnapshot(next record.Offset) (record.Offset, producers, error) {
	at, err := listSnapshots(p.cfg.FS, p.cfg.Dir)
	if err != nil {
		return 0, producers{}, err
	}
	start := next
	if infos := p.segments.Segments(); len(infos) > 0 {
		start = min(infos[0].Base, next)
	}
	var bad error
	for i := len(at) - 1; i >= 0 && at[i] >= start; i-- {
		if at[i] > next {
			continue
		}
		_, s, err := p.openSnapshot(at[i])
		switch {
		case err == nil:
			return at[i], s, nil
		case errors.Is(err, fs.ErrNotExist):
			continue
		case !errors.Is(err, ErrCorrupt):
			return 0, producers{}, err
		}
		bad = err
		p.cfg.Log.Warn("skipped unreadable producer snapshot", "topic", p.cfg.Topic, "partition", p.cfg.ID.Partition, "offset", int64(at[i]), "error", err)
	}
	if bad != nil && start > 0 {
		return 0, producers{}, fmt.Errorf("the batches before offset %d that this file stands for are not on this disk: "+
			"bring the file back, or remove it, and what producers retry from before that offset is appended again: %w", start, bad)
	}
	return start, producers{}, nil
}

// openSnapshot reads the snapshot at an offset. It returns the raw and the decoded form, or
// fs.ErrNotExist if there is none.
func (p *Partition) openSnapshot(at record.Offset) ([]byte, producers, error) {
	data, err := readSnapshot(p.cfg.FS, p.cfg.Dir, at)
	if err != nil {
		return nil, producers{}, err
	}
	_, of, s, err := decodeSnapshot(data)
	if err == nil && of != at {
		err = fmt.Errorf("%w: it is of offset %d", ErrCorrupt, of)
	}
	if err != nil {
		return nil, producers{}, fmt.Errorf("producer snapshot %s: %w", snapshotName(p.cfg.Dir, at), err)
	}
	return data, s, nil
}
