package commit

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"strconv"
	"strings"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"tidewater/iceberg/scan"
	"tidewater/iceberg/translate"
	"tidewater/internal/objstore"
	"tidewater/internal/tablefile"
)

const (
	// copyFilesMax bounds the files of one round, next to Config.RoundBytes.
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
	usable := 0
	for _, spec := range append(like.PartitionSpecs(), like.PartitionSpec()) {
		if translate.CheckSpec(spec, like.CurrentSchema()) == nil {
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
func createLike(ctx context.Context, t *table, like icetable.Metadata) error {
	properties := ice.Properties{PropertyOffsets: Offsets{Owner: t.cfg.Owner}.String()}
	for key, value := range like.Properties() {
		// A path would send the files of engines to the old table's folder.
		if key == PropertyUpsert || key == PropertySettings ||
			!strings.HasPrefix(key, "tidewater.") && !(strings.HasPrefix(key, "write.") && strings.HasSuffix(key, ".path")) {
			properties[key] = value
		}
	}
	// Glue still points at the old table, also if the topic was not published at the restored time.
	if owner, _ := OwnerOf(like); owner == t.cfg.Owner.Topic && like.Properties()[PropertyPublished] != "" {
		properties[PropertyPublished] = like.Properties()[PropertyPublished]
	}
	var id uuid.UUID
	digits := sha256.Sum256([]byte(name(t.cfg.Random)))
	copy(id[:], digits[:])
	id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80 // version 4
	updates := append(shapeUpdates(like), icetable.NewUpgradeFormatVersionUpdate(max(like.Version(), 2)), icetable.NewAssignUUIDUpdate(id),
		icetable.NewAddSortOrderUpdate(new(like.SortOrder())), icetable.NewSetDefaultSortOrderUpdate(-1), icetable.NewSetPropertiesUpdate(properties))
	return t.send(ctx, []icetable.Requirement{icetable.AssertCreate()}, updates)
}

// historyCopy fills a new table with copies of another table's files. It does not survive the
// committer.
type historyCopy struct {
	table   uuid.UUID // the new one
	planned bool
	history *history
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

func newHistoryCopy(into *table) *historyCopy {
	return &historyCopy{table: into.meta.TableUUID(), done: map[string][]ice.DataFile{}}
}

// plan lists the files to copy. Without an origin there are none.
func (x *historyCopy) plan(ctx context.Context, c *Committer, k tableKind, into *table, origin *Origin) (err error) {
	*x = historyCopy{table: x.table, done: x.done, refused: x.refused, refusedKey: x.refusedKey, history: &history{}}
	var from *table
	if origin != nil {
		if from, err = origin.table(ctx, into.cfg, k); err != nil {
			return err
		}
		if err := origin.fault(); from == nil && err != nil {
			return err
		}
	}
	if from == nil {
		into.cfg.Log.Warn("no table has the history of this topic; the new table gets only the records of the log", "table", into.cfg.Ident.String())
		x.planned = true
		return nil
	}
	// The old table may have got columns since the new one was created.
	if err := into.send(ctx, into.requirements(), shapeUpdates(from.meta)); err != nil {
		return err
	}
	var limits divergence
	if k == rowsTable {
		dead, err := origin.table(ctx, into.cfg, deadTable)
		if err == nil {
			limits, err = origin.missingLetters(ctx, dead)
		}
		if err == nil {
			err = origin.acceptedLetters(ctx, from, dead, limits)
		}
		// A fault of the dead letters stops their own copy, and must not cost the topic its rows.
		if err != nil && Passing(ctx, err) {
			return err
		}
	}
	if x.history, err = origin.history(ctx, from, limits); err != nil {
		return err
	}
	for _, l := range x.history.layers {
		if l.aborted, err = c.findAborted(ctx, l.rows, l.marks, l.forks); err != nil {
			return err
		}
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
	into.cfg.Log.Info("copying the history of a restored topic's table", "table", into.ident.String(), "from", from.ident.String(), "files", len(x.left))
	return nil
}

func (l *layer) rewriter(into *table) *rewriter {
	return &rewriter{from: l.rows, into: into, starts: l.starts, ends: l.cut, dropped: l.aborted}
}

// step copies the next files. It returns errCopying if more are left.
func (x *historyCopy) step(ctx context.Context, into *table, skipFaults bool) error {
	for files, bytes := 0, int64(0); len(x.left) > 0; x.left = x.left[1:] {
		part := x.left[0]
		copies, done := x.done[part.key()]
		if !done {
			if files >= copyFilesMax || bytes >= into.cfg.RoundBytes {
				return errCopying
			}
			err := x.refused
			if part.Key() != x.refusedKey {
				copies, err = part.layer.copyPart(ctx, into, part.Part)
			}
			if errors.Is(err, tablefile.ErrRefused) {
				x.refused, x.refusedKey = err, part.Key()
			}
			if err != nil && (!skipFaults || Passing(ctx, err)) {
				return err
			} else if err != nil {
				into.cfg.Log.Warn("left a file out of a restored topic's table", "table", into.cfg.Ident.String(), "file", part.FilePath(), "err", err)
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
		return errCopying
	}
	return nil
}

// copyPart returns the new table's files for one file of the old table.
func (l *layer) copyPart(ctx context.Context, into *table, part *scan.Part) ([]ice.DataFile, error) {
	from := l.rows.Metadata
	key, err := ownKey(ctx, l.rows, part.FilePath())
	if err != nil {
		return nil, err
	}
	spec, ours := sameSpec(into.meta, from.PartitionSpecByID(int(part.SpecID()))), Wrote(from.Location(), part.FilePath())
	// From format version 3 on a file may store row ids, which the new table assigns again. Of our
	// files only merged ones do, and their entries count the values of that column.
	_, ids := part.ValueCounts()[ice.RowIDFieldID]
	whole := spec != nil && (from.Version() < 3 || ours && !ids && len(part.ValueCounts()) > 0)
	if r := l.rewriter(into); !whole || part.Deletes() || r.mayCut(part) {
		stay, err := r.staying(ctx, part)
		if err != nil {
			return nil, err
		}
		if !whole || stay.count != part.Count() {
			return r.write(ctx, part, stay, spec)
		}
	}
	// The name follows from the old one, so that the next attempt finds the copy.
	sum := sha256.Sum256([]byte(key))
	location := fmt.Sprintf("%s/data/copy-%x.%s", into.meta.Location(), sum[:16], strings.ToLower(string(part.FileFormat())))
	if ours {
		location = fmt.Sprintf("%s/data/%x.parquet", into.meta.Location(), sum[:16])
	}
	if err := copyObject(ctx, into.cfg, key, location, part.FileSizeBytes()); err != nil {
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
func copyObject(ctx context.Context, cfg *Config, key, location string, size int64) error {
	to, err := cfg.FS.Key(location)
	if err != nil {
		return err
	}
	// A store creates an object whole or not at all.
	if _, err := cfg.FS.Store.Head(ctx, to); !errors.Is(err, objstore.ErrNotFound) {
		return err
	}
	if size <= copyPieceBytes {
		body, err := io.ReadAll(&pieces{ctx: ctx, cfg: cfg, key: key, size: size})
		if err != nil {
			return err
		}
		return cfg.FS.Write(ctx, location, body)
	}
	// A stream needs its checksum first, so a large file is read twice.
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	if _, err := io.Copy(sum, &pieces{ctx: ctx, cfg: cfg, key: key, size: size}); err != nil {
		return err
	}
	return cfg.FS.WriteStream(ctx, location, objstore.Stream{Size: size, CRC: sum.Sum32(), Open: func(ctx context.Context) io.ReadCloser {
		return io.NopCloser(&pieces{ctx: ctx, cfg: cfg, key: key, size: size})
	}})
}

// pieces reads an object of a known size, at the pace of the table's rounds.
type pieces struct {
	ctx      context.Context
	cfg      *Config
	key      string
	at, size int64
	rest     []byte
}

// Read implements io.Reader.
func (p *pieces) Read(into []byte) (int, error) {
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
func (x *historyCopy) commit(ctx context.Context, t *table) error {
	id, next := int64(t.cfg.Random()>>1), Offsets{Seq: 1, Owner: t.cfg.Owner, Marks: x.history.marks}
	manifests, err := listAdded(ctx, t, id, x.files)
	if err != nil {
		return err
	}
	summary := summarize(&change{files: x.files, summary: ice.Properties{SummarySeq: strconv.FormatUint(next.Seq, 10), SummaryHash: next.Hash()}}, nil)
	summary[PropertyTruncated] = x.history.properties[PropertyTruncated]
	s, err := t.child(ctx, id, 0, &icetable.Summary{Operation: icetable.OpAppend, Properties: summary}, next, manifests)
	if err != nil {
		return err
	}
	properties := ice.Properties{PropertyOffsets: next.String()}
	maps.Copy(properties, x.history.properties)
	return t.send(ctx, t.requirements(), append([]icetable.Update{icetable.NewAddSnapshotUpdate(s), moveMain(t.meta, id)}, setProperties(properties)...))
}
