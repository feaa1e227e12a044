package manifest

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

const magicPoint = "TWpt"

// Point is a restore point: which offsets each tiered partition had in the bucket at one time. The
// timestamps of records cannot say that, because clients choose them.
type Point struct {
	Header Header
	// Created is in ms since the Unix epoch by the writer's clock. All records of Logs were acked
	// before that time.
	Created  int64
	Metadata uint64 // number of the cluster metadata at that time
	Logs     []PointLog
}

// PointLog is one partition of a Point.
type PointLog struct {
	Partition record.PartitionID
	Span
}

// Span is the range of offsets [Start, End).
type Span struct{ Start, End record.Offset }

// PointPrefix and Point return the prefix and the keys of restore points, which sort by time.
func (l Layout) PointPrefix() string      { return l.Prefix() + "history/point/" }
func (l Layout) Point(atMs uint64) string { return l.PointPrefix() + number(atMs) }

// PastMetadataPrefix and PastMetadata return the prefix and the keys of the copies of cluster
// metadata that restore points name.
func (l Layout) PastMetadataPrefix() string   { return l.Prefix() + "history/meta/" }
func (l Layout) PastMetadata(n uint64) string { return l.PastMetadataPrefix() + number(n) }

// AppendTo encodes p.
func (p *Point) AppendTo(b []byte) []byte {
	start := len(b)
	e := &encoder{b: appendHeader(b, magicPoint, p.Header)}
	e.i64(p.Created)
	e.u64(p.Metadata)
	e.u32(uint32(len(p.Logs)))
	for _, x := range p.Logs {
		e.id(x.Partition)
		e.i64(int64(x.Start))
		e.i64(int64(x.End))
	}
	return sealFrom(e.b, start)
}

// DecodePoint decodes the output of Point.AppendTo.
func DecodePoint(b []byte) (*Point, error) {
	d, err := unseal(b)
	if err != nil {
		return nil, fmt.Errorf("decode restore point: %w", err)
	}
	p := &Point{}
	if p.Header, err = readHeader(d, magicPoint); err != nil {
		return nil, fmt.Errorf("decode restore point: %w", err)
	}
	p.Created, p.Metadata = d.Int64(), d.Uint64()
	for range d.Count32(16 + 4 + 8 + 8) {
		p.Logs = append(p.Logs, PointLog{d.partitionID(), Span{record.Offset(d.Int64()), record.Offset(d.Int64())}})
	}
	return p, d.end("restore point")
}

// Spans returns the logs by partition.
func (p *Point) Spans() map[record.PartitionID]Span {
	spans := make(map[record.PartitionID]Span, len(p.Logs))
	for _, x := range p.Logs {
		spans[x.Partition] = x.Span
	}
	return spans
}

// PointAt reads the newest restore point of an incarnation that is not later than atMs. It returns
// objstore.ErrNotFound if there is none.
func PointAt(ctx context.Context, store objstore.Store, l Layout, atMs int64) (*Point, error) {
	// A busy cluster has a point every second, an idle one none for days. So the search begins shortly
	// before the time, and goes back further each time that it finds nothing.
	for back := int64(60_000); atMs > 0; back *= 16 {
		from := max(atMs-back, 0)
		key, err := lastKey(ctx, store, l.PointPrefix(), l.Point(uint64(from)), l.Point(uint64(atMs)))
		if err != nil {
			return nil, fmt.Errorf("list restore points: %w", err)
		}
		if key != "" {
			body, err := store.Get(ctx, key, 0, -1)
			if err != nil {
				return nil, fmt.Errorf("read restore point: %w", err)
			}
			p, err := DecodePoint(body)
			if err != nil {
				return nil, fmt.Errorf("read %s: %w", key, err)
			}
			return p, nil
		}
		if from == 0 {
			break
		}
	}
	return nil, fmt.Errorf("restore point of incarnation %d: %w", l.Incarnation, objstore.ErrNotFound)
}

// lastKey returns the highest key in (after, last], or "" if there is none.
func lastKey(ctx context.Context, store objstore.Store, prefix, after, last string) (found string, err error) {
	for {
		page, err := store.List(ctx, prefix, after, 0)
		if err != nil {
			return "", err
		}
		for _, o := range page.Objects {
			if o.Key > last {
				return found, nil
			}
			found, after = o.Key, o.Key
		}
		if !page.More || len(page.Objects) == 0 {
			return found, nil
		}
	}
}

// OldestPoint returns the time of an incarnation's oldest restore point, 0 if it has none.
func OldestPoint(ctx context.Context, store objstore.Store, l Layout) (int64, error) {
	page, err := store.List(ctx, l.PointPrefix(), "", 1)
	if err != nil || len(page.Objects) == 0 {
		return 0, err
	}
	n, _ := parseNumber(page.Objects[0].Key)
	return int64(n), nil
}

// ReadPastMetadata reads the cluster metadata that a restore point names.
func ReadPastMetadata(ctx context.Context, store objstore.Store, l Layout, n uint64) (*Metadata, error) {
	body, err := store.Get(ctx, l.PastMetadata(n), 0, -1)
	if err != nil {
		return nil, fmt.Errorf("read past cluster metadata: %w", err)
	}
	m, err := DecodeMetadata(body)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", l.PastMetadata(n), err)
	}
	return m, nil
}

// ParseObjectKey returns the range in the key of a segment, an index or a page, and which of the
// three words ends the key. kind is empty for any other key.
func ParseObjectKey(key string) (r Range, kind string) {
	parts := strings.SplitN(key[strings.LastIndexByte(key, '/')+1:], "-", 4)
	if len(parts) < 4 || !strings.Contains(parts[3], ".") {
		return r, ""
	}
	var numbers [3]int64
	for i := range numbers {
		var err error
		if numbers[i], err = strconv.ParseInt(parts[i], 10, 64); err != nil {
			return r, ""
		}
	}
	dot := strings.LastIndexByte(parts[3], '.')
	return Range{Base: record.Offset(numbers[0]), Last: record.Offset(numbers[1]),
		Epoch: record.LeaderEpoch(numbers[2]), Writer: parts[3][:dot]}, parts[3][dot+1:]
}

// AllEntries returns the entries of m, with those of its pages.
func (m *Manifest) AllEntries(ctx context.Context, store objstore.Store) ([]Entry, error) {
	var all []Entry
	for _, p := range m.Pages {
		entries, err := ReadPage(ctx, store, p)
		if err != nil {
			return nil, err
		}
		all = append(all, entries...)
	}
	return append(all, m.Entries...), nil
}
