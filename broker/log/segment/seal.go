package segment

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// indexer creates the points from chunks and batches, in the order of the file.
type indexer struct {
	points []indexEntry
	last   int64 // position of the last point, -1 before the first
	max    int64 // largest timestamp so far
	// referred is the size of the batches in shared files since the last point.
	referred int64
}

func (x *indexer) add(p indexEntry) {
	if x.last >= 0 && p.pos-x.last+x.referred < indexEveryBytes {
		return
	}
	x.points = append(x.points, p)
	x.last, x.referred = p.pos, 0
}

func (x *indexer) chunk(c *chunk) {
	x.add(indexEntry{pos: c.pos, offset: c.base, index: c.first, maxBefore: x.max})
}

// batch adds a batch, or the reference to one.
func (x *indexer) batch(c *chunk, pos int64, b record.Batch, reference bool) {
	x.add(indexEntry{pos: pos, end: c.payloadEnd(), offset: b.BaseOffset(), index: c.first, maxBefore: x.max})
	x.max = max(x.max, b.MaxTimestamp())
	// The distance to the next point includes the batches in shared files: a search by time reads them.
	if reference {
		x.referred += b.Size() - referenceBytes
	}
}

// Roll seals the active segment: it syncs the segment, and writes and syncs its index. The next
// Append begins a new segment. Without an active segment, Roll does nothing.
func (l *Log) Roll() error {
	if l.active == nil {
		return l.Dead()
	}
	// Sync before writing the index: Open trusts a valid index without reading the segment. After a
	// crash between the two steps, Open recovers the file as the active segment.
	if err := l.Sync(); err != nil {
		return err
	}
	p := l.active
	if err := l.writeIndex(p); err != nil {
		return err
	}
	l.cache.putIndex(l.Path(p.info), p.points, p.fileSum)
	l.mu.Lock()
	defer l.mu.Unlock()
	sealed := *p
	sealed.info.Sealed = true
	sealed.points = nil
	l.sealed = append(l.sealed[:len(l.sealed):len(l.sealed)], &sealed)
	l.active = nil
	return nil
}

// writeIndex writes and syncs the index file of p, and replaces a broken one. If it fails, the
// segment has not changed, and the caller can try again.
func (l *Log) writeIndex(p *logFile) error {
	name := l.IndexPath(p.info)
	if err := l.cfg.FS.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove index %s: %w", name, err)
	}
	f, err := l.cfg.FS.Create(name)
	if err != nil {
		return fmt.Errorf("create index %s: %w", name, err)
	}
	buf := disk.Alloc(int(indexFileBytes(len(p.points))))
	h := fileHeader{identity: l.cfg.Identity, generation: generationOf(p.info.Name), base: p.info.Base, first: p.info.First}
	encodeIndex(buf, h, p.info, p.points, p.extents)
	_, err = f.WriteAt(buf, 0)
	if err == nil {
		err = f.Sync()
	}
	if closed := f.Close(); err == nil {
		err = closed
	}
	if err != nil {
		return fmt.Errorf("write index %s: %w", name, err)
	}
	l.dirDirty = true
	return l.syncDir()
}

// RemoveBefore removes sealed segments that are completely below next, the oldest first. Reads that
// use them succeed or return an error.
func (l *Log) RemoveBefore(next record.Offset) error {
	// Take the segments off the list before removing their files. A reader that misses the file of a
	// listed segment reports corruption (Log.gone).
	l.mu.Lock()
	n := 0
	for n < len(l.sealed) && l.sealed[n].info.Next <= next {
		n++
	}
	gone := l.sealed[:n]
	if n > 0 {
		l.sealed = slices.Concat(l.sealed[n:]) // the old array would keep the removed segments
	}
	for _, p := range gone {
		delete(l.damaged, p.info.First)
	}
	l.mu.Unlock()
	for i, p := range gone {
		// Remove one at a time. If a crash could bring back an older segment than one that stays removed,
		// there would be a hole. The sync of an earlier call may have failed, so the first one syncs, too.
		err := l.syncDir()
		if err == nil {
			l.dirDirty = true
			err = l.removeFiles(p.info)
		}
		if err != nil {
			// List the remaining segments again, so that the next call retries the oldest one first.
			l.mu.Lock()
			l.sealed = append(gone[i:n:n], l.sealed...)
			l.mu.Unlock()
			return err
		}
	}
	if n == 0 {
		return nil
	}
	return l.syncDir()
}

// removeFiles removes a segment and any next generation of it. The caller syncs the directory.
func (l *Log) removeFiles(in Info) error {
	if err := l.removeNext(in); err != nil {
		return err
	}
	return l.remove(in.Name)
}

// Close releases files and memory. It does not sync.
func (l *Log) Close() error {
	l.mu.Lock()
	all := l.sealed
	if l.active != nil {
		all = append(all[:len(all):len(all)], l.active)
	}
	l.failed = errors.New("log is closed")
	l.mu.Unlock()
	if l.dirty != nil {
		l.cache.release(l.dirty)
		l.dirty = nil
	}
	for _, p := range all {
		l.cache.forget(l.Path(p.info))
	}
	return nil
}

// Remove closes the log and removes its directory.
func (l *Log) Remove() error {
	if err := l.Close(); err != nil {
		return err
	}
	if err := l.cfg.FS.RemoveAll(l.cfg.Dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove segment directory %s: %w", l.cfg.Dir, err)
	}
	l.cfg.changed()
	return nil
}
