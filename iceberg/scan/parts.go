package scan

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"iter"
	"math"
	"slices"

	ice "github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/google/uuid"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/internal/manifestfile"
	"tidewater/internal/limit/turns"
	"tidewater/internal/tablefile"
)

const (
	// pathFieldID is the field id of file_path in a position delete file.
	pathFieldID = 2147483546
	// pairsMax bounds the pairs of a data file and a delete file that are compared, and matchesMax
	// those that are kept.
	pairsMax, matchesMax = 200_000_000, 16 << 20
)

// Part is a data file with the delete files that may apply to it: position deletes, equality
// deletes and deletion vectors.
type Part struct {
	*entry
	deletes []*entry
	// partitions and offsets bound the values of kafka_partition and kafka_offset, inclusive.
	partitions, offsets [2]int64
}

// entry is a data file or a delete file of a snapshot.
type entry struct {
	ice.DataFile
	sequence int64
	manifest string // its path
	// digest stands for the path in Part.Key.
	digest [sha256.Size]byte
	// scope is the same for the files of one partition of one spec. It is empty for an unpartitioned
	// spec.
	scope string
	// paths bounds the data files that a position delete file names, inclusive. Empty is no bound.
	paths [2]string
	// deletedOffsets bounds the offsets of an equality delete file, inclusive. newMatcher sets it,
	// because the library copies all bounds for each lookup.
	deletedOffsets [2]int64
}

func newEntry(f ice.DataFile, sequence int64) *entry {
	return &entry{DataFile: f, sequence: sequence, digest: sha256.Sum256([]byte(f.FilePath()))}
}

func (e *entry) vector() bool {
	return e.ContentType() == ice.EntryContentPosDeletes && e.FileFormat() == ice.PuffinFile
}

// Deletes reports whether a delete file may remove rows of the file.
func (p *Part) Deletes() bool { return len(p.deletes) > 0 }

// Sizes yields the size in bytes of each file that a read of the part opens, as its manifest lists
// it.
func (p *Part) Sizes() iter.Seq[int64] {
	return func(yield func(int64) bool) {
		more := yield(p.FileSizeBytes())
		for i := 0; more && i < len(p.deletes); i++ {
			more = yield(p.deletes[i].FileSizeBytes())
		}
	}
}

// DeletePaths yields the paths of the delete files that may remove rows of the file.
func (p *Part) DeletePaths() iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, f := range p.deletes {
			if !yield(f.FilePath()) {
				return
			}
		}
	}
}

// KeepsEqualityDeletes reports whether p has all equality deletes that the same file had before.
func (p *Part) KeepsEqualityDeletes(before *Part) bool {
	has := map[[sha256.Size]byte]bool{}
	for _, f := range p.deletes {
		has[f.digest] = true
	}
	return !slices.ContainsFunc(before.deletes, func(f *entry) bool { return f.ContentType() == ice.EntryContentEqDeletes && !has[f.digest] })
}

// Key returns 32 bytes that are equal for two parts only if they have the same rows.
func (p *Part) Key() string {
	h := sha256.New()
	h.Write(p.digest[:])
	for _, f := range p.deletes {
		h.Write(f.digest[:])
	}
	return string(h.Sum(nil))
}

// MayHave reports whether the file may have rows of a partition with offsets in [from, to).
func (p *Part) MayHave(partition int32, from, to int64) bool {
	return p.partitions[0] <= int64(partition) && int64(partition) <= p.partitions[1] && p.offsets[0] < to && from <= p.offsets[1]
}

