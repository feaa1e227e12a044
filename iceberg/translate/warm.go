package translate

import (
	"context"

	"tidewater/catalog/tablefs"
	"tidewater/internal/guard"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Warming returns sources for a loop that reads one partition after the other, and calls Offsets
// before it reads one.
//
// The first read of a partition that has left the disk waits for a manifest, an index and a chunk.
// So when the loop comes to such a read, one batch of each of the next partitions is read at the
// same time. That fills the leaders' caches, and holds no memory here. first returns the offset at
// which the loop will read source i, or -1 if it will not. It must be safe for concurrent use.
func Warming(requests parallel.Func, sources []Source, first func(i int, o logio.Offsets) record.Offset) []Source {
	if requests == nil {
		return sources
	}
	w, out := &warmer{requests: requests, sources: sources, first: first}, make([]Source, len(sources))
	for i, s := range sources {
		out[i] = &warmingSource{Source: s, warmer: w, index: i}
	}
	return out
}

// warmer is the state that the results of one call of Warming share.
type warmer struct {
	requests parallel.Func
	sources  []Source
	first    func(i int, o logio.Offsets) record.Offset
	warmEnd  int // no source before this one is read ahead again
}

// warm reads ahead in the sources from one on. It ignores errors: the loop's own reads report them.
func (w *warmer) warm(ctx context.Context, from int) {
	w.warmEnd = min(from+tablefs.RequestsMax, len(w.sources))
	_ = w.requests(ctx, w.warmEnd-from, func(ctx context.Context, i int) error {
		_ = guard.Call(func() error { return w.readFirst(ctx, from+i) })
		return nil
	})
}

func (w *warmer) readFirst(ctx context.Context, i int) error {
	o, err := w.sources[i].Offsets()
	if err != nil {
		return err
	}
	at := w.first(i, o)
	if at < o.LogStart || at >= o.LocalLogStart {
		return nil
	}
	// Large batches would only push each other out of the cache. Manifest and index are still loaded.
	got, err := w.sources[i].Read(ctx, logio.ReadRequest{Offset: at, Isolation: logio.ReadCommitted, BytesMax: 1, MinOne: true, CurrentEpoch: -1,
		Reserve: func(context.Context, int) bool { return false }})
	if err == nil {
		release(got)
	}
	return err
}

type warmingSource struct {
	Source
	warmer     *warmer
	index      int
	localStart record.Offset // by the last call of Offsets
}

// Offsets implements Source.
func (s *warmingSource) Offsets() (logio.Offsets, error) {
	o, err := s.Source.Offsets()
	s.localStart = o.LocalLogStart
	return o, err
}

// Read implements Source.
func (s *warmingSource) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	if w := s.warmer; r.Offset < s.localStart && s.index >= w.warmEnd && s.index < len(w.sources)-1 {
		w.warm(ctx, s.index)
	}
	return s.Source.Read(ctx, r)
}

// WarmingRanges returns ranges whose sources are Warming.
func WarmingRanges(requests parallel.Func, ranges []Range) []Range {
	sources, out := make([]Source, len(ranges)), make([]Range, len(ranges))
	for i, r := range ranges {
		sources[i], out[i] = r.Source, r
	}
	for i, s := range Warming(requests, sources, func(i int, o logio.Offsets) record.Offset { return max(ranges[i].From, o.LogStart) }) {
		out[i].Source = s
	}
	return out
}
