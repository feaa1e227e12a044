package icebergtest

import (
	"context"
	"errors"

	iceio "github.com/apache/iceberg-go/io"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
)

// Engine changes a table as a query engine does: it writes its own files, and commits them.
type Engine struct {
	Catalog catalog.Catalog
	FS      tablefs.FS
	Table   catalog.Ident
}

// Change runs one transaction. It fails if another commit comes first.
func (e Engine) Change(ctx context.Context, change func(*icetable.Transaction) error) error {
	loaded, err := e.Catalog.LoadTable(ctx, e.Table)
	if err != nil {
		return err
	}
	files := func(ctx context.Context) (iceio.IO, error) { return e.FS.WriterIO(ctx, ""), nil }
	tx := icetable.New(icetable.Identifier{e.Table.Name}, loaded.Metadata, loaded.MetadataLocation, files, engineCatalog{e}).NewTransaction()
	if err := change(tx); err != nil {
		return err
	}
	_, err = tx.Commit(ctx)
	return err
}

// engineCatalog is the catalog as the library wants it.
type engineCatalog struct{ Engine }

func (engineCatalog) LoadTable(context.Context, icetable.Identifier) (*icetable.Table, error) {
	return nil, errors.New("the engine does not repeat a commit")
}

func (c engineCatalog) CommitTable(ctx context.Context, _ icetable.Identifier, r []icetable.Requirement,
	u []icetable.Update,
) (icetable.Metadata, string, error) {
	return c.Catalog.CommitTable(ctx, c.Table, r, u)
}
