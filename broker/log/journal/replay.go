package journal

import (
	"encoding/hex"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// replay reads the journal when it is opened, and rebuilds the state of all groups.
//
//	oldest use                         newest use (tail)
//	┌────────┬────────┬────────┐      ┌────────┬────────┬───────────────┐
//	│ header │ records ··· end │  ··· │ header │ records│ ?             │
//	└────────┴────────┴────────┘      └────────┴────────┴───────────────┘
//	the next header says where        the first bad record is the end,
//	the records end: everything       unless something after it shows
//	before that was durable           that it was durable once
//
// A bad record that was durable is corruption: the replica may have sent votes or acknowledgements
// that depend on it. A bad record that was not durable is a torn write: nothing depends on it.
type replay struct {
	journal *Journal
	entries map[record.PartitionID]*entryLog

	scanner *scanner

	// The oldest use that is needed, according to the headers and notes read so far.
	needed uint64
	// The highest journal position up to which a record says that everything was synced.
	claimed  int64
	lastKind kind
	end      int64 // journal position after the last good record of the tail
	remains  bool  // after end there are remains of a torn write
	// failed is corruption in use failedUse. It is ignored if a later note says that this use is not
	// needed.
	failed    error
	failedUse uint64
}

// entryLog is a group's entries above its mark.
type entryLog struct{ entries []raftpb.Entry }

// run reads all live files, oldest first.
func (r *replay) run() error {
	live := r.journal.live
	s := newScanner(r.journal.cfg.FileBytes, r.journal.cfg.Beside)
	r.scanner = s
	defer s.settle()
	for i, f := range live {
		r.needed = max(r.needed, f.needed)
		r.journal.sharing.begin(f)
		// Only the newest use can end in a torn write. A use is closed after its records were synced.
		if i == len(live)-1 {
			s.begin(f, f.size, nil)
			if err := r.tail(s); err != nil {
				return err
			}
			break
		}
		s.begin(f, f.end-f.start, live[i+1])
		if err := r.closed(s); err != nil {
			return err
		}
	}
	// Now all notes were read, so it is known which uses are needed.
	if r.failed != nil && r.failedUse >= r.needed {
		return r.failed
	}
	// live has no gap, so if the oldest needed use is missing, it is missing at the front.
	if first := live[0]; first.use > r.needed {
		return &CorruptError{File: first.name, Position: first.start,
			Read: fmt.Sprintf("use %d as the oldest", first.use), Expected: fmt.Sprintf("use %d: its file is missing or lost its header", r.needed)}
	}
	return nil
}

// closed replays a use whose end is known. All its records were durable, so any bad record is
// corruption.
func (r *replay) closed(s *scanner) error {
	for pos := s.start + disk.BlockBytes; pos < s.end; {
		f, size, bad, err := s.frame(pos - s.start)
		if err != nil {
			return err
		}
		// Each flush fills its last block with zeros. The next record begins on the next block.
		if bad != nil {
			pad, err := s.padding(pos - s.start)
			if err != nil {
				return err
			}
			if pad {
				pos = s.start + disk.RoundUp(pos-s.start)
				continue
			}
		}
		if bad == nil && pos+size > s.end {
			bad = fmt.Errorf("%w: ends at %d, the use at %d", errFrameBad, pos+size, s.end)
		}
		if bad == nil {
			bad = r.apply(&f, s.file)
		}
		if bad != nil {
			r.giveUp(s, r.corrupt(s, pos, bad, "a record: the file after it says that all was durable"))
			return nil
		}
		pos += size
	}
	return nil
}

// giveUp handles corruption in a closed use. It discards what this use and older ones said, and
// replay goes on with the next use. If the use turns out not to be needed, younger files have the
// newest states of all groups, and nothing is missing. Otherwise run returns the error.
func (r *replay) giveUp(s *scanner, err error) {
	r.failed, r.failedUse = err, s.use
	// Groups that the lost part knew begin again with the next record about them. Their older entries
	// no longer keep any file from being reused.
	clear(r.journal.groups)
	clear(r.entries)
	for _, f := range r.journal.live {
		f.pins = 0
	}
}

// tail replays the newest use up to the first bad record. Then it decides whether that is the end,
// a torn write or corruption.
func (r *replay) tail(s *scanner) error {
	pos := s.start + disk.BlockBytes
	var why error
	zerosAt := int64(0) // where the zeros before pos begin; 0 after a record
	for pos < s.start+s.size {
		f, size, bad, err := s.frame(pos - s.start)
		if err != nil {
			return err
		}
		if bad != nil {
			pad, err := s.padding(pos - s.start)
			if err != nil {
				return err
			}
			// Neither a record nor the zeros at the end of a flush.
			if !pad {
				why = bad
				break
			}
			zerosAt, pos = pos, s.start+disk.RoundUp(pos-s.start)
			continue
		}
		// Zeros end a flush, and the first record of the next one says that they are durable. If this one
		// does not, it belongs to the same flush, and the zeros are in the place of lost records.
		if f.durable < zerosAt {
			why, pos = fmt.Errorf("%w: zeros inside a flush", errFrameBad), zerosAt
			break
		}
		zerosAt = 0
		// The checksum is right, so this record was written as it is. If it does not fit its group's log,
		// something before it is wrong.
		if bad := r.apply(&f, s.file); bad != nil {
			return r.corrupt(s, pos, bad, "a record that follows from those before it")
		}
		r.lastKind, r.claimed = f.kind, max(r.claimed, f.durable)
		pos += size
	}
	r.end = pos
	// A flush ends on a block boundary. If the last good record does not, and no zeros follow it, its
	// flush was cut off.
	r.remains = (pos-s.start)%disk.BlockBytes != 0
	return r.beyond(s, why)
}

// beyond looks for valid records after the last good one. Every flush begins on a new block, so it
// looks at the start of each block. Each record says up to which position everything was durable
// when it was written:
//
//   - If that is beyond the last good record, the bad one was durable once. This is corruption.
//   - If not, the record belongs to the same torn flush as the bad one. Disks may write the blocks
//     of one flush in any order.
func (r *replay) beyond(s *scanner, why error) error {
	for off := disk.RoundUp(r.end - s.start); off < s.size; off += disk.BlockBytes {
		f, _, bad, err := s.frame(off)
		if err != nil {
			return err
		}
		if bad != nil {
			continue
		}
		if f.durable > r.end {
			return r.corrupt(s, r.end, why, fmt.Sprintf("a record: the one at byte %d says that all before position %d was durable", off, f.durable))
		}
		r.remains = true
	}
	return nil
}

// corrupt returns the error for a bad record at pos, with the first bytes that were read.
func (r *replay) corrupt(s *scanner, pos int64, why error, expected string) error {
	read := ""
	if b, err := s.bytes(pos-s.start, 24); err == nil {
		read = hex.EncodeToString(b)
	}
	return &CorruptError{File: s.name, Offset: pos - s.start, Position: pos, Read: fmt.Sprintf("%s (%v)", read, why), Expected: expected}
}

// apply updates a group by one record. Older files may be gone, so a group's log may begin at any
// index. Whether the log is complete is checked at the end, in result.
func (r *replay) apply(f *frame, in *file) error {
	if f.shared && (!in.shared || (f.position-in.start)%disk.BlockBytes != 0) {
		return fmt.Errorf("%w: a shared entry that does not begin a block of a shared file", errFrameBad)
	}
	r.journal.sharing.add(f, in)
	switch f.kind {
	case kindFill:
		return nil
	case kindNote:
		// Files below the needed use can be reused at any time, so what they still hold does not count.
		r.needed = max(r.needed, f.needed)
		return nil
	case kindRemove:
		if g := r.journal.groups[f.group]; g != nil {
			g.cutFrom(0, r.journal)
			delete(r.journal.groups, f.group)
			delete(r.entries, f.group)
		}
		return nil
	}
	g := r.journal.groups[f.group]
	if g == nil {
		g = newGroup(f.group)
		r.journal.groups[f.group] = g
		r.entries[f.group] = &entryLog{}
	}
	// The mark of an installed snapshot (reset) starts the log again, possibly after a gap.
	if len(f.entries) > 0 && len(g.spans) > 0 && !f.reset && f.entries[0].Index > g.last()+1 {
		return fmt.Errorf("group %s: entries begin at %d, the log ends at %d", f.group, f.entries[0].Index, g.last())
	}
	g.apply(f, in.use, r.journal)
	r.entries[f.group].apply(f)
	return nil
}

// apply does to the entries what group.apply does to their places.
func (l *entryLog) apply(f *frame) {
	if f.mark != nil {
		l.cutBefore(uint64(f.mark.Index), f.reset)
	}
	if len(f.entries) == 0 {
		return
	}
	// Entries replace everything from their first index on.
	keep := len(l.entries)
	for keep > 0 && l.entries[keep-1].Index >= f.entries[0].Index {
		keep--
	}
	clear(l.entries[keep:])
	l.entries = append(l.entries[:keep], f.entries...)
	// The data still lies in the scanner's window, which is reused. Each entry gets its own copy, so
	// that it keeps no other entry in memory.
	for i := keep; i < len(l.entries); i++ {
		l.entries[i].Data = slices.Clone(l.entries[i].Data)
	}
}

// cutBefore drops the entries up to and including index, or all entries.
func (l *entryLog) cutBefore(index uint64, all bool) {
	gone := 0
	for gone < len(l.entries) && (all || l.entries[gone].Index <= index) {
		gone++
	}
	clear(l.entries[:gone])
	if l.entries = l.entries[gone:]; len(l.entries) == 0 {
		l.entries = nil
	}
}

// result checks that every group's log is complete, and returns the groups in the order of their
// ids.
func (r *replay) result() ([]Group, error) {
	all := sortedGroups(r.journal.groups, func(*group) bool { return true })
	out := make([]Group, 0, len(all))
	for _, g := range all {
		entries := r.entries[g.id].entries
		// The log must continue where the mark ends, and reach the commit index. Otherwise a durable entry
		// is missing.
		if n := len(entries); n > 0 && entries[0].Index != uint64(g.mark.Index)+1 {
			return nil, r.torn(g, fmt.Sprintf("entries from %d", entries[0].Index), fmt.Sprintf("from %d", g.mark.Index+1))
		}
		if g.hard.Commit > g.last() {
			return nil, r.torn(g, fmt.Sprintf("commit index %d", g.hard.Commit), fmt.Sprintf("at most %d, the end of its log", g.last()))
		}
		hard := g.hard
		// The mark may be newer than the hard state. Everything up to a mark is committed.
		hard.Commit = max(hard.Commit, uint64(g.mark.Index))
		out = append(out, Group{
			ID:        g.id,
			HardState: hard,
			ConfState: cloneConf(&g.conf),
			Mark:      CheckpointMark{Index: g.mark.Index, Term: g.mark.Term, Data: append([]byte(nil), g.mark.Data...)},
			Entries:   entries,
		})
	}
	return out, nil
}

// torn returns the error for a group whose log is incomplete.
func (r *replay) torn(g *group, read, expected string) error {
	tail := r.journal.active()
	return &CorruptError{File: tail.name, Offset: r.end - tail.start, Position: r.end,
		Read: fmt.Sprintf("group %s with %s", g.id, read), Expected: expected}
}
