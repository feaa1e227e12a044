package tables

import (
	"cmp"
	"context"
	"fmt"
	"sync"

	icetable "github.com/apache/iceberg-go/table"
	"github.com/google/uuid"
	"golang.org/x/sync/semaphore"

	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
)

// A committer keeps the metadata of its table in memory. Engines can make them large, by thousands
// of columns or properties, and one user may change many tables. So all committers of a broker
// share a limit: a table that does not fit is not written, and says so, while the others go on.

const (
	// metadataBytesMax limits the metadata files of all tables that this broker writes. Decoded, they
	// take several times as much.
	metadataBytesMax = 64 << 20
	// metadataOwnBytes is what each table may have although larger ones fill that limit.
	metadataOwnBytes = 1 << 20
	// metadataUsualBytes is more than a table has after a year of commits.
	// The bytes between this and metadataOwnBytes have a limit of their own.
	metadataUsualBytes = 128 << 10
	// metadataFreeBytes is what each table may have in any case. The bytes between this and
	// metadataUsualBytes have a third limit, which only hundreds of tables can fill.
	metadataFreeBytes = 16 << 10
	// While memory is exhausted, a table grows by at most metadataUsualBytes if the tables of its
	// creator have more than metadataExhaustedBytes. That is enough for its own commits.
	metadataExhaustedBytes = metadataBytesMax / 8
)

// metadataLimits count all bytes of the tables, their mediumBytes and their usualBytes.
type metadataLimits struct {
	all, medium, usual *fair.Limit
	// recheck is the turn to load a refused table, which may have become smaller.
	recheck *semaphore.Weighted
	// exhausted is memory.Budget.Exhausted.
	exhausted func() bool
}

func newMetadataLimits(pools *memory.Budget) metadataLimits {
	pool := pools.Size(memory.CatalogCache) // grows with the broker's memory
	return metadataLimits{
		recheck:   semaphore.NewWeighted(1),
		exhausted: pools.Exhausted,
		all:       fair.New(fair.Config{Max: metadataBytesMax, UserMax: creatorsPart(metadataBytesMax), Own: metadataOwnBytes}),
		medium:    fair.New(fair.Config{Max: pool, UserMax: creatorsPart(pool)}),
		usual:     fair.New(fair.Config{Max: pool, UserMax: creatorsPart(pool)}),
	}
}

// creatorsPart returns how much of a limit the tables of one creator get.
func creatorsPart(limit int64) int64 { return limit - limit/4 }

// mediumBytes returns the part of a table's bytes between metadataUsualBytes and metadataOwnBytes.
func mediumBytes(bytes int64) int64 { return max(min(bytes, metadataOwnBytes)-metadataUsualBytes, 0) }

// usualBytes returns the part of a table's bytes between metadataFreeBytes and metadataUsualBytes.
func usualBytes(bytes int64) int64 { return max(min(bytes, metadataUsualBytes)-metadataFreeBytes, 0) }

// limitedCatalog is the catalog for the committer of one topic. It counts the metadata that the
// committer has loaded.
type limitedCatalog struct {
	catalog.Catalog
	own       *server.Server // Catalog, if that is the cluster's own
	topic     string         // its id
	creator   fair.Client
	recheck   *semaphore.Weighted
	exhausted func() bool

	mu                   sync.Mutex // guards what follows
	share, medium, usual fair.Share
	bytes                map[string]int64 // by table: the topic's own, and that of its dead letters
	calm                 map[string]int64 // by table: the last size before memory was exhausted
	refused              map[string]int64 // by table: the size that did not fit at the last attempt
	// The last rename, until the old name counts for another table.
	renamedFrom, renamedTo catalog.Ident
}

// limitCatalog returns a catalog for a topic's committer. Call release when the committer has
// ended.
func limitCatalog(c catalog.Catalog, limits metadataLimits, topic, creator string) *limitedCatalog {
	who := fair.Client{User: cmp.Or(creator, topic)}
	l := &limitedCatalog{Catalog: c, topic: topic, creator: who, recheck: limits.recheck, exhausted: limits.exhausted,
		bytes: map[string]int64{}, calm: map[string]int64{}, refused: map[string]int64{}}
	limits.medium.Join(&l.medium, who)
	limits.usual.Join(&l.usual, who)
	limits.all.Join(&l.share, who)
	return l
}

func (l *limitedCatalog) release() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.share.Leave()
	l.medium.Leave()
	l.usual.Leave()
}

