// Package glue reads and writes the entries of Iceberg tables in the AWS Glue Data Catalog. Such an
// entry is a pointer to a metadata file. iceberg/publish decides what it points to.
//
// It sends signed JSON requests itself (api.go), because AWS's client for Glue is slow to build.
//
// The package has no goroutines or locks. A Client is safe for concurrent use.
package glue

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/aws/aws-sdk-go-v2/aws"

	"tidewater/catalog"
)

// MetadataLocation is the parameter of a table that has its pointer.
const MetadataLocation = "metadata_location"

// timeout bounds a call, with its retries.
const timeout = 30 * time.Second

// Config says where Glue is.
type Config struct {
	// Endpoint is empty for that of the region. CatalogID is empty for that of the keys' account.
	Endpoint, Region, CatalogID string
	Keys                        aws.CredentialsProvider
	HTTP                        *http.Client
}

// Client is one Data Catalog.
type Client struct {
	cfg    Config
	outage atomic.Pointer[outage] // the last one
}

// New returns a client. It makes no request.
func New(cfg Config) *Client {
	cfg.Endpoint = cmp.Or(cfg.Endpoint, endpointOf(cfg.Region)+"/")
	// Glue never redirects, and the target of a redirect must not get the session token.
	cfg.HTTP = new(*cmp.Or(cfg.HTTP, http.DefaultClient))
	cfg.HTTP.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &Client{cfg: cfg}
}

// Name is the name of a table in Glue.
type Name struct{ Database, Table string }

func (n Name) String() string { return n.Database + "." + n.Table }

// NameOf returns the name for a table of the cluster's catalog. Glue has only lower-case names, and
// Athena's statements take no hyphen.
func NameOf(ident catalog.Ident) Name {
	fold := func(name string) string { return strings.ToLower(strings.ReplaceAll(name, "-", "_")) }
	return Name{fold(ident.Namespace.String()), fold(ident.Name)}
}

// Entry is a table in Glue.
type Entry struct {
	Parameters map[string]string
	// Version changes with each update.
	Version string
	// Description and comments are what users have written about the table and its columns.
	description string
	comments    map[string]string
}

// Get returns a table's entry, or nil if there is none.
func (c *Client) Get(ctx context.Context, name Name) (*Entry, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	got, err := c.call(ctx, "GetTable", request{DatabaseName: name.Database, Name: name.Table})
	if c.note(err); isMissing(err) || err == nil && got.Table == nil {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("get table %s: %w", name, err)
	}
	e := &Entry{Parameters: got.Table.Parameters, Version: got.Table.VersionID, description: got.Table.Description, comments: map[string]string{}}
	for _, column := range got.Table.StorageDescriptor.Columns {
		e.comments[column.Name] = column.Comment
	}
	return e, nil
}

func isMissing(err error) bool { return isException(err, "EntityNotFoundException") }

// Table is what Put stores.
type Table struct {
	// Location is the table's folder.
	Location string
	Schema   *iceberg.Schema
	// Parameters must have MetadataLocation. They are added to those that the entry has.
	Parameters map[string]string
}

// Put replaces the entry old, and fails if that has changed since Get. With nil it creates the
// table and its database, and fails if the table exists. After an error the change may have been
// made.
func (c *Client) Put(ctx context.Context, name Name, old *Entry, t Table) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	input := &tableInput{Name: name.Table, TableType: "EXTERNAL_TABLE", Parameters: map[string]string{},
		StorageDescriptor: storageDescriptor{Location: t.Location, Columns: columnsOf(t.Schema)}}
	if old != nil {
		maps.Copy(input.Parameters, old.Parameters)
		input.Description = old.description
		for i, column := range input.StorageDescriptor.Columns {
			input.StorageDescriptor.Columns[i].Comment = old.comments[column.Name]
		}
	}
	maps.Copy(input.Parameters, t.Parameters)
	input.Parameters["table_type"] = "ICEBERG"
	var err error
	if old == nil {
		err = c.create(ctx, name, input)
	} else {
		// Without SkipArchive, Glue keeps each version until the account's quota is used up.
		_, err = c.call(ctx, "UpdateTable", request{DatabaseName: name.Database, TableInput: input, VersionID: old.Version, SkipArchive: true})
	}
	if c.note(err); err != nil {
		return fmt.Errorf("write table %s: %w", name, err)
	}
	return nil
}

// create makes the database only if it is missing, so the broker needs no right to that otherwise.
func (c *Client) create(ctx context.Context, name Name, input *tableInput) error {
	table := request{DatabaseName: name.Database, TableInput: input}
	if _, err := c.call(ctx, "CreateTable", table); !isMissing(err) {
		return err
	}
	_, err := c.call(ctx, "CreateDatabase", request{DatabaseInput: &databaseInput{Name: name.Database}})
	if err != nil && !isException(err, "AlreadyExistsException") {
		return err
	}
	_, err = c.call(ctx, "CreateTable", table)
	return err
}

// Delete removes a table's entry, and none of its files. A missing entry is no error.
func (c *Client) Delete(ctx context.Context, name Name) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := c.call(ctx, "DeleteTable", request{DatabaseName: name.Database, Name: name.Table})
	if err != nil && !isMissing(err) {
		return fmt.Errorf("delete table %s: %w", name, err)
	}
	return nil
}
