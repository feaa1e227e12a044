package server

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"tidewater/catalog"
	"tidewater/internal/httpserver"
	"tidewater/internal/phrase"
	"tidewater/internal/tablename"
)

// tokenBytesMax bounds a request for a token. The longest have the token of a provider.
const tokenBytesMax = 64 << 10

var errNoWarehouse = errors.New("warehouse does not exist")

// levelSeparator stands between the levels of a namespace in paths and queries.
const levelSeparator = "\x1f"

func namespaceOf(r *http.Request) catalog.Namespace {
	return strings.Split(r.PathValue("namespace"), levelSeparator)
}

func identOf(r *http.Request) catalog.Ident {
	return catalog.Ident{Namespace: namespaceOf(r), Name: r.PathValue("table")}
}

// identJSON is a table's name on the wire.
type identJSON struct {
	Namespace []string `json:"namespace"`
	Name      string   `json:"name"`
}

func (i identJSON) ident() catalog.Ident {
	return catalog.Ident{Namespace: i.Namespace, Name: i.Name}
}

func (s *Server) getConfig(r *http.Request) (int, any, error) {
	asked := r.URL.Query().Get("warehouse")
	own := s.cfg.uri(s.cfg.Prefix)
	if asked != "" && asked != warehouseName && strings.TrimSuffix(asked, "/") != own {
		return 0, nil, fmt.Errorf("%w: %q; this catalog has %q (%s)", errNoWarehouse, asked, warehouseName, own)
	}
	defaults := map[string]string{catalog.ConfigRoot: s.cfg.Root}
	maps.Copy(defaults, s.cfg.clientConfig(r))
	if defaults[catalog.ConfigExternal] == "" && s.cfg.ExternalTables != nil && len(s.cfg.ExternalTables()) > 0 {
		defaults[catalog.ConfigExternal] = "true"
	}
	return http.StatusOK, map[string]any{"defaults": defaults, "overrides": map[string]string{}, "endpoints": endpoints(&s.cfg)}, nil
}

// postToken answers as RFC 6749 and the catalog's specification say, not with the catalog's own
// errors.
func (s *Server) postToken(r *http.Request) (int, any, error) {
	r.Body = http.MaxBytesReader(nil, httpserver.SmallForm(r.Body), tokenBytesMax)
	if err := r.ParseForm(); err != nil {
		return 0, nil, fmt.Errorf("%w: form: %w", catalog.ErrInvalid, err)
	}
	token, err := s.cfg.Access.Token(r)
	if refused := (*TokenError)(nil); errors.As(err, &refused) {
		return refused.Status, map[string]string{"error": refused.Kind, "error_description": phrase.Message(refused.Text)}, nil
	}
	if err != nil {
		return 0, nil, err
	}
	return http.StatusOK, map[string]any{"access_token": token.Token, "token_type": "bearer", "expires_in": int64(token.Life.Seconds()),
		"issued_token_type": "urn:ietf:params:oauth:token-type:access_token"}, nil
}

func (s *Server) getNamespaces(r *http.Request) (int, any, error) {
	var parent catalog.Namespace
	if p := r.URL.Query().Get("parent"); p != "" {
		parent = strings.Split(p, levelSeparator)
		if err := mayFind(r, parent); err != nil {
			return 0, nil, err
		}
	}
	found, err := s.listAllNamespaces(r, parent)
	if err != nil {
		return 0, nil, err
	}
	return http.StatusOK, map[string]any{"namespaces": append([]catalog.Namespace{}, found...)}, nil
}

type namespaceJSON struct {
	Namespace  []string          `json:"namespace"`
	Properties map[string]string `json:"properties"`
}

func (s *Server) postNamespace(r *http.Request) (int, any, error) {
	var request namespaceJSON
	if err := decode(r, &request); err != nil {
		return 0, nil, err
	}
	if request.Properties == nil {
		request.Properties = map[string]string{}
	}
	if err := may(r, Create, Target{Namespace: request.Namespace}); err != nil {
		return 0, nil, err
	}
	if err := tablename.CheckNewNamespace(request.Namespace); err != nil {
		return 0, nil, fmt.Errorf("%w: %w", catalog.ErrInvalid, err)
	}
	if err := s.contentPolicy.checkNamespace(r, request.Namespace, request.Properties); err != nil {
		return 0, nil, err
	}
	err := s.createNamespace(r.Context(), request.Namespace, request.Properties)
	return http.StatusOK, request, err
}

func (s *Server) getNamespace(r *http.Request) (int, any, error) {
	n := namespaceOf(r)
	found, err := s.namespace(r.Context(), n)
	if err != nil {
		return 0, nil, err
	}
	if r.Method == http.MethodHead {
		return http.StatusNoContent, nil, nil
	}
	// Trino puts a new table into its namespace's location. Without one it has the catalog
	// create the table first, and then refuses the folder, which has a metadata file by now.
	home, err := s.locationPolicy.home(r.Context(), n)
	if err != nil {
		return 0, nil, err
	}
	properties := map[string]string{"location": s.cfg.uri(home)}
	// Engines load a namespace before they use a table in it, so that needs only List. But its
	// properties may have keys.
	if may(r, Describe, Target{Namespace: n}) == nil {
		maps.Copy(properties, found.Properties)
	}
	return http.StatusOK, namespaceJSON{n, properties}, nil
}

