package objstore

import (
	"context"
	"io"
)

// Paced is a Store whose streamed uploads pause between their steps. All other calls go straight to
// the Store.
type Paced struct {
	Store
	// Step is called after each read from a stream, and may wait. Its error ends the upload.
	Step func(ctx context.Context, bytes int) error
}

// PutStreamIfAbsent implements Store.
func (p Paced) PutStreamIfAbsent(ctx context.Context, key string, body Stream) error {
	open := body.Open
	body.Open = func(ctx context.Context) io.ReadCloser { return pacedReader{open(ctx), ctx, p.Step} }
	return p.Store.PutStreamIfAbsent(ctx, key, body)
}

type pacedReader struct {
	io.ReadCloser
	ctx  context.Context
	step func(context.Context, int) error
}

// Read implements io.Reader.
func (r pacedReader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	if err == nil {
		err = r.step(r.ctx, n)
	}
	return n, err
}
