package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"tidewater/catalog"
	"tidewater/internal/httpserver"
	"tidewater/internal/observe/loglimit"
	"tidewater/internal/phrase"
)

// tokenPath is the only path that needs no login: it is where clients log in.
const tokenPath = "/v1/oauth/tokens"

// endpoints is what /v1/config announces.
func endpoints(cfg *Config) []string {
	all := []string{
		"GET /v1/{prefix}/namespaces", "POST /v1/{prefix}/namespaces",
		"GET /v1/{prefix}/namespaces/{namespace}", "HEAD /v1/{prefix}/namespaces/{namespace}",
		"DELETE /v1/{prefix}/namespaces/{namespace}", "POST /v1/{prefix}/namespaces/{namespace}/properties",
		"GET /v1/{prefix}/namespaces/{namespace}/tables", "POST /v1/{prefix}/namespaces/{namespace}/tables",
		"GET /v1/{prefix}/namespaces/{namespace}/tables/{table}", "HEAD /v1/{prefix}/namespaces/{namespace}/tables/{table}",
		"POST /v1/{prefix}/namespaces/{namespace}/tables/{table}", "DELETE /v1/{prefix}/namespaces/{namespace}/tables/{table}",
		"POST /v1/{prefix}/namespaces/{namespace}/register", "POST /v1/{prefix}/namespaces/{namespace}/tables/{table}/metrics",
		"POST /v1/{prefix}/tables/rename", "POST /v1/{prefix}/transactions/commit",
		"GET /v1/{prefix}/namespaces/{namespace}/views", "POST /v1/{prefix}/namespaces/{namespace}/views",
		"GET /v1/{prefix}/namespaces/{namespace}/views/{view}", "HEAD /v1/{prefix}/namespaces/{namespace}/views/{view}",
		"POST /v1/{prefix}/namespaces/{namespace}/views/{view}", "DELETE /v1/{prefix}/namespaces/{namespace}/views/{view}",
		"POST /v1/{prefix}/namespaces/{namespace}/register-view", "POST /v1/{prefix}/views/rename",
	}
	if cfg.Sessions != nil {
		all = append(all, "GET /v1/{prefix}/namespaces/{namespace}/tables/{table}/credentials")
	}
	if cfg.Signer != nil {
		all = append(all, "POST /v1/{prefix}/namespaces/{namespace}/tables/{table}/sign")
	}
	return all
}

// answer handles one request; the value is written as JSON unless it is nil.
type answer func(r *http.Request) (status int, value any, err error)

// timely limits the time for a request that changes nothing, as for the load of a table.
func timely(a answer) answer {
	return func(r *http.Request) (int, any, error) {
		ctx, cancel := context.WithTimeout(r.Context(), readWait)
		defer cancel()
		return a(r.WithContext(ctx))
	}
}

