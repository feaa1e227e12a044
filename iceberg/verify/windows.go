package verify

import (
	"context"
	"fmt"
	"slices"

	ice "github.com/apache/iceberg-go"
	"github.com/cespare/xxhash/v2"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/translate"
	"tidewater/internal/record"
)

// sumRows takes in rows of a table.
func (v *verifier) sumRows(b *batch) error {
	for i := range int(b.NumRows()) {
		if err := v.sumRow(b, i); err != nil {
			return err
		}
	}
	return nil
}

func (v *verifier) sumRow(b *batch, i int) error {
	v.read[tableSide]++
	partition, offset := b.partitions.Value(i), b.offsets.Value(i)
	p, ok := v.parts[partition]
	if !ok || offset < p.start || offset >= p.To {
		// Dead letters may be ahead of the table: a crash came in between.
		if ok && b.place == inDead && offset >= p.To {
			return nil
		}
		v.differ(Extra, partition, offset, fmt.Sprintf("a row of the %s outside the offsets that the table has committed", b.place))
		return nil
	}
	if offset < p.From {
		p.Unchecked++
		return nil
	}
	s, err := v.rows.tableSum(b, i)
	if err != nil {
		return err
	}
	w := p.window(offset)
	w.table.add(s)
	w.tableCount++
	if b.place == inTable {
		p.Rows++
	} else {
		p.Dead++
	}
	return nil
}

// differ notes a difference. Each kind has its own bound, so that many of one kind do not
// hide one of another.
func (v *verifier) differ(k Kind, partition int32, offset int64, detail string) {
	v.found++
	if v.named[k]++; v.named[k] <= DifferencesMax {
		v.report.Differences = append(v.report.Differences, Difference{k, partition, offset, detail})
	}
}

// examine looks into the windows that differ, row by row. Those of which only the columns
// are others than they were are many at times, and all right: only differences are bounded.
func (v *verifier) examine(ctx context.Context) error {
	before := v.found
	for _, p := range v.order {
		for i := 0; i < len(p.windows); {
			n := differing(p.windows[i:])
			if n == 0 {
				i++
				continue
			}
			from := p.From + int64(i)*WindowOffsets
			i += n
			if v.found-before >= DifferencesMax {
				v.report.WindowsUnexamined += n
				continue
			}
			if err := v.examineRange(ctx, p, from, min(from+int64(n)*WindowOffsets, p.To)); err != nil {
				return err
			}
		}
	}
	return nil
}

// differing is how many of the first windows differ and are looked into at once: each look
// reads manifests, and the whole of the files it meets.
func differing(windows []window) (n int) {
	rows := uint32(0)
	for n < len(windows) && !windows[n].agrees() && (n == 0 || rows+windows[n].tableCount <= rowsExamined) {
		rows += windows[n].tableCount
		n++
	}
	return n
}

// row is one row of a table by its columns' hashes.
type row struct {
	place   place
	file    *dataFile
	columns map[string]uint64
}

// rowsOf are the rows of one offset. Two are enough to name a difference, however often the
// offset is in the table.
type rowsOf struct {
	first [2]row
	count int
}

