package partition

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
	"sync/atomic"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/segment"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// The copy of a partition's directory for a move to another data directory of the broker
// (broker/replicas/move.go).
//
// Files are copied as they are, so sound data stays sound, and damaged data still does not match
// its checksums. Only a segment with references is written in another form, since the other disk
// lacks the shared files (segment.Expansion).
//
// Most of the copy is made while the replica serves clients. This works because files only grow:
// segments are appended to, and compaction and repair write new files under new names. Then
// StopJobs keeps all jobs away from the files, the group is halted, the partition is closed, and
// Finish copies the rest.

// DirCopy copies a partition's directory to another disk. It has one caller; only Copied may be
// called by others.
type DirCopy struct {
	p    *Partition
	to   disk.FS
	done map[string]segment.Info // what was copied of each segment, by name
	// expansions are the copies of segments with references that are not complete, by name.
	expansions map[string]*segment.Expansion
	// snapshots are the producer snapshots that were copied, by name. A snapshot never changes its
	// meaning: all versions of one are right for its offset.
	snapshots map[string]bool
	buf       []byte
	// bytes of segments were copied, up to the offset next.
	bytes, next atomic.Int64
}

// copyBufferBytes is how much is read at a time.
const copyBufferBytes = 1 << 20

// CopyTo begins a copy to the same path on another disk. The caller must have deleted older files
// there.
func (p *Partition) CopyTo(to disk.FS) *DirCopy {
	return &DirCopy{p: p, to: to, done: map[string]segment.Info{}, expansions: map[string]*segment.Expansion{},
		snapshots: map[string]bool{}, buf: disk.Alloc(copyBufferBytes)}
}

// Copied returns how many bytes of segments were copied, and up to which offset.
func (c *DirCopy) Copied() (bytes int64, next record.Offset) {
	return c.bytes.Load(), record.Offset(c.next.Load())
}

// Remaining returns how many bytes of segments are still to be copied.
func (c *DirCopy) Remaining() int64 {
	n := int64(0)
	for _, in := range c.p.segments.Segments() {
		n += in.DiskBytes() - c.done[in.Name].DiskBytes()
	}
	return n
}

// Advance copies what the segments have and the copy lacks, durably. The partition may be in use.
func (c *DirCopy) Advance(ctx context.Context) error {
	if err := makeDir(c.to, c.p.cfg.Dir); err != nil {
		return err
	}
	for _, in := range c.p.segments.Segments() {
		err := c.segment(ctx, in)
		if errors.Is(err, fs.ErrNotExist) {
			continue // retention or compaction has deleted the segment
		}
		if err != nil {
			return fmt.Errorf("copy segment %s: %w", c.p.segments.Path(in), err)
		}
	}
	at, err := listSnapshots(c.p.cfg.FS, c.p.cfg.Dir)
	if err != nil {
		return err
	}
	for _, next := range at {
		name := path.Base(snapshotName(c.p.cfg.Dir, next))
		if c.snapshots[name] {
			continue
		}
		if err := c.file(ctx, name, 0, -1); err == nil {
			c.snapshots[name] = true
		} else if !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("copy producer snapshot %s: %w", name, err)
		}
	}
	return nil
}

func (c *DirCopy) segment(ctx context.Context, in segment.Info) error {
	had := c.done[in.Name]
	if had == in {
		return nil
	}
	copySegment := c.plain
	if in.SharedBytes > 0 {
		copySegment = c.expand
	}
	if err := copySegment(ctx, in); err != nil {
		return err
	}
	c.done[in.Name] = in
	c.bytes.Add(in.DiskBytes() - had.DiskBytes())
	c.next.Store(max(c.next.Load(), int64(in.Next)))
	return nil
}

// plain copies the new part of a segment without references, and its index.
func (c *DirCopy) plain(ctx context.Context, in segment.Info) error {
	if had := c.done[in.Name]; had.Bytes < in.Bytes {
		if err := c.file(ctx, in.Name, had.Bytes, in.Bytes); err != nil {
			return err
		}
	}
	if !in.Sealed {
		return nil
	}
	return c.file(ctx, path.Base(c.p.segments.IndexPath(in)), 0, -1)
}

// expand copies the new part of a segment with references. It starts again if the segment had none
// at the last copy, or if that copy failed or was sealed.
func (c *DirCopy) expand(ctx context.Context, in segment.Info) (err error) {
	x := c.expansions[in.Name]
	delete(c.expansions, in.Name)
	if x == nil {
		cfg := &c.p.cfg
		if x, err = segment.NewExpansion(segment.Config{FS: cfg.FS, Dir: cfg.Dir, Identity: cfg.Identity, Shared: cfg.Shared}, in, c.to); err != nil {
			return err
		}
	}
	if err = x.Advance(ctx, in); err == nil && !in.Sealed {
		c.expansions[in.Name] = x
	}
	return err
}

