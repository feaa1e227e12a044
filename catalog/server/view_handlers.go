package server

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/view"
	"github.com/google/uuid"

	"tidewater/catalog"
)

// A view needs the same rights as a table of an engine with its name. It allows nothing else: the
// engine loads the tables of a view with the rights of its own user.

func viewOf(r *http.Request) catalog.Ident {
	return catalog.Ident{Namespace: namespaceOf(r), Name: r.PathValue("view")}
}

// mayOnView returns an error unless the client of a request has all rights to a view.
func mayOnView(r *http.Request, ident catalog.Ident, rights ...Right) error {
	for _, right := range rights {
		if err := may(r, right, Target{Namespace: ident.Namespace, Table: ident.Name, View: true}); err != nil {
			return err
		}
	}
	return nil
}

// answerView returns the answer to a load, a create, a commit and a register.
func answerView(verb string, ident catalog.Ident, e *viewEntry, err error) (int, any, error) {
	if err != nil {
		return 0, nil, fmt.Errorf("%s view %s: %w", verb, ident, err)
	}
	return http.StatusOK, map[string]any{"metadata-location": e.record.Metadata, "metadata": json.RawMessage(e.raw), "config": struct{}{}}, nil
}

func (s *Server) getViews(r *http.Request) (int, any, error) {
	found, err := s.list(r.Context(), namespaceOf(r), aView, func(on Target) bool { return may(r, Describe, on) == nil })
	return http.StatusOK, identifiers(found), err
}

// getView answers load and exists. Engines look for a view with the name of each table that they
// read, and fail on status 403. So a view that the client may not describe is missing, as in a
// list.
func (s *Server) getView(r *http.Request) (int, any, error) {
	ident := viewOf(r)
	if denied := mayOnView(r, ident, Read); denied != nil || r.Method == http.MethodHead {
		err := aView.missing(ident)
		if mayOnView(r, ident, Describe) == nil {
			_, err = s.viewPointer(r.Context(), ident)
		}
		if r.Method == http.MethodHead {
			return http.StatusNoContent, nil, err
		}
		return answerView("load", ident, nil, cmp.Or(err, denied))
	}
	e, err := s.loadView(r.Context(), ident)
	return answerView("load", ident, e, err)
}

func (s *Server) postView(r *http.Request) (int, any, error) {
	var request struct {
		Name       string             `json:"name"`
		Location   string             `json:"location"`
		Schema     *iceberg.Schema    `json:"schema"`
		Version    *view.Version      `json:"view-version"`
		Properties iceberg.Properties `json:"properties"`
	}
	if err := decode(r, &request); err != nil {
		return 0, nil, err
	}
	ident := catalog.Ident{Namespace: namespaceOf(r), Name: request.Name}
	// As for a table: the name may be one that the table of a topic is going to have.
	if err := mayOnTable(r, Create, ident, nil); err != nil {
		return 0, nil, err
	}
	if request.Schema == nil || request.Version == nil {
		return 0, nil, fmt.Errorf("%w: a view needs a schema and a view-version", catalog.ErrInvalid)
	}
	id, location := s.cfg.UUID(), s.locationPolicy.requested(request.Location)
	if location != "" {
		if err := s.mayPlace(r, ident, location); err != nil {
			return 0, nil, err
		}
	}
	e, err := s.addView(r.Context(), ident, func(free record) (_ *viewEntry, err error) {
		if location == "" {
			if location, err = s.locationPolicy.defaultLocation(r.Context(), ident, id.String()); err != nil {
				return nil, err
			}
		}
		m, err := buildView(func() (view.Metadata, error) {
			return view.NewMetadataWithUUID(request.Version, request.Schema, location, request.Properties, id)
		})
		if err != nil {
			return nil, err
		}
		return s.writeView(r.Context(), ident, free, m)
	})
	return answerView("create", ident, e, err)
}

func (s *Server) postRegisterView(r *http.Request) (int, any, error) {
	var request struct {
		Name     string `json:"name"`
		Metadata string `json:"metadata-location"`
	}
	if err := decode(r, &request); err != nil {
		return 0, nil, err
	}
	ident := catalog.Ident{Namespace: namespaceOf(r), Name: request.Name}
	if err := mayOnTable(r, AnyFile, ident, nil); err != nil {
		return 0, nil, err
	}
	e, err := s.addView(r.Context(), ident, func(free record) (*viewEntry, error) {
		e, err := s.readView(r.Context(), request.Metadata)
		if errors.Is(err, errBadMetadata) {
			err = fmt.Errorf("%w: %w", catalog.ErrInvalid, err)
		}
		if err != nil {
			return nil, err
		}
		return e, s.pointToView(r.Context(), ident, free, request.Metadata, e)
	})
	return answerView("register", ident, e, err)
}

func (s *Server) postViewCommit(r *http.Request) (int, any, error) {
	var request viewChange
	if err := decode(r, &request); err != nil {
		return 0, nil, err
	}
	ident := viewOf(r)
	// The answer has the view's metadata, so a writer must also be allowed to read.
	if err := mayOnView(r, ident, Write, Read); err != nil {
		return 0, nil, err
	}
	request.Updates = withoutLocalMoves(s.locationPolicy, request.Updates)
	e, err := s.commitView(r.Context(), ident, request, func(location string) error { return s.mayPlace(r, ident, location) })
	return answerView("commit", ident, e, err)
}

func (s *Server) deleteView(r *http.Request) (int, any, error) {
	if err := mayOnView(r, viewOf(r), Drop); err != nil {
		return 0, nil, err
	}
	if err := s.dropView(r.Context(), viewOf(r)); err != nil {
		return 0, nil, fmt.Errorf("drop view %s: %w", viewOf(r), err)
	}
	return http.StatusNoContent, nil, nil
}

func (s *Server) postRenameView(r *http.Request) (int, any, error) {
	var request renameJSON
	if err := decode(r, &request); err != nil {
		return 0, nil, err
	}
	from, to := request.Source.ident(), request.Destination.ident()
	// Other rights may apply to the new name, so the client must be allowed to read the view.
	err := mayOnView(r, from, Drop, Read)
	if err == nil {
		err = mayOnTable(r, Create, to, nil)
	}
	if err == nil {
		err = s.rename(r.Context(), from, to, aView, uuid.Nil)
	}
	if err != nil {
		return 0, nil, fmt.Errorf("rename view %s to %s: %w", from, to, err)
	}
	return http.StatusNoContent, nil, nil
}