func (s *Server) newRoutes() *http.ServeMux {
	mux := http.NewServeMux()
	on := func(pattern string, a answer) { mux.HandleFunc(pattern, s.handle(a)) }
	on("GET /v1/config", s.getConfig)
	on("POST "+tokenPath, s.postToken)
	on("GET /v1/namespaces", s.getNamespaces)
	on("POST /v1/namespaces", s.postNamespace)
	on("GET /v1/namespaces/{namespace}", ifFound(s.getAnyNamespace)) // HEAD too
	on("DELETE /v1/namespaces/{namespace}", s.deleteNamespace)
	on("POST /v1/namespaces/{namespace}/properties", s.postProperties)
	on("GET /v1/namespaces/{namespace}/tables", ifFound(s.getAllTables))
	on("POST /v1/namespaces/{namespace}/tables", s.postTable)
	on("POST /v1/namespaces/{namespace}/register", s.postRegister)
	mux.HandleFunc("GET /v1/namespaces/{namespace}/tables/{table}", s.getAnyTable)
	on("POST /v1/namespaces/{namespace}/tables/{table}", s.unlessExternal(s.postCommit))
	on("DELETE /v1/namespaces/{namespace}/tables/{table}", s.unlessExternal(s.deleteTable))
	on("POST /v1/namespaces/{namespace}/tables/{table}/metrics", s.postMetrics)
	on("POST /v1/namespaces/{namespace}/tables/{table}/replay", replays{s.allowed, s.cfg.Replay}.post)
	on("GET /v1/namespaces/{namespace}/tables/{table}/external", s.getExternal)
	on("GET /v1/namespaces/{namespace}/tables/{table}/credentials", timely(s.getCredentials))
	on("POST /v1/namespaces/{namespace}/tables/{table}/sign", timely(s.postSign))
	on("POST /v1/tables/rename", s.postRename)
	on("POST /v1/transactions/commit", s.postTransaction)
	on("GET /v1/namespaces/{namespace}/views", ifFound(s.getViews))
	on("POST /v1/namespaces/{namespace}/views", s.postView)
	on("POST /v1/namespaces/{namespace}/register-view", s.postRegisterView)
	on("GET /v1/namespaces/{namespace}/views/{view}", timely(s.getView)) // HEAD too
	on("POST /v1/namespaces/{namespace}/views/{view}", s.postViewCommit)
	on("DELETE /v1/namespaces/{namespace}/views/{view}", s.deleteView)
	on("POST /v1/views/rename", s.postRenameView)
	return mux
}

// ServeHTTP answers the REST catalog's requests, with or without the
// warehouse's name as prefix.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, bodyBytesMax)
	// Iceberg's Java client writes a space as "+", as in a form, and a plus as "%2B".
	path := strings.ReplaceAll(r.URL.EscapedPath(), "+", "%20")
	if rest, ok := strings.CutPrefix(path, "/v1/"+warehouseName+"/"); ok {
		path = "/v1/" + rest
	}
	if plain, err := url.PathUnescape(path); err == nil {
		u := *r.URL
		u.Path, u.RawPath = plain, path
		r2 := *r
		r2.URL = &u
		r = &r2
	}
	var client Client
	if r.URL.Path != tokenPath {
		var err error
		if client, err = s.cfg.Access.Login(r); err != nil {
			s.fail(w, r, err)
			return
		}
		r = withClient(r, client)
	}
	if _, pattern := s.routes.Handler(r); pattern == "" {
		s.writeError(w, r, http.StatusNotFound, "NotFoundException", fmt.Sprintf("this catalog has no %s %s", r.Method, r.URL.Path))
		return
	}
	if s.cfg.Admit != nil {
		if err := s.cfg.Admit(r); err != nil {
			s.fail(w, r, fmt.Errorf("%w: %w", ErrTooManyRequests, err))
			return
		}
	}
	r, leave := s.memoryBudget.enter(w, r, client)
	defer leave()
	// A login has no user yet, and strangers at the same address must not block it.
	if r.URL.Path != tokenPath {
		if err := reservationOf(r.Context()).awaitStart(); err != nil {
			s.fail(w, r, err)
			return
		}
	}
	s.routes.ServeHTTP(w, r)
}

func (s *Server) handle(a answer) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		httpserver.Decoded(r, nil)
		status, value, err := a(r)
		if err != nil {
			s.fail(w, r, err)
			return
		}
		s.writeJSON(w, r, status, value)
	}
}

