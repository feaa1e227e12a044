package objstore

import (
	"context"
	"fmt"

	"github.com/minio/minio-go/v7"
)

// PutStreamIfAbsent implements Store. It sends one PUT and no multipart upload, so a failure leaves
// nothing to clean up. The request has the stream's checksum, which lets the store reject bytes
// that were damaged on the way. Lost replies are handled as in PutIfAbsent.
func (s *S3) PutStreamIfAbsent(ctx context.Context, key string, body Stream) error {
	put := func(ctx context.Context) (bool, error) {
		return false, s.checked(true, body.CRC, func(opts minio.PutObjectOptions) (bool, error) { return s.streamOnce(ctx, key, body, opts) })
	}
	return s.create(ctx, key, int(body.Size), put, func(ctx context.Context) (bool, error) {
		return body.Matches(ctx, func(offset, length int64) ([]byte, error) { return s.getOnce(ctx, key, offset, length) })
	})
}

// streamOnce sends one request. refused reports that the store does not support something in it.
func (s *S3) streamOnce(ctx context.Context, key string, body Stream, opts minio.PutObjectOptions) (refused bool, _ error) {
	r, err := body.open(ctx)
	if err != nil {
		return false, err
	}
	err = s.send(ctx, key, r, body.Size, opts)
	unread, failed := r.finish()
	switch {
	case failed != nil:
		// The library reports this as a broken connection, but it is no outage of the store.
		return false, failed
	case err == nil && unread > 0:
		return false, fmt.Errorf("%w: the store confirmed a write before its last %d bytes were sent", ErrUnavailable, unread)
	}
	return unsupported(err), classify(err)
}
