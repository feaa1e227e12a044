package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"tidewater/catalog"
	"tidewater/internal/objstore"
	"tidewater/internal/tablefile"
)

// Table properties by which engines bound the metadata files of the past.
const deleteAfterCommit = "write.metadata.delete-after-commit.enabled"

// latest returns the newest pointer of a name and, unless it is dropped, the
// metadata it names.
func (s *Server) latest(ctx context.Context, ident catalog.Ident) (*entry, error) {
	if err := ident.Validate(); err != nil {
		return nil, err
	}
	series := s.tableSeries(ident)
	var known record
	cached := s.cachedEntry(series.dir)
	if cached != nil {
		known = cached.record
	}
	r, err := series.latest(ctx, known)
	if err != nil {
		return nil, err
	}
	if cached != nil && cached.record.Commit == r.Commit {
		// Its client may read the answer long after the cache has dropped the table.
		return cached, partOf(ctx).load(series.dir, int64(len(cached.raw)))
	}
	e := &entry{record: r}
	if r.Number != 0 && !r.Dropped {
		if e.metadata, e.raw, err = s.readMetadata(ctx, series.dir, r.Metadata); err != nil {
			return nil, err
		}
	}
	if r.Number != 0 {
		s.keep(series.dir, e)
	}
	return e, nil
}

// existing is latest for a table that must exist.
func (s *Server) existing(ctx context.Context, ident catalog.Ident) (*entry, error) {
	e, err := s.latest(ctx, ident)
	if err != nil {
		return nil, err
	}
	if e.metadata == nil {
		return nil, fmt.Errorf("%w: %s", catalog.ErrNoTable, ident)
	}
	return e, nil
}

// readMetadata reads a metadata file. It counts as memory of the request for the table with this
// name.
func (s *Server) readMetadata(ctx context.Context, name, uri string) (table.Metadata, []byte, error) {
	key, err := s.cfg.key(uri)
	if err != nil {
		return nil, nil, err
	}
	var raw []byte
	if p := partOf(ctx); p != nil {
		var info objstore.Info
		if info, err = s.cfg.Store.Head(ctx, key); err == nil {
			if err := p.load(name, min(info.Size, metadataBytesMax)); err != nil {
				return nil, nil, err
			}
		}
	} else {
		// The committers of all tables may start at once, so they take turns.
		if err := s.loading.Acquire(ctx, 1); err != nil {
			return nil, nil, fmt.Errorf("read metadata file %s: %w", uri, err)
		}
		defer s.loading.Release(1)
	}
	if err == nil {
		raw, err = s.cfg.Store.Get(ctx, key, 0, metadataBytesMax)
	}
	if errors.Is(err, objstore.ErrNotFound) {
		return nil, nil, fmt.Errorf("%w: metadata file %s does not exist", catalog.ErrInvalid, uri)
	}
	if err != nil {
		return nil, nil, storeError("read metadata", key, err)
	}
	m, _, err := tablefile.Metadata(raw)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: metadata file %s: %w", catalog.ErrInvalid, uri, err)
	}
	return m, raw, nil
}

// writeMetadata writes a metadata file under a name of its own.
func (s *Server) writeMetadata(ctx context.Context, m table.Metadata, number uint64) (string, []byte, error) {
	raw, err := json.Marshal(m)
	if err != nil {
		return "", nil, fmt.Errorf("encode table metadata: %w", err)
	}
	if len(raw) > metadataWriteMax {
		return "", nil, fmt.Errorf("%w: the table's metadata would have %d bytes, and %d are the limit: remove properties, columns or snapshots", catalog.ErrInvalid, len(raw), metadataWriteMax)
	}
	uri := fmt.Sprintf("%s/metadata/%05d-%s.metadata.json", strings.TrimSuffix(m.Location(), "/"), number-1, s.cfg.UUID())
	key, err := s.cfg.key(uri)
	if err != nil {
		return "", nil, err
	}
	// The name is unique, so an object found there is this one, whose reply was lost.
	if err := s.cfg.Store.PutIfAbsent(ctx, key, raw); err != nil && !errors.Is(err, objstore.ErrExists) {
		return "", nil, storeError("write metadata", key, err)
	}
	return uri, raw, nil
}

// publish makes m the table's metadata: the file, then the pointer after old.
func (s *Server) publish(ctx context.Context, ident catalog.Ident, old record, m table.Metadata) (*entry, error) {
	e, err := s.stage(ctx, old, m)
	if err != nil {
		return nil, err
	}
	return e, s.point(ctx, ident, e)
}

// stage writes the metadata file and prepares the pointer after old.
func (s *Server) stage(ctx context.Context, old record, m table.Metadata) (*entry, error) {
	if err := s.fenced(old); err != nil {
		return nil, err
	}
	uri, raw, err := s.writeMetadata(ctx, m, old.Number+1)
	if err != nil {
		return nil, err
	}
	r := s.newRecord(tableFormat, old.Number+1)
	r.Metadata, r.Table = uri, m.TableUUID().String()
	// What the file says is what clients get; parsing it again also proves it.
	parsed, _, err := tablefile.Metadata(raw)
	if err != nil {
		return nil, fmt.Errorf("%w: metadata would not be readable: %w", catalog.ErrInvalid, err)
	}
	return &entry{record: r, metadata: parsed, raw: raw}, nil
}

