package columns

import (
	"fmt"
	"math"
	"math/big"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
	ice "github.com/apache/iceberg-go"

	"tidewater/internal/record"
)

// Builder collects rows of one table as leaf columns. It is for one caller at
// a time. Rows are appended whole or not at all.
type Builder struct {
	tree  *nodeBuilder
	sizes *builderSizes
	rows  int
	value *Type // as given to NewBuilder
	// values is the struct of all columns but the metadata.
	values *node

	partition, offset, timestamp, key *Column
	headers                           *node
	binary, reason                    *node // kafka_value, reason; nil where the table has none
	overflow                          *node // nil if the table has no usable ColumnOverflow
	// ofKeys: values is ColumnKeyFields, and the builder fills it in another one's last row (Keys).
	ofKeys bool
	// needsOverflow and approximated are the results of TakeNeedsOverflow and TakeApproximated.
	needsOverflow bool
	approximated  []byte

	copies []*PartitionCopy // from Partition

	json     jsonWalk
	avro     avroWalk
	protobuf protobufWalk
}

// NewBuilder makes a builder for a table of schema sc. The fields of value (a Struct) are bound to
// the table's columns by name; what does not fit is an error. With KeyValue or DeadLetterValue the
// value's bytes are one column.
func NewBuilder(sc *ice.Schema, value *Type) (*Builder, error) {
	t, err := newTree(sc)
	if err != nil {
		return nil, err
	}
	b := &Builder{tree: t, sizes: &builderSizes{}, value: value, values: &node{kind: Struct}}
	b.json.leaves, b.avro.leaves, b.protobuf.leaves = t.leaves, t.leaves, t.leaves
	if err := b.bindMetadata(); err != nil {
		return nil, err
	}
	columns := valueColumns(t.root.columns)
	for i, f := range t.root.fields {
		if !b.isMetadata(f) {
			b.values.fields, b.values.columns = append(b.values.fields, f), append(b.values.columns, columns[i])
		}
	}
	if value.Own {
		return b, nil // bindMetadata found its columns
	}
	return b, b.values.bind(value, "")
}

// Partition says how the table is partitioned. Numbers that truncate would round down below the
// smallest one do not fit from then on: they wrap, in other libraries too, and engines that
// look for small values pass such rows over. The spec also applies to LongPartition.
func (b *Builder) Partition(spec ice.PartitionSpec) {
	for _, f := range spec.Fields() {
		by, ok := f.Transform.(ice.TruncateTransform)
		for _, c := range b.tree.leaves {
			if c.FieldID != f.SourceID() {
				continue
			}
			switch copied := CopyOf(c, f.Transform); {
			case copied != nil:
				b.copies = append(b.copies, copied)
			case !ok:
			case c.Kind == Long:
				c.room = max(c.room, -(math.MinInt64 % int64(by.Width)))
			case c.Kind == Int:
				c.room = max(c.room, -(math.MinInt32 % int64(by.Width)))
			case c.Kind == Decimal:
				c.leave(by.Width)
			}
		}
	}
}

// leave makes room below the decimals that fit: one that truncate(width) rounds down must still
// have the column's digits.
func (c *Column) leave(width int) {
	digits := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(c.Type.(ice.DecimalType).Precision())), nil)
	last := digits.Sub(digits, big.NewInt(1))
	last.Quo(last, big.NewInt(int64(width))).Mul(last, big.NewInt(int64(width)))
	if least := decimal128.FromBigInt(last.Neg(last)); c.least == nil || c.least.Less(least) {
		c.least = &least
	}
}

func (b *Builder) bindMetadata() error {
	for _, want := range []struct {
		name string
		kind Kind
		to   **Column
	}{{ColumnPartition, Int, &b.partition}, {ColumnOffset, Long, &b.offset}, {ColumnTimestamp, Timestamp, &b.timestamp}, {ColumnKey, Binary, &b.key}} {
		n := b.field(want.name)
		if n == nil || n.kind != want.kind {
			return fmt.Errorf("the table has no column %s %s: it is not a table of a topic", want.name, want.kind)
		}
		*want.to = n.leaf
	}
	b.headers = b.field(ColumnHeaders)
	if h := b.headers; h == nil || h.kind != List || h.elem.kind != Struct || len(h.elem.fields) != 2 ||
		h.elem.fields[0].kind != String || h.elem.fields[1].kind != Binary {
		return fmt.Errorf("the table has no column %s list<struct<key: string, value: binary>>: it is not a table of a topic", ColumnHeaders)
	}
	if n := b.field(ColumnOverflow); n != nil && n.kind == String && n.optional {
		b.overflow, b.json.hasOverflow, b.avro.hasOverflow, b.protobuf.hasOverflow = n, true, true, true
	} else if b.value.Overflow {
		return fmt.Errorf("the table has no optional column %s string", ColumnOverflow)
	}
	if !b.value.Own {
		return nil
	}
	b.binary, b.reason = b.field(ColumnValue), b.field(ColumnReason)
	if b.binary == nil || b.binary.kind != Binary {
		return fmt.Errorf("the table has no column %s binary", ColumnValue)
	}
	return nil
}

