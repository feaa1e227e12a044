package snapshot

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/extensions"
	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/internal/tablefile"
)

// partitionHash stands for the partition values of a row.
type partitionHash [sha256.Size]byte

// rowPartitions returns the table partition of each row of a batch with the columns of sc.
func rowPartitions(b arrow.RecordBatch, spec ice.PartitionSpec, sc *ice.Schema) ([]partitionHash, error) {
	hashes, sizes := make([]partitionHash, b.NumRows()), make([]int, b.NumRows())
	var text []byte
	for _, f := range spec.Fields() {
		if _, void := f.Transform.(ice.VoidTransform); void {
			continue
		}
		// The library also finds the source by its name, and names may have dots.
		name, _ := sc.FindColumnName(f.SourceID())
		chains := columnChains(b.Schema().Fields(), b.Column, name)
		if len(chains) != 1 {
			return nil, fmt.Errorf("%w: %d columns have the name %.100q of a partition's source; rename them", tablefile.ErrRefused, len(chains), name)
		}
		for row := range hashes {
			var err error
			if text, err = appendPartitionValue(append(text[:0], hashes[row][:]...), f.Transform, chains[0], row); err != nil {
				return nil, err
			}
			// The library copies the values into the path of each file.
			if sizes[row] += max(len(text)-sha256.Size-1, 0); sizes[row] > columns.PartitionBytesMax {
				return nil, fmt.Errorf("%w: %w", tablefile.ErrRefused, columns.ErrLongPartition)
			}
			hashes[row] = sha256.Sum256(text)
		}
	}
	return hashes, nil
}

// columnChains returns each column with a full name, followed by the structs around it.
func columnChains(fields []arrow.Field, column func(int) arrow.Array, name string) (chains [][]arrow.Array) {
	for i, f := range fields {
		if f.Name == name {
			chains = append(chains, []arrow.Array{column(i)})
		}
		rest, inside := strings.CutPrefix(name, f.Name+".")
		if outer, ok := column(i).(*array.Struct); ok && inside {
			for _, chain := range columnChains(f.Type.(*arrow.StructType).Fields(), outer.Field, rest) {
				chains = append(chains, append(chain, outer))
			}
		}
	}
	return chains
}

// appendPartitionValue appends nothing for a null, and at least one byte for any other value.
func appendPartitionValue(text []byte, transform ice.Transform, chain []arrow.Array, row int) ([]byte, error) {
	if slices.ContainsFunc(chain, func(a arrow.Array) bool { return a.IsNull(row) }) {
		return text, nil
	}
	source := literalAt(chain[0], row)
	if source == nil {
		return nil, fmt.Errorf("%w: rows cannot be partitioned by a column of type %s", tablefile.ErrRefused, chain[0].DataType().Name())
	}
	value := transform.Apply(ice.Optional[ice.Literal]{Valid: true, Val: source})
	if !value.Valid {
		return text, nil
	}
	encoded, err := value.Val.MarshalBinary()
	return append(append(text, 1), encoded...), err
}

// literalAt returns a value that is not null, or nil if its type is no source of partitions.
func literalAt(column arrow.Array, row int) ice.Literal {
	switch a := column.(type) {
	case *array.Boolean:
		return ice.BoolLiteral(a.Value(row))
	case *array.Int32:
		return ice.Int32Literal(a.Value(row))
	case *array.Int64:
		return ice.Int64Literal(a.Value(row))
	case *array.Float32:
		return ice.Float32Literal(a.Value(row))
	case *array.Float64:
		return ice.Float64Literal(a.Value(row))
	case *array.Date32:
		return ice.DateLiteral(a.Value(row))
	case *array.Time64:
		return ice.TimeLiteral(a.Value(row))
	case *array.Timestamp:
		if a.DataType().(*arrow.TimestampType).Unit == arrow.Nanosecond {
			return ice.NewLiteral(ice.TimestampNano(a.Value(row)))
		}
		return ice.TimestampLiteral(a.Value(row))
	case *array.Decimal128:
		return ice.DecimalLiteral{Val: a.Value(row), Scale: int(a.DataType().(*arrow.Decimal128Type).Scale)}
	case *array.String:
		return ice.StringLiteral(a.Value(row))
	case *array.Binary:
		return ice.BinaryLiteral(a.Value(row))
	case *array.FixedSizeBinary:
		return ice.FixedLiteral(a.Value(row))
	case *extensions.UUIDArray:
		return ice.UUIDLiteral(a.Value(row))
	}
	return nil
}