func (s *Server) writeJSON(w http.ResponseWriter, r *http.Request, status int, value any) {
	if value == nil {
		w.WriteHeader(status)
		return
	}
	b, err := json.Marshal(value)
	if err != nil {
		s.writeError(w, r, http.StatusInternalServerError, "InternalServerError", err.Error())
		return
	}
	if err := reservationOf(r.Context()).holdAnswer(int64(len(b)), r.Method); err != nil {
		s.fail(w, r, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store") // answers have tokens and keys
	w.WriteHeader(status)
	reservationOf(r.Context()).answer(w, b)
}

func (s *Server) writeError(w http.ResponseWriter, r *http.Request, status int, kind, message string) {
	switch status {
	case http.StatusServiceUnavailable, http.StatusTooManyRequests:
		w.Header().Set("Retry-After", "1")
	case http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", `Bearer realm="tidewater"`)
	}
	type model struct {
		Message string `json:"message"`
		Type    string `json:"type"`
		Code    int    `json:"code"`
	}
	s.writeJSON(w, r, status, map[string]model{"error": {phrase.Message(message), kind, status}})
}

// fail answers an error in the specification's words.
func (s *Server) fail(w http.ResponseWriter, r *http.Request, err error) {
	status, kind := http.StatusInternalServerError, "InternalServerError"
	tooLarge := new(http.MaxBytesError)
	for _, known := range []struct {
		err    error
		status int
		kind   string
	}{
		// Unknown first: it may wrap what made it unknown.
		{catalog.ErrUnknown, http.StatusInternalServerError, "CommitStateUnknownException"},
		{catalog.ErrUnreadable, http.StatusBadRequest, "BadRequestException"}, // engines retry a 500
		{catalog.ErrNoTable, http.StatusNotFound, "NoSuchTableException"},
		{catalog.ErrNoNamespace, http.StatusNotFound, "NoSuchNamespaceException"},
		{errNoView, http.StatusNotFound, "NoSuchViewException"},
		{errNoWarehouse, http.StatusNotFound, "NoSuchWarehouseException"},
		{catalog.ErrExists, http.StatusConflict, "AlreadyExistsException"},
		{catalog.ErrView, http.StatusConflict, "AlreadyExistsException"},
		{catalog.ErrNotEmpty, http.StatusConflict, "NamespaceNotEmptyException"},
		{catalog.ErrConflict, http.StatusConflict, "CommitFailedException"},
		{ErrTooManyRequests, http.StatusTooManyRequests, "TooManyRequestsException"},
		{ErrNoLogin, http.StatusUnauthorized, "NotAuthorizedException"},
		{catalog.ErrDenied, http.StatusForbidden, "ForbiddenException"},
		{errUnprocessable, http.StatusUnprocessableEntity, "UnprocessableEntityException"},
		{errInvalidView, http.StatusBadRequest, "IllegalArgumentException"},
		{catalog.ErrInvalid, http.StatusBadRequest, "BadRequestException"},
		{catalog.ErrUnavailable, http.StatusServiceUnavailable, "ServiceUnavailableException"},
		{context.Canceled, http.StatusServiceUnavailable, "ServiceUnavailableException"},
		{context.DeadlineExceeded, http.StatusServiceUnavailable, "ServiceUnavailableException"},
	} {
		if errors.Is(err, known.err) {
			status, kind = known.status, known.kind
			break
		}
	}
	if errors.As(err, &tooLarge) {
		status, kind = http.StatusRequestEntityTooLarge, "BadRequestException"
	}
	// The rights to a table depend on its pointer, so the store can fail before they were checked.
	_, ofStore := errors.AsType[storeFailure](err)
	if status >= http.StatusInternalServerError || ofStore {
		s.cfg.Log.Warn("catalog request failed", "method", r.Method, "path", loglimit.Cut(r.URL.Path), "error", err)
	}
	text := err.Error()
	if w, ok := errors.AsType[publicError](err); ok && status < http.StatusInternalServerError {
		text = w.answer
	}
	if ofStore && may(r, AnyFile, Target{}) != nil {
		text = "the catalog cannot use its bucket; try again. The broker's log has the cause"
	}
	if _, ofVend := errors.AsType[vendFailure](err); ofVend && may(r, AnyFile, Target{}) != nil {
		text = "the catalog cannot give access to the table's files now; try again. 'tidewater cluster status' has the cause"
	}
	s.writeError(w, r, status, kind, text)
}
