package sql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/scan"
	"tidewater/internal/limit/turns"
	"tidewater/internal/phrase"
)

// Heading describes a column of a result.
type Heading struct {
	Name string
	// Type is the type in DuckDB's dialect, such as BIGINT, DECIMAL(9,2), TIMESTAMPTZ or VARCHAR[].
	Type string
	// Number is set for all types of numbers, and Time for dates and timestamps.
	Number, Time bool
	// JSON is set if the texts of the column are JSON: booleans, structs, lists and maps.
	JSON bool
}

// Result is the answer to a query.
type Result struct {
	Columns []Heading
	// Rows has the values as text, with nil for NULL. A text of more than 256 bytes is cut, and ends
	// with "…".
	Rows [][]*string
	// More is set if Limits.Rows or the result's size, and not the query's LIMIT, has cut off rows.
	More bool
	// Snapshot is the id of the snapshot that was read, and nil if the table has none.
	Snapshot *int64
	// Files counts the data files of the snapshot, and FilesRead those that were opened. RowGroups
	// counts the row groups of these.
	Files, FilesRead, RowGroups, RowGroupsRead int64
	BytesRead                                  int64
}

// Choose returns the table that the query names, with or without its namespace. If the query
// needs no table, it returns the first.
func (q *Query) Choose(tables ...*scan.Table) (*scan.Table, error) {
	for _, t := range tables {
		if name := q.Table(); name == "" || strings.EqualFold(name, t.Ident.Name) || strings.EqualFold(name, t.Ident.String()) {
			return t, nil
		}
	}
	names := mapped(tables, func(t *scan.Table) string { return Quote(t.Ident.Name) })
	return nil, q.tableAt.errorf("This page queries only %s. For another table, open its page.", strings.Join(names, " and "))
}

// Quote returns a name in double quotes, if a query needs these.
func Quote(name string) string {
	// Only a word is parsed, because other texts can take quadratic time.
	if !strings.ContainsFunc(name, func(r rune) bool { return r != '_' && !unicode.IsLetter(r) && !unicode.IsNumber(r) }) {
		if q, err := Parse("SELECT * FROM " + name); err == nil && slices.Equal(q.table, []string{name}) {
			return name
		}
	}
	return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
}

// execution is a query in progress.
type execution struct {
	*plan
	source *source
	result Result
	row    row
	shown  []value // a buffer for the outputs of a row
	groups groups
	top    top
	seen   distinctSet
	// emit gets each row of the result, or each candidate for it. It may return errEnough.
	emit func(outputs []value) error
}

func newExecution(s *source, p *plan) *execution {
	e := &execution{plan: p, source: s, shown: make([]value, len(p.outputs))}
	e.row.values = make([]value, len(p.columns))
	kept := &budget{bytesMax: s.bounds.MemoryBytes}
	e.seen = distinctSet{keyBuffer{budget: kept}, map[string]struct{}{}}
	e.groups = groups{plan: p, keyBuffer: keyBuffer{budget: kept}, groupsMax: s.bounds.Groups, byKey: map[string]*group{}, distinct: &e.seen}
	// One row above the limit shows that there are more.
	e.top = top{plan: p, row: &e.row, budget: kept, size: p.offset + min(s.bounds.Rows+1, p.limit), cellBytes: s.bounds.cellBytes}
	e.emit = e.top.add
	return e
}

// prepare binds the query to a snapshot of t.
func (q *Query) prepare(ctx context.Context, t *scan.Table, snapshot *int64, b bounds) (_ *execution, err error) {
	names := newBinder(q, b)
	defer context.AfterFunc(ctx, func() { names.row.cancelled.Store(true) })()
	s := &source{schema: names.plan.schema, meter: &meter{}, bounds: b}
	if q.table != nil {
		if snapshot, err = names.snapshot(t.Metadata, snapshot); err != nil {
			return nil, err
		}
		if s, err = newSource(t, snapshot, b); err != nil {
			return nil, err
		} else if columns.LongestName(s.schema.Fields()) > b.nameBytes {
			return nil, refuse("A column has a name of more than %d bytes. Rename it, or use 'tidewater sql'.", b.nameBytes)
		}
	}
	p, err := names.statement(s.schema)
	if err != nil {
		return nil, err
	}
	fields := 0
	for _, c := range p.columns {
		if fields += columns.CountFields(c.whole); fields > b.fields {
			return nil, refuse("The columns of the query have more than %d fields. Name the ones that you need.", b.fields)
		}
	}
	return newExecution(s, p), nil
}

