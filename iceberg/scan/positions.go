package scan

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"iter"
	"maps"
	"math"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/puffin"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/catalog/tablefs"
	"tidewater/internal/limit/turns"
	"tidewater/internal/tablefile"
)

// DeleteID identifies a delete file in a snapshot. Deletion vectors share a path, and differ in
// their offset.
type DeleteID struct {
	Path   string
	Offset int64
}

// IDOf returns the id of a delete file.
func IDOf(f ice.DataFile) DeleteID {
	id := DeleteID{Path: f.FilePath()}
	if offset := f.ContentOffset(); offset != nil {
		id.Offset = *offset
	}
	return id
}

// Deletes are the delete files that may apply to one data file.
type Deletes struct {
	// Path is that of the data file, and Rows its rows by its manifest.
	Path  string
	Rows  int64
	files []*entry
}

// PositionDeletes returns the delete files of a part, without its equality deletes.
func (p *Part) PositionDeletes() *Deletes {
	files := slices.DeleteFunc(slices.Clone(p.deletes), func(f *entry) bool { return f.ContentType() != ice.EntryContentPosDeletes })
	return &Deletes{Path: p.FilePath(), Rows: p.Count(), files: files}
}

// OwnDeletes yields the delete files that are for this part alone, each with the path of its
// manifest.
func (p *Part) OwnDeletes() iter.Seq2[DeleteID, string] {
	return func(yield func(DeleteID, string) bool) {
		for _, f := range p.deletes {
			if f.paths == [2]string{p.FilePath(), p.FilePath()} && !yield(IDOf(f), f.manifest) {
				return
			}
		}
	}
}

// Manifest returns the path of the manifest that lists the part.
func (p *Part) Manifest() string { return p.manifest }

// Whole returns the part without its delete files.
func (p *Part) Whole() *Part {
	whole := *p
	whole.deletes = nil
	return &whole
}

// NewPart returns the part of a data file that no snapshot lists yet.
func NewPart(f ice.DataFile) *Part {
	all := [2]int64{math.MinInt64, math.MaxInt64}
	return &Part{entry: newEntry(f, 0), partitions: all, offsets: all}
}

// PartPositions calls fn with each row of a part, also with the deleted ones, in the file's order.
func (t *Table) PartPositions(ctx context.Context, p *Part, fn func(position int64, partition int32, offset int64) error) error {
	position := int64(0)
	err := t.PartOffsets(ctx, p.Whole(), func(partition int32, offset int64) error {
		position++
		return fn(position-1, partition, offset)
	})
	if err == nil && position != p.Count() {
		err = fmt.Errorf("%w: data file %s has %d rows, but its manifest says %d", tablefile.ErrRefused, p.FilePath(), position, p.Count())
	}
	return err
}

// fingerprintSeed is random, so nobody can choose names that collide.
var fingerprintSeed = maphash.MakeSeed()

// Fingerprint identifies the set of delete files within this process. It is 0 for none.
func (d *Deletes) Fingerprint() (sum uint64) {
	for id := range d.ids() {
		sum += maphash.Comparable(fingerprintSeed, id)
	}
	return sum
}

func (d *Deletes) ids() map[DeleteID]bool {
	ids := map[DeleteID]bool{}
	if d != nil {
		for _, f := range d.files {
			ids[IDOf(f)] = true
		}
	}
	return ids
}

// RemovalEffect says what it means for the delete files if some data files leave a table.
type RemovalEffect struct {
	// Deletes has those of the data files to which a delete file may apply, by path.
	Deletes map[string]*Deletes
	// Unneeded are the delete files that apply to no data file that stays.
	Unneeded map[DeleteID]bool
	// Manifests has the paths of the manifests that list one of these.
	Manifests map[string]bool
}

