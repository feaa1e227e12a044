package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
)

const (
	// namespaceBytesMax limits the properties of a namespace. Many requests read them, and take no
	// memory of the pool for that. Each property counts propertyBytes more than its JSON.
	namespaceBytesMax, propertyBytes = 32 << 10, 64
	// listedBytes is the memory for a name in a list, with its record and its part of the answer.
	listedBytes = 2 << 10
	// listMemory is the name under which a request counts the memory for its list.
	listMemory = "list"
)

// checkNamespaceSize refuses properties that grow beyond their limit.
func checkNamespaceSize(before, after map[string]string) error {
	size := func(properties map[string]string) int {
		text, _ := json.Marshal(properties) // strings always have a JSON form
		return len(text) + propertyBytes*len(properties)
	}
	// So many properties are not worth encoding.
	tooMany := len(after) > max(namespaceBytesMax/propertyBytes, len(before))
	if tooMany || size(after) > max(namespaceBytesMax, size(before)) {
		return fmt.Errorf("%w: the namespace's properties would count as more than %d bytes: use fewer or shorter properties",
			catalog.ErrInvalid, namespaceBytesMax)
	}
	return nil
}

// newRecord sets the fields that every object has.
func (s *Server) newRecord(format string, number uint64) record {
	return record{Format: format, Version: recordVersion, MinReader: recordVersion, Cluster: s.cfg.ClusterID,
		Incarnation: s.cfg.Incarnation, Tenant: "default", Number: number, Commit: s.cfg.UUID().String()}
}

// fenced returns an error if a later incarnation wrote the record.
func (s *Server) fenced(r record) error {
	if r.Incarnation > s.cfg.Incarnation {
		return fmt.Errorf("%w: the catalog belongs to incarnation %d, this is %d", catalog.ErrDenied, r.Incarnation, s.cfg.Incarnation)
	}
	return nil
}

// namespace returns the newest record of an existing namespace. One whose object is corrupt or too
// large exists without properties.
func (s *Server) namespace(ctx context.Context, n catalog.Namespace) (record, error) {
	if err := n.Validate(); err != nil {
		return record{}, err
	}
	r, err := s.namespaceSeries(n).latest(ctx, record{})
	if err != nil {
		return record{}, err
	}
	if r.Number == 0 || r.Dropped {
		return r, noNamespace(n)
	}
	return r, nil
}

// createNamespace creates a namespace. Its parents need not exist.
func (s *Server) createNamespace(ctx context.Context, n catalog.Namespace, properties map[string]string) error {
	if err := n.Validate(); err != nil {
		return err
	}
	if err := checkNamespaceSize(nil, properties); err != nil {
		return err
	}
	series := s.namespaceSeries(n)
	old, err := series.latest(ctx, record{})
	if err != nil {
		return err
	}
	if old.Number != 0 && !old.Dropped {
		return namespaceExists(n)
	}
	if err := s.fenced(old); err != nil {
		return err
	}
	if old.Number == 0 {
		if err := s.known.admitName(ctx); err != nil {
			return err
		}
	}
	next := s.newRecord(namespaceFormat, old.Number+1)
	next.Properties = properties
	if err := series.put(ctx, next); errors.Is(err, catalog.ErrConflict) {
		return namespaceExists(n)
	} else if err != nil {
		return fmt.Errorf("create namespace %s: %w", n, err)
	}
	if old.Number == 0 {
		s.known.addNamespace()
	}
	return nil
}

// EnsureNamespace creates the namespace and its parents, unless they exist.
func (s *Server) EnsureNamespace(ctx context.Context, n catalog.Namespace, properties map[string]string) error {
	if err := n.Validate(); err != nil {
		return err
	}
	for depth := 1; depth <= len(n); depth++ {
		var own map[string]string
		if depth == len(n) {
			own = properties
		}
		if _, err := s.namespace(ctx, n[:depth]); !errors.Is(err, catalog.ErrNoNamespace) {
			if err != nil {
				return err
			}
			continue
		}
		if err := s.createNamespace(ctx, n[:depth], own); err != nil && !errors.Is(err, catalog.ErrExists) {
			return err
		}
	}
	return nil
}

