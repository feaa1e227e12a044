package server

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"weak"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"tidewater/catalog"
	"tidewater/internal/guard"
	"tidewater/internal/objstore"
	"tidewater/internal/phrase"
	"tidewater/internal/tablefile"
)

// Table properties by which engines bound the metadata files of the past.
const deleteAfterCommit = "write.metadata.delete-after-commit.enabled"

// latest returns the newest pointer of a name and, if a table has the name, its
// metadata.
func (s *Server) latest(ctx context.Context, ident catalog.Ident) (*entry, error) {
	e, err := s.current(ctx, ident)
	if err == nil && e.fault != nil {
		return nil, e.fault
	}
	return e, err
}

// current is latest, but returns a table that cannot be read as an entry with a fault. Such a table
// still has an owner, and can be dropped or replaced. If only the metadata fail to load, the error
// comes with an entry, too. It shows that the table exists, so callers check rights first.
func (s *Server) current(ctx context.Context, ident catalog.Ident) (*entry, error) {
	if err := ident.Validate(); err != nil {
		return nil, err
	}
	series := s.tableSeries(ident)
	found, known := s.cache.get(series.dir)
	inCache := weak.Make(found) // the store can be slow, and the request has no room for the entry yet
	r, err := series.latest(ctx, known.record)
	if err != nil {
		return nil, err
	}
	if cached := inCache.Value(); cached != nil && cached.record.Commit == r.Commit {
		// Its client may read the answer long after the cache has dropped the table.
		if cached, err = reservationOf(ctx).loadCached(series.dir, cached); err != nil {
			return &entry{record: r, fault: err}, err
		} else if cached != nil {
			return cached, nil
		}
	}
	e, fault := &entry{}, r.corrupt
	if r.holds(aTable) && fault == nil {
		if e, err = s.readMetadata(ctx, series.dir, r.Metadata); err == nil {
			err = s.locationPolicy.checkUnmoved(r, e.metadata.Location())
		}
		if errors.Is(err, errBadMetadata) {
			fault = err
		} else if err != nil {
			return &entry{record: r, fault: err}, err
		}
	}
	if fault != nil {
		return &entry{record: r, fault: fmt.Errorf("%w: %s; drop the table, or register other metadata for it",
			catalog.ErrUnreadable, phrase.Message(fault.Error()))}, nil
	}
	if known.record.Commit == r.Commit {
		e.writtenAt = known.writtenAt
	}
	if e.record = r; r.Number != 0 {
		s.cache.keep(series.dir, e)
	}
	return e, nil
}

// existing is latest for a table that must exist.
func (s *Server) existing(ctx context.Context, ident catalog.Ident) (*entry, error) {
	e, err := s.latest(ctx, ident)
	if err != nil {
		return nil, err
	}
	if e.record.holds(aView) {
		return nil, fmt.Errorf("%w: %w", aTable.missing(ident), catalog.ErrView)
	}
	if e.metadata == nil {
		return nil, aTable.missing(ident)
	}
	return e, nil
}

// errBadMetadata: a metadata file is missing, malformed, too large, or in another bucket.
var errBadMetadata = errors.New("metadata file")

