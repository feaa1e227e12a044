package journal

import (
	"errors"
	"fmt"
	"io"

	"tidewater/internal/disk"
)

// againStepBytes limits the size of one write in writeAgain.
const againStepBytes = 4 << 20

// makeDurable makes durable what replay read from the newest use. Another sync is not enough. After
// a failed sync, the kernel or the device may hold data that can be read and counts as written, but
// is lost when the power fails. Votes and acknowledgements must not depend on such data.
//
// So makeDurable writes again whatever may never have been synced: the header, and the records
// after the position that the newest record reports as synced (one flush at most). The bytes stay
// the same, so a crash in between does no harm: each sector has the same content before and after.
func (r *replay) makeDurable() error {
	j := r.journal
	tail := j.active()
	from := max(r.claimed, tail.start+disk.BlockBytes)
	// Only whole blocks can be written.
	if err := j.writeAgain(tail, from&^(disk.BlockBytes-1), disk.RoundUp(r.end)); err != nil {
		return j.die("write again "+tail.name, err)
	}
	if err := j.writeHeaderAgain(tail); err != nil {
		return j.die("write again the header of "+tail.name, err)
	}
	// writeAgain read the data from the disk once more. The cache may have dropped it since the replay,
	// and the disk may have older data. So check that the records are still those that were replayed.
	if err := r.checkAgain(from); err != nil {
		return j.die("check "+tail.name, err)
	}
	if err := tail.f.Sync(); err != nil {
		return j.die("sync "+tail.name, err)
	}
	return nil
}

// writeAgain reads the blocks between two journal positions and writes the same bytes back.
func (j *Journal) writeAgain(f *file, from, to int64) error {
	if from >= to {
		return nil
	}
	b := disk.Alloc(int(min(to-from, againStepBytes)))
	for from < to {
		part := b[:min(to-from, int64(len(b)))]
		if n, err := f.f.ReadAt(part, from-f.start); n < len(part) {
			return fmt.Errorf("read %d bytes at %d: %w", len(part), from-f.start, err)
		}
		if _, err := f.f.WriteAt(part, from-f.start); err != nil {
			return err
		}
		from += int64(len(part))
	}
	return nil
}

// errOtherBytes: the disk returned different data for the same place.
var errOtherBytes = errors.New("the disk gives other bytes than before")

// writeHeaderAgain does the same for the header of the file. It writes only what replay has used.
func (j *Journal) writeHeaderAgain(f *file) error {
	if n, err := f.f.ReadAt(j.block, 0); n < len(j.block) {
		return fmt.Errorf("read header: %w", errors.Join(err, io.ErrUnexpectedEOF))
	}
	if h, err := decodeHeader(j.block); err != nil || h != f.header {
		return fmt.Errorf("header: %w", errors.Join(errOtherBytes, err))
	}
	_, err := f.f.WriteAt(j.block, 0)
	return err
}

// checkAgain reads the records from a position to the end of the replay once more. It needs no copy
// to compare with: a use of a file has only one record at a position, so a valid record is the one
// that was replayed.
func (r *replay) checkAgain(from int64) error {
	s := r.scanner
	s.again(r.end - s.start)
	for pos := from; pos < r.end; {
		_, size, bad, err := s.frame(pos - s.start)
		if err != nil {
			return err
		}
		if bad == nil {
			pos += size
			continue
		}
		pad, err := s.padding(pos - s.start)
		if err != nil {
			return err
		}
		if !pad {
			return fmt.Errorf("%w: at %d: %w", errOtherBytes, pos-s.start, bad)
		}
		pos = s.start + disk.RoundUp(pos-s.start)
	}
	return nil
}
