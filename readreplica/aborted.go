package readreplica

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// The bucket has no list of aborted transactions: only a transaction's marker shows whether it was
// committed. So a read_committed fetch reads past the end of its response, until it has found the
// markers of all transactions in the response. The results are cached by producer, so a transaction
// that spans many responses is searched only once.

// markerResult is the result of the search for a transaction's marker.
type markerResult struct {
	from   record.Offset // the transaction has records from here on, perhaps earlier ones too
	marker record.Offset // offset of the marker, -1 if it was not found
	end    record.Offset // without a marker: the search came to here, exclusive
	abort  bool
}

const (
	// endingsMax bounds the endings that are remembered, one for each producer.
	endingsMax = 10_000
	// markersBytes is the size of one read in the search for markers. markersReads limits the reads for
	// one response; the client's next request continues the search.
	markersBytes = 1 << 20
	markersReads = 64
)

// decide truncates a response before the first transaction whose marker is not found, and lists the
// aborted transactions in the response. res is the result of r.
func (p *Partition) decide(ctx context.Context, r logio.ReadRequest, res *logio.ReadResult) error {
	open := map[int64]record.Offset{} // by producer, where a transaction without a marker so far begins
	at := record.Offset(0)
	for _, raw := range res.Batches {
		p.track(record.Batch(raw), open, res)
		at = record.Batch(raw).NextOffset()
	}
	end := at
	at = p.recall(open, res, at)
	// A search can take long, and reads chunks of its own. So the result keeps no large chunk
	// meanwhile.
	dropped := len(open) > 0 && at < res.Offsets.HighWatermark && shed(res, r.BytesMax+logio.LargeChunkBytes)
	// Search up to the high watermark: a marker may lie above the last stable offset.
	for n := 0; len(open) > 0 && at < res.Offsets.HighWatermark && n < markersReads; n++ {
		more, err := p.give(ctx, logio.ReadRequest{Offset: at, BytesMax: markersBytes, MinOne: true, CurrentEpoch: -1})
		if err != nil {
			return err
		}
		if len(more.Batches) == 0 {
			return fmt.Errorf("%w: nothing at offset %d", logio.ErrStorage, at)
		}
		for _, raw := range more.Batches {
			// Track only markers here. Transactions that begin after the response do not matter.
			if b := record.Batch(raw); b.Control() {
				p.track(b, open, res)
			}
			at = record.Batch(raw).NextOffset()
		}
		if more.Release != nil {
			more.Release()
		}
	}
	// The outcome of these transactions is still unknown. Save the progress of the search, and hide
	// their records by lowering the last stable offset of this response.
	for id, from := range open { // the order does not matter: the lowest offset counts
		p.remember(id, markerResult{from: from, marker: -1, end: at})
		res.Offsets.LastStable = min(res.Offsets.LastStable, from)
	}
	if dropped && r.Offset < res.Offsets.LastStable {
		again, err := p.give(ctx, r)
		if err != nil {
			return err
		}
		res.Batches, res.Bytes, res.Release = again.Batches, again.Bytes, again.Release
	}
	clip(res, min(end, res.Offsets.LastStable)) // a second read may reach further than the first
	return nil
}

// shed makes a result release the chunks that it refers to. The result keeps a copy of its batches,
// or drops them if they exceed bytesMax.
func shed(res *logio.ReadResult, bytesMax int) (dropped bool) {
	if dropped = res.Size() > bytesMax; dropped {
		res.Batches, res.Bytes = nil, [logio.SourceCount]int64{}
	}
	if res.Release == nil {
		return dropped
	}
	copies := make([][]byte, len(res.Batches))
	for i, b := range res.Batches {
		copies[i] = bytes.Clone(b)
	}
	res.Release()
	res.Batches, res.Release = copies, nil
	return dropped
}

// track opens a transaction with its first batch, and closes it with its marker.
func (p *Partition) track(b record.Batch, open map[int64]record.Offset, res *logio.ReadResult) {
	id := b.ProducerID()
	from, known := open[id]
	switch {
	case !b.Transactional():
	case !b.Control():
		if !known {
			open[id] = b.BaseOffset()
		}
	case known:
		delete(open, id)
		e := markerResult{from: from, marker: b.LastOffset(), abort: aborts(b)}
		e.list(id, from, res)
		p.remember(id, e)
	}
}

func (p *Partition) remember(id int64, e markerResult) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// The entries are only a cache, so dropping all of them just repeats some searches.
	if p.endings == nil || len(p.endings) >= endingsMax {
		p.endings = map[int64]markerResult{}
	}
	p.endings[id] = e
}

// recall closes the open transactions whose markers an earlier search found. It returns the
// offset where the search for the others begins: at, or higher if earlier searches for all of
// them went further.
func (p *Partition) recall(open map[int64]record.Offset, res *logio.ReadResult, at record.Offset) record.Offset {
	p.mu.Lock()
	defer p.mu.Unlock()
	first := res.Offsets.HighWatermark
	for id, from := range open { // the order does not matter
		switch e, ok := p.endings[id]; {
		case ok && e.from <= from && from < e.marker:
			// The batch lies between an earlier batch of the cached transaction and its marker, so it belongs
			// to that transaction.
			e.list(id, from, res)
			delete(open, id)
		case ok && e.from <= from && e.marker < 0 && e.end > from:
			// An earlier search found no marker of this transaction below e.end.
			first = min(first, max(at, e.end))
		default:
			first = at
		}
	}
	return max(first, at)
}

// list adds the transaction to res.Aborted if it was aborted.
func (e *markerResult) list(id int64, from record.Offset, res *logio.ReadResult) {
	if e.abort {
		res.Aborted = append(res.Aborted, logio.AbortedTxn{ProducerID: id, FirstOffset: from, LastOffset: e.marker})
	}
}

// aborts reports whether a marker aborts its transaction. Its key is version and type, of
// two bytes each; type 0 is an abort.
func aborts(b record.Batch) bool {
	var r record.Reader
	return r.Reset(b, 0) == nil && r.Next() && len(r.Record().Key) >= 4 && binary.BigEndian.Uint16(r.Record().Key[2:]) == 0
}
