package journal

import (
	"errors"
	"fmt"

	"tidewater/internal/disk"
)

var (
	// ErrFull: there is no space for entries, because the disk is full or the live bytes exceed one and
	// a half times LiveBytesMax. The refused write has no effect. The caller returns a retriable error,
	// or appends the same Write again later. Writes without entries are still accepted for a long time,
	// marks and removals even longer, so that they can free space.
	ErrFull = disk.ErrFull
	// ErrDead: a write or sync has failed. The caller stops every replica on this disk, and does not
	// open the directory again in this process.
	ErrDead = errors.New("journal is dead: its disk failed")
	// ErrTooLarge: an entry does not fit into a journal file. The caller refuses the record batch.
	ErrTooLarge = errors.New("entry is larger than a journal file can hold")
	// ErrCorrupt: bytes that were durable are wrong. The replicas on this disk must not start. The
	// error is a *CorruptError.
	ErrCorrupt = errors.New("journal is corrupt")
	// ErrOlder: the directory had more data before (Config.EndMin). It was emptied, or is an old copy.
	// Votes and acknowledged entries are missing, so the replicas on this disk must not start.
	ErrOlder = errors.New("journal is older than it was")
	// ErrClosed: the journal was closed.
	ErrClosed = errors.New("journal is closed")
)

// CorruptError describes which durable bytes are wrong.
type CorruptError struct {
	File     string
	Offset   int64 // in the file
	Position int64 // in the journal
	Read     string
	Expected string
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("%v: file %s at byte %d (journal position %d): read %s, expected %s",
		ErrCorrupt, e.File, e.Offset, e.Position, e.Read, e.Expected)
}

// Is makes errors.Is(err, ErrCorrupt) hold.
func (e *CorruptError) Is(target error) bool { return target == ErrCorrupt }
