package share

import (
	"context"
	"slices"

	"tidewater/internal/loop"
	"tidewater/internal/record"
)

// A record that fails in a group with a dead-letter topic (KIP-1191) takes one more step:
//
//	Acquired ─ rejected, or delivered too often ─▸ Archiving ─ letter written ─▸ Archived
//
// Archiving is part of the State. If a leader dies after it has written a letter and before it has
// stored that, the next one writes the letter again. Package deadletters writes the letters.

// DeadLetter is a record that waits for its dead letter.
type DeadLetter struct {
	Offset record.Offset
	Count  int16 // deliveries
	// Rejected is false if the record was delivered too often. The State does not have the cause, so
	// after a change of leaders it is also false for a record that was rejected in its last delivery.
	Rejected bool
}

// fail returns the state of a record that is not to be delivered again.
func (l limits) fail(f recordState, rejected bool) recordState {
	if l.letters {
		return recordState{delivery: Archiving, count: f.count, rejected: rejected}
	}
	return recordState{delivery: Archived, count: f.count}
}

// archiving returns how many records wait for their letters.
func (w *window) archiving() (n int64) {
	for i, r := range w.runs {
		if r.delivery == Archiving {
			n += int64(w.next(i) - r.first)
		}
	}
	return n
}

// LettersAdded receives a value when WithLetters may have more. It has one reader.
func (s *Shares) LettersAdded() <-chan struct{} { return s.letters }

// announceLetters does not block, so the caller may hold a lock.
func (s *Shares) announceLetters(some bool) {
	if some {
		loop.Wake(s.letters)
	}
}

// WithLetters returns the share-partitions in which records wait for their letters, in no order.
func (s *Shares) WithLetters() []*Partition {
	return slices.DeleteFunc(s.all(), func(p *Partition) bool { return p.WaitingLetters() == 0 })
}

// Find returns the share-partition of a key, or nil unless it is open.
func (s *Shares) Find(key Key) *Partition {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.byKey[key]; p != nil && p.isOpened() {
		return p
	}
	return nil
}

// finished reports whether a share-partition has stayed for its letters, and has stored that they
// are written.
func (s *Shares) finished(p *Partition) bool {
	s.mu.Lock()
	left := p.left
	s.mu.Unlock()
	return left && !p.needsLetters()
}

// needsLetters reports whether letters wait, or the State may still say so.
func (p *Partition) needsLetters() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.window.archiving() > 0 || p.saved < p.archived
}

// Key returns the group and the partition.
func (p *Partition) Key() Key { return p.key }

// Log returns the partition whose records are shared.
func (p *Partition) Log() Log { return p.log }

// WaitingLetters returns how many records wait for their letters.
func (p *Partition) WaitingLetters() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.window.archiving()
}

// Letters returns the first waiting letters, by offset. It returns when the State has them, so a
// record that gets a letter is never delivered again.
func (p *Partition) Letters(ctx context.Context, lettersMax int) (letters []DeadLetter, _ error) {
	limit := p.limits().deliveries
	p.mu.Lock()
	for i, r := range p.window.runs {
		for at := r.first; r.delivery == Archiving && at < p.window.next(i) && len(letters) < lettersMax; at++ {
			letters = append(letters, DeadLetter{at, r.count, r.rejected || r.count < limit})
		}
	}
	p.mu.Unlock()
	return letters, p.Keep(ctx)
}

// Archive finishes the records of letters that are written. Run stores that within a second.
func (p *Partition) Archive(written []DeadLetter) {
	// If another leader has taken over, it writes the letters again.
	_ = p.change(func(w *window) (bool, error) {
		for _, l := range written {
			w.each(l.Offset, l.Offset+1, func(r *run, _ record.Offset) {
				if r.delivery == Archiving {
					r.recordState = recordState{delivery: Archived, count: r.count}
				}
			})
		}
		w.settle()
		p.archived = p.changes + 1
		return true, nil
	})
}
