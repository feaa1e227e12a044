package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/google/uuid"

	"tidewater/catalog"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
)

// A rename writes two objects, one in the series of each name:
//
//	old name   N+1: dropped, renamed-to NEW, rename R
//	new name   M+1: the table, rename R
//	old name   N+2: dropped
//
// The old name goes first, so that a table never has two names, which two writers could
// commit to. If the second object is missing, the table has no name until the rename is
// completed: by the same rename, or by whoever wants to give the old name to another table
// (vacant). R tells a rename that was completed, from a table that had the new name before.
// All this holds for views, too.

// RenameTable implements catalog.Catalog.
func (s *Server) RenameTable(ctx context.Context, from, to catalog.Ident, id uuid.UUID) error {
	if err := s.rename(ctx, from, to, aTable, id); err != nil {
		return fmt.Errorf("rename table %s to %s: %w", from, to, err)
	}
	return nil
}

func (s *Server) rename(ctx context.Context, from, to catalog.Ident, k kind, id uuid.UUID) error {
	old, err := s.current(ctx, from)
	if err == nil && k == aTable {
		err = old.fault
	}
	if err != nil {
		return err
	}
	target := append(slices.Clone(to.Namespace), to.Name)
	if !old.record.holds(k) {
		if !old.record.Dropped || old.record.kind() != k || !slices.Equal(old.record.RenamedTo, target) {
			return k.missing(from)
		}
		return s.completeRename(ctx, from, old.record, nil)
	}
	if id != uuid.Nil && old.record.Table != id.String() {
		return fmt.Errorf("%w: %s is another one now", catalog.ErrNoTable, from)
	}
	free, err := s.vacant(ctx, to, k)
	if err != nil {
		return renameRefused(from, to, err)
	}
	if err := errors.Join(s.fenced(old.record), s.fenced(free)); err != nil {
		return err
	}
	gone := s.newRecord(tableFormat, old.record.Number+1)
	gone.pointLike(old.record)
	gone.Dropped, gone.RenamedTo, gone.Rename = true, target, s.cfg.UUID().String()
	if k == aTable {
		gone.Topic = s.topicAfter(old, old.metadata)
	}
	if err := s.point(ctx, from, &entry{record: gone}); err != nil {
		return err
	}
	return s.completeRename(ctx, from, gone, old)
}

// moving reports whether the table of a dropped name is on its way to another name, and so
// has none.
func (s *Server) moving(ctx context.Context, gone record, known *arrivals) (bool, error) {
	last := len(gone.RenamedTo) - 1
	if last < 0 {
		return false, nil
	}
	arrived, err := s.arrived(ctx, catalog.Ident{Namespace: gone.RenamedTo[:last], Name: gone.RenamedTo[last]}, gone, known)
	return !arrived, err
}

// completeRename finishes the rename that gone, the newest record of the name from, describes. It
// creates the new name unless the table already had it, and then removes the reference to the new
// name from the old one. loaded is the table, or nil if the caller does not have it. A second load
// could fail for lack of memory while the table has no name.
func (s *Server) completeRename(ctx context.Context, from catalog.Ident, gone record, loaded *entry) error {
	last := len(gone.RenamedTo) - 1
	to := catalog.Ident{Namespace: gone.RenamedTo[:last], Name: gone.RenamedTo[last]}
	arrived, err := s.arrived(ctx, to, gone, &arrivals{})
	if err != nil {
		return err
	}
	if !arrived {
		free, err := s.latest(ctx, to)
		if err != nil {
			return err
		}
		if free.record.holds(free.record.kind()) {
			return fmt.Errorf("%w: table %s, and the table that was %s is on its way to that name; rename %s first", catalog.ErrExists, to, from, to)
		}
		if err := errors.Join(s.fenced(gone), s.fenced(free.record)); err != nil {
			return err
		}
		r := s.newRecord(tableFormat, free.record.Number+1)
		r.pointLike(gone)
		r.Rename, r.Topic = gone.Rename, gone.Topic
		e := &entry{record: r}
		if !r.View {
			if loaded == nil {
				if loaded, err = s.readMetadata(ctx, s.tableSeries(from).dir, gone.Metadata); err != nil {
					return err
				}
			}
			// A table whose file was overwritten gets its new name all the same, so that it can be dropped.
			e = loaded.under(r)
			e.fault = s.locationPolicy.checkUnmoved(r, e.metadata.Location())
		}
		if err := s.point(ctx, to, e); err != nil {
			return err
		}
	}
	r := s.newRecord(tableFormat, gone.Number+1)
	r.pointLike(gone)
	r.Dropped = true
	if err := s.point(ctx, from, &entry{record: r}); err != nil && !errors.Is(err, catalog.ErrConflict) { // in a conflict another table has it
		s.cfg.Log.Warn("failed to finish a table rename; the old name still redirects to the new one", "table", from.String(), "error", err)
	}
	return nil
}

// arrived reports whether the rename of gone was completed: the table has its new name, or
// had it by this rename and left it since.
func (s *Server) arrived(ctx context.Context, to catalog.Ident, gone record, known *arrivals) (bool, error) {
	if err := to.Validate(); err != nil {
		return false, err
	}
	series := s.tableSeries(to)
	now, err := series.latest(ctx, s.cache.pointer(series.dir))
	if err != nil {
		return false, err
	}
	if !now.Dropped && now.Table == gone.Table {
		return true, nil
	}
	// A table without a name gets no commits, so its metadata file stays. If the file is gone,
	// the table arrived and left again, and its record there was cleaned.
	key, err := s.cfg.key(gone.Metadata)
	if err != nil {
		return false, err
	}
	if _, err := s.cfg.Store.Head(ctx, key); errors.Is(err, objstore.ErrNotFound) {
		return true, nil
	} else if err != nil {
		return false, storeError("look up metadata", key, err)
	}
	if gone.Rename == "" {
		return false, nil
	}
	renames, err := known.at(ctx, series, s.cfg.Concurrent)
	return renames[gone.Rename], err
}

// arrivals remembers the renames in the pointers of each name, for one reading of the catalog. Any
// number of unfinished renames can lead to one name with a thousand pointers.
type arrivals struct{ byName sync.Map }

// at returns the ids of the renames in a series. It reads each series once.
func (a *arrivals) at(ctx context.Context, series versionSeries, concurrent parallel.Func) (map[string]bool, error) {
	read, _ := a.byName.LoadOrStore(series.dir, sync.OnceValues(func() (map[string]bool, error) {
		numbers, err := series.list(ctx)
		if err != nil {
			return nil, err
		}
		renames := map[string]bool{}
		var mu sync.Mutex // guards renames
		const readers = 4 // many names can be read at once, too
		return renames, concurrent.Run(ctx, readers, func(ctx context.Context, first int) error {
			for i := first; i < len(numbers); i += readers {
				r, _, err := series.get(ctx, numbers[i].number)
				if err != nil {
					return err
				}
				mu.Lock()
				renames[r.Rename] = true
				mu.Unlock()
			}
			return nil
		})
	}))
	return read.(func() (map[string]bool, error))()
}
