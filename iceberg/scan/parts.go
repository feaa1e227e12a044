package scan

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
)

// Part is a data file with the delete files that may apply to it: position deletes, equality
// deletes and deletion vectors.
type Part struct {
	ice.DataFile
	tasks []icetable.FileScanTask // a large file has several, each for a range of its bytes
}

// Deletes reports whether a delete file may remove rows of the file.
func (p *Part) Deletes() bool {
	return slices.ContainsFunc(p.tasks, func(t icetable.FileScanTask) bool {
		return len(t.DeleteFiles)+len(t.EqualityDeleteFiles)+len(t.DeletionVectorFiles) > 0
	})
}

// Key returns a text that is the same for two parts only if they have the same rows.
func (p *Part) Key() string {
	key, task := p.FilePath(), p.tasks[0]
	for _, f := range slices.Concat(task.DeleteFiles, task.EqualityDeleteFiles, task.DeletionVectorFiles) {
		key += "\x00" + f.FilePath()
	}
	return key
}

func (t *Table) plan(ctx context.Context, filter ice.BooleanExpression) ([]icetable.FileScanTask, error) {
	if t.Metadata.CurrentSnapshot() == nil {
		return nil, nil
	}
	s := t.scan(filter, nil)
	defer s.Close()
	tasks, err := s.PlanFiles(ctx)
	if err != nil {
		return nil, fmt.Errorf("plan scan of %s: %w", t.Ident, err)
	}
	return tasks, nil
}

// Paths returns the data files that may have rows which pass filter.
func (t *Table) Paths(ctx context.Context, filter ice.BooleanExpression) (map[string]bool, error) {
	tasks, err := t.plan(ctx, filter)
	paths := map[string]bool{}
	for _, task := range tasks {
		paths[task.File.FilePath()] = true
	}
	return paths, err
}

// Parts returns all data files, sorted by path. It takes no filter, because a plan with one leaves
// out the delete files for other rows.
func (t *Table) Parts(ctx context.Context) (parts []*Part, _ error) {
	tasks, err := t.plan(ctx, nil)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(tasks, func(a, b icetable.FileScanTask) int {
		return cmp.Or(cmp.Compare(a.File.FilePath(), b.File.FilePath()), cmp.Compare(a.Start, b.Start))
	})
	for _, task := range tasks {
		if len(parts) == 0 || parts[len(parts)-1].FilePath() != task.File.FilePath() {
			parts = append(parts, &Part{DataFile: task.File})
		}
		last := parts[len(parts)-1]
		last.tasks = append(last.tasks, task)
	}
	return parts, nil
}

// ReadPart returns all rows of a part that are not deleted, as Batches does.
func (t *Table) ReadPart(ctx context.Context, p *Part, columns []string, fn func(b arrow.RecordBatch) error) error {
	r, err := t.reader(nil, columns)
	if err != nil {
		return err
	}
	for _, task := range p.tasks {
		if err := r.file(ctx, task, fn); err != nil {
			return err
		}
	}
	return nil
}

// PartOffsets returns partition and offset of each row of a part that is not deleted.
func (t *Table) PartOffsets(ctx context.Context, p *Part, fn func(partition int32, offset int64) error) error {
	return t.ReadPart(ctx, p, offsetColumns, func(b arrow.RecordBatch) error { return EachOffset(b, fn) })
}

// earlier is a table's metadata with another snapshot as the current one.
type earlier struct {
	icetable.Metadata
	snapshot *icetable.Snapshot
}

func (e earlier) CurrentSnapshot() *icetable.Snapshot { return e.snapshot }

// AsOf returns the rows that the table had in a snapshot, with the columns that it has now.
func (t *Table) AsOf(s *icetable.Snapshot) *Table { return At(t.fs, t.Ident, earlier{t.Metadata, s}) }