// examineRange compares the offsets [from, to) of one partition one by one.
func (v *verifier) examineRange(ctx context.Context, p *part, from, to int64) error {
	rows := map[int64]*rowsOf{}
	partition := p.Partition.Partition
	err := v.tables(ctx, scan.Between(partition, from, to), func(file string, b *batch) error {
		for i := range int(b.NumRows()) {
			offset := b.offsets.Value(i)
			at := rows[offset]
			if at == nil {
				at = &rowsOf{}
				rows[offset] = at
			}
			if at.count++; at.count > len(at.first) {
				continue
			}
			r := row{place: b.place, file: v.files[file], columns: map[string]uint64{}}
			at.first[at.count-1] = r
			if err := v.rows.columnsOf(b, i, func(name string, c []byte) { r.columns[name] = xxhash.Sum64(c) }); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	_, err = translate.Records(ctx, p.source, record.Offset(from), record.Offset(to), func(rec *record.Record) error {
		at := rows[int64(rec.Offset)]
		if at == nil {
			at = &rowsOf{}
		}
		err := v.record(ctx, partition, rec, at)
		delete(rows, int64(rec.Offset))
		return err
	})
	if err != nil {
		return err
	}
	var extra []int64
	for offset := range rows {
		extra = append(extra, offset)
	}
	slices.Sort(extra)
	for _, offset := range extra {
		v.differ(Extra, partition, offset, fmt.Sprintf("a row of the %s without a record in the log", rows[offset].first[0].place))
	}
	return nil
}

// record compares one record with its rows.
func (v *verifier) record(ctx context.Context, partition int32, rec *record.Record, rows *rowsOf) error {
	where, reason, err := v.rows.judge(ctx, partition, rec)
	if err != nil {
		return err
	}
	offset := int64(rec.Offset)
	switch {
	case rows.count == 0 && where == dropped:
		return nil
	case rows.count == 0:
		detail := fmt.Sprintf("not in the %s", where)
		if reason != "" {
			detail += " (" + reason + ")"
		}
		v.differ(Missing, partition, offset, detail+"; an engine may have deleted the row")
		return nil
	case rows.count > 1:
		v.differ(Doubled, partition, offset, fmt.Sprintf("%d rows, first in the %s, then in the %s", rows.count, rows.first[0].place, rows.first[1].place))
		return nil
	}
	got := rows.first[0]
	if got.place == inDead && where != inDead {
		v.rows.asDead(partition, rec) // as an earlier schema judged
	}
	if got.place == inDead || where == inTable { // else as an earlier schema judged; there are no values to compare
		v.compare(partition, offset, got)
	}
	return nil
}

// compare names the first column in which the row differs from the record as
// the rower has it.
func (v *verifier) compare(partition int32, offset int64, got row) {
	bad := ""
	late := v.mayLack(got)
	v.rows.columns(got.place, func(name string, c []byte) {
		h, ok := got.columns[name]
		delete(got.columns, name)
		if !ok && late && v.isLate(name) {
			return
		}
		if bad == "" && (!ok || h != xxhash.Sum64(c)) && !(late && v.hasLateParts(got, name)) {
			bad = name
		}
	})
	for name := range got.columns {
		if !v.isFormer(got.place, name) && (bad == "" || name < bad) {
			bad = name // null in the log
		}
	}
	if bad != "" {
		v.differ(Altered, partition, offset, fmt.Sprintf("column %s of the %s", bad, got.place))
	}
}

// mayLack reports whether the row may be older than columns that its record has values for.
// Where values bring columns, the table gets them first, so that only rows from when the topic had
// mode key_value are.
func (v *verifier) mayLack(r row) bool {
	_, old := r.columns[columns.ColumnValue]
	return r.place == inTable && (!v.cfg.Mode.ColumnsFromValues() || old)
}

// isLate reports whether a column of the table was added after its creation.
func (v *verifier) isLate(name string) bool {
	first := v.cfg.Table.Metadata.Schemas()[0]
	_, there := first.FindFieldByName(name)
	return !there
}

// hasLateParts reports whether a column got fields inside after the row's file was written,
// which are null there: the file's manifest has no count of them.
func (v *verifier) hasLateParts(r row, name string) bool {
	column, _ := v.cfg.Table.Metadata.CurrentSchema().FindFieldByName(name)
	parts, err := ice.IndexByID(ice.NewSchema(0, column))
	if err != nil {
		return false
	}
	for id, part := range parts {
		_, first := v.cfg.Table.Metadata.Schemas()[0].FindFieldByID(id)
		_, counted := r.file.ValueCounts()[id]
		if _, leaf := part.Type.(ice.PrimitiveType); leaf && !first && !counted {
			return true
		}
	}
	return false
}

// isFormer reports whether a column of the table is none of the topic's any more: rows have
// what an earlier schema gave them, or an engine.
func (v *verifier) isFormer(p place, name string) bool {
	switch name {
	case columns.ColumnPartition, columns.ColumnOffset, columns.ColumnTimestamp, columns.ColumnKey, columns.ColumnHeaders:
		return false
	}
	if p == inDead {
		return name != columns.ColumnValue
	}
	return !v.rows.rows.HasColumn(name)
}
