// Package gluetest serves the part of AWS Glue's API that package glue uses, with the check of
// versions and with faults. The suite "catalogs" runs the same client against moto.
package gluetest

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// Server is one Data Catalog.
type Server struct {
	URL string

	mu        sync.Mutex
	databases map[string]bool
	tables    map[string]*table // by DATABASE.TABLE
	fault     func(operation string) Fault
}

// Fault is what happens to a request.
type Fault int

// The faults. Both errors are of a kind that the client does not retry.
const (
	None Fault = iota
	Denied
	// LostReply carries the request out, and answers with an error.
	LostReply
)

type table struct {
	Name              string
	VersionID         string `json:"VersionId"`
	Parameters        map[string]string
	StorageDescriptor json.RawMessage
}

type request struct {
	DatabaseName, Name string
	VersionID          string `json:"VersionId"`
	DatabaseInput      struct{ Name string }
	TableInput         table
}

// New starts a server that ends with the test.
func New(t testing.TB) *Server {
	s := NewHandler()
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	s.URL = server.URL
	return s
}

// NewHandler returns a Server without a URL, for a caller that serves it.
func NewHandler() *Server {
	return &Server{databases: map[string]bool{}, tables: map[string]*table{}}
}

// SetFault has fault decide each request, such as "UpdateTable". Nil lets all pass.
func (s *Server) SetFault(fault func(operation string) Fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fault = fault
}

// Parameters returns those of a table, or nil if it does not exist.
func (s *Server) Parameters(name string) map[string]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.tables[name]; t != nil {
		return maps.Clone(t.Parameters)
	}
	return nil
}

// SetParameter changes a table as another writer does.
func (s *Server) SetParameter(name, key, value string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.tables[name]
	t.Parameters[key], t.VersionID = value, next(t.VersionID)
}

// Delete removes a table as an operator does.
func (s *Server) Delete(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.tables, name)
}

func next(version string) string {
	n, _ := strconv.Atoi(version) // 0 for a new table
	return strconv.Itoa(n + 1)
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var q request
	if err := json.NewDecoder(r.Body).Decode(&q); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	operation, fault := strings.TrimPrefix(r.Header.Get("X-Amz-Target"), "AWSGlue."), None
	if s.fault != nil {
		fault = s.fault(operation)
	}
	answer, refusal := map[string]any{}, "AccessDeniedException"
	if fault != Denied {
		refusal = s.do(operation, &q, answer)
	}
	if fault == LostReply {
		refusal = "OperationTimeoutException"
	}
	if refusal != "" {
		answer = map[string]any{"__type": refusal, "Message": operation + " has failed"}
		w.WriteHeader(http.StatusBadRequest)
	}
	_ = json.NewEncoder(w).Encode(answer) // the client may have left
}

// do returns the name of an exception, or "".
func (s *Server) do(operation string, q *request, answer map[string]any) string {
	name := q.DatabaseName + "." + q.Name + q.TableInput.Name
	old := s.tables[name]
	switch {
	case operation == "CreateDatabase":
		s.databases[q.DatabaseInput.Name] = true
	case !s.databases[q.DatabaseName], old == nil && operation != "CreateTable":
		return "EntityNotFoundException"
	case operation == "GetTable":
		answer["Table"] = old
	case operation == "DeleteTable":
		delete(s.tables, name)
	case operation == "CreateTable" && old != nil:
		return "AlreadyExistsException"
	case operation == "UpdateTable" && q.VersionID != old.VersionID:
		return "ConcurrentModificationException"
	default:
		q.TableInput.VersionID = next(q.VersionID)
		s.tables[name] = &q.TableInput
	}
	return ""
}
