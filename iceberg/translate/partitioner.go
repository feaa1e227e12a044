package translate

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/internal/tablefile"
)

// partitioner assigns each row to its table partition, called a group here. A round ends early when
// it has too many groups. Time partitions follow one another in a log. For other fields, most
// rounds contain every value, unless a client sends unexpected ones.
type partitioner struct {
	fields []partitionField // time fields come last
	others int              // number of non-time fields
	beside map[string]bool  // distinct combinations of values of the non-time fields
	groups map[string]int
	// tuples holds each group's partition values by partition field id.
	tuples []map[int]any
	max    int
	rows   []int // the group of each collected row, as far as assigned
}

type partitionField struct {
	field ice.PartitionField
	typ   ice.Type
	leaf  int
	value int // index of the leaf's next value, for the first row without a group

	copied *columns.PartitionCopy // may be nil
}

func newPartitioner(spec ice.PartitionSpec, sc *ice.Schema, leaves []*columns.Column, groupsMax int) (*partitioner, error) {
	p := &partitioner{groups: map[string]int{}, beside: map[string]bool{}, max: groupsMax}
	for _, f := range spec.Fields() {
		source, ok := sc.FindFieldByID(f.SourceID())
		// The source must be a leaf outside lists and maps, so that each row has exactly one entry.
		at := -1
		for i, c := range leaves {
			if c.FieldID == f.SourceID() && c.MaxRep == 0 {
				at = i
			}
		}
		if !ok || at < 0 {
			return nil, fmt.Errorf("partition field %s: its source column is not one that the broker writes, or is inside a list or map", f.Name)
		}
		if !f.Transform.CanTransform(source.Type) {
			return nil, fmt.Errorf("partition field %s: %s does not apply to %s", f.Name, f.Transform, source.Type)
		}
		one := partitionField{field: f, typ: source.Type, leaf: at, copied: columns.CopyOf(leaves[at], f.Transform)}
		if p.overuses(one) {
			return nil, fmt.Errorf("partition field %s: too many fields have the same source column: use fewer", f.Name)
		}
		// Put non-time fields first, so that their values form a prefix of the key in assign.
		if ofTime(f.Transform) {
			p.fields = append(p.fields, one)
			continue
		}
		p.fields = slices.Insert(p.fields, p.others, one)
		p.others++
	}
	return p, nil
}

// A column may be the source of sourceUsesMax partition fields. sourceCopiesMax of them may have
// text or bytes as values, because each of these copies a value of any length.
const sourceUsesMax, sourceCopiesMax = 8, 2

// overuses reports whether a further field would pass these limits.
func (p *partitioner) overuses(next partitionField) bool {
	uses, copies := 0, 0
	for _, f := range append(p.fields, next) {
		if f.leaf != next.leaf {
			continue
		}
		uses++
		switch f.field.Transform.ResultType(f.typ).(type) {
		case ice.StringType, ice.BinaryType, ice.FixedType:
			if _, void := f.field.Transform.(ice.VoidTransform); !void {
				copies++
			}
		}
	}
	return uses > sourceUsesMax || copies > sourceCopiesMax
}

// CheckSpec returns an error if rows of schema sc cannot be written with the partition spec.
func CheckSpec(spec ice.PartitionSpec, sc *ice.Schema) error {
	if spec.IsUnpartitioned() {
		return tablefile.CheckPartitionFields(spec, sc) // it may have void fields
	}
	rows, err := columns.NewBuilder(sc, &columns.Type{Kind: columns.Struct})
	if err != nil {
		return err
	}
	if _, err := newPartitioner(spec, sc, rows.Leaves(), 1); err != nil {
		return err
	}
	// iceberg-go 0.7.0 uses the same type name for all decimals in a manifest, and then rejects the
	// duplicates.
	decimals := 0
	for _, f := range spec.PartitionType(sc).FieldList {
		if _, ok := f.Type.(ice.DecimalType); ok {
			decimals++
		}
	}
	if decimals > 1 {
		return errors.New("it has several fields that are decimals: use bucket for all but one")
	}
	return tablefile.CheckPartitionFields(spec, sc)
}

func ofTime(t ice.Transform) bool {
	switch t.(type) {
	case ice.YearTransform, ice.MonthTransform, ice.DayTransform, ice.HourTransform:
		return true
	}
	return false
}

// full reports whether the round has reached its limit of table partitions. The limit is p.max, or
// four per combination of non-time values if that is more, because a round can span several hours.
func (p *partitioner) full() bool {
	return len(p.tuples) >= max(p.max, min(4*len(p.beside), besideFactor*p.max))
}

// besideFactor caps the limit in full at this multiple of partitioner.max.
const besideFactor = 16

// restart resets the row assignments after the rows were written. It keeps the groups.
func (p *partitioner) restart() {
	p.rows = p.rows[:0]
	for i := range p.fields {
		p.fields[i].value = 0
	}
}

