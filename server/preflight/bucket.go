package preflight

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"tidewater/internal/featurelevel"
	"tidewater/internal/objstore"
	"tidewater/tiering/restore"
)

const (
	// bucketTimeout limits all requests of a check, and cleanupTimeout those that remove its objects.
	bucketTimeout  = time.Minute
	cleanupTimeout = 10 * time.Second
	// skewMax is far above the error of a Date header, and far below the 15 minutes that AWS allows.
	skewMax = 30 * time.Second
	// leftMax is more than the number of objects that a check writes.
	leftMax = 100
)

// Bucket is a store to check.
type Bucket struct {
	Store objstore.Store
	// Prefix is a folder that each broker lists.
	Prefix string
	// ReadOnly is for a broker that never writes to the bucket. Then the check does not either.
	ReadOnly bool
	// Now is this machine's clock.
	Now func() time.Time
}

// Check tests the rights in the bucket, its clock, and the properties that fencing needs.
func (b Bucket) Check(ctx context.Context) []Finding {
	ctx, stop := context.WithTimeout(ctx, bucketTimeout)
	defer stop()
	page, err := b.Store.List(ctx, b.Prefix, "", 1)
	if err == nil && len(page.Objects) > 0 {
		if _, err = b.Store.Get(ctx, page.Objects[0].Key, 0, 1); errors.Is(err, objstore.ErrNotFound) {
			err = nil // a broker has deleted it since the list
		}
	}
	if err != nil {
		return []Finding{bucketFailure("bucket read", err, "s3:ListBucket and s3:GetObject")}
	}
	if err := restore.CheckUsable(ctx, b.Store); errors.Is(err, featurelevel.ErrTooOld) {
		return []Finding{{Check: "bucket read", Status: Failed, Detail: err.Error(), Remedy: "change the build or the bucket"}}
	}
	found := []Finding{passed("bucket read", "the credentials may list the bucket"), b.clock(ctx)}
	if b.ReadOnly {
		return append(found, Finding{Check: "bucket write", Status: Skipped, Detail: "this broker only reads the bucket"})
	}
	nonce := "check-" + rand.Text()
	prefix := "probe/" + nonce + "/"
	defer b.clean(ctx, prefix)
	if err := objstore.Probe(ctx, b.Store, nonce); err != nil {
		return append(found, bucketFailure("bucket write", err, "s3:PutObject and s3:GetObject"))
	}
	found = append(found, passed("bucket write", "conditional writes, ranged reads and sorted lists work"))
	// Probe accepts a refused delete, so ask once more.
	if err = b.Store.Put(ctx, prefix+"delete", nil); err == nil {
		err = b.Store.Delete(ctx, prefix+"delete")
	}
	switch {
	case errors.Is(err, objstore.ErrDeleteRefused):
		return append(found, Finding{"bucket delete", Warning, "the bucket refuses deletes, so unused objects stay, also those in " + prefix,
			"allow s3:DeleteObject, unless the bucket is meant to be immutable"})
	case err != nil:
		return append(found, bucketFailure("bucket delete", err, "s3:DeleteObject"))
	}
	return append(found, passed("bucket delete", "the credentials may delete objects"))
}

func (b Bucket) clock(ctx context.Context) Finding {
	before := b.Now()
	theirs, err := b.Store.Now(ctx)
	if err != nil {
		return bucketFailure("bucket clock", err, "s3:ListBucket")
	}
	// The store read its clock at some time during the request.
	skew := max(before.Sub(theirs), theirs.Sub(b.Now()), 0).Truncate(time.Second)
	return passed("bucket clock", "the clocks of store and machine differ by %s", skew).or(skew > skewMax, Warning, clockRemedy)
}

// clean removes what a failed or interrupted check has left. Such objects are small and harmless,
// so errors do not matter.
func (b Bucket) clean(ctx context.Context, prefix string) {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer stop()
	page, _ := b.Store.List(ctx, prefix, "", leftMax)
	for _, o := range page.Objects {
		if b.Store.Delete(ctx, o.Key) != nil {
			return
		}
	}
}

func bucketFailure(check string, err error, rights string) Finding {
	remedy := "check the setting bucket, that the bucket exists, and that this machine reaches it"
	switch {
	case errors.Is(err, objstore.ErrUnfit):
		remedy = "use another store, or a newer version of it"
	case errors.Is(err, objstore.ErrDenied):
		remedy = fmt.Sprintf("check that the bucket exists and that the broker has the rights (in S3: %s); see docs/operations/stores.md", rights)
	}
	return Finding{check, Failed, err.Error(), remedy}
}
