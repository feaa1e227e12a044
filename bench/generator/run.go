package generator

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"runtime/debug"
)

// The client allocates response buffers of 16 MiB or more and drops them at once. With Go's default
// GC settings, collecting them takes half the CPU of a fetch run, and the generator becomes the
// bottleneck instead of the broker.
const (
	garbagePercent = 1000
	heapBytesMax   = 4 << 30 // near this limit the GC runs as often as necessary
)

// Run generates the load that s describes. Misbehaviour of the broker is reported in Result.Fault.
// An error means that the run could not be completed.
func Run(ctx context.Context, s Spec) (Result, error) {
	if err := s.validate(); err != nil {
		return Result{}, fmt.Errorf("read the specification of a load: %w", err)
	}
	switch s.Kind {
	case Produce:
		return s.produce(ctx)
	case Latency:
		return s.latency(ctx)
	default:
		return s.fetch(ctx)
	}
}

// Main implements the generator process. It reads a Spec from in and writes a Result to out.
func Main(ctx context.Context, in io.Reader, out io.Writer) error {
	debug.SetGCPercent(garbagePercent)
	debug.SetMemoryLimit(heapBytesMax)
	var s Spec
	if err := json.NewDecoder(in).Decode(&s); err != nil {
		return fmt.Errorf("read the specification of a load: %w", err)
	}
	r, err := Run(ctx, s)
	if err != nil {
		return err
	}
	return json.NewEncoder(out).Encode(r)
}
