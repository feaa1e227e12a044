package history

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"strings"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"tidewater/catalog"
	"tidewater/iceberg/deviation"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/objstore"
	"tidewater/internal/tablefile"
)

const (
	// copyFilesMax bounds the files of one round, next to Config.CopyBytes.
	copyFilesMax = 256
	// copyPieceBytes is how much of a file is in memory while it is copied.
	copyPieceBytes = 8 << 20
)

// shapeUpdates returns the updates that give a table the schemas and partition specs of another.
// They keep the field ids, by which readers find the columns of copied files.
func shapeUpdates(like icetable.Metadata) (updates []icetable.Update) {
	// The library changes the ids of the schemas that it gets, so it gets copies.
	for _, s := range append(like.Schemas(), like.CurrentSchema()) {
		updates = append(updates, icetable.NewAddSchemaUpdate(ice.NewSchemaWithIdentifiers(s.ID, s.IdentifierFieldIDs, s.Fields()...)))
	}
	updates = append(updates, icetable.NewSetCurrentSchemaUpdate(-1))
	// The last one becomes the default.
	usable, current := 0, like.CurrentSchema()
	for _, spec := range append(like.PartitionSpecs(), like.PartitionSpec()) {
		if translate.CheckSpec(spec, current) == nil {
			updates, usable = append(updates, icetable.NewAddPartitionSpecUpdate(&spec, false)), usable+1
		}
	}
	if usable == 0 {
		updates = append(updates, icetable.NewAddPartitionSpecUpdate(ice.UnpartitionedSpec, false))
	}
	return append(updates, icetable.NewSetDefaultSpecUpdate(-1))
}

// createLike creates an empty table with the columns, partitions, order and properties of another.
// It does so by a commit, because Catalog.CreateTable assigns new field ids.
func createLike(ctx context.Context, t *snapshot.Table, like icetable.Metadata) error {
	if err := t.Config.EnsureNamespace(ctx); err != nil {
		return err
	}
	properties := snapshot.UserProperties(like)
	properties[snapshot.PropertyOffsets] = snapshot.Offsets{Owner: t.Config.Owner}.String()
	properties[snapshot.PropertyColumnNotes] = snapshot.ColumnNotes(like)
	for _, key := range []string{snapshot.PropertyUpsert, snapshot.PropertySettings, snapshot.PropertyKeyLayouts,
		snapshot.PropertyKeyMoves, snapshot.PropertySourceTables, snapshot.PropertySourceColumns, snapshot.PropertySpec, catalog.PropertyEdited} {
		if value, set := like.Properties()[key]; set {
			properties[key] = value
		}
	}
	// Glue still points at the old table, also if the topic was not published at the restored time.
	if owner, _ := snapshot.OwnerOf(like); owner == t.Config.Owner.Topic && like.Properties()[snapshot.PropertyPublished] != "" {
		properties[snapshot.PropertyPublished] = like.Properties()[snapshot.PropertyPublished]
	}
	var id uuid.UUID
	digits := sha256.Sum256([]byte(t.Config.NewName()))
	copy(id[:], digits[:])
	id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80 // version 4
	updates := append(shapeUpdates(like), icetable.NewUpgradeFormatVersionUpdate(max(like.Version(), 2)), icetable.NewAssignUUIDUpdate(id),
		icetable.NewAddSortOrderUpdate(new(like.SortOrder())), icetable.NewSetDefaultSortOrderUpdate(-1), icetable.NewSetPropertiesUpdate(properties))
	return t.Send(ctx, []icetable.Requirement{icetable.AssertCreate()}, updates)
}

// historyCopy fills a new table with copies of another table's files. It does not survive the
// committer.
type historyCopy struct {
	table   uuid.UUID // the new one
	planned bool
	history *layerStack
	// left are the files that have yet to be copied.
	left  []layerPart
	files []ice.DataFile
	// skipped: a file was left out since the plan.
	skipped bool
	// done has the results by layerPart.key, so that a second plan repeats no work.
	done map[string][]ice.DataFile
	// refused is the error of the part with the key refusedKey, which passes a limit. To find that out
	// again would take much time and memory in each round.
	refused    error
	refusedKey string
}

// layerPart is a file of the old table, of which the new one gets the rows in one layer.
type layerPart struct {
	*scan.Part
	layer *layer
}

func (p layerPart) key() string { return p.layer.key + "\x00" + p.Key() }

func newHistoryCopy(into *snapshot.Table) *historyCopy {
	return &historyCopy{table: into.Meta.TableUUID(), done: map[string][]ice.DataFile{}}
}

// dropPlan frees the plan, which has an entry for each file of the old table.
func (x *historyCopy) dropPlan() {
	*x = historyCopy{table: x.table, done: x.done, refused: x.refused, refusedKey: x.refusedKey, history: &layerStack{}}
}

