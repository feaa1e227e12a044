package journal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"tidewater/internal/disk"
)

const (
	// scanBytes is the size of one read in replay. It is large enough for the full speed of a device.
	scanBytes = 4 << 20
	// joinBytes is how much of the last window can be kept before the next one. So a record on the
	// border is not read twice.
	joinBytes = 2 * frameBytesGoal
)

// scanner reads records from one file after another through a window. In the background it already
// reads the next window:
//
//	file      [ ........ now ........ ][ ........ next ........ ]
//	                            └─record─┘
//	joined            [ rest of now ][ ........ next ........ ]
type scanner struct {
	*file
	beside    func(func()) (wait func())
	front     int64 // free bytes before each window, for the rest of the last one; at most joinBytes
	limit     int64 // end of the part of the file that is read in advance
	following *file // the file to read after this one; nil for none

	now, next window
	reading   *file  // the file of next; nil if next is empty
	wait      func() // waits until next was read; nil if nothing is being read
}

// window is a part of a file in memory.
type window struct {
	buf []byte // aligned; the first scanner.front bytes are free for the rest of the last window
	at  int64  // offset of b[0] in the file
	b   []byte // the data, including the part that was joined to it
	err error
}

// inline replaces Config.Beside if it is nil: it reads only when the data is needed.
func inline(fn func()) (wait func()) { return fn }

// newScanner returns a scanner for files of at most bytesMax bytes.
func newScanner(bytesMax int64, beside func(func()) func()) *scanner {
	if beside == nil {
		beside = inline
	}
	return &scanner{beside: beside, front: disk.RoundUp(min(joinBytes, bytesMax))}
}

// begin starts with a file, of which the bytes up to limit are needed. following is the file after
// it.
func (s *scanner) begin(f *file, limit int64, following *file) {
	s.file, s.limit, s.following = f, min(disk.RoundUp(limit), f.size), following
	s.now.b = nil
	// The start of this file may be on its way already, as the following file of the last one.
	if s.wait == nil || s.reading != f {
		s.ahead(f, 0)
	}
}

// again starts with the same file once more and reads it from the disk again, up to limit.
func (s *scanner) again(limit int64) {
	s.settle()
	s.limit, s.following, s.reading = min(disk.RoundUp(limit), s.size), nil, nil
	s.now.b = nil
}

// settle waits until nothing is being read. Then the file can be closed.
func (s *scanner) settle() {
	if s.wait != nil {
		s.wait()
		s.wait = nil
	}
}

// bytes returns n bytes of the file from off on, or fewer at its end. They are valid until the next
// call.
func (s *scanner) bytes(off, n int64) ([]byte, error) {
	n = min(n, s.size-off)
	if n <= 0 {
		return nil, nil
	}
	if off < s.now.at || off+n > s.now.at+int64(len(s.now.b)) {
		if err := s.load(off, n); err != nil {
			return nil, err
		}
	}
	from := min(off-s.now.at, int64(len(s.now.b)))
	return s.now.b[from:min(from+n, int64(len(s.now.b)))], nil
}

// load fills the window with n bytes from off on, or with what the file has of them. Then it starts
// to read the next window.
func (s *scanner) load(off, n int64) error {
	s.settle()
	at := off &^ (disk.BlockBytes - 1)
	if s.joins(at, off+n) {
		s.join(at)
	} else {
		s.read(&s.now, s.file, at, max(disk.RoundUp(off+n)-at, min(scanBytes, s.limit-at)))
	}
	if err := s.now.err; err != nil {
		s.now.b = nil
		return err
	}
	if to := s.now.at + int64(len(s.now.b)); to < s.limit {
		s.ahead(s.file, to)
	} else if s.following != nil {
		s.ahead(s.following, 0)
	}
	return nil
}

