package partition

import (
	"fmt"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/segment"
	"tidewater/broker/log/shared"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// OfflineLog is the log of a replica whose broker does not run: its segments up to the group's
// mark, and then the entries of the journal. These include the ones that are not known to be
// committed, because the journal learns of a commit later than the producer.
type OfflineLog struct {
	// LogStart is the first offset that was not deleted, and LocalStart the first that this disk has.
	LogStart, LocalStart record.Offset
	// CommittedOnly is a planted fault: Scan leaves out the entries that are not known to be committed.
	CommittedOnly bool

	segments *segment.Log
	marked   record.Offset // where the journal's entries begin
	group    *journal.Group
}

// OpenOfflineLog opens the files of a replica in dir. g is what the journal has of it, and store
// has that journal's shared files.
func OpenOfflineLog(fs disk.FS, dir string, who segment.Identity, g *journal.Group, store *shared.Store) (*OfflineLog, error) {
	var at position
	if g.Mark.Index > 0 {
		var err error
		if at, _, err = decodeMark(g.Mark.Data); err != nil {
			return nil, fmt.Errorf("read mark: %w", err)
		}
	}
	if err := settleCopy(fs, dir, g.Mark.Index); err != nil {
		return nil, err
	}
	segments, err := segment.Open(segment.Config{FS: fs, Dir: dir, Identity: who, Shared: store, SegmentBytes: segment.SegmentBytesMax,
		Start: segment.Position{Index: g.Mark.Index, Term: g.Mark.Term, Next: at.next}, Durable: g.Mark.Index})
	if err != nil {
		return nil, err
	}
	s := &OfflineLog{LocalStart: at.next, segments: segments, marked: at.next, group: g}
	if infos := segments.Segments(); len(infos) > 0 {
		s.LocalStart = min(infos[0].Base, at.next)
	}
	for i := range g.Entries {
		if e := &g.Entries[i]; isCommand(e.Data) && e.Index <= g.HardState.Commit {
			if c, err := decodeCommand(e.Data); err == nil {
				at.apply(c)
			}
		}
	}
	s.LogStart = at.logStart
	return s, nil
}

// Scan calls fn with each batch that has offsets at or above from, in order.
func (s *OfflineLog) Scan(from record.Offset, fn func(record.Batch) error) error {
	for at := max(from, s.LocalStart); at < s.marked; {
		batches, err := s.segments.Read(at, chunkBytesMax, s.marked)
		if err != nil {
			return err
		}
		if len(batches) == 0 {
			return fmt.Errorf("%w: the segments end at offset %d, the journal begins at %d", segment.ErrCorrupt, at, s.marked)
		}
		for _, b := range batches {
			if err := fn(b); err != nil {
				return err
			}
			at = record.Batch(b).NextOffset()
		}
	}
	for i := range s.group.Entries {
		if s.CommittedOnly && s.group.Entries[i].Index > s.group.HardState.Commit {
			break
		}
		if data := s.group.Entries[i].Data; isBatch(data) && len(data) >= record.HeaderBytes && record.Batch(data).NextOffset() > from {
			if err := fn(data); err != nil {
				return err
			}
		}
	}
	return nil
}

// Close closes the files.
func (s *OfflineLog) Close() error { return s.segments.Close() }

// Commits reports whether a control batch commits its transaction.
func Commits(b record.Batch) (bool, error) {
	m, err := parseMarker(b)
	return m.commit, err
}
