package sql

import (
	"cmp"
	"context"
	"errors"
	"math"
	"math/bits"
	"slices"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
)

// An Index rules out an offset only if it has read a row with that partition and offset, and the
// row or the statistics around it fail the test. It never concludes anything from a missing row:
//
//	log      0  1  2  3  4  5  6  7  8  9
//	table    ·  ·  ·     ·  ✓  ·  ·           · a row that fails   ✓ a row that may match
//	skipped  ───────     ─     ────           3: a dead letter     8, 9: not in the table yet
//
// So dead letters, dropped records, aborted transactions, and files that an engine has rewritten
// are read from the log. Delete files do not matter: a deleted row still describes its record.

const (
	// indexFilesMax limits the data files that an Index considers. It takes the newest ones.
	indexFilesMax = 20_000
	// indexBlocksMax limits what it remembers, to 16 MiB.
	indexBlocksMax = 16 << 10
	blockOffsets   = 4096
)

// Index tells which offsets of a topic cannot meet a SearchPredicate. It reads the topic's table
// when Skip needs it. It has one caller at a time.
type Index struct {
	source *source
	limits Limits
	marks  map[int32]snapshot.Mark
	// columns begins with partition and offset.
	plan
	// history has the fields of all schemas of the table, but only while the predicate is bound.
	history [][]ice.NestedField
	unread  []*scanUnit
	blocks  map[blockKey]*block // nil until the files are listed
	// footerBytes is the memory of the files that were opened.
	footerBytes int
	// Err is why the index has stopped reading. What it had read until then remains valid.
	Err error
}

// scanUnit is a data file, or a row group once the file is open.
type scanUnit struct {
	partitions, offsets Range

	path       string
	size, rows int64
	withoutNaN []uint8 // columns

	file     *dataFile
	group    int
	possible bool // by its statistics, a row may match
}

type blockKey struct {
	partition int32
	number    int64
}

// block has two bits for each of blockOffsets offsets: whether a row was read, and whether the
// record may match.
type block struct{ read, possible [blockOffsets / 64]uint64 }

// NewIndex returns nil if the table cannot rule out records for this test, or if its rows may be of
// other records than those that owner's log has at their offsets. Of limits, it uses the bytes.
func NewIndex(t *scan.Table, owner snapshot.Owner, test SearchPredicate, limits Limits) *Index {
	properties := t.Metadata.Properties()
	offsets, err := snapshot.ParseOffsets(properties[snapshot.PropertyOffsets])
	if err != nil || offsets.Owner != owner || properties[snapshot.PropertyDiverged] != "" {
		return nil
	}
	s, _ := newSource(t, nil, limits.inBroker()) // the current snapshot cannot be missing
	x := &Index{source: s, limits: limits, marks: offsets.Marks, plan: *newPlan(s.schema)}
	for _, name := range []string{columns.ColumnPartition, columns.ColumnOffset} {
		if _, ok := x.find([]string{name}); !ok {
			return nil
		}
	}
	x.where = x.bindTest(test)
	if x.history = nil; x.where == always || len(x.columns) > columnsMax {
		return nil
	}
	return x
}

// Skip returns how many offsets in a row are ruled out: from offset on, or downward from the one
// below it. It reads the table as far as needed, and stops reading for good when ctx ends.
func (x *Index) Skip(ctx context.Context, partition int32, offset int64, backward bool) (n int64) {
	step := int64(1)
	if backward {
		offset, step = offset-1, -1
	}
	for offset >= 0 {
		var read, possible uint64
		if b := x.blocks[blockKey{partition, offset / blockOffsets}]; b != nil {
			read, possible = b.read[offset%blockOffsets/64], b.possible[offset%blockOffsets/64]
		}
		// Count the bits of this word that are ruled out, from the offset's own on.
		bit := offset % 64
		run := int64(bits.TrailingZeros64(^(read &^ possible >> bit)))
		if backward {
			run = int64(bits.LeadingZeros64(^(read &^ possible << (63 - bit))))
		}
		if run == 0 && (read>>bit&1 == 1 || !x.readAround(ctx, partition, offset)) {
			break
		}
		offset, n = offset+step*run, n+run
	}
	return n
}