// joins reports whether next can become the window: together with the rest of the present one from
// at on, it must contain everything up to end. It can also become the window if reading it failed,
// to return the error.
func (s *scanner) joins(at, end int64) bool {
	next := &s.next
	if s.reading != s.file {
		return false
	}
	if next.err != nil {
		return true
	}
	if end > next.at+int64(len(next.b)) {
		return false
	}
	left := next.at - at
	// The rest must fit into the free bytes before next, and the two windows must be adjacent.
	return left <= 0 || left <= s.front && at >= s.now.at && s.now.at+int64(len(s.now.b)) == next.at
}

// join makes next the window, and copies the rest of the old one from at on before it.
func (s *scanner) join(at int64) {
	old := s.now
	s.now, s.next, s.reading = s.next, window{buf: old.buf}, nil
	if left := s.now.at - at; left > 0 && s.now.err == nil {
		whole := s.now.buf[s.front-left : s.front+int64(len(s.now.b))]
		copy(whole, old.b[at-old.at:])
		s.now.at, s.now.b = at, whole
	}
}

// ahead starts to read f from at on in the background.
func (s *scanner) ahead(f *file, at int64) {
	s.settle()
	limit := s.limit
	if f != s.file {
		limit = f.size
	}
	n := min(scanBytes, limit-at)
	if s.reading = nil; n <= 0 {
		return
	}
	s.reading = f
	s.wait = s.beside(func() { s.read(&s.next, f, at, n) })
}

// read fills w with n bytes of f from at on, or fewer at the end of the file.
func (s *scanner) read(w *window, f *file, at, n int64) {
	n = disk.RoundUp(n)
	if int64(len(w.buf)) < s.front+n {
		w.buf = disk.Alloc(int(s.front + max(n, scanBytes)))
	}
	got, err := f.f.ReadAt(w.buf[s.front:s.front+n], at)
	w.at, w.b, w.err = at, w.buf[s.front:s.front+int64(got)], nil
	if err != nil && !errors.Is(err, io.EOF) {
		w.err = fmt.Errorf("read %s at %d: %w", f.name, at, err)
	}
}

// frame decodes the record at off. bad is the reason why there is none. err is an error of the
// disk.
func (s *scanner) frame(off int64) (f frame, size int64, bad, err error) {
	// Check size and position first. Otherwise random bytes could claim a large record, all of which
	// would have to be read.
	head, err := s.bytes(off, frameBytes)
	if err != nil {
		return f, 0, nil, err
	}
	size, bad = claim(head)
	if bad == nil && int64(binary.LittleEndian.Uint64(head[16:])) != s.start+off {
		bad = fmt.Errorf("%w: says it stands at %d, expected %d",
			errFrameBad, int64(binary.LittleEndian.Uint64(head[16:])), s.start+off)
	}
	if bad == nil && size > s.size-off {
		bad = fmt.Errorf("%w: %d, the file has %d", errFrameShort, size, s.size-off)
	}
	if bad != nil {
		return f, 0, bad, nil
	}
	whole, err := s.bytes(off, size)
	if err != nil {
		return f, 0, nil, err
	}
	f, size, bad = decodeFrame(whole, s.seed, s.start+off)
	return f, size, bad, nil
}

// padding reports whether there are only zeros from off to the end of the block. If off is at the
// start of a block, the result is false: no flush ends with an empty block.
func (s *scanner) padding(off int64) (bool, error) {
	end := disk.RoundUp(off)
	if end == off {
		return false, nil
	}
	rest, err := s.bytes(off, end-off)
	return err == nil && len(bytes.Trim(rest, "\x00")) == 0, err
}

// strayRecord returns the first block of f that begins with a record for this place, or 0. f.start
// must be set. It checks only the magic number and the position: the seed of the checksum was in
// the header, which is lost.
func strayRecord(f *file) (int64, error) {
	s := newScanner(f.size, nil)
	s.begin(f, f.size, nil)
	for off := int64(disk.BlockBytes); off < f.size; off += disk.BlockBytes {
		head, err := s.bytes(off, frameBytes)
		if err != nil {
			return 0, err
		}
		if _, bad := claim(head); bad == nil && int64(binary.LittleEndian.Uint64(head[16:])) == f.start+off {
			return off, nil
		}
	}
	return 0, nil
}
