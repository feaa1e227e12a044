package commit

import (
	"context"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
)

// yieldingCatalog is a catalog whose callers hold no worker of the scheduler while they wait.
// Otherwise an external catalog that hangs would stop all tables of the broker.
type yieldingCatalog struct {
	catalog.Catalog
	yield func(wait func())
}

// LoadTable implements catalog.Catalog.
func (y yieldingCatalog) LoadTable(ctx context.Context, ident catalog.Ident) (t *catalog.Table, err error) {
	y.yield(func() { t, err = y.Catalog.LoadTable(ctx, ident) })
	return t, err
}

// CreateTable implements catalog.Catalog.
func (y yieldingCatalog) CreateTable(ctx context.Context, request catalog.CreateRequest) (t *catalog.Table, err error) {
	y.yield(func() { t, err = y.Catalog.CreateTable(ctx, request) })
	return t, err
}

// CommitTable implements catalog.Catalog.
func (y yieldingCatalog) CommitTable(ctx context.Context, ident catalog.Ident, requirements []icetable.Requirement,
	updates []icetable.Update,
) (m icetable.Metadata, location string, err error) {
	y.yield(func() { m, location, err = y.Catalog.CommitTable(ctx, ident, requirements, updates) })
	return m, location, err
}

// EnsureNamespace implements catalog.Catalog.
func (y yieldingCatalog) EnsureNamespace(ctx context.Context, n catalog.Namespace, properties map[string]string) (err error) {
	y.yield(func() { err = y.Catalog.EnsureNamespace(ctx, n, properties) })
	return err
}

// ListTables implements catalog.Catalog.
func (y yieldingCatalog) ListTables(ctx context.Context, n catalog.Namespace) (names []catalog.Ident, err error) {
	y.yield(func() { names, err = y.Catalog.ListTables(ctx, n) })
	return names, err
}
