package admin

import (
	"context"
	"net/http"
)

// Promotion is a broker's part in the promote of a read replica.
type Promotion struct {
	// Begin starts to promote this broker, and Status says how far that is.
	Begin  func(options Decode) error
	Status func() any
	// Cancel lets this cluster accept records again after a promote has stopped it. It reports whether
	// one had.
	Cancel func(context.Context) (bool, error)
}

// CancelResponse is the answer to DELETE /v1/promotion.
type CancelResponse struct {
	Canceled bool `json:"canceled"`
}

func (c *Cluster) beginPromotion(r *http.Request) (any, error) {
	options, err := decodeLater(r)
	if err != nil {
		return nil, err
	}
	// The status before the request tells a caller whether an earlier promote has done the work.
	before := c.Promotion.Status()
	return before, c.Promotion.Begin(options)
}

func (c *Cluster) cancelPromotion(r *http.Request) (any, error) {
	ctx, stop := context.WithTimeout(r.Context(), changeTimeout)
	defer stop()
	canceled, err := c.Promotion.Cancel(ctx)
	return CancelResponse{canceled}, err
}
