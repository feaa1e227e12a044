package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	ice "github.com/apache/iceberg-go"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/deviation"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/logio"
	"tidewater/internal/observe/progress"
	"tidewater/internal/phrase"
	"tidewater/internal/record"
)

// Bounds of a comparison.
const (
	// WindowOffsets is how many offsets share a sum.
	WindowOffsets = 4096
	// rowsExamined limits the rows held in memory for a row-by-row comparison. Each has a hash for
	// every column.
	rowsExamined = 1 << 16
	// DifferencesMax limits the reported differences of each kind.
	DifferencesMax = 1000
)

// Config is what to compare.
type Config struct {
	Table *scan.Table
	Dead  *scan.Table // nil when the topic has no dead-letter table
	// Sources are the topic's partitions.
	Sources []translate.Source
	// Warm, if set, gets the offsets at which the next partitions will be read, if only the bucket has
	// them. It lets the brokers load these at the same time.
	Warm func(ctx context.Context, offsets map[int32]record.Offset)
	// Mode builds the rows that the table must have.
	Mode    mode.Mode
	Invalid translate.Action
	// Upsert is nil unless the table has one row per key. Mode is then a mode.UpsertFilter.
	Upsert mode.Upsert
	// KeysMax bounds the keys in memory. More keys take several passes. Default 4 million.
	KeysMax int

	// before has the offsets that the partitions had before the table was loaded.
	before map[int32]logio.Offsets
}

// Open loads the tables of a topic for a comparison. It always looks for a dead-letter table,
// because a topic may have dead letters from an earlier configuration.
func Open(ctx context.Context, c catalog.Catalog, fs tablefs.FS, ident catalog.Ident, topic commit.Topic, sources []translate.Source) (Config, error) {
	before := map[int32]logio.Offsets{}
	for _, s := range sources {
		if o, err := s.Offsets(); err == nil { // Run reports the error
			before[s.ID().Partition] = o
		}
	}
	// Load the table first, so that the dead-letter table is at least as recent.
	table, err := scan.Open(ctx, c, fs, ident)
	if err != nil {
		return Config{}, err
	}
	if made := table.Metadata.Properties()[snapshot.PropertyUpsert]; made != topic.UpsertName() {
		return Config{}, fmt.Errorf("table %s was made with tidewater.iceberg.upsert=%s, and the broker has not replaced it yet; try again",
			ident, cmp.Or(made, "none"))
	}
	cfg := Config{Table: table, Sources: sources, Mode: topic.Rows(), Invalid: topic.Invalid, Upsert: topic.Upsert, before: before}
	owner, ok := snapshot.OwnerOf(table.Metadata)
	if !ok {
		return cfg, nil // Run reports the problem
	}
	dead, err := snapshot.DeadLetters(ctx, c, ident, owner)
	if errors.Is(err, catalog.ErrNoTable) {
		return cfg, nil
	}
	if err != nil {
		return Config{}, err
	}
	cfg.Dead = scan.At(fs, dead.Ident, dead.Metadata)
	return cfg, nil
}

// window holds the sums of both sides over WindowOffsets offsets.
type window struct {
	log, table sum
	logCount   uint32
	tableCount uint32
}

func (w *window) agrees() bool { return w.log == w.table && w.logCount == w.tableCount }

// partitionCheck is a partition under comparison.
type partitionCheck struct {
	Partition
	source translate.Source
	start  int64 // of the table's range; rows in [start, From) are unchecked
	cold   bool  // only the bucket has the record at From
	// windows has only those with a record or a row, by number. A mirror topic can skip 2^40 offsets.
	windows map[int64]*window
}

func (p *partitionCheck) window(offset int64) *window {
	n := (offset - p.From) / WindowOffsets
	w := p.windows[n]
	if w == nil {
		w = new(window)
		p.windows[n] = w
	}
	return w
}

