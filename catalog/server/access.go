package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/apache/iceberg-go/table"

	"tidewater/catalog"
)

// Access decides who may use the catalog over HTTP. Callers in this process may do everything.
type Access interface {
	// Login returns who sends a request. The error wraps ErrNoLogin if the client has to log in
	// (again).
	Login(r *http.Request) (Client, error)
	// Token exchanges the credentials in a request to the token endpoint for a token (RFC 6749). A
	// refusal is a *TokenError, or wraps ErrTooManyRequests.
	Token(r *http.Request) (Token, error)
}

// Client is who sent a request.
type Client interface {
	// User returns the client's name, "" without a login, and whether it is an administrator. Memory
	// is shared by this name.
	User() (name string, administrator bool)
	// May returns nil if the client has a right. The error wraps catalog.ErrDenied and says which
	// right is missing. It must not depend on whether the target exists, so that clients cannot find
	// names that they may not use.
	May(right Right, on Target) error
}

// Right is something that a client can be allowed to do.
type Right int

const (
	// Describe allows to learn that a table exists, and to read the properties of a namespace.
	Describe Right = iota
	// Read allows to load a table. Its metadata names all files of the table.
	Read
	// Write allows to commit to a table.
	Write
	// Alter allows to change the properties of a namespace.
	Alter
	// Create allows to create a table or namespace.
	Create
	// Drop allows to drop a table or namespace.
	Drop
	// AnyFile allows to make the catalog use any file of the bucket, also those of other tables: to
	// register a metadata file, or to choose any location for a table. It also allows to change to
	// which topic a table belongs.
	AnyFile
	// List allows to learn that a namespace exists. Any right in or below the namespace includes it.
	List
)

// Target is a table or a view, or a namespace if Table is empty.
type Target struct {
	Namespace catalog.Namespace
	Table     string
	// View says that the request is for the view with this name. A view belongs to no topic.
	View bool
	// Topic is the topic that an existing table belongs to, or did until the topic was deleted. It is
	// empty for other tables.
	Topic string
	// Metadata are those of an existing table, if they are known.
	Metadata table.Metadata
}

// Ident is the name of a target that is a table.
func (t Target) Ident() catalog.Ident { return catalog.Ident{Namespace: t.Namespace, Name: t.Table} }

// Token is what a client sends as "Authorization: Bearer" in its next requests.
type Token struct {
	Token string
	Life  time.Duration
}

var (
	// ErrNoLogin: the request has no valid credentials.
	ErrNoLogin = errors.New("not logged in")
	// ErrTooManyRequests: the request was not carried out, and its credentials may be right. The
	// client tries again later.
	ErrTooManyRequests = errors.New("too many requests")
)

// TokenError says why the token endpoint refused a request.
type TokenError struct {
	Status int
	Kind   string // an error code of RFC 6749, section 5.2
	Text   string
}

// Error implements error.
func (e *TokenError) Error() string { return fmt.Sprintf("%s: %s", e.Kind, e.Text) }

// openAccess is for a catalog without a login. Engines that are configured with credentials get a
// token.
type openAccess struct{}

const openTokenLife = 24 * time.Hour

func (openAccess) Login(*http.Request) (Client, error) { return openAccess{}, nil }

func (openAccess) User() (string, bool) { return "", false }

func (openAccess) May(Right, Target) error { return nil }

func (openAccess) Token(*http.Request) (Token, error) {
	return Token{"none-needed", openTokenLife}, nil
}

// clientKey is the key of a request's Client in its context.
type clientKey struct{}

// may returns an error unless the client of a request has a right.
func may(r *http.Request, right Right, on Target) error {
	client, ok := r.Context().Value(clientKey{}).(Client)
	if !ok { // ServeHTTP sets it for every request that gets this far
		return fmt.Errorf("%w: the request has no client", catalog.ErrDenied)
	}
	return client.May(right, on)
}

// mayFind returns the error of a missing namespace unless the client has the right List.
func mayFind(r *http.Request, n catalog.Namespace) error {
	if n.Validate() == nil && may(r, List, Target{Namespace: n}) != nil {
		return noNamespace(n)
	}
	return nil
}

// ifFound checks mayFind for the namespace in the path before it calls a handler.
func ifFound(handle func(*http.Request) (int, any, error)) func(*http.Request) (int, any, error) {
	return func(r *http.Request) (int, any, error) {
		if err := mayFind(r, namespaceOf(r)); err != nil {
			return 0, nil, err
		}
		return handle(r)
	}
}

func withClient(r *http.Request, c Client) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), clientKey{}, c))
}

// allowed loads a table if the client of a request has all rights to it. With
// catalog.ErrUnreadable it returns the table's pointer, too.
func (s *Server) allowed(r *http.Request, ident catalog.Ident, rights ...Right) (*entry, error) {
	e, err := s.current(r.Context(), ident)
	if e == nil {
		return nil, err
	}
	e, refusal := withRights(r, ident, e, rights...)
	if err != nil {
		return nil, cmp.Or(refusal, err)
	}
	return e, refusal
}

// withRights is allowed for the newest entry of a name.
func withRights(r *http.Request, ident catalog.Ident, e *entry, rights ...Right) (*entry, error) {
	// Check rights before existence. Without rights, a client gets the same error for every name.
	for _, right := range rights {
		if denied := mayOnTable(r, right, ident, e); denied != nil {
			return nil, denied
		}
	}
	if e.metadata == nil && e.fault == nil {
		return nil, aTable.missing(ident)
	}
	return e, e.fault
}

// mayOnTable is may for a table whose newest metadata are in e; e is nil, or has none, if there is
// no such table.
func mayOnTable(r *http.Request, right Right, ident catalog.Ident, e *entry) error {
	return may(r, right, targetOf(ident, e))
}

func targetOf(ident catalog.Ident, e *entry) Target {
	on := Target{Namespace: ident.Namespace, Table: ident.Name}
	if e != nil && !e.record.Dropped {
		on.Topic, on.Metadata = e.record.Topic, e.metadata
	}
	return on
}
