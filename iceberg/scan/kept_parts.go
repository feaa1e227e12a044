package scan

import (
	"context"
	"fmt"
	"strings"

	ice "github.com/apache/iceberg-go"

	"tidewater/internal/limit/turns"
	"tidewater/internal/tablefile"
)

const (
	// matchBytes is the memory for one delete file of one part, with its copies in Table.Positions.
	matchBytes = 64
	// The matches of a turns.Job take at most matchesPools times the size of its pool.
	matchesPools = 2
	// bareBytes is the memory for an entry without statistics, lists and paths.
	bareBytes = 1024
)

var errMatches = fmt.Errorf("%w: too many delete files apply to the data files; rewrite the table with an engine", tablefile.ErrRefused)

// reserveMatches reserves memory for the pairs of a part and a delete file that a job keeps. Two
// small manifests can cause millions of them.
func reserveMatches(ctx context.Context, matches int) error {
	bytes := int64(matches) * matchBytes
	if job := turns.JobOf(ctx); job != nil && bytes > max(matchesPools*job.PoolBytes(), tablefile.DecodedMin) {
		return fmt.Errorf("%w, or raise the broker's setting memory", errMatches)
	}
	return turns.Keep(ctx, bytes)
}

// mustEnd returns an error if a listing has to end: with ctx, or because memory nearly ran out.
func mustEnd(ctx context.Context) error {
	if turns.JobOf(ctx).Overloaded() {
		return turns.ErrOverloaded
	}
	return ctx.Err()
}

// BareParts returns the wanted parts with only what a read of their rows needs. Their entries have
// no statistics or partition values, which can take megabytes. It calls reserve with the memory
// that each part adds.
func (t *Table) BareParts(ctx context.Context, wanted func(*Part) bool, reserve func(bytes int64) error) (parts []*Part, _ error) {
	copies := map[*entry]*entry{}
	err := t.EachPart(ctx, func(p *Part) error {
		if !wanted(p) {
			return nil
		}
		bare, bytes, err := barePart(p, copies)
		if err != nil {
			return err
		}
		parts = append(parts, bare)
		return reserve(bytes)
	})
	return parts, err
}

// Bare returns copies of parts, like those of BareParts.
func Bare(parts []*Part) (bare []*Part, err error) {
	bare, copies := make([]*Part, len(parts)), map[*entry]*entry{}
	for i := 0; err == nil && i < len(parts); i++ {
		bare[i], _, err = barePart(parts[i], copies)
	}
	return bare, err
}

// barePart copies a part for BareParts. copies has the delete files that earlier calls have copied.
func barePart(p *Part, copies map[*entry]*entry) (_ *Part, bytes int64, err error) {
	const pointerBytes = 8
	bare := &Part{deletes: make([]*entry, len(p.deletes)), partitions: p.partitions, offsets: p.offsets}
	if bare.entry, bytes, err = bareEntry(p.entry); err != nil {
		return nil, 0, err
	}
	for i, d := range p.deletes {
		var more int64
		if copies[d] == nil {
			if copies[d], more, err = bareEntry(d); err != nil {
				return nil, 0, err
			}
		}
		bare.deletes[i], bytes = copies[d], bytes+more+pointerBytes
	}
	return bare, bytes, nil
}

// bareEntry copies the strings, too, because a decoder may have put several into one buffer.
func bareEntry(e *entry) (_ *entry, bytes int64, _ error) {
	path, format := strings.Clone(e.FilePath()), ice.FileFormat(strings.Clone(string(e.FileFormat())))
	b, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, e.ContentType(), path, format, nil, nil, nil, e.Count(), e.FileSizeBytes())
	if err != nil {
		return nil, 0, fmt.Errorf("%w: the entry of file %.1024s: %w", tablefile.ErrRefused, path, err)
	}
	ids := e.EqualityFieldIDs()
	b.EqualityFieldIDs(ids)
	bytes = bareBytes + int64(len(path)+8*len(ids))
	if data := e.ReferencedDataFile(); data != nil {
		b.ReferencedDataFile(strings.Clone(*data))
		bytes += int64(len(*data))
	}
	if offset := e.ContentOffset(); offset != nil {
		b.ContentOffset(*offset)
	}
	if size := e.ContentSizeInBytes(); size != nil {
		b.ContentSizeInBytes(*size)
	}
	return &entry{DataFile: b.Build(), sequence: e.sequence, digest: e.digest}, bytes, nil
}