type verifier struct {
	cfg    *Config
	rows   *rowHasher
	others otherColumns
	// These schemas of the table are kept, because its metadata return a new copy for each call.
	firstSchema, currentSchema *ice.Schema
	// earlier is commit.EarlierSettings.
	earlier func(partition int32, offset record.Offset) bool
	keys    *keyCheck // nil unless the table has one row per key
	parts   map[int32]*partitionCheck
	order   []*partitionCheck
	report  *Report
	read    [2]int64 // records, rows
	files   map[string]*dataFile
	found   int // all differences, including unreported ones
	named   map[Kind]int
}

func newVerifier(cfg Config) *verifier {
	cfg.KeysMax = cmp.Or(cfg.KeysMax, keysMaxDefault)
	return &verifier{cfg: &cfg, others: otherColumns{cfg: &cfg}, parts: map[int32]*partitionCheck{}, files: map[string]*dataFile{},
		firstSchema: cfg.Table.Metadata.Schemas()[0], currentSchema: cfg.Table.Metadata.CurrentSchema(),
		earlier: commit.EarlierSettings(cfg.Table.Metadata, cfg.Mode),
		named:   map[Kind]int{}, report: &Report{Table: cfg.Table.Ident.String(), otherUnchecked: cfg.Upsert != nil}}
}

// Run compares the log with the table. It returns an error only if the comparison could not be
// made. Differences are in the report.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	v := newVerifier(cfg)
	if s := cfg.Table.Metadata.CurrentSnapshot(); s != nil {
		v.report.Snapshot = s.SnapshotID
	}
	if err := v.run(ctx); err != nil {
		return nil, fmt.Errorf("verify table %s: %w", cfg.Table.Ident, err)
	}
	for _, p := range v.order {
		v.report.Partitions = append(v.report.Partitions, p.Partition)
	}
	for p, o := range cfg.before { // the order does not matter
		v.report.Later += max(int64(o.LastStable)-max(v.end(p), int64(o.LogStart)), 0)
	}
	if err := commit.Stopped(cfg.Table.Ident, cfg.Table.Metadata, cfg.before); err != nil {
		v.report.Stopped = phrase.Message(err.Error())
	}
	v.report.Deviations = deviation.Of(cfg.Table.Metadata)
	v.report.sort()
	return v.report, nil
}

// end returns the offset up to which a partition was compared.
func (v *verifier) end(partition int32) int64 {
	if p := v.parts[partition]; p != nil {
		return p.To
	}
	return 0
}

func (v *verifier) run(ctx context.Context) (err error) {
	if v.rows, err = newRowHasher(v.cfg); err != nil {
		return err
	}
	if whole, err := v.listed(ctx); err != nil || !whole {
		return err // engines cannot read such a table either
	}
	if err := v.ranges(); err != nil {
		return err
	}
	if v.cfg.Upsert != nil {
		if v.keys, err = checkKeys(ctx, v); err != nil {
			return err
		}
	}
	for i, p := range v.order {
		v.warm(ctx, i)
		if err := v.log(ctx, p); err != nil {
			return err
		}
	}
	err = v.tables(ctx, nil, func(file string, b *batch) error {
		if err := v.fileRows(file, b); err != nil {
			return err
		}
		v.progress(ctx, tableSide)
		return v.sumRows(b)
	})
	if err != nil {
		return err
	}
	v.counts()
	return v.examine(ctx)
}

// places returns the tables, indexed by place. A missing table is nil.
func (v *verifier) places() []*scan.Table {
	return []*scan.Table{inTable: v.cfg.Table, inDead: v.cfg.Dead}
}