// LoadTable implements catalog.Catalog.
func (l *limitedCatalog) LoadTable(ctx context.Context, ident catalog.Ident) (*catalog.Table, error) {
	name := ident.String()
	l.mu.Lock()
	held, refused, from, renamed := l.bytes[name], l.refused[name], l.renamedFrom, l.renamedTo.String() == name
	l.mu.Unlock()
	// Tables that still do not fit are decoded one at a time. The others must not wait in a worker.
	if refused > 0 {
		if l.own != nil {
			refused = cmp.Or(l.own.MetadataBytes(ident), refused)
		}
		if err := l.hold(ident, max(refused, held)); err != nil {
			if !l.recheck.TryAcquire(1) {
				return nil, err
			}
			defer l.recheck.Release(1)
		}
	}
	t, err := l.Catalog.LoadTable(fair.WithClient(ctx, l.creator), ident)
	if err != nil {
		return nil, err
	}
	if renamed {
		_ = l.hold(from, 0) // less always fits
	}
	bytes := t.MetadataBytes
	if bytes < held {
		// A committer that finds another's table under this name keeps the metadata of its own.
		if owner, _ := snapshot.OwnerOf(t.Metadata); owner.String() != l.topic {
			bytes = held
		}
	}
	if err := l.hold(ident, bytes); err != nil {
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
	m, location, err := l.Catalog.CommitTable(fair.WithClient(ctx, l.creator), ident, requirements, updates)
	if err != nil || l.own == nil { // an external table counts again when it is loaded
		return m, location, err
	}
	bytes := l.own.MetadataBytes(ident)
	if bytes == 0 { // unknown, so the last size counts
		return m, location, nil
	}
	if err := l.hold(ident, bytes); err != nil {
		return nil, "", fmt.Errorf("%w: %w", catalog.ErrUnknown, err)
	}
	return m, location, nil
}

// RenameTable implements catalog.Catalog. The committer may keep the metadata, so they count until
// it loads a table by one of the two names.
func (l *limitedCatalog) RenameTable(ctx context.Context, from, to catalog.Ident, table uuid.UUID) error {
	if err := l.Catalog.RenameTable(ctx, from, to, table); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.renamedFrom, l.renamedTo = from, to
	return nil
}

// DropTable implements catalog.Catalog.
func (l *limitedCatalog) DropTable(ctx context.Context, ident catalog.Ident, purge bool) error {
	if err := l.Catalog.DropTable(ctx, ident, purge); err != nil {
		return err
	}
	return l.hold(ident, 0)
}

// hold counts the metadata of a table as what the committer has in memory.
func (l *limitedCatalog) hold(ident catalog.Ident, bytes int64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	name := ident.String()
	l.refused[name] = bytes // until they fit
	more := bytes - l.bytes[name]
	medium := mediumBytes(bytes) - mediumBytes(l.bytes[name])
	usual := usualBytes(bytes) - usualBytes(l.bytes[name])
	exhausted := l.exhausted()
	if exhausted && more > 0 && bytes > l.calm[name]+metadataUsualBytes && l.share.OwnerUsed()+more > metadataExhaustedBytes {
		return fmt.Errorf("%w: memory is exhausted, so the metadata of table %s cannot grow to %d bytes: "+
			"remove properties, columns or old schemas of the largest tables, or raise the broker's setting memory", catalog.ErrUnavailable, ident, bytes)
	}
	if usual > 0 && !l.usual.TryTake(usual) {
		return fmt.Errorf("%w: this broker writes too many tables to keep the metadata of table %s: raise its setting memory, add brokers, or remove tables",
			catalog.ErrUnavailable, ident)
	}
	fits := medium <= 0 || l.medium.TryTake(medium)
	if fits && more > 0 && !l.share.TryTake(more) {
		l.medium.Add(-medium)
		fits = false
	}
	if !fits {
		l.usual.Add(-usual)
		return fmt.Errorf("%w: the metadata of table %s have %d bytes, and the tables of this broker have %d together, of at most %d "+
			"(three quarters for the topics of one user): "+
			"remove properties, columns or old schemas of the largest tables",
			catalog.ErrUnavailable, ident, bytes, l.share.Limit().Used(), l.share.Limit().Max())
	}
	if more < 0 {
		l.share.Add(more)
		l.medium.Add(medium)
		l.usual.Add(usual)
	}
	l.bytes[name] = bytes
	if !exhausted {
		l.calm[name] = bytes
	}
	delete(l.refused, name)
	if name == l.renamedFrom.String() {
		l.renamedFrom, l.renamedTo = catalog.Ident{}, catalog.Ident{}
	}
	return nil
}