// file copies the bytes [at, end) of a file in whole blocks; end = -1 is the end of the file.
func (c *DirCopy) file(ctx context.Context, name string, at, end int64) error {
	full := path.Join(c.p.cfg.Dir, name)
	from, err := c.p.cfg.FS.Open(full)
	if err != nil {
		return err
	}
	defer from.Close() // only read
	if end < 0 {
		if end, err = from.Size(); err != nil {
			return err
		}
	}
	if at == 0 {
		// A copy that begins at 0 replaces what an earlier one left.
		if err := c.to.Remove(full); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	to, err := c.to.Open(full)
	if errors.Is(err, fs.ErrNotExist) {
		to, err = c.to.Create(full)
	}
	if err != nil {
		return err
	}
	err = c.blocks(ctx, from, to, at, end)
	if err == nil {
		err = to.Sync()
	}
	return errors.Join(err, to.Close())
}

func (c *DirCopy) blocks(ctx context.Context, from, to disk.File, at, end int64) error {
	for at < end {
		if err := ctx.Err(); err != nil {
			return err
		}
		b := c.buf[:min(int64(len(c.buf)), disk.RoundUp(end-at))]
		n, err := from.ReadAt(b, at)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if int64(n) < min(int64(len(b)), end-at) {
			return fmt.Errorf("%w: %d bytes at %d, expected %d", io.ErrUnexpectedEOF, n, at, end-at)
		}
		clear(b[n:])
		if _, err := to.WriteAt(b, at); err != nil {
			return err
		}
		at += int64(len(b))
	}
	// Direct I/O writes whole blocks. Cut the last one to the size of the original.
	if end%disk.BlockBytes != 0 {
		return to.Truncate(end)
	}
	return nil
}

// Finish copies the remaining files, durably. The partition must have been closed by CloseForMove.
// Finish then checks that the copy is what a replica with this mark needs.
func (c *DirCopy) Finish(ctx context.Context, mark journal.CheckpointMark) error {
	p := c.p
	if err := c.Advance(ctx); err != nil {
		return err
	}
	names, err := p.cfg.FS.List(p.cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, name := range names {
		if c.has(name) {
			continue
		}
		if err := c.file(ctx, name, 0, -1); err != nil {
			return fmt.Errorf("copy %s: %w", path.Join(p.cfg.Dir, name), err)
		}
	}
	copies, err := c.to.List(p.cfg.Dir)
	if err != nil {
		return err
	}
	// Files that were deleted during the copy must not come back with it.
	for _, name := range copies {
		if slices.Contains(names, name) {
			continue
		}
		if err := c.to.Remove(path.Join(p.cfg.Dir, name)); err != nil {
			return err
		}
	}
	if err := c.to.SyncDir(p.cfg.Dir); err != nil {
		return err
	}
	return c.check(mark)
}

// has reports whether Advance has copied a file.
func (c *DirCopy) has(name string) bool {
	in, is := c.done[name]
	if stem, index := strings.CutSuffix(name, ".index"); index {
		in, is = c.done[stem+".segment"]
		is = is && in.Sealed
	}
	return is || c.snapshots[name]
}

// check opens the copied segments as a start would.
func (c *DirCopy) check(mark journal.CheckpointMark) error {
	at := position{}
	if mark.Index > 0 {
		var err error
		if at, _, err = decodeMark(mark.Data); err != nil {
			return err
		}
	}
	log, err := segment.Open(segment.Config{
		FS: c.to, Dir: c.p.cfg.Dir, Identity: c.p.cfg.Identity, SegmentBytes: segment.SegmentBytesMax,
		Start: segment.Position{Index: mark.Index, Term: mark.Term, Next: at.next}, Durable: mark.Index,
	})
	if err != nil {
		return fmt.Errorf("check the copy: %w", err)
	}
	return log.Close()
}

// StopJobs keeps background jobs away from the partition's files until ResumeJobs or CloseForMove.
// It returns false, and changes nothing, if a job is using the files or the partition is closed.
// Appends and reads continue.
func (p *Partition) StopJobs() bool {
	if !p.beginAnew() {
		return false
	}
	if !p.begin() {
		p.endAnew()
		return false
	}
	return true
}

// ResumeJobs lets jobs use the files again.
func (p *Partition) ResumeJobs() error {
	p.endAnew()
	return p.end()
}

// CloseForMove closes a partition after StopJobs, when its group was halted. The files stay until
// Remove.
func (p *Partition) CloseForMove() error { return errors.Join(p.Close(), p.end()) }
