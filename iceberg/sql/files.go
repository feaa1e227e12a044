package sql

import (
	"context"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/guard"
	"tidewater/internal/objstore"
)

// meter counts the bytes that are read from the bucket, and refuses those above its limits. Arrow's
// library opens the columns of a file side by side, so it is safe for concurrent use.
type meter struct {
	objstore.Store
	bytes                    atomic.Int64
	bytesMax, objectBytesMax int64
	// refusal stays set, because the libraries between here and the caller do not all wrap errors.
	refusal atomic.Pointer[error]
}

func (m *meter) refuse(format string, args ...any) error {
	err := refuse(format, args...)
	m.refusal.Store(&err)
	return err
}

func (m *meter) Head(ctx context.Context, key string) (objstore.Info, error) {
	info, err := m.Store.Head(ctx, key)
	if err == nil && info.Size > m.objectBytesMax {
		return info, m.refuse("A manifest or delete file of the table has more than %d MiB, which is too large for the console.", m.objectBytesMax>>20)
	}
	return info, err
}

func (m *meter) Get(ctx context.Context, key string, offset, length int64) ([]byte, error) {
	if m.bytes.Load()+max(length, 0) > m.bytesMax {
		return nil, m.refuse("The query would read more than %d MiB. Select fewer columns, or add a condition on kafka_timestamp.", m.bytesMax>>20)
	}
	b, err := m.Store.Get(ctx, key, offset, length)
	m.bytes.Add(int64(len(b)))
	return b, err
}

// source reads one snapshot of a table.
type source struct {
	meta     icetable.Metadata
	snapshot *icetable.Snapshot // nil for a table that never had rows
	schema   *ice.Schema
	fs       tablefs.FS
	meter    *meter
	bounds   bounds
	table    *scan.Table // reads through meter

	manifests       []ice.ManifestFile // of data files, the newest first
	files           int64              // in them, plus hidden
	hidden          int64              // data files of foreign manifests, as the manifest list counts them
	deleteManifests []ice.ManifestFile
	// deleted is the highest sequence number of a data file that may have deleted rows.
	deleted int64
	// deletes is empty until deletesListed is set.
	deletes       *scan.DeleteIndex
	deletesListed bool
}

// newSource returns the snapshot with this id and its schema, or the current ones for nil.
func newSource(t *scan.Table, id *int64, b bounds) (*source, error) {
	s := &source{meta: t.Metadata, snapshot: t.Metadata.CurrentSnapshot(), schema: t.Metadata.CurrentSchema(), fs: t.FS(), bounds: b, deleted: -1}
	s.meter = &meter{Store: s.fs.Store, bytesMax: b.ReadBytes, objectBytesMax: b.objectBytes}
	s.fs.Store = s.meter
	s.table = scan.At(s.fs, t.Ident, t.Metadata)
	if id == nil {
		return s, nil
	}
	if s.snapshot = s.meta.SnapshotByID(*id); s.snapshot == nil {
		return nil, refuse("The table %s has no snapshot %d. It has expired, or is of another table. Choose the current one.", t.Ident, *id)
	}
	for _, sc := range s.meta.Schemas() {
		if s.snapshot.SchemaID != nil && sc.ID == *s.snapshot.SchemaID {
			s.schema = sc
		}
	}
	return s, nil
}

// guarded runs fn, which reads files. The readers of Avro and Parquet can panic on damaged ones.
func (s *source) guarded(fn func() error) error {
	err := guard.Call(fn)
	if refusal := s.meter.refusal.Load(); refusal != nil {
		return *refusal
	}
	return err
}

// manifestDecodedMax limits the memory for opening a manifest. It is enough for 25,000 data files.
const manifestDecodedMax = 128 << 20

// listDecodedMax limits the manifest list, which stays in memory, whatever schema its file claims.
const listDecodedMax = 64 << 20

// open reads the manifest list.
func (s *source) open(ctx context.Context) error {
	if s.snapshot == nil {
		return nil
	}
	all, err := tablefs.ReadList(s.fs.IOWithin(ctx, listDecodedMax), s.snapshot)
	if err != nil {
		return fmt.Errorf("read manifest list %s: %w", s.snapshot.ManifestList, err)
	}
	for _, m := range all {
		switch {
		case !m.HasAddedFiles() && !m.HasExistingFiles():
		case m.ManifestContent() == ice.ManifestContentData && s.foreign(m):
			n := max(liveFiles(m), 1) // a list may lack the counts
			s.hidden, s.files = s.hidden+n, s.files+n
		case m.ManifestContent() == ice.ManifestContentData:
			s.manifests, s.files = append(s.manifests, m), s.files+liveFiles(m)
		default:
			// A delete file applies to no data file that is newer than its manifest.
			s.deleteManifests, s.deleted = append(s.deleteManifests, m), max(s.deleted, m.SequenceNum())
		}
	}
	return nil
}

// foreign reports whether a manifest must not be read, because it may be another table's.
func (s *source) foreign(m ice.ManifestFile) bool {
	return !s.bounds.anyManifest && !s.fs.Inside(s.meta.Location(), m.FilePath())
}

func liveFiles(m ice.ManifestFile) int64 {
	return int64(max(m.AddedDataFiles(), 0)) + int64(max(m.ExistingDataFiles(), 0))
}

