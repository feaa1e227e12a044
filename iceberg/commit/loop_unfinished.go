package commit

import (
	"context"
	"sync/atomic"

	"tidewater/iceberg/maintain"
	"tidewater/iceberg/snapshot"
)

// A round can leave work for the next one: a commit that has failed, or new columns. Both can take
// tens of megabytes, and a user can cause them in any number of tables. So the tables of a broker
// share unfinishedBytesMax, beyond the first unfinishedFreeBytes of each.
const unfinishedBytesMax, unfinishedFreeBytes = 64 << 20, 16 << 10

// limitParts has a table's parts of the sums in LoadedTables: unused in files, the others in bytes.
type limitParts struct{ unfinished, planned, cached, written, unused, removals int64 }

// unfinishedBytes estimates the memory of what a committer keeps for its next round.
func unfinishedBytes(c *Committer) (bytes int64) {
	for _, t := range c.evolver.wanted {
		bytes += t.MemoryBytes()
	}
	p := c.pending
	if p == nil {
		return bytes
	}
	if p.dead != nil {
		bytes += snapshot.MemoryBytes(p.dead.Files)
	}
	if p.upserts != nil {
		bytes += int64(p.upserts.records)*roundRecordBytes + p.upserts.plan.ExtraBytes()
	}
	return bytes + snapshot.MemoryBytes(p.main.Files) + int64(p.files.Bytes()) + propertyBytes(p.main.Properties)
}

func propertyBytes(properties map[string]string) (bytes int64) {
	for key, value := range properties { // the order does not matter
		bytes += int64(len(key) + len(value))
	}
	return bytes
}

// reserveUnfinished replaces the table's part of the limit. If bytes do not fit, it has none.
func (l *Loop) reserveUnfinished(bytes int64) (fits bool) {
	return replacePart(&l.cfg.Loaded.unfinished, &l.unfinished, bytes-unfinishedFreeBytes, unfinishedBytesMax)
}

// replacePart sets a table's part of a sum to bytes, or to 0 if the sum would exceed bytesMax.
func replacePart(all *atomic.Int64, part *int64, bytes, bytesMax int64) (fits bool) {
	bytes = max(bytes, 0)
	if fits = all.Add(bytes-*part) <= bytesMax || bytes == 0; !fits {
		all.Add(-bytes)
		bytes = 0
	}
	*part = bytes
	return fits
}

// limitUnfinished completes or drops what a round has left, if that does not fit. It takes and
// returns the error of the round.
func (l *Loop) limitUnfinished(ctx context.Context, err error) error {
	c := l.c
	if l.reserveUnfinished(unfinishedBytes(c)) {
		return err
	}
	if err == nil && c.ready {
		if err = l.guarded(func() error { return c.evolver.addColumns(ctx, c.tables.Main, &c.cfg.Topic) }); err == nil {
			return nil
		}
	}
	dropUnfinished(c)
	return err
}

// dropUnfinished leaves what a crash leaves. The table's offsets show whether an attempt was
// applied.
func dropUnfinished(c *Committer) {
	c.pending, c.evolver.wanted, c.ready = nil, nil, false
	c.upserter.memory.Release()
}

// Maintenance caches up to tens of megabytes of a table's manifests. The tables of a broker share
// cachedBytesMax for that, beyond the first cachedFreeBytes of each.
const cachedBytesMax, cachedFreeBytes = 64 << 20, 64 << 10

// limitCached drops the table's caches of manifests and the properties of its stop, if they do not
// fit.
func (l *Loop) limitCached() {
	bytes := l.c.maintainer.CachedBytes() + propertyBytes(l.c.upserter.accept)
	if !replacePart(&l.cfg.Loaded.cached, &l.cached, bytes-cachedFreeBytes, cachedBytesMax) {
		l.c.maintainer.DropCaches()
		l.c.upserter.dropAccept()
	}
}

// A commit caches its manifest and its list, which saves the next commits some reads. That takes
// up to 400 KiB. The tables of a broker share writtenBytesMax, beyond writtenFreeBytes of each.
const writtenBytesMax, writtenFreeBytes = 32 << 20, 8 << 10

// limitWritten drops what the table's commits have cached, if it does not fit.
func (l *Loop) limitWritten() {
	tables, bytes := l.c.tables.All(), int64(0)
	for _, t := range tables {
		bytes += t.WrittenBytes()
	}
	room := int64(writtenBytesMax)
	if l.c.unloaded != "" {
		room /= 2 // the table may never commit again, so it leaves room for those that do
	}
	if !replacePart(&l.cfg.Loaded.written, &l.written, bytes-writtenFreeBytes, room) {
		for _, t := range tables {
			t.DropWritten(writtenFreeBytes / int64(len(tables)))
		}
	}
}

// A search for orphans notes those that it may not delete yet. The tables of a broker share
// unusedFilesMax notes, which take 32 MiB, beyond the first unusedFreeFiles of each.
const unusedFilesMax, unusedFreeFiles = (32 << 20) / maintain.UnusedFileBytes, 1024

// limitUnused drops the table's notes about orphans that do not fit.
func (l *Loop) limitUnused() {
	if !replacePart(&l.cfg.Loaded.unused, &l.unused, int64(l.c.maintainer.UnusedFiles()-unusedFreeFiles), unusedFilesMax) {
		l.c.maintainer.ForgetUnused(unusedFreeFiles)
	}
}

// removalsBytesMax is for the deletes of changed primary keys that all tables remember. Rows can
// lose values without them, so they do not compete with caches. Over 600 tables fit with all of
// theirs.
const removalsBytesMax = 128 << 20

func (l *Loop) reserveRemovals(bytes int64) (fits bool) {
	return replacePart(&l.cfg.Loaded.removals, &l.removals, bytes, removalsBytesMax)
}