// plan lists the files to copy. Without an origin there are none.
func (x *historyCopy) plan(ctx context.Context, findAborted abortedFinder, k tableKind, into *snapshot.Table, origin *Origin) (err error) {
	x.dropPlan()
	var from *snapshot.Table
	if origin != nil {
		if from, err = origin.table(ctx, into.Config, k); err != nil {
			return err
		}
		if err := origin.fault(); from == nil && err != nil {
			return err
		}
	}
	if from == nil {
		into.Config.Log.Warn("no table has the history of this topic; the new table gets only the records of the log", "table", into.Config.Ident.String())
		x.planned = true
		return nil
	}
	// The old table may have got columns since the new one was created.
	if err := into.Commit(ctx, shapeUpdates(from.Meta)...); err != nil {
		return err
	}
	var limits snapshot.PartitionOffsets
	if k == rowsTable {
		dead, err := origin.table(ctx, into.Config, deadTable)
		if err == nil {
			limits, err = origin.missingLetters(ctx, dead)
		}
		if err == nil {
			err = origin.acceptedLetters(ctx, from, dead, limits)
		}
		// A fault of the dead letters stops their own copy, and must not cost the topic its rows.
		if err != nil && snapshot.Passing(ctx, err) {
			return err
		}
	}
	if x.history, err = origin.history(ctx, from, limits); err != nil {
		return err
	}
	for _, l := range x.history.layers {
		var unsure int64
		if l.aborted, unsure, err = findAborted(ctx, l.rows, l.marks, l.forks); err != nil {
			return err
		}
		x.history.properties[snapshot.PropertyDeviations] = deviation.WithUnsureAborts(x.history.properties[snapshot.PropertyDeviations], unsure)
		l.seal()
		parts, err := l.rows.Parts(ctx)
		if err != nil {
			return err
		}
		for _, part := range parts {
			if l.mayHave(part) {
				x.left = append(x.left, layerPart{part, l})
			}
		}
	}
	x.planned = true
	into.Config.Log.Info("copying the history of a restored topic's table", "table", into.Ident.String(), "from", from.Ident.String(), "files", len(x.left))
	return nil
}

// step copies the next files. It returns ErrCopying if more are left.
func (x *historyCopy) step(ctx context.Context, into *snapshot.Table, bytesMax int64, skipFaults bool) error {
	for files, bytes := 0, int64(0); len(x.left) > 0; x.left = x.left[1:] {
		part := x.left[0]
		copies, done := x.done[part.key()]
		if !done {
			if files >= copyFilesMax || bytes >= bytesMax {
				return ErrCopying
			}
			err := x.refused
			if part.Key() != x.refusedKey {
				copies, err = part.layer.copyPart(ctx, into, part.Part)
			}
			if errors.Is(err, tablefile.ErrRefused) {
				x.refused, x.refusedKey = err, part.Key()
			}
			if err != nil && (!skipFaults || snapshot.Passing(ctx, err)) {
				return err
			} else if err != nil {
				into.Config.Log.Warn("left a file out of a restored topic's table", "table", into.Config.Ident.String(), "file", part.FilePath(), "err", err)
				x.skipped = true
			}
			x.done[part.key()], files, bytes = copies, files+1, bytes+part.FileSizeBytes()
		}
		x.files = append(x.files, copies...)
	}
	// An old table that is in use may have merged a missing file into another one, which only a new
	// plan has.
	if x.skipped {
		x.planned = false
		return ErrCopying
	}
	return nil
}

// copyPart returns the new table's files for one file of the old table.
func (l *layer) copyPart(ctx context.Context, into *snapshot.Table, part *scan.Part) ([]ice.DataFile, error) {
	from := l.rows.Metadata
	key, err := l.rows.OwnKey(ctx, part.FilePath())
	if err != nil {
		return nil, err
	}
	spec, ours := sameSpec(into.Meta, from.PartitionSpecByID(int(part.SpecID()))), snapshot.Wrote(from.Location(), part.FilePath())
	// From format version 3 on a file may store row ids, which the new table assigns again. Of our
	// files only merged ones do, and their entries count the values of that column.
	_, ids := part.ValueCounts()[ice.RowIDFieldID]
	copyable := spec != nil && (from.Version() < 3 || ours && !ids && len(part.ValueCounts()) > 0)
	r := snapshot.Rewriter{From: l.rows, Into: into, Starts: l.starts, Ends: l.cut, Dropped: l.aborted}
	if files, whole, err := r.Rewrite(ctx, part, spec, copyable); !whole {
		return files, err
	}
	// The name follows from the old one, so that the next attempt finds the copy.
	sum := sha256.Sum256([]byte(key))
	location := fmt.Sprintf("%s/data/copy-%x.%s", into.Meta.Location(), sum[:16], strings.ToLower(string(part.FileFormat())))
	if ours {
		location = fmt.Sprintf("%s/data/%x.parquet", into.Meta.Location(), sum[:16])
	}
	if err := copyObject(ctx, into.Config, key, location, part.FileSizeBytes()); err != nil {
		return nil, fmt.Errorf("copy file %s: %w", part.FilePath(), err)
	}
	b, err := ice.NewDataFileBuilder(*spec, ice.EntryContentData, location, part.FileFormat(), part.Partition(), nil, nil, part.Count(), part.FileSizeBytes())
	if err != nil {
		return nil, fmt.Errorf("describe the copy of file %s: %w", part.FilePath(), err)
	}
	return []ice.DataFile{b.ColumnSizes(part.ColumnSizes()).ValueCounts(part.ValueCounts()).NullValueCounts(part.NullValueCounts()).
		NaNValueCounts(part.NaNValueCounts()).LowerBoundValues(part.LowerBoundValues()).UpperBoundValues(part.UpperBoundValues()).
		SplitOffsets(part.SplitOffsets()).Build()}, nil
}