// readMetadata reads a metadata file into an entry without a pointer. It counts as memory of the
// request for the table with this name.
func (s *Server) readMetadata(ctx context.Context, name, uri string) (*entry, error) {
	key, err := s.cfg.key(uri)
	if err != nil {
		return nil, fmt.Errorf("%w %s is not below %s/", errBadMetadata, uri, s.cfg.Root)
	}
	var raw []byte
	p := reservationOf(ctx)
	if p != nil {
		var info objstore.Info
		if info, err = s.cfg.Store.Head(ctx, key); err == nil {
			if err := p.load(name, min(info.Size, metadataBytesMax)); err != nil {
				return nil, err
			}
		}
	} else {
		// The committers of all tables may start at once, so they take turns.
		if err := s.loading.Acquire(ctx, 1); err != nil {
			return nil, fmt.Errorf("read metadata file %s: %w", uri, err)
		}
		defer s.loading.Release(1)
	}
	if err == nil {
		raw, err = s.cfg.Store.Get(ctx, key, 0, metadataBytesMax)
	}
	if errors.Is(err, objstore.ErrNotFound) {
		return nil, fmt.Errorf("%w %s does not exist", errBadMetadata, uri)
	}
	if err != nil {
		return nil, storeError("read metadata", key, err)
	}
	size := tablefile.Measure(raw)
	if err := size.CheckRead(); err != nil {
		return nil, fmt.Errorf("%w %s: %w", errBadMetadata, uri, err)
	}
	e := &entry{raw: raw, bytes: size.Counted(len(raw))}
	if err := cmp.Or(p.load(name, e.bytes), reserveLarge(ctx, e.bytes)); err != nil {
		return nil, err
	}
	if late := p.decodeInTurn(ctx, func() { err = s.decode(ctx, e, uri) }); late != nil {
		return nil, late
	}
	if err != nil {
		return nil, err
	}
	return e, nil
}

// decode sets the metadata of e from its text, which is the file at uri.
func (s *Server) decode(ctx context.Context, e *entry, uri string) error {
	release, err := s.claimMemory(ctx, e.bytes)
	if err != nil {
		return err
	}
	defer release()
	if e.metadata, err = tablefile.Metadata(e.raw); err != nil {
		return fmt.Errorf("%w %s: %w", errBadMetadata, uri, err)
	}
	return nil
}

// encodeMetadata returns an entry for m without a pointer. routine says that m is the result of a
// routine change of old (encode.go).
func encodeMetadata(ctx context.Context, old *entry, m table.Metadata, routine bool) (e *entry, err error) {
	e = &entry{}
	if routine && m.Version() == 2 {
		e.metadata = m
		e.raw, e.snapshots, err = encodeV2(m, old.snapshots)
	} else {
		e.raw, err = json.Marshal(m)
	}
	if err != nil {
		return nil, fmt.Errorf("encode table metadata: %w", err)
	}
	if len(e.raw) > metadataWriteMax {
		return nil, fmt.Errorf("%w: the table's metadata would have %d bytes, and %d are the limit: remove properties, columns or snapshots",
			catalog.ErrInvalid, len(e.raw), metadataWriteMax)
	}
	size := tablefile.Measure(e.raw)
	e.bytes = size.Counted(len(e.raw))
	// Records can make a table deeper than deepMax. Clients may then still commit to it.
	if byClient := reservationOf(ctx) != nil; byClient && size.Deep > deepMax && size.Deep > tablefile.Measure(old.raw).Deep {
		return nil, fmt.Errorf("%w: %w", catalog.ErrInvalid, errTooDeep)
	}
	// Other changes can be of any kind, so only parsing their file proves that it can be read.
	if err = size.CheckWritten(); err == nil && e.metadata == nil {
		e.metadata, err = tablefile.Metadata(e.raw)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: the table's metadata would not be readable: %w", catalog.ErrInvalid, err)
	}
	return e, nil
}

// metadataURI returns a new name for the metadata file of the pointer with this number.
func (s *Server) metadataURI(location string, number uint64) string {
	return fmt.Sprintf("%s/metadata/%05d-%s.metadata.json", strings.TrimSuffix(location, "/"), number-1, s.cfg.UUID())
}

// writeMetadata writes a metadata file under a name from metadataURI.
func (s *Server) writeMetadata(ctx context.Context, uri string, raw []byte) error {
	key, err := s.cfg.key(uri)
	if err != nil {
		return err
	}
	// The name is unique, so an object found there is this one, whose reply was lost.
	if err := s.cfg.Store.PutIfAbsent(ctx, key, raw); err != nil && !errors.Is(err, objstore.ErrExists) {
		return storeError("write metadata", key, err)
	}
	return nil
}