// Run answers the query in a broker, from a snapshot of t, or from the current one for nil. If the
// query is wrong, exceeds a limit, or needs rows that an engine wrote, the error is an *Error.
func (q *Query) Run(ctx context.Context, t *scan.Table, snapshot *int64, limits Limits) (*Result, error) {
	e, err := q.prepare(ctx, t, snapshot, limits.inBroker())
	if err != nil {
		return nil, cmp.Or(ctx.Err(), err)
	}
	return e.collect(ctx, func() error { return e.run(ctx, e.readOwnFile) })
}

// collect calls read, and returns the rows that it has passed to top.
func (e *execution) collect(ctx context.Context, read func() error) (*Result, error) {
	err := e.guarded(ctx, func() error {
		if err := read(); err != nil && !errors.Is(err, errEnough) {
			return err
		}
		e.finish()
		return nil
	})
	if err != nil {
		return nil, err
	}
	return new(e.result), nil // a copy, so that the groups and positions can be freed
}

// guarded runs fn, and passes the end of ctx on to it.
func (e *execution) guarded(ctx context.Context, fn func() error) error {
	defer context.AfterFunc(ctx, func() { e.row.cancelled.Store(true) })()
	err := e.source.guarded(fn)
	return cmp.Or(ctx.Err(), err) // a cancelled LIKE returns any answer, so no result counts
}

// fileReader passes the rows of a data file to addRow.
type fileReader func(context.Context, ice.ManifestFile, ice.ManifestEntry) error

// run adds all rows, and then emits the groups.
func (e *execution) run(ctx context.Context, read fileReader) (err error) {
	if e.given == nil {
		err = e.readFiles(ctx, read)
	}
	for i := 0; i < len(e.given) && e.limit > 0 && err == nil; i++ {
		copy(e.row.values, e.given[i])
		err = e.addRow()
	}
	if err != nil || !e.grouped || e.limit == 0 {
		return err
	}
	return e.groups.emit(&e.row, e.project)
}

func (e *execution) readFiles(ctx context.Context, read fileReader) error {
	if err := e.source.open(ctx); err != nil || e.limit == 0 {
		return err
	}
	if e.source.hidden > 0 {
		return errOutside
	}
	return e.source.each(ctx, 0, func(m ice.ManifestFile, entry ice.ManifestEntry) (bool, error) {
		if err := read(ctx, m, entry); err != nil {
			return false, fmt.Errorf("read data file %s: %w", entry.DataFile().FilePath(), err)
		}
		return true, nil
	})
}

// needs reports whether rows with these statistics can change the result.
func (e *execution) needs(stats []statistics) bool {
	return e.where.possible(stats) && (e.grouped || e.top.possible(stats))
}

// readOwnFile reads a data file in a broker. It refuses every file that no committer wrote.
func (e *execution) readOwnFile(ctx context.Context, m ice.ManifestFile, entry ice.ManifestEntry) error {
	df := entry.DataFile()
	if !e.source.inside(df.FilePath()) {
		return errOutside
	}
	stats := fileStatistics(df, e.columns)
	if !e.needs(stats) {
		return nil
	}
	if len(e.columns) > 0 && !e.source.wrote(df) {
		return refuse("The query needs a data file that an engine wrote, and the console reads only those of the broker. " +
			"Use 'tidewater sql', or query only newer rows.")
	}
	turns.JobOf(ctx).Idle() // the manifest stays open while the query waits for the store
	p, err := e.source.partOf(ctx, m, entry)
	if err != nil {
		return refuseDeletes(err)
	}
	gone, err := e.source.deletedRows(ctx, p)
	if err != nil {
		return err
	}
	if len(e.columns) == 0 {
		return e.addEmptyRows(countLive(df.Count(), gone))
	}
	f, err := e.source.openFile(ctx, df.FilePath(), df.FileSizeBytes(), df.Count(), e.columns, stats)
	if err != nil {
		return err
	}
	return e.readRowGroups(ctx, f, gone)
}

