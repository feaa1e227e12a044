package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"tidewater/catalog"
	"tidewater/catalog/vend"
	"tidewater/internal/limit/memory"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
)

// warehouseName is the name of this catalog for clients. They may also omit it, or use its URI.
const warehouseName = "tidewater"

const (
	// attemptsMax limits how often a commit is tried again after another one came first.
	attemptsMax = 5
	// bodyBytesMax limits a request. The largest ones are commits with a schema or many properties.
	bodyBytesMax = 16 << 20
	// metadataBytesMax limits a metadata file that is read, and metadataWriteMax one that is written.
	// Without the latter, many commits could make a table that no broker can load.
	metadataBytesMax = 256 << 20
	metadataWriteMax = 32 << 20
	// metadataDeletedTogether earlier metadata files are deleted by one request, if metadataKeptMin are
	// left then. A reader may open a file some commits after it has loaded the table.
	metadataDeletedTogether = 10
	metadataKeptMin         = 20
	// loadsMax is how many metadata files the committers of this broker read and decode at a time.
	loadsMax = 4

	defaultFreshenWait = 10 * time.Second
)

// Config configures a Server.
type Config struct {
	Store objstore.Store
	// Concurrent makes the requests that do not depend on each other. Nil makes one at a time.
	Concurrent parallel.Func
	// Memory has the pool for the bodies of requests, and for the metadata files that they load.
	Memory *memory.Budget
	// Root is the URI of the store's root: s3://bucket, s3://bucket/prefix or file:///path.
	Root string
	// Prefix is the warehouse: the folder below Root with pointers and tables. Empty means
	// "warehouse".
	Prefix string
	// ClusterID and Incarnation are in every object that the server writes. It never replaces a
	// pointer of a higher incarnation.
	ClusterID   string
	Incarnation uint64
	// InnerEndpoint is the store's endpoint for the broker, if engines have one of their own. Some
	// clients get it instead (store_endpoint.go).
	InnerEndpoint string
	// ClientConfig is sent to clients with /v1/config and every table: s3.endpoint, s3.access-key-id,
	// s3.secret-access-key, s3.path-style-access, s3.region.
	ClientConfig map[string]string
	// Sessions and Signer give HTTP clients access to the files of single tables (delegation.go). Each
	// may be nil. With ReadOnly, no client gets access for writing.
	Sessions *vend.Sessions
	Signer   *vend.Signer
	// AdminSigner signs the reads of administrators if Signer is nil. It may be nil, too.
	AdminSigner *vend.Signer
	ReadOnly    bool
	// Delegated is called before a client gets a session or a signature, and when the endpoint for one
	// refuses it. Its error refuses the request with status 429. It may be nil.
	Delegated func(*http.Request, DelegationEvent) error
	// Moved says that the warehouse may have been in another bucket. The server then checks that the
	// snapshots of HTTP clients are in this one.
	Moved bool
	// KeepOldMetadata makes commits delete no metadata file, whatever the table's properties say. To
	// delete one, the server has to load all other tables.
	KeepOldMetadata bool
	// SaveFolders, if not nil, stores a reading of all tables' folders on this machine. SavedFolders is
	// the last one that it got before the start, or nil. They only shorten waits.
	SaveFolders  func([]byte)
	SavedFolders []byte
	// Access checks the rights of HTTP clients. nil allows everything.
	Access Access
	// Secured says that clients do not trust each other. The server then limits the properties and the
	// paths in tables (content.go). MoreProperties are allowed in addition; a name may end with "*".
	Secured        bool
	MoreProperties []string
	// Key returns the secret that signs the tickets of staged tables, the same on all servers. It may
	// be nil if Access is.
	Key func() []byte
	// TopicOf returns the name of the topic that a table's metadata name as their owner, and "" if
	// they name none that exists. It may be nil.
	TopicOf func(table.Metadata) string
	// Detached says why a table that was made from a topic is not that topic's table now, or returns
	// "" if it is. It may be nil.
	Detached func(ident catalog.Ident, topic string) string
	// Amend returns more updates for a commit that turns the table before into after. They become part
	// of that commit. It may be nil.
	Amend func(ident catalog.Ident, before, after table.Metadata) []table.Update
	// Changed gets the result of each commit of an HTTP client, before the client does. It may be nil.
	Changed func(context.Context, table.Metadata)
	// Admit is called after the login of each HTTP request. Its error refuses the request with status
	// 429. nil admits all.
	Admit func(*http.Request) error

	// Freshen brings a table up to date. It is called when a client loads the table over HTTP, with a
	// context that ends after FreshenWait (10 s if 0). It returns at once if nothing is pending. Its
	// error fails the load with status 503. offsets is a value of catalog.PropertyOffsets with which
	// the table is up to date, or "" if none is known. Freshen may be nil.
	Freshen     func(ctx context.Context, load Load) (offsets string, err error)
	FreshenWait time.Duration
	// Unwritten returns catalog.ConfigUnwritten for a table after Freshen, or "". It may be nil.
	Unwritten func(Target) string
	// External returns the table that a topic has in an external catalog in place of the one that a
	// client names, or nil. It may be nil.
	External func(ctx context.Context, on Load) (*catalog.Table, error)
	// ExternalTables returns a new list of these tables, without dead letters. It is set if
	// External is.
	ExternalTables func() []ExternalTable
	// Replay moves some dead letters to a table, and returns the answer for the client. It may be nil.
	Replay func(ctx context.Context, request Replay) (catalog.ReplayResult, error)

	Now  func() time.Time
	UUID func() uuid.UUID
	Log  *slog.Logger
}

