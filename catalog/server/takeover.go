package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"tidewater/catalog"
	"tidewater/internal/tablename"
)

// TakeOver transfers every table, and each of names (tables that do not exist yet), to this
// server's incarnation. Afterwards a server of an earlier incarnation cannot commit, create or drop
// anything under those names. Its earlier commits remain. A restore calls TakeOver after it has
// claimed its incarnation and before it reads the ends of the logs in the bucket. It repeats the
// call after an error. No single name or table fails it: the errors are those of the store, and of
// a later incarnation.
func (s *Server) TakeOver(ctx context.Context, names ...catalog.Ident) error {
	var dirs []string
	for _, n := range names {
		// No table can be created under an invalid name, so such a name needs no fence.
		if n.Validate() == nil && tablename.CheckNewNamespace(n.Namespace) == nil {
			dirs = append(dirs, s.tableSeries(n).dir)
		}
	}
	made, _, err := s.tableDirs(ctx)
	if err != nil {
		return err
	}
	dirs = slices.AppendSeq(dirs, maps.Keys(made))
	slices.Sort(dirs)
	dirs = slices.Compact(dirs)
	return s.cfg.Concurrent.Run(ctx, len(dirs), func(ctx context.Context, i int) error {
		if err := s.takeOver(ctx, versionSeries{store: s.cfg.Store, dir: dirs[i], format: tableFormat}); err != nil {
			return fmt.Errorf("take over %s: %w", dirs[i], err)
		}
		return nil
	})
}

// tableDirs returns the folders of the series of all names that tables have or had. Each has the
// highest number of its series, or 0 if the list has skipped that. It also counts the namespaces,
// including dropped ones.
func (s *Server) tableDirs(ctx context.Context) (dirs map[string]uint64, namespaces int, _ error) {
	dirs = map[string]uint64{}
	namespaceDirs := map[string]bool{}
	for after := ""; ; {
		page, err := s.cfg.Store.List(ctx, s.root(), after, 1000)
		if err != nil {
			return nil, 0, storeError("list", s.root(), err)
		}
		var dir string
		for _, o := range page.Objects {
			after = pastSeries(o.Key)
			if dir = o.Key[:strings.LastIndexByte(o.Key, '/')+1]; strings.HasSuffix(dir, tableSuffix) {
				dirs[dir], _ = numberOf(o.Key, dir)
			} else if strings.HasSuffix(dir, namespaceSuffix) {
				namespaceDirs[dir] = true
			}
		}
		if !page.More {
			return dirs, len(namespaceDirs), nil
		}
		if _, cut := dirs[dir]; cut {
			dirs[dir] = 0 // the next page begins after this series
		}
	}
}

// takeOver continues one series with the same contents and this incarnation. A
// name without a table is left free.
func (s *Server) takeOver(ctx context.Context, of versionSeries) error {
	var last error
	for range attemptsMax {
		old, err := of.latest(ctx, record{})
		if err != nil {
			return err
		}
		if old.corrupt != nil {
			// The earlier incarnation cannot read the table either. A copy would hide what is left of it.
			s.cfg.Log.Warn("skipped a table whose pointer is corrupt", "error", old.corrupt)
			return nil
		}
		if err := s.fenced(old); err != nil || old.Incarnation == s.cfg.Incarnation {
			return err
		}
		next := s.newRecord(tableFormat, old.Number+1)
		next.pointLike(old)
		next.Dropped = old.Dropped || old.Number == 0
		next.RenamedTo, next.Rename, next.Topic = old.RenamedTo, old.Rename, old.Topic
		if last = of.put(ctx, next); !errors.Is(last, catalog.ErrConflict) {
			return last
		}
	}
	return last
}
