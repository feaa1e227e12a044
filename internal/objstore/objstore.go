// Package objstore is object storage as the rest of the tree sees it: whole
// immutable objects, conditional creation from memory or from a checked stream,
// ranged reads, sorted listing, and the store's own clock.
//
// Implementations: S3 (any S3-compatible store, over minio-go), Cloud (Google Cloud
// Storage and Azure Blob Storage, over the packages gcs and azure), Dir (a directory,
// for NFS), Mem (tests and simulation), Fault (wraps one: errors, 503s, delays,
// lost replies of successful writes, stale lists). One suite in objstoretest
// runs on all. immutable.go has what callers need if a bucket refuses deletes.
package objstore

import (
	"context"
	"errors"
	"time"
)

// What a caller does differs by kind; implementations wrap these.
var (
	// ErrNotFound: no object under the key.
	ErrNotFound = errors.New("object not found")
	// ErrExists: PutIfAbsent found an object. The caller looks whether it is its own.
	ErrExists = errors.New("object exists already")
	// ErrDenied: credentials are wrong or lack the right. Retrying does not help.
	ErrDenied = errors.New("access to the bucket was denied")
	// ErrUnavailable: timeouts, 5xx, throttling, no route. The write may or may
	// not have happened. Retry later.
	ErrUnavailable = errors.New("object store is unavailable")
)

// Info is what the store says about an object.
type Info struct {
	Key          string
	Size         int64
	LastModified time.Time // by the store's clock
}

// Page is one page of a listing, sorted by key; More tells that keys after the
// last one remain.
type Page struct {
	Objects []Info
	More    bool
}

// Store is one bucket. All methods are safe for concurrent use.
type Store interface {
	// Put writes a whole object, replacing any.
	Put(ctx context.Context, key string, body []byte) error
	// PutIfAbsent writes a whole object unless one exists (ErrExists).
	// After ErrUnavailable the object may exist: read it back and compare.
	PutIfAbsent(ctx context.Context, key string, body []byte) error
	// PutStreamIfAbsent is PutIfAbsent for a body that is read while it is sent. If the stream fails
	// or does not match its size and checksum (ErrChanged), the error wraps that cause and no object
	// is created. After ErrUnavailable the object may exist, and is then complete.
	PutStreamIfAbsent(ctx context.Context, key string, body Stream) error
	// Get reads length bytes from offset; length -1 reads to the end. A range
	// that starts at or past the end returns no bytes and no error.
	Get(ctx context.Context, key string, offset, length int64) ([]byte, error)
	// Head returns size and age.
	Head(ctx context.Context, key string) (Info, error)
	// List returns up to max (at most 1000) objects whose keys begin with prefix
	// and are greater than after.
	List(ctx context.Context, prefix, after string, max int) (Page, error)
	// Delete removes objects; missing ones are no error. It works in the order of keys and stops at
	// the first failure, which is ErrDeleteRefused in an immutable bucket.
	Delete(ctx context.Context, keys ...string) error
	// Now is the store's own clock (its Date header), the only clock by which
	// ages of objects are judged.
	Now(ctx context.Context) (time.Time, error)
}