// S3Client returns the ClientConfig for an S3 store.
func S3Client(endpoint, region, accessKey, secretKey string) map[string]string {
	config := map[string]string{"s3.region": region, "client.region": region, "s3.path-style-access": "true"}
	if endpoint != "" {
		config["s3.endpoint"] = endpoint
	}
	if accessKey != "" {
		config["s3.access-key-id"], config["s3.secret-access-key"] = accessKey, secretKey
	}
	return config
}

func (c Config) withDefaults() Config {
	c.Root = strings.TrimSuffix(c.Root, "/")
	c.Prefix = strings.Trim(c.Prefix, "/")
	if c.Prefix == "" {
		c.Prefix = "warehouse"
	}
	if c.FreshenWait == 0 {
		c.FreshenWait = defaultFreshenWait
	}
	if c.Changed == nil {
		c.Changed = func(context.Context, table.Metadata) {}
	}
	if c.Access == nil {
		c.Access = openAccess{}
	}
	if c.Key == nil {
		c.Key = func() []byte { return nil }
	}
	if c.TopicOf == nil {
		c.TopicOf = func(table.Metadata) string { return "" }
	}
	if c.Delegated == nil {
		c.Delegated = func(*http.Request, DelegationEvent) error { return nil }
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.UUID == nil {
		c.UUID = uuid.New
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return c
}

// Validate returns all errors of the configuration.
func (c Config) Validate() error {
	var faults []error
	if c.Store == nil {
		faults = append(faults, errors.New("catalog: no store given"))
	}
	u, err := url.Parse(c.Root)
	if err != nil || u.Scheme == "" || u.Host == "" && u.Scheme != "file" {
		faults = append(faults, fmt.Errorf("catalog: root %q is not a URI like s3://bucket", c.Root))
	}
	if c.FreshenWait < 0 {
		faults = append(faults, errors.New("catalog: FreshenWait must not be negative"))
	}
	return errors.Join(faults...)
}

// key returns the store's key for a URI below Root.
func (c Config) key(uri string) (string, error) {
	if len(uri) > pathBytesMax { // a commit checks each of its files against the table's location
		return "", fmt.Errorf("%w: location %.300q is longer than %d bytes: use a shorter one", catalog.ErrInvalid, uri, pathBytesMax)
	}
	key, ok := objstore.KeyOf(c.Root, uri)
	if !ok {
		return "", fmt.Errorf("%w: location %q is not below %s/", catalog.ErrInvalid, uri, c.Root)
	}
	return key, nil
}

func (c Config) uri(key string) string { return c.Root + "/" + key }