// TakesDeadLetters is an error when the table lacks what a dead letter has beyond a row
// of mode key_value: somebody dropped it.
func (b *Builder) TakesDeadLetters() error {
	if b.reason == nil || b.reason.kind != String {
		return fmt.Errorf("the table has no column %s string: it is not a table of dead letters", ColumnReason)
	}
	return nil
}

func (b *Builder) field(name string) *node {
	for _, f := range b.tree.root.fields {
		if f.name == name {
			return f
		}
	}
	return nil
}

// Required returns the field ids of the leaves that the builder's type of values requires.
func (b *Builder) Required() (ids []int) {
	var add func(n *node)
	add = func(n *node) {
		switch {
		case n == nil || n.absent && n != b.overflow:
		case n.leaf != nil:
			ids = append(ids, n.id)
		default:
			add(n.elem)
			for _, f := range n.fields {
				add(f)
			}
		}
	}
	add(b.values)
	return ids
}

// Substitutes returns those of the table's type.
func (b *Builder) Substitutes() Substitutes { return b.value.Substitutes }

// Leaves are the columns in Parquet's order.
func (b *Builder) Leaves() []*Column { return b.tree.leaves }

// Rows is the number of rows, Bytes about what they take.
func (b *Builder) Rows() int { return b.rows }

// Bytes is about the size of the rows in Parquet's plain encoding.
func (b *Builder) Bytes() int {
	n := 0
	for _, c := range b.tree.leaves {
		n += c.Bytes()
	}
	return n
}

// MemoryBytes is the memory of the rows' content. With many nulls, it is eight times Bytes.
func (b *Builder) MemoryBytes() int {
	n := 0
	for _, c := range b.tree.leaves {
		n += c.MemoryBytes()
	}
	return n
}

// TakeNulls returns about how many nulls the last value has added for the fields that it lacks, and
// 0 until the next value. A few bytes can stand for millions of them.
func (b *Builder) TakeNulls() int {
	n := b.json.absent + b.avro.absent + b.protobuf.absent
	b.json.absent, b.avro.absent, b.protobuf.absent = 0, 0, 0
	return n
}

// TakeExpansion returns about how many bytes the rows since the last call have in addition to the
// bytes of their records and to TakeNulls. A value of 150 bytes can have megabytes of text.
func (b *Builder) TakeExpansion() int {
	n := b.sizes.expansion
	b.sizes.expansion = 0
	return n
}

// TakeNeedsOverflow reports whether the last value has no row because the table lacks
// ColumnOverflow. It then returns false until the next such value.
func (b *Builder) TakeNeedsOverflow() bool {
	needs := b.needsOverflow
	b.needsOverflow = false
	return needs
}

// TakeApproximated returns the last row's ColumnOverflow if a column of that row has only the
// nearest value, and otherwise nil. Call it after each value; the text is valid until the next one.
func (b *Builder) TakeApproximated() []byte {
	text := b.approximated
	b.approximated = nil
	return text
}

// Reset empties the builder and keeps its memory, unless that is far more than rows have used.
func (b *Builder) Reset() {
	b.trim()
	for _, c := range b.tree.leaves {
		c.reset()
	}
	b.rows = 0
}

// Filled counts n rows that the caller has appended to all Leaves itself. It is an error if a
// column got another number of rows.
func (b *Builder) Filled(n int) error {
	b.rows += n
	for _, c := range b.tree.leaves {
		if err := c.checkRows(b.rows); err != nil {
			return err
		}
	}
	return nil
}

// AppendKeyValue adds a row of mode key_value.
func (b *Builder) AppendKeyValue(partition int32, r *record.Record) {
	b.metadata(partition, r)
	b.optional(b.binary, r.Value)
	b.others(b.binary, nil)
	b.rows++
}

// AppendDeadLetter adds a row of a dead-letter table.
func (b *Builder) AppendDeadLetter(partition int32, r *record.Record, reason string) {
	b.metadata(partition, r)
	b.optional(b.binary, r.Value)
	b.reason.leaf.addBytes(0, []byte(reason))
	b.others(b.binary, b.reason)
	b.rows++
}

// AppendJSON adds a row of mode json. When the value does not fit, nothing is
// added and reason says the field and the problem.
func (b *Builder) AppendJSON(partition int32, r *record.Record) (reason string, ok bool) {
	if r.Value == nil || b.value.OrNull && isNullText(r.Value) {
		b.AppendTombstone(partition, r)
		return "", true
	}
	b.begin(partition, r)
	defer b.rescue(&b.json.walk, &reason, &ok)
	return b.end(&b.json.walk, b.json.parse(b.values, r.Value))
}