// ranges reads the committed offset ranges from the table's property.
func (v *verifier) ranges() error {
	offsets, err := snapshot.ParseOffsets(v.cfg.Table.Metadata.Properties()[snapshot.PropertyOffsets])
	if err != nil {
		return err
	}
	for _, s := range v.cfg.Sources {
		id := s.ID()
		if id.Topic != offsets.Owner.Topic {
			return fmt.Errorf("it is made from topic %s, not from %s", offsets.Owner.Topic, id.Topic)
		}
		m, ok := offsets.Marks[id.Partition]
		if !ok {
			v.parts[id.Partition] = &partitionCheck{} // the partition may still have dead letters
			continue
		}
		o, err := s.Offsets()
		if err != nil {
			return fmt.Errorf("read offsets of partition %s: %w", id, err)
		}
		p := &partitionCheck{source: s, start: int64(m.Start)}
		p.Partition = Partition{Partition: id.Partition, From: int64(max(m.Start, min(o.LogStart, m.End))), To: int64(m.End)}
		p.cold = p.From < min(p.To, int64(o.LocalLogStart))
		p.windows = map[int64]*window{}
		v.parts[id.Partition] = p
		v.order = append(v.order, p)
	}
	return nil
}

// warm precedes the read of the partition at position i. It calls Config.Warm once for each
// tablefs.RequestsMax partitions.
func (v *verifier) warm(ctx context.Context, i int) {
	if v.cfg.Warm == nil || i%tablefs.RequestsMax != 0 {
		return
	}
	offsets := map[int32]record.Offset{}
	for _, p := range v.order[i:min(i+tablefs.RequestsMax, len(v.order))] {
		if p.cold {
			offsets[p.Partition.Partition] = record.Offset(p.From)
		}
	}
	if len(offsets) > 1 {
		v.cfg.Warm(ctx, offsets)
	}
}

// log sums one partition's records.
func (v *verifier) log(ctx context.Context, p *partitionCheck) error {
	_, err := translate.Records(ctx, p.source, record.Offset(p.From), record.Offset(p.To), func(rec *record.Record) error {
		p.Records++
		if v.read[logSide]++; v.read[logSide]%WindowOffsets == 1 {
			v.progress(ctx, logSide)
		}
		where, _, err := v.judge(ctx, p.Partition.Partition, rec)
		if err != nil {
			return err
		}
		switch where {
		case dropped:
			p.Dropped++
			return nil
		case replaced:
			p.Replaced++
			return nil
		case unchecked:
			return nil // its row counts
		}
		w := p.window(int64(rec.Offset))
		w.log.add(v.rows.logSum(where))
		w.logCount++
		return nil
	})
	return err
}

// The sides of the comparison, as indexes of verifier.read.
const logSide, tableSide = 0, 1

// progress reports how far one side is read. Each side has about one record or row for each offset.
func (v *verifier) progress(ctx context.Context, side int) {
	step := progress.Step{What: [...]string{logSide: "reading the log", tableSide: "reading the table"}[side], Done: v.read[side]}
	for _, p := range v.order {
		step.Total += p.To - p.From
	}
	progress.Report(ctx, step)
}

// tables calls fn with the rows of both tables that match filter.
func (v *verifier) tables(ctx context.Context, filter ice.BooleanExpression, fn func(file string, b *batch) error) error {
	for where, t := range v.places() {
		if t == nil {
			continue
		}
		names := writable(t.Metadata.CurrentSchema())
		err := t.Batches(ctx, filter, names, func(file string, rb arrow.RecordBatch) error {
			b := &batch{RecordBatch: rb, tableKind: tableKind(where)}
			for c := range int(rb.NumCols()) {
				switch rb.ColumnName(c) {
				case columns.ColumnPartition:
					b.partitions, _ = rb.Column(c).(*array.Int32)
				case columns.ColumnOffset:
					b.offsets, _ = rb.Column(c).(*array.Int64)
				}
			}
			if b.partitions == nil || b.offsets == nil {
				return errors.New("column kafka_partition or kafka_offset is missing or has the wrong type")
			}
			return fn(file, b)
		})
		if err != nil {
			return err
		}
	}
	return nil
}
