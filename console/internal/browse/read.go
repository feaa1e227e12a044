package browse

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/internal/record"
)

// State says what became of a record's transaction.
type State string

// The states. A transaction after an open one is Undecided, too, since Kafka does not report its
// end.
const (
	Plain     State = ""
	Committed State = "committed"
	Aborted   State = "aborted"
	Undecided State = "undecided"
)

// Record is a record with its place.
type Record struct {
	record.Record
	Partition  int32
	State      State
	BatchBytes int // as stored
	Codec      record.Codec
	// Unreadable is set if this is not a record, but a note about a batch. It matches any search.
	Unreadable string

	last int64 // the last offset that an Unreadable stands for
	rank int64
}

// Bytes returns the size of key, value and headers.
func (r *Record) Bytes() int {
	n := len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		n += len(h.Key) + len(h.Value)
	}
	return n
}

func (r *Record) memory() int { return 200 + 48*len(r.Headers) + r.Bytes() }

// after returns the offset that follows r.
func (r *Record) after() int64 { return max(int64(r.Offset), r.last) + 1 }

// AllPartitions is the Query.Partition for the whole topic.
const AllPartitions = -1

// pageBytesMax limits the records of a page, apart from the first.
const pageBytesMax = 16 << 20

// smallBytesMax limits a page and a decompressed batch if Query.NoRoom is set.
const smallBytesMax = 2 << 20

// Query says what to read.
type Query struct {
	Partition int32
	// Backward reads the newest records first.
	Backward bool
	// Cursor is where to continue. A partition that it lacks starts at Time or else at Offset, if
	// one is set, or else at its end for a backward read and at its start for a forward one.
	Cursor Cursor
	Time   time.Time
	Offset *int64
	// Floor leaves out the records below these offsets. With Page.Origin of an earlier backward
	// read, it selects the records that have come since.
	Floor Cursor
	// Uncommitted includes records of aborted transactions, and those from the first open one on.
	Uncommitted bool
	// Limit is the most records of a page, at least 1.
	Limit int
	// Budget is how long Read reads before it returns what it has. It counts from the first fetch,
	// and a fetch that has begun is not interrupted.
	Budget time.Duration
	// Match, if set, reports which records to return. It may answer for only the first ones, and
	// must for at least one. If it fails, the record after its answers is skipped and the Read
	// ends. It should return soon after until, and must not keep the records.
	Match func(records []Record, until time.Time) ([]bool, error)
	// Skip, if set, returns how many offsets in a row need not be read, because Match would refuse
	// all their records. It counts from offset on, or downward from the one below it for a backward
	// read. Its time does not count toward Budget, so it needs a limit of its own.
	Skip func(partition int32, offset int64, backward bool) int64
	// NoRoom, if set, says that memory is short. The page then has about 2 MiB at most, and a partition
	// fails with this error at a larger batch.
	NoRoom error
}

// Page is the result of a Read.
type Page struct {
	Records []Record
	// Origin is where the read began, and Next where the following one continues.
	Origin, Next Cursor
	// Passed is the number of offsets between Origin and Next, and Left the number beyond Next.
	// Left does not count failed partitions.
	Passed, Left int64
	// Skipped is how many of the passed offsets Query.Skip has ruled out.
	Skipped int64
	// Full reports that the page has no room for more.
	Full bool
	// Early reports that the time was up, or Match failed, while records could still enter the
	// page.
	Early bool
	// Held is the number of offsets that were left out because a transaction is open.
	Held int64
	// Failed has the partitions that could not be read. Next keeps their places.
	Failed map[int32]error
	// MatchErr is the error of Query.Match, with the record's place.
	MatchErr error
}

type pageReader struct {
	Query
	log    Log
	parts  map[int32]*partition
	order  []*partition
	reader record.Reader
	until  time.Time
	page   Page
	bytes  int  // of page.Records
	ended  bool // by Budget or by Match
}

// Read reads a page. It fails only if ctx is cancelled or the partition does not exist.
func Read(ctx context.Context, log Log, q Query) (Page, error) {
	if q.Partition < AllPartitions || q.Partition >= log.Partitions() {
		return Page{}, fmt.Errorf("the topic has no partition %d; choose one from 0 to %d", q.Partition, log.Partitions()-1)
	}
	r := &pageReader{Query: q, log: log, parts: map[int32]*partition{}, page: Page{Failed: map[int32]error{}}}
	r.begin(ctx)
	r.page.Origin, r.until = r.cursor(), time.Now().Add(q.Budget)
	for p := r.next(); p != nil && !r.ended && ctx.Err() == nil; p = r.next() {
		if err := r.step(ctx, p); err != nil {
			r.fail(ctx, p, err)
		}
		r.ended = r.ended || r.late()
	}
	r.page.Next, r.page.Early = r.cursor(), r.next() != nil
	for _, p := range r.order {
		moved := r.page.Next[p.id] - r.page.Origin[p.id]
		if r.page.Passed += max(moved, -moved); r.page.Failed[p.id] == nil {
			r.page.Left += max(p.hi-p.lo, 0)
		}
		// A partition can have gone back, if its records did not fit the page.
		lo, hi := min(r.page.Origin[p.id], r.page.Next[p.id]), max(r.page.Origin[p.id], r.page.Next[p.id])
		for _, s := range p.skipped {
			r.page.Skipped += max(min(s.hi, hi)-max(s.lo, lo), 0)
		}
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return Page{}, ctx.Err()
	}
	return r.page, nil
}