// Leaving reads all manifests of the current snapshot for the data files with these paths. It
// keeps only the entries of delete files in memory, and starts no goroutine.
func (t *Table) Leaving(ctx context.Context, paths map[string]bool) (RemovalEffect, error) {
	l := RemovalEffect{Deletes: map[string]*Deletes{}, Unneeded: map[DeleteID]bool{}, Manifests: map[string]bool{}}
	if err := refusePanic(func() error { return t.leaving(ctx, paths, l) }); err != nil {
		return RemovalEffect{}, fmt.Errorf("list the delete files of %s: %w", t.Ident, err)
	}
	return l, nil
}

func (t *Table) leaving(ctx context.Context, paths map[string]bool, l RemovalEffect) error {
	defer turns.JobOf(ctx).Step()()
	manifests, deletes, err := t.deleteEntries(ctx)
	if err != nil || len(deletes) == 0 {
		return err
	}
	needed, matches := map[*entry]bool{}, 0
	err = t.eachPart(ctx, manifests, deletes, func(p *Part) error {
		if paths[p.FilePath()] && p.Deletes() {
			l.Deletes[p.FilePath()] = &Deletes{Path: p.FilePath(), Rows: p.Count(), files: p.deletes}
			matches += len(p.deletes)
			return reserveMatches(ctx, matches)
		}
		for _, d := range p.deletes {
			needed[d] = true
		}
		return nil
	})
	// Manifests may list a file twice. It stays if either entry is needed.
	for _, d := range deletes {
		l.Unneeded[IDOf(d)] = true
	}
	for d := range needed {
		delete(l.Unneeded, IDOf(d))
	}
	for _, d := range deletes {
		if l.Unneeded[IDOf(d)] {
			l.Manifests[d.manifest] = true
		}
	}
	return err
}

// Positions are the deleted rows of a data file, or the reason why they are not known.
type Positions struct {
	// Bitmap has only positions that the data file has.
	Bitmap *dv.RoaringPositionBitmap
	Err    error
}

// Positions reads the deleted rows of data files, by path. It reads each delete file once, unless
// allow returns an error for its location. A delete file that cannot be read, or that deletes by
// value, fails only the data files to which it may apply. So do rows beyond tablefile.RowsMax in
// all files together, which bounds the bitmaps to a bit for each of these.
func (t *Table) Positions(ctx context.Context, all []*Deletes, allow func(location string) error) map[string]*Positions {
	out, users, room := map[string]*Positions{}, map[string][]deleteTarget{}, int64(tablefile.RowsMax)
	for _, d := range all {
		p := &Positions{Bitmap: dv.NewRoaringPositionBitmap()}
		if out[d.Path] = p; d.Rows < 0 || d.Rows > room {
			p.Err = fmt.Errorf("%w: data file %s and others have more than %d rows", tablefile.ErrRefused, d.Path, tablefile.RowsMax)
			continue
		}
		room -= d.Rows
		for _, f := range d.files {
			users[f.FilePath()] = append(users[f.FilePath()], deleteTarget{f, d, p})
		}
	}
	for _, location := range slices.Sorted(maps.Keys(users)) {
		// An earlier file may have failed all of them.
		if !slices.ContainsFunc(users[location], func(u deleteTarget) bool { return u.into.Err == nil }) {
			continue
		}
		// The bitmaps outlive the read, and a small vector can fill them.
		err := cmp.Or(allow(location), turns.Keep(ctx, (tablefile.RowsMax-room)/8))
		if err == nil {
			err = refusePanic(func() error { return t.readFor(ctx, users[location]) })
		}
		for _, u := range users[location] {
			if err != nil && u.into.Err == nil {
				u.into.Err = fmt.Errorf("delete file %s: %w", location, err)
			}
		}
	}
	return out
}

// deleteTarget is a delete file, and a data file to which it may apply.
type deleteTarget struct {
	file *entry
	data *Deletes
	into *Positions
}

func (u deleteTarget) set(position int64) {
	if position >= 0 && position < u.data.Rows {
		u.into.Bitmap.Set(uint64(position))
	}
}

