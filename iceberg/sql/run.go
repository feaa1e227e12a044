package sql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/scan"
)

// resultBytesMax limits a result, which stays in memory while a browser reads it.
const resultBytesMax = 4 << 20

// Limits bound one query.
type Limits struct {
	// Rows is the most rows of a result. Result.More reports further ones.
	Rows int
	// Groups is the most groups of GROUP BY.
	Groups int
	// ReadBytes is the most bytes from the bucket.
	ReadBytes int64
	// MemoryBytes limits the groups and rows that are kept. It also limits the pages of a row group,
	// so a query needs up to twice as much.
	MemoryBytes int
}

// Heading describes a column of a result.
type Heading struct {
	Name   string
	Number bool
}

// Result is the answer to a query.
type Result struct {
	Columns []Heading
	// Rows has the values as text, with nil for NULL. A text of more than 256 bytes is cut, and ends
	// with "…".
	Rows [][]*string
	// More is set if Limits.Rows or the result's size, and not the query's LIMIT, has cut off rows.
	More bool
	// Omitted are the columns that * has left out, such as lists and maps.
	Omitted []string
	// Snapshot is the id of the snapshot that was read, and nil if the table has none.
	Snapshot *int64
	// Files counts the data files of the snapshot, and FilesRead those that were opened. RowGroups
	// counts the row groups of these.
	Files, FilesRead, RowGroups, RowGroupsRead int64
	BytesRead                                  int64
}

// Choose returns the table that the query names, with or without its namespace.
func (q *Query) Choose(tables ...*scan.Table) (*scan.Table, error) {
	var names []string
	for _, t := range tables {
		if name := q.From.String(); strings.EqualFold(name, t.Ident.Name) || strings.EqualFold(name, t.Ident.String()) {
			return t, nil
		}
		names = append(names, Quote(t.Ident.Name))
	}
	return nil, q.From.errorf("This page queries only %s. For another table, open its page.", strings.Join(names, " and "))
}

// Quote returns a name in double quotes, if a query needs these.
func Quote(name string) string {
	if q, err := Parse("SELECT * FROM " + name); err == nil && slices.Equal(q.From.names(), []string{name}) {
		return name
	}
	return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
}

// execution is a query in progress.
type execution struct {
	*plan
	source *source
	limits Limits
	result Result
	row    row
	groups groups
	top    top
}

// Run answers the query from a snapshot of t, or from the current one for nil. If the query is
// wrong, exceeds a limit, or needs what an engine wrote, the error is an *Error.
func (q *Query) Run(ctx context.Context, t *scan.Table, snapshot *int64, limits Limits) (*Result, error) {
	s, err := newSource(t, snapshot, limits.ReadBytes)
	if err != nil {
		return nil, err
	}
	p, err := bind(q.statement, s.schema)
	if err != nil {
		return nil, err
	}
	e := &execution{plan: p, source: s, limits: limits}
	e.row.values = make([]value, len(p.columns))
	kept := &budget{bytesMax: limits.MemoryBytes}
	e.groups = groups{plan: p, budget: kept, groupsMax: limits.Groups, byKey: map[string]*group{}}
	// One row above the limit shows that there are more.
	e.top = top{plan: p, budget: kept, size: limits.Rows + 1}
	if p.limit >= 0 {
		e.top.size = min(e.top.size, p.limit)
	}
	defer context.AfterFunc(ctx, func() { e.row.cancelled.Store(true) })()
	err = s.guarded(func() error { return e.run(ctx) })
	if ctx.Err() != nil { // a cancelled LIKE gives any answer, so no result counts
		return nil, ctx.Err()
	}
	if err != nil && !errors.Is(err, errEnough) {
		return nil, err
	}
	return e.finish(), nil
}

func (e *execution) run(ctx context.Context) error {
	if err := e.source.open(ctx); err != nil || e.top.size == 0 {
		return err
	}
	err := e.source.each(ctx, 0, func(entry ice.ManifestEntry) (bool, error) {
		if err := e.readFile(ctx, entry); err != nil {
			return false, fmt.Errorf("read data file %s: %w", entry.DataFile().FilePath(), err)
		}
		return true, nil
	})
	if err != nil || !e.grouped {
		return err
	}
	return e.groups.emit(e.top.add)
}

// needs reports whether rows with these statistics can change the result.
func (e *execution) needs(stats []statistics) bool {
	return e.where.possible(stats) && (e.grouped || e.top.possible(stats))
}

func (e *execution) readFile(ctx context.Context, entry ice.ManifestEntry) error {
	df := entry.DataFile()
	if !e.source.inside(df) {
		return refuse("An engine has added files from outside the table's location, and the console does not read these.")
	}
	stats := fileStatistics(df, e.columns)
	switch {
	case !e.needs(stats):
		return nil
	case entry.SequenceNum() <= e.source.deleted:
		return refuse("An engine has deleted or updated rows, and the console does not apply delete files. " +
			"Query only newer rows, or a snapshot from before that change.")
	case len(e.columns) == 0: // only count(*)
		return e.groups.add(nil, df.Count())
	case !e.source.wrote(df):
		return refuse("The query needs a data file that an engine wrote, and the console reads only those of the broker. " +
			"Query only newer rows, or a snapshot from before that change.")
	}
	f, err := e.source.openFile(ctx, df.FilePath(), df.FileSizeBytes(), df.Count(), e.columns, stats)
	if err != nil {
		return err
	}
	groups := len(f.meta.RowGroups)
	e.result.FilesRead, e.result.RowGroups = e.result.FilesRead+1, e.result.RowGroups+int64(groups)
	outputs := make([]value, len(e.outputs))
	// The newest rows come first, because most people who sort ask for those.
	for g := groups - 1; g >= 0; g-- {
		if stats, err = f.statistics(g); err != nil {
			return err
		}
		if !e.needs(stats) {
			continue
		}
		e.result.RowGroupsRead++
		if err := f.scan(ctx, g, &e.row, e.limits.MemoryBytes, func() error { return e.addRow(outputs) }); err != nil {
			return err
		}
		e.top.trim()
	}
	return nil
}

// addRow passes the current row on. outputs is a buffer.
func (e *execution) addRow(outputs []value) error {
	switch {
	case !e.where.holds(&e.row):
		return nil
	case e.grouped:
		return e.groups.add(e.row.values, 1)
	}
	for i, o := range e.outputs {
		outputs[i] = e.row.values[o.column]
	}
	return e.top.add(outputs)
}

func (e *execution) finish() *Result {
	r := e.result
	r.Omitted, r.Files, r.BytesRead = e.omitted, e.source.files, e.source.meter.bytes
	if e.source.snapshot != nil {
		r.Snapshot = &e.source.snapshot.SnapshotID
	}
	types := make([]valueType, len(e.names))
	for i, name := range e.names {
		types[i] = e.typeOfOutput(e.outputs[i])
		r.Columns = append(r.Columns, Heading{name, types[i].isFloat() || types[i].isExactNumber()})
	}
	e.top.trim()
	bytes := 0
	for _, values := range e.top.rows {
		if r.More = len(r.Rows) == e.limits.Rows || bytes > resultBytesMax; r.More {
			break
		}
		cells := make([]*string, len(types))
		for i, t := range types {
			cells[i], bytes = t.format(&values[i]), bytes+valueBytes+min(len(values[i].bytes), cellBytesMax)
		}
		r.Rows = append(r.Rows, cells)
	}
	return &r
}