// encodeNext returns the metadata file and the pointer after old, and writes neither. For routine,
// see encodeMetadata.
func (s *Server) encodeNext(ctx context.Context, old *entry, m table.Metadata, routine bool) (*entry, error) {
	if err := s.fenced(old.record); err != nil {
		return nil, err
	}
	release, err := s.claimMemory(ctx, old.bytes)
	if err != nil {
		return nil, err
	}
	defer release()
	e, err := encodeMetadata(ctx, old, m, routine)
	if err != nil {
		return nil, err
	}
	uri := s.metadataURI(e.metadata.Location(), old.record.Number+1)
	r := s.newRecord(tableFormat, old.record.Number+1)
	r.Metadata, r.Table, r.Topic = uri, m.TableUUID().String(), s.topicAfter(old, m)
	r.MetadataIn = inLocation
	return e.under(r), nil
}

func (s *Server) point(ctx context.Context, ident catalog.Ident, e *entry) error {
	series := s.tableSeries(ident)
	e.writtenAt = s.cfg.Now()
	if err := series.put(ctx, e.record); err != nil {
		return err
	}
	if e.fault == nil { // else the next load finds the fault itself
		s.cache.keep(series.dir, e)
	}
	s.known.update(series.dir, e.record, s.locationPolicy.folderOf(e.record))
	s.clean(ctx, series, e.record.Number)
	return nil
}

func (s *Server) tableOf(ident catalog.Ident, e *entry) *catalog.Table {
	return &catalog.Table{Ident: ident, Metadata: e.metadata, MetadataLocation: e.record.Metadata, MetadataBytes: e.bytes, Config: s.cfg.ClientConfig}
}

