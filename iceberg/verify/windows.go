package verify

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	ice "github.com/apache/iceberg-go"
	"github.com/cespare/xxhash/v2"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/record"
)

// sumRows adds the rows of a batch to the sums of their windows.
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
		// The dead-letter table is ahead of the table after a crash between their commits.
		if ok && b.tableKind == inDead && offset >= p.To {
			return nil
		}
		v.differ(Extra, partition, offset, fmt.Sprintf("a row of the %s outside the offsets that the table has committed", b.tableKind))
		return nil
	}
	if offset < p.From || v.skips(b.tableKind, partition, offset) {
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
	if b.tableKind == inTable {
		p.Rows++
	} else {
		p.Dead++
	}
	return nil
}

// differ records a difference. Each kind has its own limit, so that many differences of one kind do
// not hide another kind.
func (v *verifier) differ(k Kind, partition int32, offset int64, detail string) {
	v.found++
	if v.named[k]++; v.named[k] <= DifferencesMax {
		v.report.Differences = append(v.report.Differences, Difference{k, partition, offset, detail})
	}
}

// examine compares the differing windows row by row. After a schema change, many windows can have
// different sums and still be correct. So the limit applies to differences found, not to windows.
func (v *verifier) examine(ctx context.Context) error {
	before := v.found
	for _, p := range v.order {
		numbers := slices.Sorted(maps.Keys(p.windows))
		for i := 0; i < len(numbers); {
			n := p.differing(numbers[i])
			if n == 0 {
				i++
				continue
			}
			from := p.From + numbers[i]*WindowOffsets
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

// differing returns how many windows from first on differ and can be examined together. Grouping
// them saves work, because each examination reads the manifests and all matching files in full.
func (p *partitionCheck) differing(first int64) (n int) {
	rows := uint32(0)
	for w := p.windows[first]; w != nil && !w.agrees() && (n == 0 || rows+w.tableCount <= rowsExamined); w = p.windows[first+int64(n)] {
		rows += w.tableCount
		n++
	}
	return n
}

// row is a table row, as a hash for each column.
type row struct {
	tableKind tableKind
	file      *dataFile
	columns   map[string]uint64
	key       sum // only in a table with one row per key
}

// offsetRows holds the rows at one offset. The first two are enough to report a duplicate.
type offsetRows struct {
	first [2]row
	count int
}

// examineRange compares the offsets [from, to) of one partition one by one.
func (v *verifier) examineRange(ctx context.Context, p *partitionCheck, from, to int64) error {
	rows := map[int64]*offsetRows{}
	partition := p.Partition.Partition
	err := v.tables(ctx, scan.Between(partition, from, to), func(file string, b *batch) error {
		for i := range int(b.NumRows()) {
			offset := b.offsets.Value(i)
			if v.skips(b.tableKind, partition, offset) {
				continue
			}
			at := rows[offset]
			if at == nil {
				at = &offsetRows{}
				rows[offset] = at
			}
			if at.count++; at.count > len(at.first) {
				continue
			}
			r := row{tableKind: b.tableKind, file: v.files[file], columns: map[string]uint64{}}
			if v.keys != nil {
				r.key = v.keys.hash(keyOf(b, i))
			}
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
			at = &offsetRows{}
		}
		err := v.record(ctx, partition, rec, at)
		delete(rows, int64(rec.Offset))
		return err
	})
	if err == nil && v.keys != nil {
		err = v.keys.excuse(ctx, p, rows)
	}
	if err != nil {
		return err
	}
	extra := slices.Sorted(maps.Keys(rows))
	for _, offset := range extra {
		v.differ(Extra, partition, offset, fmt.Sprintf("a row of the %s without a record in the log", rows[offset].first[0].tableKind))
	}
	return nil
}

// record compares one record with its rows.
func (v *verifier) record(ctx context.Context, partition int32, rec *record.Record, rows *offsetRows) error {
	where, reason, err := v.judge(ctx, partition, rec)
	if err != nil {
		return err
	}
	offset := int64(rec.Offset)
	// An earlier schema may have given a row to a record that is invalid now, and that row may be
	// gone.
	superseded := where == replaced || v.keys != nil && !v.keys.last.has(partition, offset)
	switch {
	case rows.count == 0 && (where == dropped || superseded):
		return nil
	case rows.count == 1 && superseded && rows.first[0].tableKind == inTable:
		v.differ(Extra, partition, offset, "a row that a later record of its key has replaced or deleted")
		return nil
	case rows.count == 0:
		detail := fmt.Sprintf("not in the %s", where)
		if reason != "" {
			detail += " (" + reason + ")"
		}
		v.differ(Missing, partition, offset, detail+"; an engine may have deleted the row")
		return nil
	case rows.count > 1:
		v.differ(Doubled, partition, offset, fmt.Sprintf("%d rows, first in the %s, then in the %s", rows.count, rows.first[0].tableKind,
			rows.first[1].tableKind))
		return nil
	}
	got := rows.first[0]
	if got.tableKind == inDead && where != inDead {
		v.rows.asDead(partition, rec) // an earlier schema rejected the record
	}
	if got.tableKind == inTable && where == inTable && v.rows.inferred {
		if same, err := v.others.agrees(ctx, v.rows, partition, rec, got); same || err != nil {
			return err
		}
	}
	if got.tableKind == inDead || where == inTable { // else an earlier schema accepted it, and there are no values to compare
		v.compare(partition, offset, got)
	}
	return nil
}

// compare reports a column in which the row differs from the record that the rower holds.
func (v *verifier) compare(partition int32, offset int64, got row) {
	// changed is a column of a plain type with another value. No setting explains that.
	bad, changed := "", ""
	early := v.beforeSettings(got)
	late := early || v.mayLack(got)
	// Under an earlier schema, other fields did not fit their columns.
	otherOverflow := early || (late || !v.rows.inferred) && v.earlier(partition, record.Offset(offset))
	// If such a column has become wider since, it still has the value that was nearest then.
	_, inexact := got.columns[columns.ColumnOverflow]
	inexact = inexact && v.earlier(partition, record.Offset(offset))
	unchecked := false
	v.rows.columns(got.tableKind, func(name string, c []byte) {
		h, ok := got.columns[name]
		delete(got.columns, name)
		// A row has no fields of its key if the topic did not ask for them at the time.
		lacking := !ok && (late && v.isLate(name) || name == columns.ColumnKeyFields)
		if name == columns.ColumnOverflow && otherOverflow || name != columns.ColumnOverflow && lacking {
			return
		}
		if (!ok || h != xxhash.Sum64(c)) && !(late && v.hasLateParts(got, name)) {
			if inexact && v.isWidened(name) {
				unchecked = true
			} else if bad = cmp.Or(bad, name); ok && !v.hasParts(name) {
				changed = cmp.Or(changed, name)
			}
		}
	})
	for name := range got.columns {
		former := early || v.isFormer(got.tableKind, name)
		if name == columns.ColumnOverflow && got.tableKind == inTable {
			former = otherOverflow
		}
		if !former && (bad == "" || name < bad) {
			bad = name // null in the log
		}
	}
	// The log does not say which fields the earlier settings have ignored, or put in other columns.
	if bad != "" && got.tableKind == inTable && v.rows.inferred && v.earlier(partition, record.Offset(offset)) {
		bad, unchecked = changed, true
	}
	if bad != "" {
		v.differ(Altered, partition, offset, fmt.Sprintf("column %s of the %s", bad, got.tableKind))
	} else if unchecked {
		v.parts[partition].Rows--
		v.parts[partition].Unchecked++
		v.report.otherUnchecked = true
	}
}

// isWidened reports whether a column, or a part of it, has replaced a narrower one.
func (v *verifier) isWidened(name string) bool {
	return slices.ContainsFunc(columns.WidenedColumns(snapshot.Schema(v.cfg.Table.Metadata)), func(c ice.NestedField) bool { return c.Name == name })
}

// hasParts reports whether a column has several fields of values.
func (v *verifier) hasParts(name string) bool {
	column, _ := v.currentSchema.FindFieldByName(name)
	_, nested := column.Type.(ice.NestedType)
	return nested && name != columns.ColumnHeaders || name == columns.ColumnOverflow
}

// mayLack reports whether the row may predate columns for which its record has values. If the mode
// derives columns from values, the table gets the columns first. Then this applies only to rows
// written in mode key_value.
func (v *verifier) mayLack(r row) bool {
	_, old := r.columns[columns.ColumnValue]
	return r.tableKind == inTable && (!v.cfg.Mode.ColumnsFromValues() || old)
}

// beforeSettings reports whether a row in mode auto is older than a column that the topic's
// settings require. The row was then written in another mode, or with other fixed types, so a field
// may be missing or in another column.
func (v *verifier) beforeSettings(r row) bool {
	if r.tableKind != inTable || !v.rows.inferred {
		return false
	}
	return slices.ContainsFunc(v.rows.table.Required(), func(id int) bool {
		_, original := v.firstSchema.FindFieldByID(id)
		_, counted := r.file.ValueCounts()[id]
		return !original && !counted
	})
}

// isLate reports whether a column of the table was added after its creation.
func (v *verifier) isLate(name string) bool {
	_, there := v.firstSchema.FindFieldByName(name)
	return !there
}

// hasLateParts reports whether nested fields were added to a column after the row's file was
// written. Such fields read as null, and the file's manifest has no value count for them.
func (v *verifier) hasLateParts(r row, name string) bool {
	column, _ := v.currentSchema.FindFieldByName(name)
	parts, err := ice.IndexByID(ice.NewSchema(0, column))
	if err != nil {
		return false
	}
	for id, part := range parts {
		_, first := v.firstSchema.FindFieldByID(id)
		_, counted := r.file.ValueCounts()[id]
		if _, leaf := part.Type.(ice.PrimitiveType); leaf && !first && !counted {
			return true
		}
	}
	return false
}

// isFormer reports whether a table column is not part of the topic's current schema. Its values
// come from an earlier schema or from an engine.
func (v *verifier) isFormer(p tableKind, name string) bool {
	switch name {
	case columns.ColumnPartition, columns.ColumnOffset, columns.ColumnTimestamp, columns.ColumnKey, columns.ColumnHeaders:
		return false
	}
	if p == inDead {
		return name != columns.ColumnValue
	}
	return !v.rows.rows.HasColumn(name)
}