// rescue is deferred while a value is read. A value that makes the reader panic does not fit, and
// its row is taken back.
func (b *Builder) rescue(w *walk, reason *string, ok *bool) {
	if p := recover(); p != nil {
		w.Reset(nil) // drops an earlier failure and its path
		w.Fail("a fault in Tidewater keeps it from being read (panic: %v)", p)
		*reason, *ok = b.end(w, false)
	}
}

// begin starts a row that may have to be taken back.
func (b *Builder) begin(partition int32, r *record.Record) {
	if b.ofKeys {
		b.clearKey()
		return
	}
	b.Mark()
	b.metadata(partition, r)
}

// Mark remembers where the rows end, for Undo and for the builder of Keys.
func (b *Builder) Mark() {
	for _, c := range b.tree.leaves {
		c.begin()
	}
}

// Undo removes the one row that was added after Mark.
func (b *Builder) Undo() {
	for _, c := range b.tree.leaves {
		c.rollback()
	}
	b.rows--
	b.trim()
}

// end keeps the row whose value w walked through, or takes it back.
func (b *Builder) end(w *walk, ok bool) (string, bool) {
	if b.rows++; ok {
		b.sizes.expansion += w.textBytes + len(w.exact)
		if b.ofKeys {
			b.sizes.expansion += w.absent // TakeNulls has only those of values
		}
	}
	switch {
	case ok && len(w.exact) == 0:
		return "", true
	case ok:
		b.overflow.leaf.rollback() // the walk has left it null
		b.overflow.leaf.addBytes(0, w.exact)
		if w.approximated {
			b.approximated = w.exact
		}
		return "", true
	case b.ofKeys:
		b.clearKey()
		b.trim()
		w.null(b.values, 0, 0)
	default:
		b.Undo()
		b.needsOverflow = w.misfit && !w.hasOverflow
	}
	return w.Reason(), false
}

// AppendTombstone adds a row of a record without a value: every column but the metadata is null.
func (b *Builder) AppendTombstone(partition int32, r *record.Record) {
	if b.ofKeys {
		return // the key's columns are null already
	}
	b.metadata(partition, r)
	for _, f := range b.values.fields {
		b.json.null(f, 0, 0)
	}
	b.rows++
}

func (b *Builder) isMetadata(f *node) bool {
	return f == b.headers || f.leaf != nil && (f.leaf == b.partition || f.leaf == b.offset || f.leaf == b.timestamp || f.leaf == b.key)
}

// others makes null the columns that somebody else added to a table without
// value fields.
func (b *Builder) others(value, reason *node) {
	for _, f := range b.values.fields {
		if f != value && f != reason {
			b.json.null(f, 0, 0)
		}
	}
}

func (b *Builder) metadata(partition int32, r *record.Record) {
	b.partition.addInt(0, partition)
	b.offset.addLong(0, int64(r.Offset))
	if micros, ok := Micros(r.Timestamp); ok {
		b.timestamp.addLong(0, micros)
	} else {
		b.timestamp.level(0, b.timestamp.MaxDef-1)
	}
	if r.Key != nil {
		b.key.addBytes(0, r.Key)
	} else {
		b.key.level(0, b.key.MaxDef-1)
	}
	h := b.headers
	name, value := h.elem.fields[0].leaf, h.elem.fields[1].leaf
	if len(r.Headers) == 0 {
		name.level(0, h.def)
		value.level(0, h.def)
		return
	}
	rep := int16(0)
	for _, header := range r.Headers {
		name.Data = appendUTF8(name.Data, header.Key)
		name.endBytes(rep)
		if header.Value != nil {
			value.addBytes(rep, header.Value)
		} else {
			value.level(rep, value.MaxDef-1)
		}
		rep = h.rep
	}
}

func (b *Builder) optional(n *node, v []byte) {
	if v != nil {
		n.leaf.addBytes(0, v)
	} else {
		n.leaf.level(0, n.def-1)
	}
}

// Micros converts Kafka's milliseconds to Iceberg's microseconds. False stands
// for null: -1 is Kafka's "no timestamp", and beyond 64 bits there is no
// microsecond.
func Micros(ms int64) (int64, bool) {
	if ms == -1 || ms > math.MaxInt64/1000 || ms < math.MinInt64/1000 {
		return 0, false
	}
	return ms * 1000, true
}

// Split moves the rows to as many builders of the same table as there are
// groups: row i goes to into[group[i]].
func (b *Builder) Split(group []int, into []*Builder) {
	for i, src := range b.tree.leaves {
		row, value := -1, 0
		for e := range src.entries() {
			if src.MaxRep == 0 || src.Rep[e] == 0 {
				row++
			}
			if into[group[row]].tree.leaves[i].appendFrom(src, e, value) {
				value++
			}
		}
	}
	for _, g := range group {
		into[g].rows++
	}
	b.Reset()
}