// Parts returns all data files, sorted by path. It starts no goroutine.
func (t *Table) Parts(ctx context.Context) (parts []*Part, _ error) {
	err := refusePanic(func() error {
		data, deletes, err := t.entries(ctx)
		if err == nil {
			parts, err = t.match(ctx, data, deletes)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("list the files of %s: %w", t.Ident, err)
	}
	return parts, nil
}

// EachPart calls fn with each data file. Unlike Parts, it keeps only the delete files in memory.
// Nothing limits the parts in sum, so fn must not keep them: see BareParts.
func (t *Table) EachPart(ctx context.Context, fn func(*Part) error) error {
	return refusePanic(func() error {
		manifests, deletes, err := t.deleteEntries(ctx)
		if err != nil {
			return err
		}
		return t.eachPart(ctx, manifests, deletes, fn)
	})
}

// deleteEntries returns all manifests of the current snapshot, and its live delete files.
func (t *Table) deleteEntries(ctx context.Context) (manifests []ice.ManifestFile, deletes []*entry, err error) {
	io := t.fs.IO(ctx) // one limit for all entries that are kept
	manifests, err = t.manifests(io)
	for _, m := range manifests {
		if err == nil && m.ManifestContent() != ice.ManifestContentData {
			err = t.eachEntry(ctx, io, m, func(e *entry) error {
				deletes = append(deletes, e)
				return nil
			})
		}
	}
	return manifests, deletes, err
}

// eachPart is EachPart for the results of deleteEntries.
func (t *Table) eachPart(ctx context.Context, manifests []ice.ManifestFile, deletes []*entry, fn func(*Part) error) error {
	match, err := t.newMatcher(deletes)
	for _, m := range manifests {
		if err != nil || m.ManifestContent() != ice.ManifestContentData {
			continue
		}
		err = t.eachEntry(ctx, t.fs.IO(ctx), m, func(e *entry) error {
			p, err := match.part(e)
			if err != nil {
				return err
			}
			return fn(p)
		})
	}
	return err
}

// entries returns the live files of the current snapshot.
func (t *Table) entries(ctx context.Context) (data, deletes []*entry, _ error) {
	ahead := t.fs.ReadAhead()
	io := ahead.IO(ctx) // one limit for all entries that are kept
	manifests, err := t.manifests(io)
	ahead.ExpectManifests(manifests, nil)
	for i := 0; err == nil && i < len(manifests); i++ {
		err = t.eachEntry(ctx, io, manifests[i], func(e *entry) error {
			if e.ContentType() == ice.EntryContentData {
				data = append(data, e)
			} else {
				deletes = append(deletes, e)
			}
			return nil
		})
	}
	return data, deletes, err
}

// manifests returns the manifests of the current snapshot.
func (t *Table) manifests(io iceio.IO) ([]ice.ManifestFile, error) {
	s := t.Metadata.CurrentSnapshot()
	if s == nil {
		return nil, nil
	}
	manifests, err := tablefs.ReadList(io, s)
	if err != nil {
		return nil, fmt.Errorf("read manifest list %s: %w", s.ManifestList, err)
	}
	return manifests, nil
}

// eachEntry calls fn with the live files of a manifest.
func (t *Table) eachEntry(ctx context.Context, io iceio.IO, m ice.ManifestFile, fn func(*entry) error) error {
	spec := t.specOf(m)
	for listed, err := range manifestfile.Entries(io, t.Metadata, m) {
		if err := cmp.Or(err, mustEnd(ctx)); err != nil {
			return fmt.Errorf("read manifest %s: %w", m.FilePath(), err)
		}
		e, err := entryOf(m, spec, listed)
		if err != nil {
			return err
		}
		if err := fn(e); err != nil {
			return err
		}
	}
	return nil
}

// specOf returns the partition spec of a manifest, or nil. The library copies it in each call.
func (t *Table) specOf(m ice.ManifestFile) *ice.PartitionSpec {
	return t.Metadata.PartitionSpecByID(int(m.PartitionSpecID()))
}

// entryOf returns a file that manifest m lists. spec is the result of specOf.
func entryOf(m ice.ManifestFile, spec *ice.PartitionSpec, listed ice.ManifestEntry) (*entry, error) {
	if spec == nil {
		return nil, fmt.Errorf("%w: manifest %s has partition spec %d, which the table does not", tablefile.ErrRefused, m.FilePath(), m.PartitionSpecID())
	}
	e := newEntry(listed.DataFile(), listed.SequenceNum())
	if e.Count() < 0 || e.FileSizeBytes() < 0 { // they would lower the sums that limit memory
		return nil, fmt.Errorf("%w: manifest %s has a negative number of rows or bytes", tablefile.ErrRefused, m.FilePath())
	}
	e.manifest = m.FilePath()
	if !spec.IsUnpartitioned() {
		byField, values := e.Partition(), make([]any, spec.NumFields())
		for i := range values {
			values[i] = byField[spec.Field(i).FieldID]
		}
		e.scope = scopeOf(spec.ID(), values)
	}
	if e.ContentType() == ice.EntryContentPosDeletes {
		e.paths = [2]string{string(e.LowerBoundValues()[pathFieldID]), string(e.UpperBoundValues()[pathFieldID])}
		if path := e.ReferencedDataFile(); path != nil {
			e.paths = [2]string{*path, *path}
		}
	}
	return e, nil
}

// scopeOf returns the same 32 bytes for equal partition values of one spec. It is a hash, because a
// value may have megabytes.
func scopeOf(spec int, values []any) string {
	h := sha256.New()
	fmt.Fprint(h, spec)
	for _, value := range values {
		// Writers choose different Avro types for equal values, such as int or date.
		switch v := value.(type) {
		case uuid.UUID:
			value = v[:]
		case [16]byte:
			value = v[:]
		}
		switch v := value.(type) {
		case []byte:
			fmt.Fprintf(h, " %d bytes ", len(v))
			h.Write(v)
		case string:
			fmt.Fprintf(h, " %d letters ", len(v))
			_, _ = io.WriteString(h, v) // a hash never fails
		default:
			fmt.Fprintf(h, " %#v", v)
		}
	}
	return string(h.Sum(nil))
}

// match returns each data file with its delete files, sorted by path.
func (t *Table) match(ctx context.Context, data, deletes []*entry) (parts []*Part, _ error) {
	m, err := t.newMatcher(deletes)
	if err != nil {
		return nil, err
	}
	slices.SortStableFunc(data, func(a, b *entry) int { return cmp.Compare(a.FilePath(), b.FilePath()) })
	job := turns.JobOf(ctx)
	defer job.Idle()
	for _, e := range data {
		p, err := m.part(e)
		if err := cmp.Or(mustEnd(ctx), err, job.Compute(ctx)); err != nil {
			return nil, err
		}
		if err := reserveMatches(ctx, m.matches); err != nil {
			return nil, err
		}
		parts = append(parts, p)
	}
	return parts, nil
}

// matcher finds the delete files of data files, by the scan planning rules of the Iceberg
// specification.
type matcher struct {
	byPath, byScope       map[string][]*entry
	partitionID, offsetID int
	pairs, matches        int // so far
}

func (t *Table) newMatcher(deletes []*entry) (*matcher, error) {
	partition, _ := t.Metadata.CurrentSchema().FindFieldByName(columns.ColumnPartition)
	offset, _ := t.Metadata.CurrentSchema().FindFieldByName(columns.ColumnOffset)
	m := &matcher{byPath: map[string][]*entry{}, byScope: map[string][]*entry{}, partitionID: partition.ID, offsetID: offset.ID}
	for _, e := range deletes {
		// Most equality deletes compare offsets, so the offset bounds exclude most data files.
		if e.deletedOffsets = [2]int64{math.MinInt64, math.MaxInt64}; slices.Contains(e.EqualityFieldIDs(), offset.ID) {
			e.deletedOffsets = e.bounds(offset.ID)
		}
		switch {
		case e.paths[0] != "" && e.paths[0] == e.paths[1]:
			m.byPath[e.paths[0]] = append(m.byPath[e.paths[0]], e)
		case e.vector():
			return nil, fmt.Errorf("%w: the deletion vector in %s names no data file", tablefile.ErrRefused, e.FilePath())
		default:
			m.byScope[e.scope] = append(m.byScope[e.scope], e)
		}
	}
	return m, nil
}

// part returns a data file with its delete files.
func (m *matcher) part(e *entry) (*Part, error) {
	p := &Part{entry: e, partitions: e.bounds(m.partitionID), offsets: e.bounds(m.offsetID)}
	groups := [][]*entry{m.byPath[e.FilePath()], m.byScope[e.scope]}
	if e.scope != "" { // unpartitioned deletes apply to all partitions
		groups = append(groups, m.byScope[""])
	}
	for _, group := range groups {
		m.pairs += len(group)
		for _, d := range group {
			if d.appliesTo(p) {
				p.deletes = append(p.deletes, d)
			}
		}
	}
	// A deletion vector replaces the position delete files.
	if slices.ContainsFunc(p.deletes, (*entry).vector) {
		p.deletes = slices.DeleteFunc(p.deletes, func(d *entry) bool { return d.ContentType() == ice.EntryContentPosDeletes && !d.vector() })
		p.deletes = slices.Clone(p.deletes) // only the length counts, so drop the capacity
	}
	if m.matches += len(p.deletes); m.pairs > pairsMax || m.matches > matchesMax {
		return nil, errMatches
	}
	return p, nil
}

// appliesTo reports whether a delete file of the part's scope may remove rows of it.
func (e *entry) appliesTo(p *Part) bool {
	if e.ContentType() == ice.EntryContentPosDeletes {
		return p.sequence <= e.sequence && e.paths[0] <= p.FilePath() && (e.paths[1] == "" || p.FilePath() <= e.paths[1])
	}
	return p.sequence < e.sequence && e.deletedOffsets[0] <= p.offsets[1] && p.offsets[0] <= e.deletedOffsets[1]
}

// bounds returns the lowest and the highest value that the file may have in a column of integers.
func (e *entry) bounds(id int) [2]int64 {
	decode := func(bound []byte, missing int64) int64 {
		switch len(bound) {
		case 4:
			return int64(int32(binary.LittleEndian.Uint32(bound)))
		case 8:
			return int64(binary.LittleEndian.Uint64(bound))
		}
		return missing
	}
	return [2]int64{decode(e.LowerBoundValues()[id], math.MinInt64), decode(e.UpperBoundValues()[id], math.MaxInt64)}
}
