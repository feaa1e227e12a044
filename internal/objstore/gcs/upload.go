package gcs

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync/atomic"
)

// When the source of an upload fails, the library still writes the closing boundary of the
// multipart body. A store that does not compare the checksum would then create a truncated object.
// So source notes the failure, and uploads withholds the rest of the request.

// source is the content of an upload.
type source struct {
	io.Reader
	failed atomic.Bool
}

type sourceKey struct{}

// watch returns the context and the reader for an upload of r.
func watch(ctx context.Context, r io.Reader) (context.Context, io.Reader) {
	s := &source{Reader: r}
	return context.WithValue(ctx, sourceKey{}, s), s
}

// Read implements io.Reader.
func (s *source) Read(p []byte) (int, error) {
	n, err := s.Reader.Read(p)
	if err != nil && err != io.EOF {
		s.failed.Store(true)
	}
	return n, err
}

// uploads breaks off a request whose source has failed.
type uploads struct{ next http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (u uploads) RoundTrip(r *http.Request) (*http.Response, error) {
	if s, ok := r.Context().Value(sourceKey{}).(*source); ok && r.Body != nil {
		r = r.Clone(r.Context())
		r.Body = guardedBody{r.Body, s}
	}
	return u.next.RoundTrip(r)
}

type guardedBody struct {
	io.ReadCloser
	source *source
}

// Read implements io.Reader.
func (b guardedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.source.failed.Load() {
		return 0, errors.New("failed to read the content of the upload")
	}
	return n, err
}
