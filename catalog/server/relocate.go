package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"strings"

	"github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/internal/objstore"
)

// Pointer is a table's pointer or purge object, for copying it to another bucket.
type Pointer struct {
	// Metadata is the URI of the table's metadata file; empty if the object names none.
	Metadata string
	// Next is the key of the pointer that replaces this one; empty if this one is of no live table.
	Next   string
	record record
}

// ReadPointer returns the pointer or purge object that is stored under a key. It returns nil for
// other objects, and for a corrupt one.
func ReadPointer(key string, body []byte) (*Pointer, error) {
	for _, format := range []string{tableFormat, purgeFormat} {
		if !bytes.HasPrefix(body, fmt.Appendf(nil, `{"format":%q`, format)) {
			continue
		}
		r, err := decodeRecord(body, format)
		if errors.Is(err, errCorrupt) {
			return nil, nil // it is as unreadable in the new bucket, and must not stop the move
		}
		if err != nil {
			return nil, err
		}
		p := &Pointer{Metadata: r.Metadata, record: r}
		if dir := path.Dir(key) + "/"; strings.HasSuffix(dir, tableSuffix) && !r.Dropped {
			p.Next = versionSeries{dir: dir}.key(r.Number + 1)
		}
		return p, nil
	}
	return nil, nil
}

// Encode returns the object with the current value of Metadata.
func (p *Pointer) Encode() ([]byte, error) {
	p.record.Metadata = p.Metadata
	return p.record.encode()
}

// checkArrived refuses new snapshots whose manifest list is not in this bucket. An engine that
// loaded a table before a bucket move has written its files to the old one. The error is no
// conflict, because the engine would answer that by committing the same files again.
func checkArrived(ctx context.Context, cfg *Config, before, after table.Metadata) error {
	known := map[int64]bool{}
	for _, snapshot := range before.Snapshots() {
		known[snapshot.SnapshotID] = true
	}
	for _, snapshot := range after.Snapshots() {
		if known[snapshot.SnapshotID] || snapshot.ManifestList == "" {
			continue
		}
		key, err := cfg.key(snapshot.ManifestList)
		if err == nil {
			if _, err = cfg.Store.Head(ctx, key); err != nil && !errors.Is(err, objstore.ErrNotFound) {
				return storeError("look up", key, err)
			}
		}
		if err != nil {
			return fmt.Errorf("%w: manifest list %s is not in the bucket %s, to which the table has moved: load the table and write the rows again",
				catalog.ErrInvalid, snapshot.ManifestList, cfg.Root)
		}
	}
	return nil
}