// LoadTable returns the table as the store has it. It does not freshen.
func (s *Server) LoadTable(ctx context.Context, ident catalog.Ident) (*catalog.Table, error) {
	var e *entry
	err := inLargeRoom(ctx, s.large, func(ctx context.Context) (err error) {
		e, err = s.existing(ctx, ident)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("load table %s: %w", ident, err)
	}
	return s.tableOf(ident, e), nil
}

// MetadataBytes returns catalog.Table.MetadataBytes as of the last load or commit, or 0 if the
// cache has lost even the table's pointer. It reads nothing.
func (s *Server) MetadataBytes(ident catalog.Ident) int64 {
	_, known := s.cache.get(s.tableSeries(ident).dir)
	return known.bytes
}

// CreateTable makes an empty table.
func (s *Server) CreateTable(ctx context.Context, request catalog.CreateRequest) (*catalog.Table, error) {
	e, err := s.create(ctx, request, false)
	if err != nil {
		return nil, fmt.Errorf("create table %s: %w", request.Ident, err)
	}
	return s.tableOf(request.Ident, e), nil
}

// create makes a table, or with staged only its metadata for a commit to come.
func (s *Server) create(ctx context.Context, request catalog.CreateRequest, staged bool) (*entry, error) {
	ident := request.Ident
	old, err := s.vacant(ctx, ident, aTable)
	if err != nil {
		return nil, err
	}
	m, err := s.newMetadata(ctx, request)
	if err != nil {
		return nil, err
	}
	if staged {
		return &entry{metadata: m}, nil
	}
	e, err := s.stage(ctx, tableChange{}, &entry{record: old}, m)
	if err == nil {
		err = s.point(ctx, ident, e)
	}
	if errors.Is(err, catalog.ErrConflict) {
		return nil, aTable.taken(ident, aTable)
	}
	return e, err
}

// vacant returns the newest record of a name that no table or view has, in a namespace that exists.
func (s *Server) vacant(ctx context.Context, ident catalog.Ident, wanted kind) (record, error) {
	e, err := s.latest(ctx, ident)
	if err != nil {
		return record{}, err
	}
	if len(e.record.RenamedTo) > 0 {
		// A rename of the last table was cut off. Complete it now: a new table would hide it.
		if err := s.completeRename(ctx, ident, e.record, nil); err != nil {
			return record{}, err
		}
		if e, err = s.latest(ctx, ident); err != nil {
			return record{}, err
		}
	}
	if holder := e.record.kind(); e.record.holds(holder) {
		return record{}, wanted.taken(ident, holder)
	}
	if _, err := s.namespace(ctx, ident.Namespace); err != nil {
		return record{}, err
	}
	if e.record.Number == 0 {
		return e.record, s.known.admitName(ctx)
	}
	return e.record, nil
}

func (s *Server) newMetadata(ctx context.Context, request catalog.CreateRequest) (table.Metadata, error) {
	if request.Schema == nil || request.Schema.NumFields() == 0 {
		return nil, fmt.Errorf("%w: a table needs a schema with at least one field", catalog.ErrInvalid)
	}
	spec, order := request.Spec, table.UnsortedSortOrder
	if spec == nil {
		spec = iceberg.UnpartitionedSpec
	}
	if request.SortOrder != nil {
		order = *request.SortOrder
	}
	if err := cmp.Or(checkSources(request.Schema, spec.Fields()), checkSources(request.Schema, order.Fields())); err != nil {
		return nil, err
	}
	id := s.cfg.UUID()
	location := strings.TrimSuffix(request.Location, "/")
	if location == "" {
		var err error
		if location, err = s.locationPolicy.defaultLocation(ctx, request.Ident, id.String()); err != nil {
			return nil, err
		}
	}
	if _, err := s.cfg.key(location); err != nil {
		return nil, err
	}
	var m table.Metadata
	var err error
	build := func() {
		m, err = table.NewMetadataWithUUID(request.Schema, spec, order, location, request.Properties, id)
	}
	if late := reservationOf(ctx).decodeInTurn(ctx, build); late != nil {
		return nil, late
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", catalog.ErrInvalid, tablefile.BriefError(err))
	}
	return m, nil
}

// DropTable takes the table out of the catalog. With purge, Purge deletes its files later.
func (s *Server) DropTable(ctx context.Context, ident catalog.Ident, purge bool) error {
	return s.dropTable(ctx, ident, uuid.Nil, purge, false)
}

// RemoveTable is DropTable for a table whose time of grace is over: its files go with the next
// Purge. If a table with another uuid has the name by now, the error is catalog.ErrNoTable.
func (s *Server) RemoveTable(ctx context.Context, ident catalog.Ident, id uuid.UUID) error {
	return s.dropTable(ctx, ident, id, true, true)
}

// dropTable drops the table with this uuid, or with uuid.Nil whichever has the name.
func (s *Server) dropTable(ctx context.Context, ident catalog.Ident, id uuid.UUID, purge, atOnce bool) error {
	for range attemptsMax {
		e, err := s.current(ctx, ident)
		if err == nil && e.metadata == nil && e.fault == nil {
			err = aTable.missing(ident)
		}
		if err != nil {
			return fmt.Errorf("drop table %s: %w", ident, err)
		}
		if id != uuid.Nil && e.record.Table != id.String() {
			return fmt.Errorf("drop table %s: %w: another one has the name now", ident, catalog.ErrNoTable)
		}
		if err := s.fenced(e.record); err != nil {
			return fmt.Errorf("drop table %s: %w", ident, err)
		}
		r := s.newRecord(tableFormat, e.record.Number+1)
		r.pointLike(e.record)
		r.Dropped, r.Topic = true, e.record.Topic
		if purge && e.fault == nil { // else nothing says which files the table has
			// Before the pointer, so that a crash in between leaves no table without a purge. If
			// the pointer is not written, the purge finds the table alive and does nothing.
			if err := s.markPurge(ctx, r, atOnce); err != nil {
				return fmt.Errorf("drop table %s: %w", ident, err)
			}
		}
		err = s.point(ctx, ident, &entry{record: r})
		if purge && errors.Is(err, errTaken) {
			_ = s.deletePurge(ctx, r) // if the object stays, Purge checks the table as above
		}
		if errors.Is(err, catalog.ErrConflict) {
			continue
		}
		if err != nil {
			return fmt.Errorf("drop table %s: %w", ident, err)
		}
		return nil
	}
	return fmt.Errorf("drop table %s: %w", ident, catalog.ErrConflict)
}

// registerTable puts a metadata file that exists under a name.
func (s *Server) registerTable(ctx context.Context, ident catalog.Ident, uri string, overwrite bool) (*entry, error) {
	e, err := s.readMetadata(ctx, uri, uri)
	if errors.Is(err, errBadMetadata) {
		err = fmt.Errorf("%w: %w", catalog.ErrInvalid, err)
	}
	if err == nil {
		err = checkHistory(nil, e.metadata)
	}
	if err != nil {
		return nil, err
	}
	old, err := s.current(ctx, ident)
	if err != nil {
		return nil, err
	}
	before := old.record
	if old.metadata == nil && old.fault == nil || !overwrite {
		if before, err = s.vacant(ctx, ident, aTable); err != nil {
			return nil, err
		}
	}
	if err := s.fenced(before); err != nil {
		return nil, err
	}
	r := s.newRecord(tableFormat, before.Number+1)
	r.Metadata, r.Table, r.Topic = uri, e.metadata.TableUUID().String(), s.topicAfter(old, e.metadata)
	r.MetadataIn = s.locationPolicy.metadataIn(uri, e.metadata.Location())
	if r.Topic == "" && r.Table == old.record.Table && ownerOf(e.metadata) != "" {
		r.Topic = old.record.Topic // the table was dropped or unreadable, and its topic is gone
	}
	e.record = r
	if err := s.point(ctx, ident, e); err != nil {
		return nil, err
	}
	if err := s.unmarkPurge(ctx, r.Table); err != nil {
		s.cfg.Log.Warn("failed to cancel the purge of a table that was registered; do not drop it before --delete-grace is over",
			"table", ident.String(), "error", err)
	}
	return e, nil
}

// dropOldMetadata deletes metadata files that a commit pushed out of the log,
// if the table's properties enable it. Clients over HTTP do that themselves after their
// commit, so only callers in this process have it done for them.
func (s *Server) dropOldMetadata(ctx context.Context, ident catalog.Ident, before, after table.Metadata) {
	if on, err := strconv.ParseBool(after.Properties()[deleteAfterCommit]); err != nil || !on {
		return
	}
	kept := map[string]bool{}
	for f := range after.PreviousFiles() {
		kept[f.MetadataFile] = true
	}
	var old []string
	for f := range before.PreviousFiles() {
		if key, err := s.cfg.key(f.MetadataFile); err == nil && !kept[f.MetadataFile] {
			old = append(old, key)
		}
	}
	if len(old) == 0 {
		return
	}
	s.deleteMetadata(ctx, ident, after.Location(), old)
}

// postponedMax limits the deletions that wait for a reading of all folders. Each has a goroutine.
const postponedMax = 1000

// deleteMetadata deletes metadata files of a table. It only logs an error.
func (s *Server) deleteMetadata(ctx context.Context, ident catalog.Ident, location string, keys []string) {
	// A user may have registered one of these files under a second name.
	try := func(ctx context.Context) (err error) {
		folder := s.locationPolicy.files().Folder(location)
		if folder.Others, err = s.OtherFolders(ctx, ident); err == nil {
			_, err = folder.Delete(ctx, keys...)
		}
		return err
	}
	report := func(err error) {
		if err != nil && !errors.Is(err, objstore.ErrDeleteRefused) {
			s.cfg.Log.Warn("failed to delete old metadata files", "files", len(keys), "error", err)
		}
	}
	if err := try(ctx); !errors.Is(err, errStillReading) || s.known.postponed.Load() >= postponedMax {
		report(err)
		return
	}
	// The commit must not wait for that reading, and nothing else would delete these files.
	s.known.postponed.Add(1)
	go func() {
		defer s.known.postponed.Add(-1)
		ctx, stop := context.WithTimeout(context.Background(), readingTimeMax)
		defer stop()
		err := s.refreshFolders(ctx)
		if err == nil {
			err = guard.Call(func() error { return try(ctx) })
		}
		report(err)
	}()
}