// assign assigns a group to each row that was added since the last call. It creates groups as
// needed.
func (p *partitioner) assign(rows *columns.Builder) error {
	if err := p.checkLengths(rows); err != nil {
		return err
	}
	// First transform the new rows, one partition field at a time.
	columns := make([][]partitionValue, len(p.fields))
	for i := range p.fields {
		f := &p.fields[i]
		var err error
		if columns[i], err = f.values(rows.Leaves()[f.leaf], len(p.rows), rows.Rows()); err != nil {
			return fmt.Errorf("partition field %s: %w", f.field.Name, err)
		}
	}
	// Then build each row's group key from its length-prefixed values. The first beside bytes of the
	// key cover the non-time fields.
	var key []byte
	for r := range rows.Rows() - len(p.rows) {
		key = key[:0]
		beside := 0
		for i := range columns {
			key = binary.AppendUvarint(key, uint64(len(columns[i][r].key))) // a value may hold any byte
			key = append(key, columns[i][r].key...)
			if i+1 == p.others {
				beside = len(key)
			}
		}
		g, ok := p.groups[string(key)]
		if !ok {
			p.beside[string(key[:beside])] = true
			g = len(p.tuples)
			p.groups[string(key)] = g
			tuple := map[int]any{}
			for i, f := range p.fields {
				tuple[f.field.FieldID] = detached(columns[i][r].value)
			}
			p.tuples = append(p.tuples, tuple)
		}
		p.rows = append(p.rows, g)
	}
	return nil
}

// checkLengths refuses new rows over columns.PartitionBytesMax, before anything copies their
// values. A mode adds no such row, but dead letters and carried values do not pass a mode.
func (p *partitioner) checkLengths(rows *columns.Builder) error {
	if !rows.HasPartitionCopies() {
		return nil
	}
	sizes := make([]int, rows.Rows()-len(p.rows))
	for _, f := range p.fields {
		c, value := rows.Leaves()[f.leaf], f.value
		for r := range sizes {
			if f.copied == nil || c.MaxDef > 0 && c.Def[len(p.rows)+r] < c.MaxDef {
				continue
			}
			if sizes[r] += len(f.copied.Value(value)); sizes[r] > columns.PartitionBytesMax {
				return fmt.Errorf("%w: partition field %s: %w", tablefile.ErrRefused, f.field.Name, columns.ErrLongPartition)
			}
			value++
		}
	}
	return nil
}

// partitionValue is a transformed value and a key that identifies it.
type partitionValue struct {
	value any
	key   string
}

// values applies the field's transform to rows [from, to) of a column. With a time transform,
// consecutive timestamps in the same hour are transformed only once.
func (f *partitionField) values(c *columns.Column, from, to int) ([]partitionValue, error) {
	out := make([]partitionValue, to-from)
	var last partitionValue
	var lastAt int64
	for r := range out {
		// A null has no stored value, so f.value does not advance.
		if c.MaxDef > 0 && c.Def[from+r] < c.MaxDef {
			out[r] = partitionValue{key: "null"}
			continue
		}
		if c.Kind == columns.Timestamp || c.Kind == columns.LocalTimestamp {
			// Timestamps in the same hour also share their day, month and year. Only identity and bucket depend
			// on the exact value.
			hour := floorDiv(c.Longs[f.value], int64(time.Hour/time.Microsecond))
			_, identity := f.field.Transform.(ice.IdentityTransform)
			_, bucket := f.field.Transform.(ice.BucketTransform)
			if last.key != "" && hour == lastAt && !identity && !bucket {
				out[r] = last
				f.value++
				continue
			}
			lastAt = hour
		}
		lit, err := literal(c, f.value)
		if err != nil {
			return nil, err
		}
		f.value++
		applied := f.field.Transform.Apply(ice.Optional[ice.Literal]{Valid: true, Val: lit})
		if !applied.Valid {
			out[r] = partitionValue{key: "null"}
			continue
		}
		// The prefix distinguishes the string "null" from a null.
		last = partitionValue{value: applied.Val.Any(), key: "=" + applied.Val.String()}
		if d, ok := applied.Val.(ice.DecimalLiteral); ok {
			last.key = "=" + d.Val.BigInt().String() // the literal's String method rounds
		}
		out[r] = last
	}
	return out, nil
}

// detached copies text and bytes. A result of truncate would keep its whole source in memory.
func detached(value any) any {
	switch v := value.(type) {
	case string:
		return strings.Clone(v)
	case []byte:
		return slices.Clone(v)
	}
	return value
}

func floorDiv(a, b int64) int64 {
	q := a / b
	if a%b < 0 {
		q--
	}
	return q
}

func literal(c *columns.Column, v int) (ice.Literal, error) {
	switch c.Kind {
	case columns.Bool:
		return ice.NewLiteral(c.Bools[v]), nil
	case columns.Int:
		return ice.NewLiteral(c.Ints[v]), nil
	case columns.Date:
		return ice.NewLiteral(ice.Date(c.Ints[v])), nil
	case columns.Long:
		return ice.NewLiteral(c.Longs[v]), nil
	case columns.Time:
		return ice.NewLiteral(ice.Time(c.Longs[v])), nil
	case columns.Timestamp, columns.LocalTimestamp:
		return ice.NewLiteral(ice.Timestamp(c.Longs[v])), nil
	case columns.Float:
		return ice.NewLiteral(c.Floats[v]), nil
	case columns.Double:
		return ice.NewLiteral(c.Doubles[v]), nil
	case columns.String:
		return ice.NewLiteral(string(c.Value(v))), nil
	case columns.Binary:
		return ice.NewLiteral(append([]byte{}, c.Value(v)...)), nil
	case columns.Fixed:
		return ice.FixedLiteral(append([]byte{}, c.Value(v)...)), nil
	case columns.UUID:
		return ice.UUIDLiteral(c.Value(v)), nil
	case columns.Decimal:
		return ice.DecimalLiteral{Val: c.Decimal(v), Scale: c.Type.(ice.DecimalType).Scale()}, nil
	}
	return nil, fmt.Errorf("a table cannot be partitioned by a column of type %s", c.Kind)
}