func (s *Server) deleteNamespace(r *http.Request) (int, any, error) {
	n := namespaceOf(r)
	if err := may(r, Drop, Target{Namespace: n}); err != nil {
		return 0, nil, err
	}
	return http.StatusNoContent, nil, s.dropNamespace(r.Context(), n)
}

func (s *Server) postProperties(r *http.Request) (int, any, error) {
	var request struct {
		Removals []string          `json:"removals"`
		Updates  map[string]string `json:"updates"`
	}
	if err := decode(r, &request); err != nil {
		return 0, nil, err
	}
	n := namespaceOf(r)
	if err := may(r, Alter, Target{Namespace: n}); err != nil {
		return 0, nil, err
	}
	if err := s.contentPolicy.checkNamespace(r, n, request.Updates); err != nil {
		return 0, nil, err
	}
	change, err := s.updateNamespace(r.Context(), n, request.Updates, request.Removals)
	return http.StatusOK, change, err
}

func (s *Server) getTables(r *http.Request) (int, any, error) {
	found, err := s.list(r.Context(), namespaceOf(r), aTable, func(on Target) bool { return may(r, Describe, on) == nil })
	return http.StatusOK, identifiers(found), err
}

// identifiers returns the answer to a list of tables or views.
func identifiers(found []catalog.Ident) any {
	idents := []identJSON{}
	for _, f := range found {
		idents = append(idents, identJSON{f.Namespace, f.Name})
	}
	return map[string]any{"identifiers": idents}
}

func (s *Server) postTable(r *http.Request) (int, any, error) {
	var request struct {
		Name       string                        `json:"name"`
		Location   string                        `json:"location"`
		Schema     *iceberg.Schema               `json:"schema"`
		Spec       *iceberg.UnboundPartitionSpec `json:"partition-spec"`
		Order      *table.UnboundSortOrder       `json:"write-order"`
		Stage      bool                          `json:"stage-create"`
		Properties iceberg.Properties            `json:"properties"`
	}
	if err := decode(r, &request); err != nil {
		return 0, nil, err
	}
	ident := catalog.Ident{Namespace: namespaceOf(r), Name: request.Name}
	if err := mayOnTable(r, Create, ident, nil); err != nil {
		return 0, nil, err
	}
	if err := s.refuseIfExternal(r, ident); err != nil {
		return 0, nil, err
	}
	if err := mayOwn(r, ident, nil, request.Properties); err != nil {
		return 0, nil, err
	}
	if request.Location = s.locationPolicy.requested(request.Location); request.Location != "" {
		if err := s.mayPlace(r, ident, request.Location); err != nil {
			return 0, nil, err
		}
	}
	if err := s.contentPolicy.checkProperties(request.Location, nil, request.Properties); err != nil {
		return 0, nil, err
	}
	create := catalog.CreateRequest{Ident: ident,
		Schema: request.Schema, Location: request.Location, Properties: request.Properties}
	if request.Spec != nil {
		create.Spec = &request.Spec.PartitionSpec
	}
	if request.Order != nil {
		create.SortOrder = &request.Order.SortOrder
	}
	if err := checkCreateTexts(create); err != nil {
		return 0, nil, err
	}
	e, err := s.create(r.Context(), create, request.Stage)
	if err != nil {
		return 0, nil, err
	}
	return s.createdAnswer(r, ident, e)
}

func (s *Server) postRegister(r *http.Request) (int, any, error) {
	var request struct {
		Name      string `json:"name"`
		Metadata  string `json:"metadata-location"`
		Overwrite bool   `json:"overwrite"`
	}
	if err := decode(r, &request); err != nil {
		return 0, nil, err
	}
	ident := catalog.Ident{Namespace: namespaceOf(r), Name: request.Name}
	if err := mayOnTable(r, AnyFile, ident, nil); err != nil {
		return 0, nil, err
	}
	e, err := s.registerTable(r.Context(), ident, request.Metadata, request.Overwrite)
	if err != nil {
		return 0, nil, err
	}
	return s.createdAnswer(r, ident, e)
}

// commitJSON is a commit of one table. In a transaction it names the table.
type commitJSON struct {
	Identifier   *identJSON         `json:"identifier"`
	Requirements table.Requirements `json:"requirements"`
	Updates      table.Updates      `json:"updates"`
}

