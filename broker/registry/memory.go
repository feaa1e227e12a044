package registry

import (
	"context"
	"fmt"

	"tidewater/internal/clientnet"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/logio"
)

// requestMemory is shared among the addresses of clients, so that a client which sends or reads
// slowly, or asks for much work, leaves memory for others.
type requestMemory struct{ all *fair.Limit }

func newMemory(pools *memory.Budget) *requestMemory {
	return &requestMemory{pools.Limit(memory.Registry, fair.Config{})}
}

var errBusy = fmt.Errorf("%w: other requests take all memory of the registry", logio.ErrBusy)

// reserve waits for memory, which the caller releases with Leave. from is the client, HOST:PORT.
func (m *requestMemory) reserve(ctx context.Context, from string, bytes int64) (*fair.Share, error) {
	var own fair.Share
	m.all.Join(&own, fair.Client{Address: clientnet.Addr(from)})
	if n, _ := own.Take(ctx, bytes, bytes); n == 0 {
		own.Leave()
		return nil, errBusy
	}
	return &own, nil
}