// propertyChange is the result of an update of properties.
type propertyChange struct {
	Updated []string `json:"updated"`
	Removed []string `json:"removed"`
	Missing []string `json:"missing"`
}

func (s *Server) updateNamespace(ctx context.Context, n catalog.Namespace, set map[string]string, remove []string) (propertyChange, error) {
	change := propertyChange{Updated: []string{}, Removed: []string{}, Missing: []string{}}
	for _, key := range remove {
		if _, both := set[key]; both {
			return change, fmt.Errorf("%w: property %q is to be set and removed", errUnprocessable, key)
		}
	}
	old, err := s.namespace(ctx, n)
	if err != nil {
		return change, err
	}
	if err := s.fenced(old); err != nil {
		return change, err
	}
	next := s.newRecord(namespaceFormat, old.Number+1)
	next.Properties = maps.Clone(old.Properties)
	if next.Properties == nil {
		next.Properties = map[string]string{}
	}
	maps.Copy(next.Properties, set)
	change.Updated = append(change.Updated, slices.Sorted(maps.Keys(set))...)
	for _, key := range remove {
		if _, found := next.Properties[key]; found {
			delete(next.Properties, key)
			change.Removed = append(change.Removed, key)
		} else {
			change.Missing = append(change.Missing, key)
		}
	}
	if err := checkNamespaceSize(old.Properties, next.Properties); err != nil {
		return change, err
	}
	if err := s.namespaceSeries(n).put(ctx, next); err != nil {
		return change, fmt.Errorf("update namespace %s: %w", n, err)
	}
	s.clean(ctx, s.namespaceSeries(n), next.Number)
	return change, nil
}

func (s *Server) dropNamespace(ctx context.Context, n catalog.Namespace) error {
	old, err := s.namespace(ctx, n)
	if err != nil {
		return err
	}
	if err := s.fenced(old); err != nil {
		return err
	}
	tables, err := s.names(ctx, n, tableSuffix, anyName)
	if err != nil {
		return err
	}
	children, err := s.names(ctx, n, namespaceSuffix, anyName)
	if err != nil {
		return err
	}
	if len(tables)+len(children) > 0 {
		return fmt.Errorf("%w: %s holds %d tables or views and %d namespaces; drop them first", catalog.ErrNotEmpty, n, len(tables), len(children))
	}
	next := s.newRecord(namespaceFormat, old.Number+1)
	next.Dropped = true
	if err := s.namespaceSeries(n).put(ctx, next); err != nil {
		return fmt.Errorf("drop namespace %s: %w", n, err)
	}
	return nil
}

func anyName(string) bool { return true }

// names returns the newest records of what is directly in a namespace, by name: of the tables and
// views with tableSuffix, and of the namespaces with namespaceSuffix. Only the names that are shown
// cost a read and memory.
func (s *Server) names(ctx context.Context, n catalog.Namespace, suffix string, shown func(name string) bool) (map[string]record, error) {
	turn, err := reservationOf(ctx).awaitList()
	if err != nil {
		return nil, err
	}
	defer turn.Release()
	dir := s.namespaceDir(n)
	listed, err := s.folders(ctx, dir, func(folder string) bool {
		escaped, wanted := strings.CutSuffix(folder+"/", suffix)
		name, valid := unescape(escaped)
		return wanted && valid && shown(name)
	})
	if err != nil {
		return nil, err
	}
	folders := slices.Sorted(maps.Keys(listed))
	if suffix == namespaceSuffix {
		reading := min(len(folders), tablefs.RequestsMax) * namespaceBytesMax
		if err := reservationOf(ctx).load(listMemory, int64(max(len(listed)*listedBytes, reading))); err != nil {
			return nil, err
		}
	}
	found := map[string]record{}
	var mu sync.Mutex // guards found
	return found, s.cfg.Concurrent.Run(ctx, len(folders), func(ctx context.Context, i int) (err error) {
		folder := folders[i]
		name, _ := unescape(strings.TrimSuffix(folder+"/", suffix))
		var r record
		if suffix == tableSuffix {
			r, err = s.listedPointer(ctx, dir+folder+"/", listed[folder])
		} else {
			r, err = versionSeries{store: s.cfg.Store, dir: dir + folder + "/", format: namespaceFormat}.latestFrom(ctx, listed[folder], record{})
		}
		if err != nil || r.Number == 0 || r.Dropped {
			return err
		}
		r.Properties = nil // listedBytes has no room for them
		mu.Lock()
		defer mu.Unlock()
		found[name] = r
		return nil
	})
}