// readAround reads one more part of the table that may have the row of an offset. It returns false
// if there is none, or the index has stopped.
func (x *Index) readAround(ctx context.Context, partition int32, offset int64) (found bool) {
	if x.Err != nil {
		return false
	}
	x.Err = x.source.guarded(func() error {
		if x.blocks == nil {
			x.blocks, found = map[blockKey]*block{}, true
			return x.list(ctx)
		}
		i := slices.IndexFunc(x.unread, func(p *scanUnit) bool { return p.partitions.has(int64(partition)) && p.offsets.has(offset) })
		if found = i >= 0; !found {
			return nil
		}
		p := x.unread[i]
		if x.unread = slices.Delete(x.unread, i, i+1); p.file == nil {
			return x.open(ctx, p)
		}
		return x.read(ctx, p)
	})
	return found
}

// list notes the committer's files.
func (x *Index) list(ctx context.Context) error {
	if err := x.source.open(ctx); err != nil {
		return err
	}
	return x.source.each(ctx, 0, func(_ ice.ManifestFile, e ice.ManifestEntry) (bool, error) {
		if f := e.DataFile(); x.source.wrote(f) {
			p := newScanUnit(fileStatistics(f, x.columns[:2]))
			p.path, p.size, p.rows = f.FilePath(), f.FileSizeBytes(), f.Count()
			for i, c := range x.columns {
				if c.isFloat() && withoutNaN(f, c.id) {
					p.withoutNaN = append(p.withoutNaN, uint8(i))
				}
			}
			x.unread = append(x.unread, p)
		}
		return len(x.unread) < indexFilesMax, nil
	})
}

func newScanUnit(stats []statistics) *scanUnit {
	return &scanUnit{partitions: stats[0].extent(), offsets: stats[1].extent()}
}

// open reads the footer of a file, and puts its row groups first among the unread parts.
func (x *Index) open(ctx context.Context, p *scanUnit) error {
	// The manifest's bounds go by field id. They are not used, because an engine may have renamed
	// columns: only the name in the file says from which field the values came.
	f, err := x.source.openFile(ctx, p.path, p.size, p.rows, x.columns, make([]statistics, len(x.columns)))
	if err != nil {
		return err
	}
	if x.footerBytes += int(f.parquet.FooterMemory) + len(f.object.tail); x.footerBytes > x.limits.MemoryBytes {
		return errIndexFull
	}
	for _, i := range p.withoutNaN {
		f.whole[i].upper = floatValue(math.Inf(1))
	}
	for i, leaf := range f.leaves {
		if leaf >= 0 && f.meta.Schema.Column(leaf).Path() != x.columns[i].name {
			f.leaves[i] = -1
		}
	}
	groups := make([]*scanUnit, len(f.meta.RowGroups))
	for g := range groups {
		stats, err := f.statistics(g)
		if err != nil {
			return err
		}
		groups[g] = newScanUnit(stats)
		groups[g].file, groups[g].group, groups[g].possible = f, g, x.where.possible(stats)
	}
	x.unread = slices.Insert(x.unread, 0, groups...)
	return nil
}

var errIndexFull = errors.New("the index has reached its limit of memory")

// read notes the rows of a row group. If its statistics rule out all rows, it reads only their
// partitions and offsets.
func (x *Index) read(ctx context.Context, p *scanUnit) error {
	r := &row{values: make([]value, 2, len(x.columns))}
	if p.possible {
		r.values = r.values[:len(x.columns)]
	}
	defer context.AfterFunc(ctx, func() { r.cancelled.Store(true) })()
	var key blockKey
	var b *block
	var end int64 // of the table, in the partition of b
	return p.file.scan(ctx, p.group, r, func() error {
		partition, offset := int32(r.values[0].exact.LowBits()), int64(r.values[1].exact.LowBits())
		if !r.values[0].set || !r.values[1].set || offset < 0 {
			return nil
		}
		if next := (blockKey{partition, offset / blockOffsets}); b == nil || next != key {
			if key, b = next, x.blocks[next]; b == nil && len(x.blocks) == indexBlocksMax {
				return errIndexFull
			}
			b = cmp.Or(b, new(block))
			x.blocks[key], end = b, int64(x.marks[partition].End)
		}
		if offset >= end { // the log has lost this record, and may have another one there
			return nil
		}
		word, bit := offset%blockOffsets/64, uint64(1)<<(offset%64)
		if p.possible && x.where.holds(r) {
			b.possible[word] |= bit
		}
		b.read[word] |= bit
		return nil
	})
}