// change is the commit for a table. It is carried out only if the client of the request may do
// that.
func (s *Server) change(r *http.Request, ident catalog.Ident, c *commitJSON) tableChange {
	change := tableChange{Ident: ident, Requirements: c.Requirements, Updates: withoutLocalMoves(s.locationPolicy, c.Updates)}
	placed := "" // a commit that lost a race has its metadata file there when it is tried again
	change.Accepted = func(before, after table.Metadata) error {
		if err := s.contentPolicy.check(r, before, after); err != nil {
			return err
		}
		location := after.Location()
		if err := mayChange(r, ident, before, after); err != nil || location == placed || before != nil && location == before.Location() {
			return err
		}
		err := s.mayPlace(r, ident, location)
		if err == nil {
			placed = location
		}
		return err
	}
	change.Allowed = func(old *entry) error {
		// This right comes first in any case, or the refusal would show whether the table exists.
		if change.creates() {
			if err := mayOnTable(r, Create, ident, nil); err != nil || old.metadata == nil && old.fault == nil {
				return err
			}
		}
		// The answer has the table's metadata, so a writer must also be allowed to read.
		if err := mayOnTable(r, Write, ident, old); err != nil {
			return err
		}
		return mayOnTable(r, Read, ident, old)
	}
	return change
}

func (s *Server) postCommit(r *http.Request) (int, any, error) {
	var request commitJSON
	if err := decode(r, &request); err != nil {
		return 0, nil, err
	}
	e, _, err := s.commit(r.Context(), s.change(r, identOf(r), &request))
	if err != nil {
		return 0, nil, fmt.Errorf("commit table %s: %w", identOf(r), err)
	}
	raw, err := s.contentPolicy.encode(r.Context(), e, nil)
	return http.StatusOK, map[string]any{"metadata-location": e.record.Metadata, "metadata": raw}, err
}

func (s *Server) postTransaction(r *http.Request) (int, any, error) {
	var request struct {
		Changes []commitJSON `json:"table-changes"`
	}
	if err := decode(r, &request); err != nil {
		return 0, nil, err
	}
	if len(request.Changes) > transactionTablesMax {
		return 0, nil, fmt.Errorf("%w: the transaction has %d tables, and %d are the limit: split it",
			catalog.ErrInvalid, len(request.Changes), transactionTablesMax)
	}
	seen := map[string]bool{}
	var changes []tableChange
	for _, c := range request.Changes {
		if c.Identifier == nil {
			return 0, nil, fmt.Errorf("%w: a change of a transaction does not name its table", catalog.ErrInvalid)
		}
		ident := c.Identifier.ident()
		if seen[ident.String()] {
			return 0, nil, fmt.Errorf("%w: a transaction changes table %s twice", catalog.ErrInvalid, ident)
		}
		if err := s.refuseIfExternal(r, ident); err != nil {
			return 0, nil, err
		}
		seen[ident.String()] = true
		changes = append(changes, s.change(r, ident, &c))
	}
	if len(changes) == 1 {
		_, _, err := s.commit(r.Context(), changes[0])
		return http.StatusNoContent, nil, err
	}
	return http.StatusNoContent, nil, s.commitAll(r.Context(), changes)
}

func (s *Server) deleteTable(r *http.Request) (int, any, error) {
	purge := false
	if asked := r.URL.Query().Get("purgeRequested"); asked != "" {
		var err error
		if purge, err = strconv.ParseBool(asked); err != nil {
			return 0, nil, fmt.Errorf("%w: purgeRequested is %q", catalog.ErrInvalid, asked)
		}
	}
	httpserver.Decoded(r, map[string]bool{"purgeRequested": purge})
	e, err := s.allowed(r, identOf(r), Drop)
	if err != nil && !errors.Is(err, catalog.ErrUnreadable) {
		return 0, nil, fmt.Errorf("drop table %s: %w", identOf(r), err)
	}
	if err := s.refuseIfWritten(r, e); err != nil {
		return 0, nil, err
	}
	// By its uuid: another table may have the name by now. A corrupt pointer has none.
	id, _ := uuid.Parse(e.record.Table)
	return http.StatusNoContent, nil, s.dropTable(r.Context(), identOf(r), id, purge, false)
}

type renameJSON struct {
	Source      identJSON `json:"source"`
	Destination identJSON `json:"destination"`
}

func (s *Server) postRename(r *http.Request) (int, any, error) {
	var request renameJSON
	if err := decode(r, &request); err != nil {
		return 0, nil, err
	}
	from, to := request.Source.ident(), request.Destination.ident()
	if err := s.refuseIfExternal(r, from, to); err != nil {
		return 0, nil, err
	}
	if err := s.renameAllowed(r, from, to); err != nil {
		return 0, nil, fmt.Errorf("rename table %s to %s: %w", from, to, err)
	}
	return http.StatusNoContent, nil, nil
}

// renameAllowed renames a table if the client may take away its name and give it the other. The
// client must also be allowed to read it: other rights may apply to the new name.
func (s *Server) renameAllowed(r *http.Request, from, to catalog.Ident) error {
	e, err := s.allowed(r, from, Drop, Read)
	if err != nil && !errors.Is(err, catalog.ErrNoTable) {
		return err
	}
	if err := mayOnTable(r, Create, to, nil); err != nil {
		return err
	}
	id := uuid.Nil // without a table: an earlier rename may have to be completed
	if e != nil {
		id = e.metadata.TableUUID()
	}
	return s.rename(r.Context(), from, to, aTable, id)
}

func (s *Server) postMetrics(*http.Request) (int, any, error) { return http.StatusNoContent, nil, nil }