// listedPointer is versionSeries.latestFrom for the pointers of a table or view.
func (s *Server) listedPointer(ctx context.Context, dir string, listed uint64) (record, error) {
	return versionSeries{store: s.cfg.Store, dir: dir, format: tableFormat}.latestFrom(ctx, listed, s.cache.pointer(dir))
}

// folders returns the wanted folders directly in dir. They have the records of a table (NAME.table)
// or of a namespace (NAME.namespace). Each has the highest number of its series, or 0 if the list
// has skipped that.
func (s *Server) folders(ctx context.Context, dir string, wanted func(folder string) bool) (map[string]uint64, error) {
	found := map[string]uint64{}
	for after := ""; ; {
		page, err := s.cfg.Store.List(ctx, dir, after, 1000)
		if err != nil {
			return nil, storeError("list", dir, err)
		}
		folder, keep := "", false
		for _, o := range page.Objects {
			after = pastSeries(o.Key)
			if next, _, _ := strings.Cut(strings.TrimPrefix(o.Key, dir), "/"); next != folder {
				folder, keep = next, wanted(next)
			}
			if keep {
				found[folder], _ = numberOf(o.Key, dir+folder+"/")
			}
		}
		if err := reservationOf(ctx).load(listMemory, int64(len(found))*listedBytes); err != nil {
			return nil, err
		}
		if !page.More {
			return found, nil
		}
		if _, cut := found[folder]; cut {
			found[folder] = 0 // the next page may begin after this series
		} else if strings.HasPrefix(after, dir+folder+"/") {
			// The page ends in a folder that is not wanted, so skip the rest of it. No escaped name
			// begins with this byte or a higher one.
			after = max(after, dir+folder+"/~")
		}
	}
}

// ListTables returns the tables directly in the namespace, sorted by name.
func (s *Server) ListTables(ctx context.Context, n catalog.Namespace) ([]catalog.Ident, error) {
	return s.list(ctx, n, aTable, func(Target) bool { return true })
}

// list is ListTables for the tables, or the views, that are shown.
func (s *Server) list(ctx context.Context, n catalog.Namespace, k kind, shown func(Target) bool) ([]catalog.Ident, error) {
	if _, err := s.namespace(ctx, n); err != nil {
		return nil, err
	}
	tables, err := s.names(ctx, n, tableSuffix, anyName)
	if err != nil {
		return nil, err
	}
	idents := []catalog.Ident{}
	for _, name := range slices.Sorted(maps.Keys(tables)) {
		if on := (Target{Namespace: n, Table: name, View: k == aView, Topic: tables[name].Topic}); tables[name].holds(k) && shown(on) {
			idents = append(idents, on.Ident())
		}
	}
	return idents, nil
}

// listNamespaces returns the namespaces directly in parent that are shown; the root is empty.
func (s *Server) listNamespaces(ctx context.Context, parent catalog.Namespace, shown func(catalog.Namespace) bool) ([]catalog.Namespace, error) {
	if len(parent) > 0 {
		if _, err := s.namespace(ctx, parent); err != nil {
			return nil, err
		}
	}
	child := func(name string) catalog.Namespace { return append(slices.Clone(parent), name) }
	names, err := s.names(ctx, parent, namespaceSuffix, func(name string) bool { return shown(child(name)) })
	if err != nil {
		return nil, err
	}
	out := make([]catalog.Namespace, len(names))
	for i, name := range slices.Sorted(maps.Keys(names)) {
		out[i] = child(name)
	}
	return out, nil
}