func (r *pageReader) late() bool { return !time.Now().Before(r.until) }

// begin finds the offsets to read in each partition.
func (r *pageReader) begin(ctx context.Context) {
	var ids []int32
	for id := range r.log.Partitions() {
		if r.Partition == AllPartitions || r.Partition == id {
			ids = append(ids, id)
		}
	}
	// A partition that fails is not asked again, so a dead broker costs one wait.
	list := func(timestamp int64, committed bool) map[int32]int64 {
		offsets, asked := map[int32]int64{}, ids
		if ids = nil; len(asked) == 0 {
			return nil
		}
		for i, l := range r.log.Offsets(ctx, asked, timestamp, committed) {
			if l.Err != nil {
				r.page.Failed[asked[i]] = l.Err
				continue
			}
			ids, offsets[asked[i]] = append(ids, asked[i]), l.Offset
		}
		return offsets
	}
	starts, stable, ends := list(Earliest, false), list(Latest, true), list(Latest, false)
	var timed map[int32]int64
	if !r.Time.IsZero() && slices.ContainsFunc(ids, func(id int32) bool { return r.Cursor.at(id) == Unknown }) {
		timed = list(max(r.Time.UnixMilli(), 0), false)
	}
	for _, id := range ids {
		p := &partition{id: id, lo: max(starts[id], r.Floor.at(id)), hi: ends[id], stable: stable[id],
			rank: math.MinInt64, span: int64(r.Limit), fetchBytes: fetchBytesMin}
		if !r.Uncommitted {
			r.page.Held, p.hi = r.page.Held+p.hi-p.stable, p.stable
		}
		at := r.Cursor.at(id)
		switch {
		case at != Unknown:
		case !r.Time.IsZero() && timed[id] < 0:
			at = ends[id]
		case !r.Time.IsZero():
			at = timed[id]
		case r.Offset != nil:
			at = max(*r.Offset, 0)
		}
		if at != Unknown {
			r.advance(p, at)
		}
		r.parts[id], r.order = p, append(r.order, p)
	}
}

// advance moves the partition's position to offset, but never back.
func (r *pageReader) advance(p *partition, offset int64) {
	if r.Backward {
		p.hi = min(p.hi, offset)
	} else {
		p.lo = max(p.lo, offset)
	}
}

func (r *pageReader) cursor() Cursor {
	c := make(Cursor, r.log.Partitions())
	for id := range r.log.Partitions() {
		switch p := r.parts[id]; {
		case p == nil:
			c[id] = r.Cursor.at(id)
		case r.Backward:
			c[id] = p.hi
		default:
			c[id] = p.lo
		}
	}
	return c
}

// next returns the partition whose next record could come first, or nil if none can enter the page.
func (r *pageReader) next() (best *partition) {
	for _, p := range r.order {
		if r.open(p) && (best == nil || p.rank < best.rank) {
			best = p
		}
	}
	return best
}

// open reports whether a further record of p could enter the page.
func (r *pageReader) open(p *partition) bool { return !p.closed && p.lo < p.hi && r.fits(p.rank) }

func (r *pageReader) fits(rank int64) bool {
	return !r.page.Full || rank < r.page.Records[len(r.page.Records)-1].rank
}

// fail closes a partition, unless retention has only removed the records that were to be read.
func (r *pageReader) fail(ctx context.Context, p *partition, err error) {
	if errors.Is(err, kerr.OffsetOutOfRange) {
		if l := r.log.Offsets(ctx, []int32{p.id}, Earliest, false)[0]; l.Err == nil && l.Offset > p.lo {
			p.lo = l.Offset
			return
		}
	}
	p.closed, r.page.Failed[p.id] = true, err
}

// longSkip is the number of offsets from which a skip makes fetches small again: records that may
// match are rare there.
const longSkip = 256

// skip moves the partition past the offsets that Query.Skip rules out.
func (r *pageReader) skip(p *partition) {
	if r.Skip == nil {
		return
	}
	began, s := time.Now(), offsetRange{p.lo, p.hi}
	if r.Backward {
		s.lo = max(p.lo, p.hi-r.Skip(p.id, p.hi, true))
		p.hi = s.lo
	} else {
		s.hi = min(p.hi, p.lo+r.Skip(p.id, p.lo, false))
		p.lo = s.hi
	}
	r.until, p.skipped = r.until.Add(time.Since(began)), append(p.skipped, s)
	if s.hi-s.lo >= longSkip {
		p.span, p.fetchBytes = int64(r.Limit), fetchBytesMin
	}
}