// each calls fn for the data files after the first skip ones, until fn returns false or an error.
func (s *source) each(ctx context.Context, skip int64, fn func(ice.ManifestFile, ice.ManifestEntry) (more bool, err error)) error {
	for _, m := range s.manifests {
		if skip > 0 && skip >= liveFiles(m) {
			skip -= liveFiles(m)
			continue
		}
		for e, err := range m.Entries(s.fs.IOWithin(ctx, manifestDecodedMax), true) {
			if err == nil {
				err = ctx.Err()
			}
			if err != nil {
				return fmt.Errorf("read manifest %s: %w", m.FilePath(), err)
			}
			if skip > 0 {
				skip--
			} else if more, err := fn(m, e); !more || err != nil {
				return err
			}
		}
	}
	return nil
}

// inside reports whether a file is below the table's location. Whoever may commit to a table can
// list the files of any other table in it, so not even the statistics of other files are used.
func (s *source) inside(path string) bool {
	return strings.HasPrefix(path, s.meta.Location()+"/") && !strings.Contains(path, "/../")
}

func (s *source) wrote(f ice.DataFile) bool { return snapshot.Wrote(s.meta.Location(), f.FilePath()) }

// fileStatistics returns what a manifest says about the columns of a file.
func fileStatistics(f ice.DataFile, columns []column) []statistics {
	stats := make([]statistics, len(columns))
	for i, c := range columns {
		if c.whole != nil || c.computed() {
			continue
		}
		s := &stats[i]
		if nulls, ok := f.NullValueCounts()[c.id]; ok {
			s.noNulls, s.allNulls = nulls == 0 && f.ValueCounts()[c.id] == f.Count(), nulls == f.Count()
		}
		if b, ok := f.LowerBoundValues()[c.id]; ok {
			s.lower = c.decode(b)
		}
		// Bounds leave out NaN, which is above all numbers.
		if b, ok := f.UpperBoundValues()[c.id]; ok && (!c.isFloat() || withoutNaN(f, c.id)) {
			s.upper = c.decode(b)
		}
		if math.IsNaN(s.lower.float) || math.IsNaN(s.upper.float) { // of an old engine
			s.lower, s.upper = value{}, value{}
		}
	}
	return stats
}

func withoutNaN(f ice.DataFile, id int) bool {
	n, ok := f.NaNValueCounts()[id]
	return ok && n == 0
}

// Range has the lowest and the highest value of a column in a file.
type Range struct {
	First, Last int64
	Known       bool
}

func (r Range) has(n int64) bool { return r.Known && r.First <= n && n <= r.Last }

func (s *statistics) extent() Range {
	return Range{int64(s.lower.exact.LowBits()), int64(s.upper.exact.LowBits()), s.lower.set && s.upper.set}
}

// File is a data file as its manifest describes it.
type File struct {
	// Path is relative to the table's location. It is empty for a file outside of that location,
	// and so is everything else.
	Path        string
	Bytes, Rows int64 // Rows includes those that delete files remove
	// Partitions and Offsets are those of Kafka. A file can have rows of several partitions.
	Partitions, Offsets Range
	// Newest is the highest timestamp of a record, or zero.
	Newest time.Time
	// ByEngine is set if no committer wrote the file, and Deletes if delete files may apply to it.
	ByEngine, Deletes bool
}

// List returns at most limit data files of a snapshot, after the first skip ones, and the number of
// all its data files. snapshot is nil for the current one. It reads only the manifests that list
// these files.
func List(ctx context.Context, t *scan.Table, snapshot *int64, skip int64, limit int) (files []File, total int64, err error) {
	s, err := newSource(t, snapshot, Limits{ReadBytes: 4 * objectBytesMax}.inBroker())
	if err != nil {
		return nil, 0, err
	}
	var fixed []column
	for _, name := range []string{columns.ColumnPartition, columns.ColumnOffset, columns.ColumnTimestamp} {
		f, _ := s.schema.FindFieldByName(name) // without the column, there are no bounds for id 0
		fixed = append(fixed, column{valueType: valueType{kind: columns.Long}, id: f.ID})
	}
	err = s.guarded(func() error {
		if err := s.open(ctx); err != nil {
			return err
		}
		return s.each(ctx, skip, func(_ ice.ManifestFile, e ice.ManifestEntry) (bool, error) {
			var one File
			if f := e.DataFile(); s.inside(f.FilePath()) {
				stats := fileStatistics(f, fixed)
				one = File{Path: strings.TrimPrefix(f.FilePath(), s.meta.Location()+"/"), Bytes: f.FileSizeBytes(), Rows: f.Count(),
					Partitions: stats[0].extent(), Offsets: stats[1].extent(), ByEngine: !s.wrote(f), Deletes: e.SequenceNum() <= s.deleted}
				if times := stats[2].extent(); times.Known {
					one.Newest = time.UnixMicro(times.Last)
				}
			}
			files = append(files, one)
			return len(files) < limit, nil
		})
	})
	// The files of foreign manifests come last.
	for range min(s.hidden, s.files-skip, int64(limit-len(files))) {
		files = append(files, File{})
	}
	return files, s.files, err
}
