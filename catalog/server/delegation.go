package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"

	"tidewater/catalog"
	"tidewater/catalog/vend"
	"tidewater/internal/clientnet"
	"tidewater/internal/limit/fair"
	"tidewater/internal/observe/loglimit"
)

// Access delegation gives an engine access to the files of one table (catalog/vend). The rights to
// the table decide what it gets: Read allows reading, and Read with Write also allows writing.
//
// Access is to a folder, and outlasts the request. So the folder must not have the files of another
// table, now or later. Two checks ensure that:
//
//	now     no other table or view has a folder that is the same, inside it or around it
//	later   the folder's name ends like those of tables, and no namespace gets such a folder (home)
//
// Nothing that a table's metadata or manifests name widens the access.

// The values of the header X-Iceberg-Access-Delegation.
const (
	delegationHeader = "X-Iceberg-Access-Delegation"
	bySession        = "vended-credentials"
	bySigning        = "remote-signing"
)

// errNoFolder: the client has the rights to a table, but its folder cannot be opened safely.
var errNoFolder = fmt.Errorf("%w: the catalog grants no access to the files of this table", catalog.ErrDenied)

// DelegationEvent is access to the files of a table that a client gets, or was refused.
type DelegationEvent struct {
	Table catalog.Ident
	// Method is a value of the header X-Iceberg-Access-Delegation.
	Method string
	// Grant is what the session allows, or the signature does. It is zero for a refusal.
	vend.Grant
	// User and Administrator are those of Client.User.
	User          string
	Administrator bool
	Refused       bool
}

// vendFailure is a failure of STS or of the broker's keys. Its text names roles and addresses.
type vendFailure struct{ error }

func (f vendFailure) Unwrap() error { return f.error }

// storageCredential is the specification's StorageCredential.
type storageCredential struct {
	Prefix string            `json:"prefix"`
	Config map[string]string `json:"config"`
}

// chosenDelegation returns how the client of a request gets access, or "" if it gets none. Sessions
// come first, because they cost the catalog less.
func (s *Server) chosenDelegation(r *http.Request) string {
	wanted := strings.FieldsFunc(strings.Join(r.Header.Values(delegationHeader), ","), func(c rune) bool { return c == ',' || c == ' ' })
	switch {
	case s.cfg.Sessions != nil && slices.Contains(wanted, bySession):
		return bySession
	case slices.Contains(wanted, bySigning) && s.cfg.signerFor(r) != nil:
		return bySigning
	}
	return ""
}

// signerFor returns the signer for the client of a request, or nil.
func (c *Config) signerFor(r *http.Request) *vend.Signer {
	if client, ok := r.Context().Value(clientKey{}).(Client); ok && c.Signer == nil && r.Header.Get(catalog.HeaderReadOnly) != "" {
		if _, administrator := client.User(); administrator {
			return c.AdminSigner
		}
	}
	return c.Signer
}

// addDelegation adds the access that a client has requested to the answer for the table e.
func (s *Server) addDelegation(answer *loadedJSON, r *http.Request, ident catalog.Ident, e *entry) error {
	how := s.chosenDelegation(r)
	if how == "" {
		return nil
	}
	grant, staged, err := vend.Grant{}, "", error(nil)
	if e.raw == nil {
		staged = stagedTicket(&s.cfg, r, ident, path.Base(e.metadata.Location()), s.cfg.Now().Add(stagedLife).Unix())
		grant, err = s.grantStaged(r, ident, e.metadata.Location())
	} else {
		grant, err = s.grant(r, ident, e)
	}
	var credential storageCredential
	if err == nil && how == bySession {
		credential, err = s.vendSession(r, ident, grant, staged)
	}
	if errors.Is(err, errNoFolder) {
		s.cfg.Log.Warn("an engine gets no access to the files of a table", "table", loglimit.Cut(ident.String()), "error", err)
	}
	if errors.Is(err, catalog.ErrDenied) {
		return nil // the engine may have a key of its own
	}
	if err != nil {
		return err
	}
	if how == bySigning {
		endpoint := endpointOf(ident, "sign", staged)
		maps.Copy(answer.Config, map[string]string{
			"s3.remote-signing-enabled": "true", "signer.endpoint": endpoint, "s3.signer.endpoint": endpoint,
			// PyIceberg signs only with this library for files.
			"s3.signer": "S3V4RestSigner", "py-io-impl": "pyiceberg.io.fsspec.FsspecFileIO",
		})
		return nil
	}
	maps.Copy(answer.Config, credential.Config)
	answer.Credentials = []storageCredential{credential}
	return nil
}

