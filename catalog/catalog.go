package catalog

import (
	"context"
	"net/http"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"
)

// PropertyOffsets is the property that only tables of topics have: how far they are with their
// topic's partitions (docs/formats/table.md).
const PropertyOffsets = "tidewater.offsets"

// PropertyEdited is on a topic's table once an engine has changed its rows, columns, partition spec
// or sort order. The cluster's catalog gives it another value with each such commit.
const PropertyEdited = "tidewater.edited"

// SummaryEngine is in the summary of each snapshot that a client has added to a topic's table. The
// cluster's catalog sets it.
const SummaryEngine = "tidewater.engine"

// PropertyRebuild has the value RebuildSealed on dead letters that a rebuild is about to replace.
// The cluster's catalog then refuses the commits of engines, which would be lost.
const PropertyRebuild, RebuildSealed = "tidewater.rebuild", "sealed"

// ConfigRoot, in the configuration of a cluster's catalog, is the URI below which all its own
// tables are.
const ConfigRoot = "tidewater.root"

// ConfigUnwritten, in the configuration of a table that was loaded with "Cache-Control: no-cache",
// says why the table does not get its topic's newest records.
const ConfigUnwritten = "tidewater.unwritten"

// ConfigExternal is set in the configuration of a cluster's catalog if topics may have tables in
// external catalogs.
const ConfigExternal = "tidewater.external"

// HeaderExternal, with any value, makes a cluster's catalog list and load these tables like
// its own. A list then also has the topic of each table.
const HeaderExternal = "X-Tidewater-External"

// Catalog is one Iceberg catalog. All methods are safe for concurrent use.
type Catalog interface {
	// LoadTable returns the current metadata, or ErrNoTable.
	LoadTable(ctx context.Context, ident Ident) (*Table, error)
	// CreateTable makes an empty table in an existing namespace
	// (ErrNoNamespace, ErrExists). After ErrUnknown the table may exist: load
	// it and compare the schema.
	CreateTable(ctx context.Context, request CreateRequest) (*Table, error)
	// CommitTable applies the updates if every requirement holds, and returns the new metadata and
	// its location. ErrConflict means that a requirement failed or another commit came first: nothing
	// changed, so load the table again. ErrUnknown means that the commit may have happened or may
	// still happen: first load the table and look for the commit's snapshot.
	CommitTable(ctx context.Context, ident Ident, requirements []table.Requirement, updates []table.Update) (table.Metadata, string, error)
	// DropTable removes the table from the catalog (ErrNoTable); purge asks
	// the catalog to delete its files too, now or later.
	DropTable(ctx context.Context, ident Ident, purge bool) error
	// RenameTable renames a table into an existing namespace. It returns ErrNoTable unless the table
	// has this uuid; the zero uuid matches any table. It returns ErrExists if another table has the
	// new name. After ErrUnknown, repeat the call to complete the rename.
	RenameTable(ctx context.Context, from, to Ident, table uuid.UUID) error
	// EnsureNamespace makes the namespace and its parents unless they exist.
	EnsureNamespace(ctx context.Context, namespace Namespace, properties map[string]string) error
	// ListTables returns the tables directly in the namespace, sorted by name
	// (ErrNoNamespace).
	ListTables(ctx context.Context, namespace Namespace) ([]Ident, error)
}

// Table is a table as the catalog had it at one instant.
type Table struct {
	Ident            Ident
	Metadata         table.Metadata
	MetadataLocation string
	// MetadataBytes is what the metadata file counts as (tablefile.Size.Counted): at least its size.
	// It is 0 if the catalog does not say it.
	MetadataBytes int64
	// Config is what the catalog tells its clients to reach the table's
	// files: endpoint, credentials, region. It may be empty.
	Config map[string]string
	// Sign has the catalog sign a request for one of the table's files. Only rest.Reader sets it.
	Sign func(*http.Request) error
}

// CreateRequest describes a table to be made. The catalog assigns new field ids
// to the schema, from 1, in the order of the fields; read them from the Table
// that it returns.
type CreateRequest struct {
	Ident Ident
	// Schema has at least one field; its ids only need to differ.
	Schema *iceberg.Schema
	// Spec nil is unpartitioned.
	Spec *iceberg.PartitionSpec
	// SortOrder nil is unsorted.
	SortOrder *table.SortOrder
	// Location empty lets the catalog choose.
	Location string
	// Properties may hold format-version (2 if absent).
	Properties iceberg.Properties
}

// HeaderReadOnly says that a client only reads files. An administrator then gets remote signing
// without catalog-credentials. Engines do not send it, and keep writing with their own keys.
const HeaderReadOnly = "X-Tidewater-Read-Only"
