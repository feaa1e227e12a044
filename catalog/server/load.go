package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/apache/iceberg-go/table"

	"tidewater/catalog"
)

// readWait is how long a load may take in addition to Config.FreshenWait. So a client with a
// timeout of 30 s gets an answer, also if the bucket hangs.
const readWait = 15 * time.Second

// Load is a client's request for a table.
type Load struct {
	Target
	User string
	// Newest is set by the header "Cache-Control: no-cache". The client accepts no age of the table.
	Newest bool
}

// loadedJSON is the answer to load, create and register.
type loadedJSON struct {
	Location string            `json:"metadata-location,omitempty"`
	Metadata json.RawMessage   `json:"metadata"`
	Config   map[string]string `json:"config"`
}

// loaded builds the answer; raw replaces the metadata file's bytes.
func (s *Server) loaded(e *entry, raw []byte) any {
	if raw == nil {
		raw = e.raw
	}
	config := s.cfg.ClientConfig
	if config == nil {
		config = map[string]string{}
	}
	if raw == nil { // staged: there is no file yet
		return map[string]any{"metadata": e.metadata, "config": config}
	}
	return loadedJSON{e.record.Metadata, raw, config}
}

// getTable answers load and exists. A load freshens the table first.
func (s *Server) getTable(w http.ResponseWriter, r *http.Request) {
	ident, right := identOf(r), Read
	if r.Method == http.MethodHead {
		right = Describe
	}
	ctx, cancel := context.WithTimeout(r.Context(), s.cfg.FreshenWait+readWait)
	defer cancel()
	r = r.WithContext(ctx)
	e, err := s.allowed(r, ident, right)
	// A new topic may have records, and no table yet.
	if right == Read && s.cfg.Freshen != nil && (err == nil || errors.Is(err, catalog.ErrNoTable)) {
		e, err = s.freshened(r, ident, e)
	}
	if err != nil {
		s.fail(w, r, fmt.Errorf("load table %s: %w", ident, err))
		return
	}
	if r.Method == http.MethodHead {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	refsOnly := r.URL.Query().Get("snapshots") == "refs"
	etag := fmt.Sprintf("%q", fmt.Sprintf("%s-%t", e.record.Commit, refsOnly))
	w.Header().Set("ETag", etag)
	if r.Header.Get("If-None-Match") == etag {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	raw, err := forReaders(e, refsOnly)
	if err != nil {
		s.fail(w, r, err)
		return
	}
	s.writeJSON(w, r, http.StatusOK, s.loaded(e, raw))
}

// freshened has acked records brought into the table, and returns its newest metadata. e is the
// table as it was, or nil if there was none.
func (s *Server) freshened(r *http.Request, ident catalog.Ident, e *entry) (*entry, error) {
	bounded, cancel := context.WithTimeout(r.Context(), s.cfg.FreshenWait)
	defer cancel()
	user, _ := r.Context().Value(clientKey{}).(Client).User() // allowed has found the client
	if err := s.cfg.Freshen(bounded, Load{targetOf(ident, e), user, wantsNewest(r.Header)}); err != nil {
		// The cause is only text, because its kind must not decide the status.
		return nil, fmt.Errorf("%w: the table did not get its topic's newest records within %s; try again: %s",
			catalog.ErrUnavailable, s.cfg.FreshenWait, err.Error())
	}
	// Another table may have got the name meanwhile, so check the right again.
	return s.allowed(r, ident, Read)
}

// wantsNewest reports whether a request has the directive no-cache (RFC 9111, section 5.2.1.4).
func wantsNewest(h http.Header) bool {
	for directive := range strings.SplitSeq(strings.Join(h.Values("Cache-Control"), ","), ",") {
		if strings.EqualFold(strings.TrimSpace(directive), "no-cache") {
			return true
		}
	}
	return false
}

// forReaders is the metadata file as a load returns it.
//
// A topic's table comes without the list of its earlier metadata files, which is optional. DuckDB
// 1.5 opens one of them when the table has changed since its transaction began, and does so before
// it has the catalog's credentials for the bucket. Without the list it chooses among the snapshots.
func forReaders(e *entry, refsOnly bool) ([]byte, error) {
	_, ofTopic := e.metadata.Properties()[catalog.PropertyOffsets]
	if !refsOnly && !ofTopic {
		return e.raw, nil
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(e.raw, &fields); err != nil {
		return nil, fmt.Errorf("read metadata %s: %w", e.record.Metadata, err)
	}
	if ofTopic {
		delete(fields, "metadata-log")
	}
	if refsOnly {
		var err error
		if fields["snapshots"], err = json.Marshal(referenced(e.metadata)); err != nil {
			return nil, fmt.Errorf("encode snapshots of %s: %w", e.record.Metadata, err)
		}
	}
	return json.Marshal(fields)
}

// referenced returns the snapshots that a branch or tag names.
func referenced(m table.Metadata) []table.Snapshot {
	named := map[int64]bool{}
	for _, ref := range m.Refs() {
		named[ref.SnapshotID] = true
	}
	kept := []table.Snapshot{}
	for _, snapshot := range m.Snapshots() {
		if named[snapshot.SnapshotID] {
			kept = append(kept, snapshot)
		}
	}
	return kept
}