// step reads one window of a partition.
func (r *pageReader) step(ctx context.Context, p *partition) (err error) {
	if r.skip(p); p.lo >= p.hi {
		return nil
	}
	r.prefetch(ctx, p)
	var window []batch
	var from int64
	if r.Backward {
		window, from, err = p.windowBefore(ctx, r.log)
	} else {
		window, err = p.fetch(ctx, r.log, p.lo)
	}
	if err != nil {
		return err
	}
	// Small batches are matched together, since a call of Match can be a round trip to a process.
	var waiting []Record
	bytes := 0
	for _, b := range window {
		if b.Control() || b.RecordCount() == 0 || b.state == Aborted && !r.Uncommitted {
			continue
		}
		if r.NoRoom != nil && (len(b.Batch) > smallBytesMax || errors.Is(r.reader.Reset(b.Batch, smallBytesMax), record.ErrLarge)) {
			if !r.offer(p, waiting) || !r.open(p) {
				return nil // the page does not need this batch
			}
			return r.NoRoom
		}
		for more := true; more; {
			var records []Record
			records, more = p.chunk(&r.reader, b, r.Backward)
			for i := range records {
				if bytes += records[i].memory(); b.Codec() != record.None {
					records[i].detach() // the reader reuses its buffer
				}
			}
			waiting = append(waiting, records...)
			if more || bytes >= chunkBytesMax/4 || r.Match == nil || r.late() {
				if !r.offer(p, waiting) {
					return nil
				}
				waiting, bytes = nil, 0
			}
		}
	}
	if !r.offer(p, waiting) {
		return nil
	}
	// The window can end with offsets that have no records.
	if !r.Backward {
		from = min(int64(window[len(window)-1].NextOffset()), p.hi)
	}
	r.advance(p, from)
	return nil
}

// detach gives the record its own memory.
func (r *Record) detach() {
	r.Key, r.Value = bytes.Clone(r.Key), bytes.Clone(r.Value)
	for i := range r.Headers {
		r.Headers[i].Value = bytes.Clone(r.Headers[i].Value)
	}
}

// offer passes over records, and adds those that match to the page. It returns false if the
// partition must not be read further now.
func (r *pageReader) offer(p *partition, records []Record) bool {
	for len(records) > 0 {
		matches, err := r.match(records)
		r.ended = err != nil || r.late()
		for i, match := range matches {
			rec := &records[i]
			if rec.rank = max(p.rank, r.rankOf(rec)); !r.fits(rec.rank) {
				p.closed = true
				return false
			}
			p.rank = rec.rank
			if r.pass(p, rec); match || rec.Unreadable != "" {
				r.insert(*rec)
			}
			if p.closed {
				return false
			}
		}
		if records = records[len(matches):]; err != nil {
			if len(records) > 0 {
				r.pass(p, &records[0])
				err = fmt.Errorf("partition %d, offset %d: %w", p.id, records[0].Offset, err)
			}
			r.page.MatchErr = err
		}
		if r.ended {
			return false
		}
	}
	return true
}

func (r *pageReader) match(records []Record) ([]bool, error) {
	if r.Match == nil {
		return slices.Repeat([]bool{true}, len(records)), nil
	}
	return r.Match(records, r.until)
}

// rankOf returns a number that is smaller for records that come first.
func (r *pageReader) rankOf(rec *Record) int64 {
	if r.Backward {
		return ^rec.Timestamp // the negative, without an overflow
	}
	return rec.Timestamp
}

func (r *pageReader) pass(p *partition, rec *Record) {
	if r.Backward {
		r.advance(p, int64(rec.Offset))
	} else {
		r.advance(p, rec.after())
	}
}

// insert adds a record to the page, and removes those that no longer fit. Their partitions go back
// to them, so that the next page begins there.
func (r *pageReader) insert(rec Record) {
	rec.detach()
	records := r.page.Records
	at := sort.Search(len(records), func(i int) bool { return records[i].rank > rec.rank })
	records, r.bytes = slices.Insert(records, at, rec), r.bytes+rec.memory()
	for len(records) > r.Limit || len(records) > 1 && (r.bytes > pageBytesMax || r.NoRoom != nil && r.bytes > smallBytesMax) {
		out := &records[len(records)-1]
		p := r.parts[out.Partition]
		if p.closed, r.page.Full = true, true; r.Backward {
			p.hi = out.after()
		} else {
			p.lo = int64(out.Offset)
		}
		r.bytes -= out.memory()
		*out, records = Record{}, records[:len(records)-1]
	}
	r.page.Records, r.page.Full = records, r.page.Full || len(records) == r.Limit
}
