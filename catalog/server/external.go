package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"tidewater/catalog"
)

// Tidewater's own commands also read the tables that topics have in external catalogs. They use the
// names that these would have here. None of this is part of Iceberg's specification:
//
//	GET …/tables/{table}/external   the metadata of such a table, or no content
//	catalog.HeaderExternal          the ordinary routes list and load such tables, for DuckDB
//
// Other engines do not get these tables: the other catalog decides who reads them.

// ExternalTable is a topic's table in an external catalog.
type ExternalTable struct {
	// Ident is the name that the table would have here.
	Ident   catalog.Ident
	Catalog string
}

// getExternal answers with no content if the name is not that of an external table.
func (s *Server) getExternal(r *http.Request) (int, any, error) {
	cfg, ident := &s.cfg, identOf(r)
	// The name alone decides the topic. A table that has it in this catalog may be another topic's.
	on := targetOf(ident, nil)
	if cfg.External == nil || may(r, Read, on) != nil {
		return http.StatusNoContent, nil, nil // the ordinary load that follows reports a missing right
	}
	ctx, cancel := context.WithTimeout(r.Context(), cfg.FreshenWait+readWait)
	defer cancel()
	user, _ := r.Context().Value(clientKey{}).(Client).User() // may has found the client
	t, err := cfg.External(ctx, Load{on, user, wantsNewest(r.Header)})
	if err == nil && t != nil {
		// Another topic may have got the name since the first check.
		if on.Metadata = t.Metadata; may(r, Read, on) != nil {
			return http.StatusNoContent, nil, nil
		}
		err = reservationOf(ctx).tryReserve(t.MetadataBytes)
	}
	if err != nil {
		return 0, nil, fmt.Errorf("load table %s: %w", ident, err)
	}
	if t == nil {
		return http.StatusNoContent, nil, nil
	}
	return http.StatusOK, map[string]any{"metadata-location": t.MetadataLocation, "metadata": t.Metadata, "config": t.Config}, nil
}

func (s *Server) wantsExternal(r *http.Request) bool {
	return s.cfg.ExternalTables != nil && r.Header.Get(catalog.HeaderExternal) != ""
}

// externalsBelow returns the tables in and below a namespace that a client wants and may describe.
func (s *Server) externalsBelow(r *http.Request, n catalog.Namespace) []ExternalTable {
	if !s.wantsExternal(r) {
		return nil
	}
	return slices.DeleteFunc(s.cfg.ExternalTables(), func(t ExternalTable) bool {
		has := t.Ident.Namespace
		return len(has) < len(n) || !slices.Equal(has[:len(n)], n) || may(r, Describe, targetOf(t.Ident, nil)) != nil
	})
}

// getAnyTable answers the load of a table.
func (s *Server) getAnyTable(w http.ResponseWriter, r *http.Request) {
	if s.wantsExternal(r) {
		switch status, answer, err := s.getExternal(r); {
		case err != nil:
			s.fail(w, r, err)
			return
		case answer != nil && r.Method == http.MethodHead:
			w.WriteHeader(http.StatusNoContent)
			return
		case answer != nil:
			s.writeJSON(w, r, status, answer)
			return
		}
	}
	s.getTable(w, r)
}

// refuseIfExternal returns an error if the client loads one of the tables from an external catalog.
// A change would go to the table that the topic has left here, or make one that stays hidden.
func (s *Server) refuseIfExternal(r *http.Request, idents ...catalog.Ident) error {
	for _, ident := range idents {
		for _, t := range s.externalsBelow(r, ident.Namespace) {
			if t.Ident.String() == ident.String() {
				return fmt.Errorf("%w: table %s is in catalog %s; change it there", catalog.ErrInvalid, ident, t.Catalog)
			}
		}
	}
	return nil
}

// unlessExternal applies refuseIfExternal to the table in a request's path.
func (s *Server) unlessExternal(change answer) answer {
	return func(r *http.Request) (int, any, error) {
		if err := s.refuseIfExternal(r, identOf(r)); err != nil {
			return 0, nil, err
		}
		return change(r)
	}
}

// listAllNamespaces adds the namespaces of external tables to those of this catalog. It omits
// those in which the client has no right.
func (s *Server) listAllNamespaces(r *http.Request, parent catalog.Namespace) ([]catalog.Namespace, error) {
	found, err := s.listNamespaces(r.Context(), parent, func(n catalog.Namespace) bool { return may(r, List, Target{Namespace: n}) == nil })
	more := s.externalsBelow(r, parent)
	if err != nil && (len(more) == 0 || !errors.Is(err, catalog.ErrNoNamespace)) {
		return nil, err
	}
	for _, t := range more {
		child := t.Ident.Namespace[:min(len(parent)+1, len(t.Ident.Namespace))]
		if len(child) > len(parent) && !slices.ContainsFunc(found, func(n catalog.Namespace) bool { return slices.Equal(n, child) }) {
			found = append(found, child)
		}
	}
	return found, nil
}

// getAnyNamespace also finds a namespace that has only external tables.
func (s *Server) getAnyNamespace(r *http.Request) (int, any, error) {
	status, answer, err := s.getNamespace(r)
	switch n := namespaceOf(r); {
	case !errors.Is(err, catalog.ErrNoNamespace) || len(s.externalsBelow(r, n)) == 0:
		return status, answer, err
	case r.Method == http.MethodHead:
		return http.StatusNoContent, nil, nil
	default:
		return http.StatusOK, namespaceJSON{n, map[string]string{}}, nil
	}
}

// listedJSON is a table in a list for Tidewater's own commands.
type listedJSON struct {
	identJSON
	Catalog  string `json:"catalog,omitempty"`
	Topic    string `json:"topic,omitempty"`
	Detached string `json:"detached,omitempty"`
}

// getAllTables lists an external table in place of the one that its topic has left here.
func (s *Server) getAllTables(r *http.Request) (int, any, error) {
	if !s.wantsExternal(r) {
		return s.getTables(r)
	}
	n, byName := namespaceOf(r), map[string]listedJSON{}
	more := s.externalsBelow(r, n)
	_, err := s.list(r.Context(), n, aTable, func(on Target) bool {
		shown := may(r, Describe, on) == nil
		if shown {
			byName[on.Table] = listedJSON{identJSON: identJSON{n, on.Table}, Topic: on.Topic, Detached: s.whyDetached(on.Ident(), on.Topic)}
		}
		return shown
	})
	if err != nil && (len(more) == 0 || !errors.Is(err, catalog.ErrNoNamespace)) {
		return 0, nil, err
	}
	for _, t := range more {
		if name := t.Ident.Name; len(t.Ident.Namespace) == len(n) {
			listed := byName[name] // it still says that a table was left here
			listed.identJSON, listed.Catalog = identJSON{n, name}, t.Catalog
			byName[name] = listed
		}
	}
	all := slices.AppendSeq([]listedJSON{}, maps.Values(byName))
	slices.SortFunc(all, func(a, b listedJSON) int { return strings.Compare(a.Name, b.Name) })
	return http.StatusOK, map[string]any{"identifiers": all}, nil
}
