package format

import (
	"sync"

	"tidewater/internal/limit/fair"
	"tidewater/proxy/internal/fault"
	"tidewater/proxy/internal/limits"
	"tidewater/schema/serde"
	"tidewater/security/auth"
)

// heldBytesMax limits the schemas of one client's running requests, apart from one of them. It is
// the size of the broker's cache.
const heldBytesMax = 64 << 20

var errHeld = fault.New(fault.TooMany, "the requests of this client use too many large schemas at once; send fewer at a time")

// heldSchemas counts the schemas that requests use. A request that waits for a turn keeps its
// schema in memory, also after the cache has evicted it. Each schema counts once for a client.
type heldSchemas struct {
	mu       sync.Mutex // a leaf
	bytesMax int
	uses     map[schemaHold]schemaUse
	bytes    map[fair.Owner]int
}

// schemaHold is a schema that a client uses.
type schemaHold struct {
	owner  fair.Owner
	schema *serde.Schema
}

type schemaUse struct{ requests, bytes int }

// hold counts a schema for one more request. Without an error, the caller calls release.
func (h *heldSchemas) hold(who *auth.Client, s *serde.Schema) (schemaHold, error) {
	held := schemaHold{limits.ClientOf(who).Owner(), s}
	err := h.update(held, 1)
	if err != nil {
		h.release(held)
	}
	return held, err
}

func (h *heldSchemas) release(held schemaHold) { _ = h.update(held, -1) }

// update changes the number of requests that use a schema, and measures the schema again, because
// compiling adds to it. It returns errHeld if the client's other schemas exceed the limit.
func (h *heldSchemas) update(held schemaHold, requests int) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	use := h.uses[held]
	others := h.bytes[held.owner] - use.bytes
	if use.requests += requests; use.requests > 0 {
		use.bytes = held.schema.MemoryBytes()
		h.uses[held] = use
	} else {
		use.bytes = 0
		delete(h.uses, held)
	}
	if h.bytes[held.owner] = others + use.bytes; others+use.bytes == 0 {
		delete(h.bytes, held.owner)
	}
	if others > h.bytesMax {
		return errHeld
	}
	return nil
}
