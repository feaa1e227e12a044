package worker

import (
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
	ice "github.com/apache/iceberg-go"
	"github.com/google/uuid"

	"tidewater/iceberg/translate"
	"tidewater/iceberg/upsert"
	"tidewater/internal/guard"
	"tidewater/internal/phrase"
	"tidewater/internal/record"
	"tidewater/internal/tablefile"
)

// This file has the values that gob cannot carry as they are: Iceberg's types, and errors.

// asJSON travels as JSON, as schemas and specs do in a table's metadata.
type asJSON[T any] struct{ value T }

// GobEncode implements gob.GobEncoder.
func (j asJSON[T]) GobEncode() ([]byte, error) { return json.Marshal(&j.value) }

// GobDecode implements gob.GobDecoder.
func (j *asJSON[T]) GobDecode(text []byte) error {
	return guard.Call(func() error { return json.Unmarshal(text, &j.value) }) // users write schemas
}

// fileEntry is the manifest entry of a new data file. Unlike an entry in Avro, it keeps the Go
// types of the partition values, and needs no schema to be compiled.
type fileEntry struct {
	Path                       string
	Rows, Bytes                int64
	Partition                  []partitionValue
	Sizes, Values, Nulls, NaNs map[int]int64
	Lower, Upper               map[int][]byte
	Splits                     []int64
}

type partitionValue struct {
	Field int
	Value any
}

// decimalValue is an ice.Decimal with exported fields.
type decimalValue struct {
	High  int64
	Low   uint64
	Scale int
}

// registerValues lets gob carry partition values. Both processes call it before their first task.
func registerValues() {
	for _, value := range []any{ice.Date(0), ice.Time(0), ice.Timestamp(0), uuid.UUID{}, decimalValue{}} {
		gob.Register(value)
	}
}

func entriesOf(files ...ice.DataFile) (entries []fileEntry) {
	for _, f := range files {
		e := fileEntry{Path: f.FilePath(), Rows: f.Count(), Bytes: f.FileSizeBytes(), Sizes: f.ColumnSizes(), Values: f.ValueCounts(),
			Nulls: f.NullValueCounts(), NaNs: f.NaNValueCounts(), Lower: f.LowerBoundValues(), Upper: f.UpperBoundValues(), Splits: f.SplitOffsets()}
		for field, value := range f.Partition() {
			if d, ok := value.(ice.Decimal); ok {
				value = decimalValue{d.Val.HighBits(), d.Val.LowBits(), d.Scale}
			}
			e.Partition = append(e.Partition, partitionValue{field, value})
		}
		entries = append(entries, e)
	}
	return entries
}

// filesOf is the reverse of entriesOf. table may be nil if there are no entries.
func filesOf(table *translate.Target, entries []fileEntry) (files []ice.DataFile, _ error) {
	for _, e := range entries {
		var partition map[int]any
		if len(e.Partition) > 0 {
			partition = map[int]any{}
		}
		for _, p := range e.Partition {
			switch v := p.Value.(type) {
			case decimalValue:
				p.Value = ice.Decimal{Val: decimal128.New(v.High, v.Low), Scale: v.Scale}
			case []byte:
				p.Value = append([]byte{}, v...) // gob turns empty into nil, which would be null
			}
			partition[p.Field] = p.Value
		}
		f, err := e.file(table.Spec, partition)
		if err != nil {
			return nil, err
		}
		files = append(files, f)
	}
	return files, nil
}

func (e *fileEntry) file(spec ice.PartitionSpec, partition map[int]any) (ice.DataFile, error) {
	b, err := ice.NewDataFileBuilder(spec, ice.EntryContentData, e.Path, ice.ParquetFile, partition, nil, nil, e.Rows, e.Bytes)
	if err != nil {
		return nil, err
	}
	return b.ColumnSizes(e.Sizes).ValueCounts(e.Values).NullValueCounts(e.Nulls).NaNValueCounts(e.NaNs).
		LowerBoundValues(e.Lower).UpperBoundValues(e.Upper).SplitOffsets(e.Splits).Build(), nil
}

// errOfCall marks an error that a worker has got from its broker. The broker keeps the original,
// so its callers can still tell an outage from a fault of the table.
var errOfCall = errors.New("a call has failed")

// sentinels are the errors of a worker that keep their identity.
var sentinels = []error{errOfCall, upsert.ErrNoPosition, tablefile.ErrRefused, record.ErrCorrupt}

// failure is the error of a task.
type failure struct {
	Text       string
	Sentinels  []int // indexes
	Invalid    *translate.InvalidRecordError
	Unreadable string // translate.UnreadableError.Path
	Panic      *guard.PanicError
}

func failureOf(err error) *failure {
	f := &failure{Text: phrase.Message(err.Error())}
	for i, sentinel := range sentinels {
		if errors.Is(err, sentinel) {
			f.Sentinels = append(f.Sentinels, i)
		}
	}
	f.Invalid, _ = errors.AsType[*translate.InvalidRecordError](err)
	if e, ok := errors.AsType[*translate.UnreadableError](err); ok {
		f.Unreadable, f.Text = e.Path, phrase.Message(e.Err.Error())
	}
	if e, ok := errors.AsType[*guard.PanicError](err); ok {
		f.Panic = &guard.PanicError{Value: fmt.Sprint(e.Value), Stack: e.Stack}
	}
	return f
}

// asError is the reverse of failureOf. ofCall is the error of the last call that has failed.
func (f *failure) asError(ofCall error) error {
	e := &relayedError{text: f.Text}
	for _, i := range f.Sentinels {
		if e.causes = append(e.causes, sentinels[i]); sentinels[i] == errOfCall {
			e.causes = append(e.causes, ofCall)
		}
	}
	if f.Invalid != nil {
		e.causes = append(e.causes, f.Invalid)
	}
	if f.Panic != nil {
		e.causes = append(e.causes, f.Panic)
	}
	if f.Unreadable != "" {
		return &translate.UnreadableError{Path: f.Unreadable, Err: e}
	}
	return e
}

// relayedError has the text and the causes of an error in the other process.
type relayedError struct {
	text   string
	causes []error
}

func (e *relayedError) Error() string   { return e.text }
func (e *relayedError) Unwrap() []error { return e.causes }
