package scan

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/internal/tablefile"
)

// A DeleteIndex counts so many bytes for a position that it keeps, and for each data file that a
// delete file names, in addition to its path.
const positionBytes, namedFileBytes = 8, 96

// DeleteIndex has the delete files of a snapshot. It is for a caller that walks the data files
// itself, and keeps none of them. It has one caller at a time.
type DeleteIndex struct {
	t       *Table
	matcher *matcher
	// read has the rows of the position delete files that were read, by the path of their data file.
	// One delete file can name many data files, and is read only once.
	read            map[*entry]map[string]*[]uint32
	bytes, bytesMax int64
	spec            *ice.PartitionSpec // of the last Part
}

// IndexDeletes reads manifests of delete files. bytesMax limits each of these: the entries of the
// manifests, the positions that the index keeps, and the reading of one delete file. Above it, the
// errors of the index wrap tablefile.ErrRefused.
func (t *Table) IndexDeletes(ctx context.Context, manifests []ice.ManifestFile, bytesMax int64) (*DeleteIndex, error) {
	x := &DeleteIndex{t: t, read: map[*entry]map[string]*[]uint32{}, bytesMax: bytesMax}
	io := t.fs.IOWithin(ctx, bytesMax)
	return x, refusePanic(func() (err error) {
		var deletes []*entry
		for _, m := range manifests {
			err := t.eachEntry(ctx, io, m, func(e *entry) error {
				deletes = append(deletes, e)
				return nil
			})
			if err != nil {
				return err
			}
		}
		x.matcher, err = t.newMatcher(deletes)
		return err
	})
}

// Part returns a data file that manifest m lists, with its delete files.
func (x *DeleteIndex) Part(m ice.ManifestFile, listed ice.ManifestEntry) (*Part, error) {
	if x.spec == nil || x.spec.ID() != int(m.PartitionSpecID()) {
		x.spec = x.t.specOf(m)
	}
	e, err := entryOf(m, x.spec, listed)
	if err != nil {
		return nil, err
	}
	return x.matcher.part(e)
}

// HasEqualityDeletes reports whether a delete file may remove rows of the part by their values.
func (p *Part) HasEqualityDeletes() bool {
	return slices.ContainsFunc(p.deletes, func(f *entry) bool { return f.ContentType() != ice.EntryContentPosDeletes })
}

// Positions returns the deleted rows of a part that has no equality deletes. A faulty writer may
// have listed positions past the end of the file.
func (x *DeleteIndex) Positions(ctx context.Context, p *Part) (*dv.RoaringPositionBitmap, error) {
	gone := dv.NewRoaringPositionBitmap()
	for _, f := range p.deletes {
		if err := refusePanic(func() error { return x.add(ctx, gone, f, p) }); err != nil {
			return nil, fmt.Errorf("delete file %s: %w", f.FilePath(), err)
		}
	}
	return gone, nil
}

// add adds the positions that one delete file removes from a part.
func (x *DeleteIndex) add(ctx context.Context, gone *dv.RoaringPositionBitmap, f *entry, p *Part) (err error) {
	// The library keeps nothing of a position delete file here, so the file has no role.
	rows := tablefile.NewRows(ctx, tablefile.Plan{BatchRows: tablefile.BatchRowsMax, FileRows: p.Count(), BytesMax: x.bytesMax})
	defer func() { err = cmp.Or(rows.Close(), err) }()
	r := &partReader{t: x.t, bucket: x.t.fs.RowsIO(ctx, rows, nil), rows: rows, batchRows: tablefile.BatchRowsMax}
	if f.vector() {
		vector, err := dv.ReadDV(r.bucket, f.DataFile)
		if err == nil {
			err = addVector(gone, vector)
		}
		return err
	}
	if x.read[f] == nil {
		if x.read[f], err = x.readPositions(ctx, r, f); err != nil {
			return err
		}
	}
	if positions := x.read[f][p.FilePath()]; positions != nil {
		for _, position := range *positions {
			gone.Set(uint64(position))
		}
	}
	return ctx.Err()
}

func (x *DeleteIndex) readPositions(ctx context.Context, r *partReader, f *entry) (map[string]*[]uint32, error) {
	byPath := map[string]*[]uint32{}
	err := r.eachPosition(ctx, f.FilePath(), f.FileFormat(), func(path string, position int64) error {
		if position < 0 || position >= tablefile.RowsMax {
			return nil
		}
		positions := byPath[path]
		if positions == nil {
			positions = new([]uint32)
			byPath[strings.Clone(path)], x.bytes = positions, x.bytes+namedFileBytes+int64(len(path))
		}
		if x.bytes += positionBytes; x.bytes > x.bytesMax {
			return fmt.Errorf("%w: the positions of deleted rows need more than %d MiB of memory", tablefile.ErrRefused, x.bytesMax>>20)
		}
		*positions = append(*positions, uint32(position))
		return nil
	})
	if err != nil {
		return nil, err
	}
	return byPath, nil
}
