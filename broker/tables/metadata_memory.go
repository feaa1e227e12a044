package tables

import (
	"context"
	"fmt"
	"sync"

	icetable "github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/internal/limit/fair"
)

// A committer keeps the metadata of its table in memory. Engines can make them large, by thousands
// of columns or properties, and one user may change many tables. So all committers of a broker
// share a limit: a table that does not fit is not written, and says so, while the others go on.

const (
	// metadataBytesMax limits the metadata files of all tables that this broker writes. Decoded, they
	// take several times as much.
	metadataBytesMax = 64 << 20
	// metadataOwnBytes is what each table may have in any case. After a year of commits a table has a
	// tenth of it.
	metadataOwnBytes = 1 << 20
)

func newMetadataLimit() *fair.Limit {
	return fair.New(fair.Config{Max: metadataBytesMax, Own: metadataOwnBytes})
}

// limitedCatalog is the catalog for the committer of one topic. It counts the metadata that the
// committer has loaded.
type limitedCatalog struct {
	catalog.Catalog
	own *server.Server // Catalog, if that is the cluster's own

	mu    sync.Mutex // guards what follows
	share fair.Share
	bytes map[string]int64 // by table: the topic's own, and that of its dead letters
}

// limitCatalog returns a catalog for a topic's committer. Call release when the committer has
// ended.
func limitCatalog(c catalog.Catalog, limit *fair.Limit, topic string) *limitedCatalog {
	l := &limitedCatalog{Catalog: c, bytes: map[string]int64{}}
	limit.Join(&l.share, fair.Client{User: topic})
	return l
}

func (l *limitedCatalog) release() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.share.Leave()
}

// LoadTable implements catalog.Catalog.
func (l *limitedCatalog) LoadTable(ctx context.Context, ident catalog.Ident) (*catalog.Table, error) {
	t, err := l.Catalog.LoadTable(ctx, ident)
	if err != nil {
		return nil, err
	}
	if err := l.hold(ident, t.MetadataBytes); err != nil {
		return nil, err
	}
	return t, nil
}

// CommitTable implements catalog.Catalog. The answer has what engines have changed since the
// committer loaded the table. If that is too much, the committer has to load the table again, and
// LoadTable says why it cannot.
func (l *limitedCatalog) CommitTable(ctx context.Context, ident catalog.Ident, requirements []icetable.Requirement,
	updates []icetable.Update,
) (icetable.Metadata, string, error) {
	m, location, err := l.Catalog.CommitTable(ctx, ident, requirements, updates)
	if err != nil || l.own == nil { // an external table counts again when it is loaded
		return m, location, err
	}
	if err := l.hold(ident, l.own.MetadataBytes(ident)); err != nil {
		return nil, "", fmt.Errorf("%w: %w", catalog.ErrUnknown, err)
	}
	return m, location, nil
}

// RenameTable implements catalog.Catalog. The table counts again when it is loaded by its new name.
func (l *limitedCatalog) RenameTable(ctx context.Context, from, to catalog.Ident, table uuid.UUID) error {
	if err := l.Catalog.RenameTable(ctx, from, to, table); err != nil {
		return err
	}
	return l.hold(from, 0)
}

// hold counts the metadata of a table as what the committer has in memory.
func (l *limitedCatalog) hold(ident catalog.Ident, bytes int64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	name := ident.String()
	more := bytes - l.bytes[name]
	if more > 0 && !l.share.TryTake(more) {
		return fmt.Errorf("%w: the metadata of table %s have %d bytes, and the tables of this broker have %d together, of at most %d: "+
			"remove properties, columns or old schemas of the largest tables",
			catalog.ErrUnavailable, ident, bytes, l.share.Limit().Used(), l.share.Limit().Max())
	}
	if more < 0 {
		l.share.Add(more)
	}
	l.bytes[name] = bytes
	return nil
}
