// Package glue reads and writes the entries of Iceberg tables in the AWS Glue Data Catalog. Such an
// entry is a pointer to a metadata file. iceberg/publish decides what it points to.
//
// The package has no goroutines or locks. A Client is safe for concurrent use.
package glue

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/aws/aws-sdk-go-v2/aws"
	sigv4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	awsglue "github.com/aws/aws-sdk-go-v2/service/glue"
	"github.com/aws/aws-sdk-go-v2/service/glue/types"

	"tidewater/catalog"
)

// MetadataLocation is the parameter of a table that has its pointer.
const MetadataLocation = "metadata_location"

// timeout bounds a call, with the retries of the library.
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
	api *awsglue.Client
	id  *string

	outage atomic.Pointer[outage] // the last one
}

// New returns a client. It makes no request.
func New(cfg Config) *Client {
	return &Client{id: optional(cfg.CatalogID),
		api: awsglue.New(awsglue.Options{Region: cfg.Region, BaseEndpoint: optional(cfg.Endpoint), Credentials: cfg.Keys, HTTPClient: cfg.HTTP,
			HTTPSignerV4: newSigners{}})}
}

// newSigners signs each request with a new signer. A signer keeps what it derives from a secret key
// until the day ends, also if an operator corrects that key.
type newSigners struct{}

// SignHTTP implements awsglue.HTTPSignerV4.
func (newSigners) SignHTTP(ctx context.Context, keys aws.Credentials, r *http.Request, payloadHash, service, region string, at time.Time,
	options ...func(*sigv4.SignerOptions),
) error {
	return sigv4.NewSigner().SignHTTP(ctx, keys, r, payloadHash, service, region, at, options...)
}

func optional(text string) *string {
	if text == "" {
		return nil
	}
	return &text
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
	description *string
	comments    map[string]*string
}

// Get returns a table's entry, or nil if there is none.
func (c *Client) Get(ctx context.Context, name Name) (*Entry, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	got, err := c.api.GetTable(ctx, &awsglue.GetTableInput{CatalogId: c.id, DatabaseName: &name.Database, Name: &name.Table})
	if c.note(err); isMissing(err) || err == nil && got.Table == nil {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("get table %s: %w", name, err)
	}
	e := &Entry{Parameters: got.Table.Parameters, Version: aws.ToString(got.Table.VersionId), description: got.Table.Description,
		comments: map[string]*string{}}
	if storage := got.Table.StorageDescriptor; storage != nil {
		for _, column := range storage.Columns {
			e.comments[aws.ToString(column.Name)] = column.Comment
		}
	}
	return e, nil
}

func isMissing(err error) bool {
	_, missing := errors.AsType[*types.EntityNotFoundException](err)
	return missing
}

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
	input := &types.TableInput{Name: &name.Table, TableType: aws.String("EXTERNAL_TABLE"), Parameters: map[string]string{},
		StorageDescriptor: &types.StorageDescriptor{Location: &t.Location, Columns: columnsOf(t.Schema)}}
	if old != nil {
		maps.Copy(input.Parameters, old.Parameters)
		input.Description = old.description
		for i, column := range input.StorageDescriptor.Columns {
			input.StorageDescriptor.Columns[i].Comment = old.comments[*column.Name]
		}
	}
	maps.Copy(input.Parameters, t.Parameters)
	input.Parameters["table_type"] = "ICEBERG"
	var err error
	if old == nil {
		err = c.create(ctx, name, input)
	} else {
		// Without SkipArchive, Glue keeps each version until the account's quota is used up.
		_, err = c.api.UpdateTable(ctx, &awsglue.UpdateTableInput{CatalogId: c.id, DatabaseName: &name.Database, TableInput: input,
			VersionId: optional(old.Version), SkipArchive: aws.Bool(true)})
	}
	if c.note(err); err != nil {
		return fmt.Errorf("write table %s: %w", name, err)
	}
	return nil
}

// create makes the database only if it is missing, so the broker needs no right to that otherwise.
func (c *Client) create(ctx context.Context, name Name, input *types.TableInput) error {
	request := &awsglue.CreateTableInput{CatalogId: c.id, DatabaseName: &name.Database, TableInput: input}
	if _, err := c.api.CreateTable(ctx, request); !isMissing(err) {
		return err
	}
	_, err := c.api.CreateDatabase(ctx, &awsglue.CreateDatabaseInput{CatalogId: c.id, DatabaseInput: &types.DatabaseInput{Name: &name.Database}})
	if _, exists := errors.AsType[*types.AlreadyExistsException](err); err != nil && !exists {
		return err
	}
	_, err = c.api.CreateTable(ctx, request)
	return err
}

// Delete removes a table's entry, and none of its files. A missing entry is no error.
func (c *Client) Delete(ctx context.Context, name Name) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := c.api.DeleteTable(ctx, &awsglue.DeleteTableInput{CatalogId: c.id, DatabaseName: &name.Database, Name: &name.Table})
	if err != nil && !isMissing(err) {
		return fmt.Errorf("delete table %s: %w", name, err)
	}
	return nil
}