// readFor reads one delete file for all its users.
func (t *Table) readFor(ctx context.Context, users []deleteTarget) error {
	first := users[0].file
	byPath := map[string]deleteTarget{}
	for _, u := range users {
		if u.file.ContentType() != ice.EntryContentPosDeletes || u.file.FileFormat() != first.FileFormat() {
			return fmt.Errorf("%w: it does not delete rows by their position", tablefile.ErrRefused)
		}
		byPath[u.data.Path] = u
	}
	if !first.vector() {
		return ReadPositions(ctx, t.fs, first.FilePath(), func(path string, position int64) error {
			if u, ok := byPath[path]; ok {
				u.set(position)
			}
			return nil
		})
	}
	return t.readVectors(ctx, users)
}

// readVectors reads deletion vectors of one Puffin file. dv.ReadDVs would read adjacent ones in one
// piece, and tablefile passes on only single vectors, which it has checked.
func (t *Table) readVectors(ctx context.Context, users []deleteTarget) (err error) {
	rows := tablefile.NewRows(ctx, tablefile.Plan{BatchRows: 1})
	defer func() { err = cmp.Or(rows.Close(), err) }()
	body, err := t.fs.RowsIO(ctx, rows, nil).Open(users[0].file.FilePath())
	if err != nil {
		return err
	}
	defer body.Close()
	file, err := puffin.NewReader(body)
	if err != nil {
		return err
	}
	byOffset := map[int64]puffin.BlobMetadata{}
	for _, blob := range file.Blobs() {
		byOffset[blob.Offset] = blob
	}
	for _, u := range users {
		blob := byOffset[IDOf(u.file).Offset]
		if blob.Type != puffin.BlobTypeDeletionVector || blob.Properties["referenced-data-file"] != u.data.Path {
			return fmt.Errorf("%w: it has no deletion vector for %s at the listed offset", tablefile.ErrRefused, u.data.Path)
		}
		encoded, err := file.ReadBlobByMetadata(blob)
		if err != nil {
			return err
		}
		vector, err := dv.DeserializeDV(encoded, u.file.Count())
		if err != nil {
			return err
		}
		for position := range vector.Positions() {
			if position >= uint64(u.data.Rows) {
				break
			}
			u.set(int64(position))
		}
	}
	return nil
}

// positionGroupBytesMax limits a row group of a position delete file. Engines aim at 64 MiB for the
// whole file.
const positionGroupBytesMax = 128 << 20

// ReadPositions calls fn with each row of a position delete file in Parquet, in the file's order.
// path is valid during the call only. It starts no goroutine.
func ReadPositions(ctx context.Context, fs tablefs.FS, location string, fn func(path string, position int64) error) (err error) {
	rows := tablefile.NewRows(ctx, tablefile.Plan{BatchRows: tablefile.BatchRowsMax, GroupBytesMax: positionGroupBytesMax})
	defer func() { err = cmp.Or(rows.Close(), err) }()
	roles := map[string]tablefile.Role{location: tablefile.PositionDeletes}
	r := &partReader{bucket: fs.RowsIO(ctx, rows, roles), rows: rows, batchRows: tablefile.BatchRowsMax}
	return refusePanic(func() error { return r.eachPosition(ctx, location, ice.ParquetFile, fn) })
}

// eachPosition calls fn with each row of a position delete file.
func (r *partReader) eachPosition(ctx context.Context, location string, format ice.FileFormat, fn func(path string, position int64) error) error {
	wanted := func(column arrow.Field) bool { return column.Name == "file_path" || column.Name == "pos" }
	return r.decode(ctx, location, format, wanted, func(b arrow.RecordBatch) error {
		paths, ok1 := column(b, "file_path").(*array.String)
		positions, ok2 := column(b, "pos").(*array.Int64)
		if !ok1 || !ok2 || paths.NullN()+positions.NullN() > 0 {
			return fmt.Errorf("%w: each row needs a string file_path and a long pos", tablefile.ErrRefused)
		}
		for i, position := range positions.Int64Values() {
			if err := fn(paths.Value(i), position); err != nil {
				return err
			}
		}
		return nil
	})
}