// readRowGroups adds the rows of a file, except those at the positions in gone.
func (e *execution) readRowGroups(ctx context.Context, f *dataFile, gone *dv.RoaringPositionBitmap) error {
	groups, deletes := f.meta.RowGroups, !gone.IsEmpty()
	e.result.FilesRead, e.result.RowGroups = e.result.FilesRead+1, e.result.RowGroups+int64(len(groups))
	// The newest rows come first, because most people who sort ask for those.
	for g, first := len(groups)-1, f.meta.GetNumRows(); g >= 0; g-- {
		first -= groups[g].NumRows
		stats, err := f.statistics(g)
		if err != nil {
			return err
		}
		if !e.needs(stats) {
			continue
		}
		e.result.RowGroupsRead++
		position := first - 1
		err = f.scan(ctx, g, &e.row, func() error {
			if position++; deletes && gone.Contains(uint64(position)) {
				return nil
			}
			return e.addRow()
		})
		if err != nil {
			return err
		}
		e.top.trim()
	}
	return nil
}

// addEmptyRows adds the rows of a file if the query reads no column.
func (e *execution) addEmptyRows(rows int64) (err error) {
	if e.grouped && e.where == always && e.groupBy == nil && !slices.ContainsFunc(e.aggregates, func(a *expr) bool { return a.args != nil }) {
		return e.groups.add(&e.row, rows) // only count(*)
	}
	for ; rows > 0 && err == nil && !e.row.cancelled.Load(); rows-- {
		err = e.addRow()
	}
	return err
}

// addRow passes the current row on, or with unnest one row for each item.
func (e *execution) addRow() error {
	for _, i := range e.uncut {
		if c := &e.columns[i]; len(e.row.values[i].bytes) > c.uncutBytes {
			return refuse("A value of %s has more than %d KiB as JSON, which is too large for the console. Use 'tidewater sql'.", c.name, c.uncutBytes>>10)
		}
	}
	if e.row.texts = *e.top.budget; e.unnest != nil {
		return e.addItems()
	}
	return e.filter()
}

func (e *execution) addItems() error {
	r := &e.row
	list := e.unnest.eval(r).bytes
	for item := range r.items(list) {
		r.texts = budget{e.top.budget.bytes + len(list), e.top.budget.bytesMax}
		r.values[e.unnestSlot] = e.unnest.item.fromJSON(r, item)
		if err := e.filter(); err != nil {
			return err
		}
	}
	return r.err
}

// filter passes the current row on if it meets WHERE.
func (e *execution) filter() error {
	switch {
	case !e.where.holds(&e.row):
	case !e.grouped:
		return e.project()
	default:
		if err := e.groups.add(&e.row, 1); err != nil {
			return err
		}
	}
	return e.row.err
}

// project emits the outputs of the current row or group.
func (e *execution) project() error {
	for i, o := range e.outputs {
		if o.slot >= 0 {
			e.shown[i] = e.row.values[o.slot] // saves a call and a copy
		} else {
			e.shown[i] = o.compute(&e.row)
		}
	}
	if e.row.err != nil {
		return e.row.err
	}
	if e.distinct {
		if isNew, err := e.seen.add(-1, e.shown); err != nil || !isNew {
			return err
		}
	}
	return e.emit(e.shown)
}

// headings describes the result. It cuts the names of columns and types after about bytesMax.
func (p *plan) headings(bytesMax int) (headings []Heading) {
	for i, name := range p.names {
		t := p.outputs[i].valueType
		headings = append(headings, Heading{Name: phrase.Shorten(name, bytesMax), Type: t.spell(bytesMax), Number: t.isNumber(), Time: t.hasDate(),
			JSON: t.isNested() || t.kind == columns.Bool || t.kind == kindJSON})
	}
	return headings
}

// cells returns the texts of a row of the result.
func (e *execution) cells(outputs []value) []*string {
	cells := make([]*string, len(e.names))
	for i := range cells {
		if outputs[i].set {
			cells[i] = new(e.outputs[i].text(&outputs[i], e.source.bounds.cellBytes))
		}
	}
	return cells
}

func (e *execution) finish() {
	r := &e.result
	r.Columns, r.Files, r.BytesRead = e.headings(cellBytesMax), e.source.files, e.source.meter.bytes.Load()
	if e.source.snapshot != nil {
		r.Snapshot = new(e.source.snapshot.SnapshotID)
	}
	bytes := 0
	for _, values := range e.top.sorted() {
		if r.More = len(r.Rows) == e.source.bounds.Rows || bytes > resultBytesMax; r.More {
			break
		}
		for i := range e.names {
			bytes += valueBytes + min(len(values[i].bytes), cellBytesMax)
		}
		r.Rows = append(r.Rows, e.cells(values))
	}
}
