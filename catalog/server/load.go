package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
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
	// Credentials has the keys of Config again. Some engines read the one, and some the other.
	Credentials []storageCredential `json:"storage-credentials,omitempty"`
}

// loadedAnswer builds the answer for the table e, with the access that the client has requested.
// For replaced, see contentPolicy.encode.
func (s *Server) loadedAnswer(r *http.Request, ident catalog.Ident, e *entry, replaced map[string]any) (*loadedJSON, error) {
	raw, err := s.contentPolicy.encode(r.Context(), e, replaced)
	if err != nil {
		return nil, err
	}
	answer := &loadedJSON{Location: e.record.Metadata, Metadata: raw, Config: map[string]string{}}
	maps.Copy(answer.Config, s.cfg.clientConfig(r))
	err = s.addDelegation(answer, r, ident, e)
	// Without a slash after the store's address, ClickHouse repeats the table's folder in the path of
	// its metadata file (ClickHouse issue 93283).
	if endpoint := answer.Config["s3.endpoint"]; endpoint != "" && strings.HasPrefix(r.UserAgent(), "ClickHouse") {
		answer.Config["s3.endpoint"] = strings.TrimSuffix(endpoint, "/") + "/"
	}
	return answer, err
}

// createdAnswer is the answer to create and register.
func (s *Server) createdAnswer(r *http.Request, ident catalog.Ident, e *entry) (int, any, error) {
	answer, err := s.loadedAnswer(r, ident, e, nil)
	if err != nil && answer != nil && e.raw != nil {
		// The table exists now. An error would say that nothing was done, and the next load says the cause.
		s.cfg.Log.Warn("an engine gets no access to the files of its new table", "table", ident.String(), "error", err)
		err = nil
	}
	return http.StatusOK, answer, err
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
	var e *entry
	var err error
	if right == Read && s.cfg.Freshen != nil {
		e, err = s.freshened(r, ident)
	} else {
		e, err = s.allowed(r, ident, right)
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
	// An answer without a body would renew no access.
	if s.chosenDelegation(r) == "" {
		etag := fmt.Sprintf("%q", fmt.Sprintf("%s-%t", e.record.Commit, refsOnly))
		w.Header().Set("ETag", etag)
		if r.Header.Get("If-None-Match") == etag {
			w.WriteHeader(http.StatusNotModified)
			return
		}
	}
	answer, err := s.loadedAnswer(r, ident, e, forReaders(e.metadata, refsOnly))
	if err != nil {
		s.fail(w, r, err)
		return
	}
	if s.cfg.Unwritten != nil && wantsNewest(r.Header) {
		if why := s.cfg.Unwritten(targetOf(ident, e)); why != "" {
			answer.Config[catalog.ConfigUnwritten] = why
		}
	}
	s.writeJSON(w, r, http.StatusOK, answer)
}

// freshened has acked records brought into a table, and returns its newest metadata.
func (s *Server) freshened(r *http.Request, ident catalog.Ident) (*entry, error) {
	// The first reading only says which topic to ask, so the cache can answer it. The reading after the
	// commit shows whether the cache was right. The cache decides no refusal.
	cached, err := s.readableInCache(r, ident)
	if err != nil {
		return nil, err
	}
	if cached != nil {
		known, late := s.freshen(r, ident, cached)
		e, err := s.newest(r, ident, known)
		if err == nil && e.record.Table == cached.record.Table && ownerOf(e.metadata) == ownerOf(cached.metadata) {
			return e, late
		}
		if err != nil && !errors.Is(err, catalog.ErrNoTable) {
			return nil, err
		}
	}
	// A new topic may have records, and no table yet.
	e, err := s.allowed(r, ident, Read)
	if err != nil && !errors.Is(err, catalog.ErrNoTable) {
		return nil, err
	}
	known, err := s.freshen(r, ident, e)
	if err != nil {
		return nil, err
	}
	return s.newest(r, ident, known)
}

// readableInCache returns the cached table if the client may read it, or else nil.
func (s *Server) readableInCache(r *http.Request, ident catalog.Ident) (*entry, error) {
	dir := s.tableSeries(ident).dir
	cached, _ := s.cache.get(dir)
	if cached == nil || cached.metadata == nil || mayOnTable(r, Read, ident, cached) != nil {
		return nil, nil
	}
	return reservationOf(r.Context()).loadCached(dir, cached)
}

// freshen calls Config.Freshen for the table as it was, which is nil if there was none. It returns
// the table that the client should get, or nil if only the store can say that.
func (s *Server) freshen(r *http.Request, ident catalog.Ident, was *entry) (*entry, error) {
	bounded, cancel := context.WithTimeout(r.Context(), s.cfg.FreshenWait)
	defer cancel()
	user, _ := r.Context().Value(clientKey{}).(Client).User() // the check of rights has found the client
	began := s.cfg.Now()
	offsets, err := s.cfg.Freshen(bounded, Load{targetOf(ident, was), user, wantsNewest(r.Header)})
	if err != nil {
		// The cause is only text, because its kind must not decide the status.
		return nil, fmt.Errorf("%w: the table did not get its topic's newest records within %s; try again: %s",
			catalog.ErrUnavailable, s.cfg.FreshenWait, err.Error())
	}
	// A pointer that this server has written during the load follows every commit that was answered
	// before the load. With these offsets it also has the records, whichever broker has committed them.
	e, _ := s.cache.get(s.tableSeries(ident).dir)
	if offsets == "" || e == nil || e.metadata == nil || !e.writtenAt.After(began) || e.metadata.Properties()[catalog.PropertyOffsets] != offsets {
		return nil, nil
	}
	return e, nil
}

// newest returns the table after freshen, which has returned known. Another table may have got the
// name meanwhile, so it checks the right again.
func (s *Server) newest(r *http.Request, ident catalog.Ident, known *entry) (_ *entry, err error) {
	if known != nil {
		if known, err = reservationOf(r.Context()).loadCached(s.tableSeries(ident).dir, known); err != nil {
			return nil, err
		}
	}
	if known == nil {
		return s.allowed(r, ident, Read)
	}
	return withRights(r, ident, known, Read)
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

// forReaders returns the fields in which a load differs from the metadata file.
//
// A topic's table comes without the list of its earlier metadata files, which is optional. DuckDB
// 1.5 opens one of them when the table has changed since its transaction began, and does so before
// it has the catalog's credentials for the bucket. Without the list it chooses among the snapshots.
func forReaders(m table.Metadata, refsOnly bool) map[string]any {
	replaced := map[string]any{}
	if _, ofTopic := m.Properties()[catalog.PropertyOffsets]; ofTopic {
		replaced["metadata-log"] = nil
	}
	if refsOnly {
		replaced["snapshots"] = referenced(m)
	}
	return replaced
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