// sameSpec returns the partition spec of a table that has the fields of another table's, or nil.
func sameSpec(meta icetable.Metadata, other *ice.PartitionSpec) *ice.PartitionSpec {
	for _, spec := range meta.PartitionSpecs() {
		same := other != nil && spec.CompatibleWith(other)
		for i := 0; same && i < spec.NumFields(); i++ {
			same = spec.Field(i).FieldID == other.Field(i).FieldID
		}
		if same {
			return &spec
		}
	}
	return nil
}

// copyObject copies the object at key, which has size bytes, unless an earlier attempt has done so.
func copyObject(ctx context.Context, cfg *snapshot.Config, key, location string, size int64) error {
	to, err := cfg.FS.Key(location)
	if err != nil {
		return err
	}
	// A store creates an object whole or not at all.
	if _, err := cfg.FS.Store.Head(ctx, to); !errors.Is(err, objstore.ErrNotFound) {
		return err
	}
	if size <= copyPieceBytes {
		body, err := io.ReadAll(&objectReader{ctx: ctx, cfg: cfg, key: key, size: size})
		if err != nil {
			return err
		}
		return cfg.FS.Write(ctx, location, body)
	}
	// A stream needs its checksum first, so a large file is read twice.
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	if _, err := io.Copy(sum, &objectReader{ctx: ctx, cfg: cfg, key: key, size: size}); err != nil {
		return err
	}
	return cfg.FS.WriteStream(ctx, location, objstore.Stream{Size: size, CRC: sum.Sum32(), Open: func(ctx context.Context) io.ReadCloser {
		return io.NopCloser(&objectReader{ctx: ctx, cfg: cfg, key: key, size: size})
	}})
}

// objectReader reads an object of a known size, at the pace of the table's rounds.
type objectReader struct {
	ctx      context.Context
	cfg      *snapshot.Config
	key      string
	at, size int64
	rest     []byte
}

// Read implements io.Reader.
func (p *objectReader) Read(into []byte) (int, error) {
	if len(p.rest) == 0 {
		if p.at >= p.size {
			return 0, io.EOF
		}
		// The last request asks for one byte more, so that a longer object shows.
		want := min(p.size-p.at, copyPieceBytes)
		length := want
		if p.at+want == p.size {
			length++
		}
		got, err := p.cfg.FS.Store.Get(p.ctx, p.key, p.at, length)
		if err == nil && int64(len(got)) != want {
			err = fmt.Errorf("it does not have the %d bytes that its manifest lists", p.size)
		}
		if step := p.cfg.Translate.Step; err == nil && step != nil {
			err = step(p.ctx, len(got))
		}
		if err != nil {
			return 0, err
		}
		p.rest, p.at = got, p.at+want
	}
	n := copy(into, p.rest)
	p.rest = p.rest[n:]
	return n, nil
}

// commit adds all copies and their offsets to the table, in its first snapshot.
func (x *historyCopy) commit(ctx context.Context, t *snapshot.Table) error {
	id, next := t.Config.NewID(), snapshot.Offsets{Seq: 1, Owner: t.Config.Owner, Marks: x.history.marks}
	manifests, err := t.WriteManifests(ctx, id, snapshot.AddedEntries(id, x.files))
	if err != nil {
		return err
	}
	summary := snapshot.NewSummary(icetable.OpAppend, nil, x.files)
	next.Stamp(summary)
	summary.Properties[snapshot.PropertyTruncated] = x.history.properties[snapshot.PropertyTruncated]
	s, err := t.Child(ctx, id, 0, summary, next, manifests)
	if err != nil {
		return err
	}
	properties := ice.Properties{snapshot.PropertyOffsets: next.String()}
	maps.Copy(properties, x.history.properties)
	return t.Commit(ctx, append(t.Advance(s), snapshot.SetProperties(properties)...)...)
}
