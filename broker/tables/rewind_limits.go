package tables

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/tablefile"
)

// Users decide how large a table is, and the whole cluster waits for a restore. These limits bound
// the work that grows with the contents of tables (docs/formats/table-limits.md).
const (
	// removalTimeMax bounds the removal of aborted rows from one table, and removalsTimeMax from all
	// tables together. The tables that remain get copies.
	removalTimeMax  = 10 * time.Second
	removalsTimeMax = time.Minute
	// The metadata files above smallMetadataBytes share largeMetadataBytesMax. The broker's own stay
	// far below the first size.
	smallMetadataBytes    = 1 << 20
	largeMetadataBytesMax = 512 << 20
)

// removalClock hands out the time for removals, which run one after the other.
type removalClock struct {
	limit time.Duration // Rewind.RemovalTime
	used  time.Duration
}

// start is history.Config.RemovalTime.
func (c *removalClock) start(ctx context.Context) (context.Context, context.CancelFunc) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(c.limit, min(removalTimeMax, removalsTimeMax-c.used)))
	return ctx, func() {
		cancel()
		c.used += time.Since(began)
	}
}

// errLargeMetadata is a fault of one table, although the catalog reports it as one of its store.
var errLargeMetadata = errors.New("its metadata file is larger than 1 MiB, and the restore has used up its budget for such files")

// metadataStore is the store of a restore's catalog. It counts the bytes of large objects.
type metadataStore struct {
	objstore.Store
	read atomic.Int64
	// smallOnly refuses large objects. It changes only between two topics, so that a table that could
	// be loaded can also be renamed.
	smallOnly bool
}

// Get implements objstore.Store.
func (s *metadataStore) Get(ctx context.Context, key string, offset, length int64) ([]byte, error) {
	if s.smallOnly && (length < 0 || length > smallMetadataBytes) {
		length = smallMetadataBytes + 1
	}
	body, err := s.Store.Get(ctx, key, offset, length)
	if len(body) <= smallMetadataBytes {
		return body, err
	}
	if s.smallOnly {
		return nil, errLargeMetadata
	}
	s.read.Add(int64(len(body)))
	return body, err
}

// lightWeightMax limits the weight (tablefile.Size) of the metadata of which a restore decodes many
// at a time. A small file can weigh much more than its text.
const lightWeightMax = 2 * smallMetadataBytes

// lightStore is the store of a catalog that refuses heavier metadata.
type lightStore struct{ objstore.Store }

// Get implements objstore.Store.
func (s lightStore) Get(ctx context.Context, key string, offset, length int64) ([]byte, error) {
	body, err := (&metadataStore{Store: s.Store, smallOnly: true}).Get(ctx, key, offset, length)
	if err == nil && tablefile.Measure(body).Weight > lightWeightMax {
		return nil, errLargeMetadata
	}
	return body, err
}
