package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"tidewater/catalog"
)

// Replay is a request to move dead letters to their topic's table. It is not part of Iceberg's
// specification. The catalog serves it, because it has the login and the rights for tables.
type Replay struct {
	Target
	User string
	// Continue is false in the first request of a replay.
	Continue bool
}

// replays serves the requests for replays.
type replays struct {
	allowed func(*http.Request, catalog.Ident, ...Right) (*entry, error)
	run     func(context.Context, Replay) (catalog.ReplayResult, error)
}

func (p replays) post(r *http.Request) (int, any, error) {
	ident := identOf(r)
	e, err := p.allowed(r, ident, Read, Write)
	if errors.Is(err, catalog.ErrNoTable) && p.run != nil {
		err = nil // the topic's table may be in an external catalog
	}
	if err == nil && p.run == nil {
		err = fmt.Errorf("%w: this cluster does not write tables; use the one that does", catalog.ErrInvalid)
	}
	var done catalog.ReplayResult
	if err == nil {
		user, _ := r.Context().Value(clientKey{}).(Client).User() // allowed has found the client
		done, err = p.run(r.Context(), Replay{Target: targetOf(ident, e), User: user, Continue: r.URL.Query().Get("continue") == "true"})
	}
	if err != nil {
		return 0, nil, fmt.Errorf("replay the dead letters of table %s: %w", ident, err)
	}
	return http.StatusOK, done, nil
}