// recordDelegation passes access to Config.Delegated, before the client gets it. err is the error
// that the client gets instead, if any. recorded returns the error for the answer.
func (s *Server) recordDelegation(r *http.Request, access DelegationEvent, err error) error {
	access.User, access.Administrator = r.Context().Value(clientKey{}).(Client).User() // ServeHTTP sets it
	_, ofStore := errors.AsType[storeFailure](err)
	switch {
	case err == nil:
		if err := s.cfg.Delegated(r, access); err != nil {
			return fmt.Errorf("%w: %w", ErrTooManyRequests, err)
		}
	case errors.Is(err, catalog.ErrDenied) && !ofStore:
		access.Grant, access.Refused = vend.Grant{}, true
		_ = s.cfg.Delegated(r, access) // the request is refused anyway
	}
	return err
}

// vendError returns an error of package vend as the catalog answers it.
func vendError(err error) error {
	switch {
	case errors.Is(err, vend.ErrTooMany):
		return fmt.Errorf("%w: %w", ErrTooManyRequests, err)
	case errors.Is(err, catalog.ErrUnavailable):
		return vendFailure{err}
	}
	return err
}

// vendSession returns the keys for a grant, with the path at which the client renews them.
func (s *Server) vendSession(r *http.Request, ident catalog.Ident, grant vend.Grant, staged string) (storageCredential, error) {
	who := fair.Client{Address: clientnet.Addr(r.RemoteAddr)}
	who.User, who.Admin = r.Context().Value(clientKey{}).(Client).User() // the grant has found the client
	session, err := s.cfg.Sessions.For(r.Context(), who, grant)
	if errors.Is(err, catalog.ErrDenied) {
		return storageCredential{}, fmt.Errorf("%w: %w", errNoFolder, err)
	}
	if err == nil {
		grant.Write = session.Write
		err = s.recordDelegation(r, DelegationEvent{Table: ident, Method: bySession, Grant: grant}, nil)
	}
	if err != nil {
		return storageCredential{}, vendError(err)
	}
	config := map[string]string{}
	maps.Copy(config, s.cfg.ClientConfig) // some engines take the store's address only from here
	maps.Copy(config, session.Properties)
	config[session.RenewalProperty] = endpointOf(ident, "credentials", staged)
	return storageCredential{s.cfg.uri(grant.Folder), config}, nil
}

// endpointOf returns the path of a table's endpoint, relative to the catalog's URI.
func endpointOf(ident catalog.Ident, last, staged string) string {
	escape := func(name string) string { return strings.ReplaceAll(url.QueryEscape(name), "+", "%20") }
	endpoint := fmt.Sprintf("v1/namespaces/%s/tables/%s/%s", escape(strings.Join(ident.Namespace, levelSeparator)), escape(ident.Name), last)
	if staged != "" {
		endpoint += "?" + stagedParameter + "=" + escape(staged)
	}
	return endpoint
}

// getCredentials returns a session for a table. Engines call it before their last one expires.
func (s *Server) getCredentials(r *http.Request) (int, any, error) {
	if s.cfg.Sessions == nil {
		return 0, nil, fmt.Errorf("%w: this catalog has no credentials for engines: start the brokers with catalog-credentials=sts", catalog.ErrInvalid)
	}
	grant, err := s.grantOfRequest(r)
	if err != nil {
		return 0, nil, s.recordDelegation(r, DelegationEvent{Table: identOf(r), Method: bySession}, err)
	}
	credential, err := s.vendSession(r, identOf(r), grant, r.URL.Query().Get(stagedParameter))
	return http.StatusOK, map[string]any{"storage-credentials": []storageCredential{credential}}, err
}

// postSign signs a request for a file of a table.
func (s *Server) postSign(r *http.Request) (int, any, error) {
	signer := s.cfg.signerFor(r)
	if signer == nil {
		return 0, nil, fmt.Errorf("%w: this catalog signs no requests: start the brokers with catalog-credentials=sign", catalog.ErrInvalid)
	}
	grant, err := s.grantOfRequest(r)
	var request vend.Request
	var signed vend.Signed
	if err == nil {
		err = decode(r, &request)
		reservationOf(r.Context()).endTurn() // the rest is cheap, and an engine signs each read of a file
	}
	if err == nil {
		grant.Write = grant.Write && signer == s.cfg.Signer
		signed, err = signer.Sign(r.Context(), grant, request)
		err = vendError(err)
	}
	grant.Write = request.Writes()
	return http.StatusOK, signed, s.recordDelegation(r, DelegationEvent{Table: identOf(r), Method: bySigning, Grant: grant}, err)
}

