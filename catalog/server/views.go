package server

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/view"

	"tidewater/catalog"
	"tidewater/internal/guard"
	"tidewater/internal/objstore"
	"tidewater/internal/phrase"
	"tidewater/internal/tablefile"
)

// A view is stored like a table: a pointer in the series of its name, which names a metadata file.
// The pointer has the field "view". So one conditional write decides whether a table or a view gets
// a name, and a restore, a promote and a bucket move treat both alike. To all code for tables, the
// name of a view is a name without a table that is not free.

const (
	// viewWriteMax limits a view's metadata file that is written, and viewReadMax one that is read.
	// The file has the SQL of the last ten versions, and all schemas that the view ever had.
	viewWriteMax = 4 << 20
	viewReadMax  = 2 * viewWriteMax
	// viewUpdatesMax limits the updates of one commit. Each may compare all versions or schemas.
	viewUpdatesMax = 100
)

// viewEntry is a view as the store has it.
type viewEntry struct {
	record   record
	metadata view.Metadata
	raw      []byte // the metadata file
}

// AllViews returns the views of all namespaces, sorted by name. Like OtherFolders, it may lack what
// other servers have changed in the last minutes. It checks no ACL.
func (s *Server) AllViews(ctx context.Context) (all []catalog.Ident, _ error) {
	if err := s.refreshFoldersBriefly(ctx); err != nil {
		return nil, err
	}
	for _, dir := range s.known.views() {
		all = append(all, s.identAt(dir))
	}
	slices.SortFunc(all, func(a, b catalog.Ident) int {
		return cmp.Or(slices.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return all, nil
}

// LoadView returns the metadata of a view, or nil if no view has the name. It checks no ACL.
func (s *Server) LoadView(ctx context.Context, ident catalog.Ident) (view.Metadata, error) {
	e, err := s.loadView(ctx, ident)
	if errors.Is(err, errNoView) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("load view %s: %w", ident, err)
	}
	return e.metadata, nil
}

// viewPointer returns the newest pointer of a name that a view has.
func (s *Server) viewPointer(ctx context.Context, ident catalog.Ident) (record, error) {
	if err := ident.Validate(); err != nil {
		return record{}, err
	}
	// Server.current would read the metadata if a table has the name.
	series := s.tableSeries(ident)
	_, known := s.cache.get(series.dir)
	r, err := series.latest(ctx, known.record)
	if err == nil && !r.holds(aView) {
		err = aView.missing(ident)
	}
	return r, err
}

// loadView returns the view with a name. Its metadata are not cached: engines load a view once for
// each query, and nobody commits to it all the time.
func (s *Server) loadView(ctx context.Context, ident catalog.Ident) (*viewEntry, error) {
	r, err := s.viewPointer(ctx, ident)
	if err != nil {
		return nil, err
	}
	e, err := s.readView(ctx, r.Metadata)
	if err == nil {
		e.record, err = r, s.locationPolicy.checkUnmoved(r, e.metadata.Location())
	}
	if errors.Is(err, errBadMetadata) {
		return nil, publicError{fmt.Errorf("%w: %s", catalog.ErrUnreadable, phrase.Message(err.Error())),
			fmt.Sprintf("view %s cannot be read: %v; drop the view, and create it again", ident, err)}
	}
	return e, err
}

// readView reads a metadata file into an entry without a pointer.
func (s *Server) readView(ctx context.Context, uri string) (*viewEntry, error) {
	key, err := s.cfg.key(uri)
	if err != nil {
		return nil, fmt.Errorf("%w %s is not below %s/", errBadMetadata, uri, s.cfg.Root)
	}
	e := &viewEntry{}
	info, err := s.cfg.Store.Head(ctx, key)
	if err == nil {
		if info.Size > viewReadMax {
			return nil, fmt.Errorf("%w %s has %d bytes, and %d are the limit for a view", errBadMetadata, uri, info.Size, viewReadMax)
		}
		if err := reservationOf(ctx).load(viewMemory, info.Size); err != nil {
			return nil, err
		}
		e.raw, err = s.cfg.Store.Get(ctx, key, 0, viewReadMax)
	}
	if errors.Is(err, objstore.ErrNotFound) {
		return nil, fmt.Errorf("%w %s does not exist", errBadMetadata, uri)
	}
	if err != nil {
		return nil, storeError("read metadata", key, err)
	}
	size := tablefile.Measure(e.raw)
	if err := size.CheckRead(); err != nil {
		return nil, fmt.Errorf("%w %s: %w", errBadMetadata, uri, err)
	}
	if err := reservationOf(ctx).load(viewMemory, size.Counted(0)); err != nil {
		return nil, err
	}
	if late := reservationOf(ctx).decodeInTurn(ctx, func() { e.metadata, err = tablefile.View(e.raw) }); late != nil {
		return nil, late
	}
	if err != nil {
		return nil, fmt.Errorf("%w %s: %w", errBadMetadata, uri, err)
	}
	return e, nil
}

// viewMemory is the name under which a request counts the memory for its view.
const viewMemory = "view"

// writeView writes a metadata file for m, and then the pointer after old.
func (s *Server) writeView(ctx context.Context, ident catalog.Ident, old record, m view.Metadata) (*viewEntry, error) {
	if err := s.fenced(old); err != nil {
		return nil, err
	}
	raw, err := json.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode view metadata: %w", err)
	}
	if len(raw) > viewWriteMax {
		return nil, fmt.Errorf("%w: the view's metadata would have %d bytes, and %d are the limit: shorten its SQL, "+
			"lower its property %s, or drop it and create it again", catalog.ErrInvalid, len(raw), viewWriteMax, view.VersionHistorySizeKey)
	}
	size := tablefile.Measure(raw)
	if size.Deep > deepMax {
		return nil, fmt.Errorf("%w: %w", catalog.ErrInvalid, errTooDeep)
	}
	if err = size.CheckWritten(); err == nil {
		m, err = tablefile.View(raw) // only parsing the file proves that it can be read
	}
	if err != nil {
		return nil, fmt.Errorf("%w: the view's metadata would not be readable: %w", catalog.ErrInvalid, err)
	}
	uri := s.metadataURI(m.Location(), old.Number+1)
	if err := s.writeMetadata(ctx, uri, raw); err != nil {
		return nil, err
	}
	e := &viewEntry{metadata: m, raw: raw}
	return e, s.pointToView(ctx, ident, old, uri, e)
}

// pointToView writes the pointer after old for the view e, whose metadata file is at uri.
func (s *Server) pointToView(ctx context.Context, ident catalog.Ident, old record, uri string, e *viewEntry) error {
	e.record = s.newRecord(tableFormat, old.Number+1)
	e.record.View, e.record.Metadata, e.record.Table = true, uri, e.metadata.ViewUUID().String()
	e.record.MetadataIn = s.locationPolicy.metadataIn(uri, e.metadata.Location())
	return s.point(ctx, ident, &entry{record: e.record})
}

// addView gives a free name to a new view. put writes the pointer after the one that it gets.
func (s *Server) addView(ctx context.Context, ident catalog.Ident, put func(free record) (*viewEntry, error)) (*viewEntry, error) {
	for range attemptsMax {
		free, err := s.vacant(ctx, ident, aView)
		if err == nil {
			err = s.fenced(free)
		}
		if err != nil {
			return nil, err
		}
		// After a conflict, vacant says who has the name.
		if e, err := put(free); !errors.Is(err, catalog.ErrConflict) {
			return e, err
		}
	}
	return nil, catalog.ErrConflict
}

// viewChange is a commit to a view.
type viewChange struct {
	Requirements view.Requirements `json:"requirements"`
	Updates      view.Updates      `json:"updates"`
}

// commitView applies a change if its requirements are met. mayPlace checks a new location.
func (s *Server) commitView(ctx context.Context, ident catalog.Ident, c viewChange, mayPlace func(string) error) (*viewEntry, error) {
	if len(c.Updates) > viewUpdatesMax {
		return nil, fmt.Errorf("%w: the commit has %d updates, and %d are the limit: split it", catalog.ErrInvalid, len(c.Updates), viewUpdatesMax)
	}
	placed := "" // a commit that lost a race has its metadata file there when it is tried again
	for range attemptsMax {
		old, err := s.loadView(ctx, ident)
		if err != nil {
			return nil, err
		}
		next, err := inTurn(ctx, func() (view.Metadata, error) { return c.apply(old.metadata) })
		if err != nil || next == nil {
			return old, err
		}
		if location := next.Location(); location != old.metadata.Location() && location != placed {
			if err := mayPlace(location); err != nil {
				return nil, err
			}
			placed = location
		}
		if e, err := s.writeView(ctx, ident, old.record, next); !errors.Is(err, catalog.ErrConflict) {
			return e, err
		}
	}
	return nil, catalog.ErrConflict
}

// apply returns the view after the change, or nil if that changes nothing.
func (c viewChange) apply(old view.Metadata) (view.Metadata, error) {
	for _, r := range c.Requirements {
		if err := r.Validate(old); err != nil {
			return nil, unmet(r.GetType(), err)
		}
	}
	return buildView(func() (view.Metadata, error) {
		builder, err := view.MetadataBuilderFromBase(old)
		if err != nil {
			return nil, err
		}
		for _, u := range c.Updates {
			if err := u.Apply(builder); err != nil {
				return nil, fmt.Errorf("%s: %w", u.Action(), err)
			}
		}
		if !builder.HasChanges() {
			return nil, nil
		}
		return builder.Build()
	})
}

// buildView calls Iceberg's library with what a client has sent, and blames the client for errors.
func buildView(build func() (view.Metadata, error)) (m view.Metadata, err error) {
	err = guard.Call(func() error { m, err = build(); return err })
	if _, panicked := errors.AsType[*guard.PanicError](err); panicked { // the library does not check for null
		err = errors.New("a schema or a version of the view is missing or incomplete")
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errInvalidView, err)
	}
	return m, nil
}

// dropView takes a view out of the catalog, also one that cannot be read. Its metadata files stay.
func (s *Server) dropView(ctx context.Context, ident catalog.Ident) error {
	for range attemptsMax {
		old, err := s.viewPointer(ctx, ident)
		if err == nil {
			err = s.fenced(old)
		}
		if err != nil {
			return err
		}
		r := s.newRecord(tableFormat, old.Number+1)
		r.pointLike(old)
		r.Dropped = true
		if err := s.point(ctx, ident, &entry{record: r}); !errors.Is(err, catalog.ErrConflict) {
			return err
		}
	}
	return catalog.ErrConflict
}
