package objstore

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"

	"github.com/minio/minio-go/v7"
)

// PutStreamIfAbsent implements Store. It sends one PUT and no multipart upload, so a failure leaves
// nothing to clean up. The request has the stream's checksum, which lets the store reject bytes
// that were damaged on the way. Lost replies are handled as in PutIfAbsent.
func (s *S3) PutStreamIfAbsent(ctx context.Context, key string, body Stream) error {
	put := func(ctx context.Context) error {
		opts := putOptions(true)
		// The library sends this name as a header, not as metadata.
		opts.UserMetadata = map[string]string{
			"x-amz-checksum-crc32c": base64.StdEncoding.EncodeToString(binary.BigEndian.AppendUint32(nil, body.CRC)),
		}
		refused, err := s.streamOnce(ctx, key, body, opts)
		// Not every S3-compatible store accepts the header. Such a store still gets only bytes that
		// were checked here.
		if refused {
			_, err = s.streamOnce(ctx, key, body, putOptions(true))
		}
		return err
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
	var resp minio.ErrorResponse
	refused = errors.As(err, &resp) &&
		(resp.StatusCode == http.StatusNotImplemented || resp.Code == "InvalidArgument" || resp.Code == "InvalidRequest")
	return refused, classify(err)
}