// grantOfRequest returns the grant for the table in the path of a request.
func (s *Server) grantOfRequest(r *http.Request) (vend.Grant, error) {
	ident, staged := identOf(r), r.URL.Query().Get(stagedParameter)
	e, err := s.allowed(r, ident, Read)
	if err == nil {
		return s.grant(r, ident, e)
	}
	if staged == "" || !errors.Is(err, catalog.ErrNoTable) && !errors.Is(err, catalog.ErrDenied) {
		return vend.Grant{}, err
	}
	// A ticket outlives rights, so the client must still be able to create the table.
	if err := mayOnTable(r, Create, ident, nil); err != nil {
		return vend.Grant{}, err
	}
	free, err := s.vacant(r.Context(), ident, aTable)
	if err == nil {
		err = s.fenced(free)
	}
	if err != nil {
		return vend.Grant{}, err
	}
	folder, err := stagedFolder(&s.cfg, r, ident, staged)
	if err != nil {
		return vend.Grant{}, err
	}
	home, err := s.locationPolicy.home(r.Context(), ident.Namespace)
	if err != nil {
		return vend.Grant{}, err
	}
	return s.grantStaged(r, ident, s.cfg.uri(home+"/"+folder))
}

// grant returns what the client of a request may do with the files of the table e.
func (s *Server) grant(r *http.Request, ident catalog.Ident, e *entry) (vend.Grant, error) {
	if err := mayOnTable(r, Read, ident, e); err != nil {
		return vend.Grant{}, err
	}
	// A registered file may be anywhere, and have a name that writers could overwrite. Its location
	// counts only after the catalog has written it to a file of its own.
	location := e.metadata.Location()
	if s.locationPolicy.metadataIn(e.record.Metadata, location) != inLocation || !strings.HasSuffix(e.record.Metadata, ".metadata.json") {
		return vend.Grant{}, fmt.Errorf("%w: its metadata file was registered from another place; commit any change to the table", errNoFolder)
	}
	folder, err := s.ownFolder(r.Context(), ident, location)
	write := !s.cfg.ReadOnly && s.fenced(e.record) == nil && mayOnTable(r, Write, ident, e) == nil
	return vend.Grant{Folder: folder, Write: write}, err
}

// grantStaged is grant for a table that the client may create, and that has no pointer yet.
func (s *Server) grantStaged(r *http.Request, ident catalog.Ident, location string) (vend.Grant, error) {
	folder, err := s.ownFolder(r.Context(), ident, location)
	if err != nil {
		return vend.Grant{}, err
	}
	// A dropped table is not among the others, but its files may still be there.
	free, err := s.locationPolicy.freeFolder(r.Context(), ident.Namespace, location)
	if err == nil && (!free || s.cfg.ReadOnly) {
		err = fmt.Errorf("%w: %.300s is no folder for a new table; leave the location out", errNoFolder, location)
	}
	return vend.Grant{Folder: folder, Write: true}, err
}

// ownFolder returns the key of a table's location, or errNoFolder unless only this table can have
// files there.
func (s *Server) ownFolder(ctx context.Context, ident catalog.Ident, location string) (string, error) {
	key, ok := s.locationPolicy.tableFolder(location)
	if !ok {
		return "", fmt.Errorf("%w: its location %.300s is not named like the folders that the catalog chooses; "+
			"create the table without a location, or give the engine a key of its own", errNoFolder, location)
	}
	if err := s.refreshUnlessSaved(ctx); err != nil {
		return "", err
	}
	// The reading may be minutes old, and have this table under its name before a rename.
	for _, dir := range s.known.overlapping(key+"/", s.tableSeries(ident).dir) {
		other, err := versionSeries{store: s.cfg.Store, dir: dir, format: tableFormat}.latest(ctx, record{})
		if err != nil {
			return "", err
		}
		if other.corrupt != nil || (!other.Dropped || len(other.RenamedTo) > 0) && overlap(s.locationPolicy.folderOf(other), key+"/") {
			return "", fmt.Errorf("%w: another table has a folder in or around %.300s; drop or move one of them", errNoFolder, location)
		}
	}
	return key, nil
}
