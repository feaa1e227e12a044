package rest

import (
	"context"
	"fmt"
	"net/http"

	"tidewater/catalog"
)

// Replay has Tidewater's catalog move some dead letters to their topic's table. resume is false in
// the first request of a replay. A repeated request does no harm.
func (c *Client) Replay(ctx context.Context, ident catalog.Ident, resume bool) (done catalog.ReplayResult, _ error) {
	if err := ident.Validate(); err != nil {
		return done, err
	}
	err := c.do(ctx, request{method: http.MethodPost, path: fmt.Sprintf("%s/replay?continue=%t", tablePath(ident), resume), into: &done})
	return done, err
}