func (s *Server) point(ctx context.Context, ident catalog.Ident, e *entry) error {
	series := s.tableSeries(ident)
	if err := series.put(ctx, e.record); err != nil {
		return err
	}
	s.keep(series.dir, e)
	s.clean(ctx, series, e.record.Number)
	return nil
}

func (s *Server) tableOf(ident catalog.Ident, e *entry) *catalog.Table {
	return &catalog.Table{Ident: ident, Metadata: e.metadata, MetadataLocation: e.record.Metadata, MetadataBytes: int64(len(e.raw)), Config: s.cfg.ClientConfig}
}

// LoadTable returns the table as the store has it. It does not freshen.
func (s *Server) LoadTable(ctx context.Context, ident catalog.Ident) (*catalog.Table, error) {
	e, err := s.existing(ctx, ident)
	if err != nil {
		return nil, fmt.Errorf("load table %s: %w", ident, err)
	}
	return s.tableOf(ident, e), nil
}

// MetadataBytes returns the size of a table's metadata file if the table is in the cache, as it is
// after a commit, else 0. It reads nothing.
func MetadataBytes(s *Server, ident catalog.Ident) int64 {
	if e := s.cachedEntry(s.tableSeries(ident).dir); e != nil {
		return int64(len(e.raw))
	}
	return 0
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
	old, err := s.vacant(ctx, ident)
	if err != nil {
		return nil, err
	}
	m, err := s.newMetadata(request)
	if err != nil {
		return nil, err
	}
	if staged {
		return &entry{metadata: m}, nil
	}
	e, err := s.publish(ctx, ident, old, m)
	if errors.Is(err, catalog.ErrConflict) {
		return nil, fmt.Errorf("%w: table %s", catalog.ErrExists, ident)
	}
	return e, err
}

// vacant returns the newest record of a name that no table has, in a namespace
// that exists.
func (s *Server) vacant(ctx context.Context, ident catalog.Ident) (record, error) {
	e, err := s.latest(ctx, ident)
	if err != nil {
		return record{}, err
	}
	if len(e.record.RenamedTo) > 0 {
		// A rename of the last table was cut off. Complete it now: a new table would hide it.
		if err := s.completeRename(ctx, ident, e.record); err != nil {
			return record{}, err
		}
		if e, err = s.latest(ctx, ident); err != nil {
			return record{}, err
		}
	}
	if e.metadata != nil {
		return record{}, fmt.Errorf("%w: table %s", catalog.ErrExists, ident)
	}
	if _, err := s.namespace(ctx, ident.Namespace); err != nil {
		return record{}, err
	}
	return e.record, nil
}

func (s *Server) newMetadata(request catalog.CreateRequest) (table.Metadata, error) {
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
	id := s.cfg.UUID()
	location := strings.TrimSuffix(request.Location, "/")
	if location == "" {
		location = s.defaultLocation(request.Ident, id.String())
	}
	if _, err := s.cfg.key(location); err != nil {
		return nil, err
	}
	m, err := table.NewMetadataWithUUID(request.Schema, spec, order, location, request.Properties, id)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", catalog.ErrInvalid, err)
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
		e, err := s.existing(ctx, ident)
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
		r.Dropped, r.Metadata, r.Table = true, e.record.Metadata, e.record.Table
		if purge {
			// Before the pointer, so that a crash in between leaves no table without a purge. If
			// the pointer is not written, the purge finds the table alive and does nothing.
			if err := s.markPurge(ctx, r, atOnce); err != nil {
				return fmt.Errorf("drop table %s: %w", ident, err)
			}
		}
		err = s.point(ctx, ident, &entry{record: r})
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
	m, raw, err := s.readMetadata(ctx, uri, uri)
	if err != nil {
		return nil, err
	}
	old, err := s.latest(ctx, ident)
	if err != nil {
		return nil, err
	}
	before := old.record
	if old.metadata == nil || !overwrite {
		if before, err = s.vacant(ctx, ident); err != nil {
			return nil, err
		}
	}
	if err := s.fenced(before); err != nil {
		return nil, err
	}
	r := s.newRecord(tableFormat, before.Number+1)
	r.Metadata, r.Table = uri, m.TableUUID().String()
	e := &entry{record: r, metadata: m, raw: raw}
	if err := s.point(ctx, ident, e); err != nil {
		return nil, err
	}
	if err := s.unmarkPurge(ctx, r.Table); err != nil {
		s.cfg.Log.Warn("failed to cancel the purge of a table that was registered; do not drop it before --delete-grace is over", "table", ident.String(), "error", err)
	}
	return e, nil
}

// dropOldMetadata deletes metadata files that a commit pushed out of the log,
// if the table's properties enable it. Clients over HTTP do that themselves after their
// commit, so only callers in this process have it done for them.
func (s *Server) dropOldMetadata(ctx context.Context, before, after table.Metadata) {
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
	s.deleteFiles(ctx, old)
}

func (s *Server) deleteFiles(ctx context.Context, keys []string) {
	if len(keys) == 0 {
		return
	}
	if err := objstore.DeleteIfAllowed(ctx, s.cfg.Store, keys...); err != nil {
		s.cfg.Log.Warn("failed to delete old metadata files", "files", len(keys), "error", err)
	}
}
