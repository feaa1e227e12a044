package registry

import (
	"context"
	"fmt"

	"tidewater/internal/clientnet"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/schema"
)

// memoryMax limits the memory in bytes of requests and their answers: four of the largest answers.
const memoryMax = 4 * schema.AnswerBytesMax

// memory is shared among the addresses of clients, so that a client which sends or reads slowly, or
// asks for much work, leaves memory for others.
type memory struct{ all *fair.Limit }

func newMemory() *memory {
	return &memory{fair.New(fair.Config{Max: memoryMax})}
}

// reserve waits for memory, which the caller releases with free. from is the client, HOST:PORT.
func (m *memory) reserve(ctx context.Context, from string, bytes int64) (free func(), err error) {
	var own fair.Share
	m.all.Join(&own, fair.Client{Address: clientnet.Addr(from)})
	if n, _ := own.Take(ctx, bytes, bytes); n == 0 {
		own.Leave()
		return nil, fmt.Errorf("%w: other requests take all memory of the registry", logio.ErrBusy)
	}
	return own.Leave, nil
}
