package browse

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
	"tidewater/internal/testwait"
)

// loggedRecord is a record as the tests compare it.
type loggedRecord struct {
	partition  int32
	offset, ms int64
	state      State
}

type abortedRange struct{ producer, first, marker int64 }

type memoryPartition struct {
	batches            []record.Batch
	aborted            []abortedRange
	records            []loggedRecord
	start, stable, end int64
	err                error
}

// memoryLog is a Log that follows Kafka's rules for fetches.
type memoryLog struct {
	parts          []*memoryPartition
	fetches, bytes int
	together       int // fetches that shared the request of another
	beforeFetch    func()
}

func newLog(partitions int) *memoryLog {
	l := &memoryLog{}
	for range partitions {
		l.parts = append(l.parts, &memoryPartition{})
	}
	return l
}

func (l *memoryLog) Partitions() int32 { return int32(len(l.parts)) }

func (l *memoryLog) Offsets(_ context.Context, ids []int32, ms int64, committed bool) (listed []OffsetResult) {
	for _, id := range ids {
		p, offset := l.parts[id], int64(-1)
		switch i := slices.IndexFunc(p.records, func(r loggedRecord) bool { return r.ms >= ms }); {
		case ms == Earliest:
			offset = p.start
		case ms == Latest && committed:
			offset = p.stable
		case ms == Latest:
			offset = p.end
		case i >= 0:
			offset = p.records[i].offset
		}
		listed = append(listed, OffsetResult{offset, p.err})
	}
	return listed
}

func (l *memoryLog) Fetch(_ context.Context, id int32, offset int64, bytesMax int32, committed bool) (f FetchResult, err error) {
	if l.beforeFetch != nil {
		l.beforeFetch()
	}
	p := l.parts[id]
	if offset < p.start || offset >= p.end {
		return f, kerr.OffsetOutOfRange
	}
	for _, b := range p.batches {
		if int64(b.NextOffset()) <= offset || committed && int64(b.BaseOffset()) >= p.stable {
			continue
		}
		if len(f.Batches) > 0 && len(f.Batches)+len(b) > int(bytesMax) {
			f.Batches = append(f.Batches, b[:len(b)/2]...)
			break
		}
		f.Batches = append(f.Batches, b...)
	}
	for _, a := range p.aborted {
		if committed && a.marker >= offset {
			f.Aborted = append(f.Aborted, kmsg.FetchResponseTopicPartitionAbortedTransaction{ProducerID: a.producer, FirstOffset: a.first})
		}
	}
	l.fetches, l.bytes = l.fetches+1, l.bytes+len(f.Batches)
	return f, nil
}

func (l *memoryLog) FetchMany(ctx context.Context, positions []Position) (results []FetchResult) {
	for _, p := range positions {
		got, _ := l.Fetch(ctx, p.Partition, p.Offset, p.BytesMax, true)
		results = append(results, got)
	}
	l.together += len(positions) - 1
	return results
}

// add appends a batch with a record for each timestamp. keep, if set, compacts it.
func (l *memoryLog) add(id int32, b record.Builder, state State, value []byte, keep func(*record.Record) bool, times ...int64) {
	p := l.parts[id]
	for _, ms := range times {
		b.Add(ms, nil, value)
	}
	built, err := b.Build(record.Offset(p.end))
	var reader record.Reader
	if err == nil && keep != nil {
		built, err = built.Retain(&reader, keep)
	}
	if err != nil {
		panic(err)
	}
	for r := range reader.Heads(context.Background(), built) {
		if !b.Control {
			p.records = append(p.records, loggedRecord{id, int64(r.Offset), r.Timestamp, state})
		}
	}
	p.push(built, state != Undecided)
}

func (p *memoryPartition) push(b record.Batch, decided bool) {
	if decided && p.stable == p.end {
		p.stable = int64(b.NextOffset())
	}
	p.batches, p.end = append(p.batches, b), int64(b.NextOffset())
}

func (l *memoryLog) gap(id int32, offsets int64) {
	p := l.parts[id]
	p.push(record.NewHole(record.Offset(p.end), record.Offset(p.end+offsets), 0), true)
}

func count(from, n int64) (times []int64) {
	for i := range n {
		times = append(times, from+i)
	}
	return times
}

// randomLog has gaps, compacted batches, and transactions of one producer that end both ways.
func randomLog(r *rand.Rand, ordered bool) *memoryLog {
	l, now := newLog(1+r.IntN(4)), int64(1000)
	times := func() []int64 {
		n := 1 + r.Int64N(6)
		if now += n; ordered {
			return count(now-n, n)
		}
		return count(r.Int64N(20), n)
	}
	txn := record.Builder{Producer: &record.Producer{ID: 7}, Transactional: true}
	marker := record.Builder{Producer: txn.Producer, Transactional: true, Control: true}
	for range r.IntN(40) {
		id, value := r.Int32N(l.Partitions()), make([]byte, []int{1, 1, 9000}[r.IntN(3)])
		switch p := l.parts[id]; r.IntN(6) {
		case 0:
			l.gap(id, 1+r.Int64N(100_000))
		case 1:
			l.add(id, record.Builder{Codec: record.Snappy}, Plain, value, func(*record.Record) bool { return r.IntN(2) == 0 }, times()...)
		case 2:
			first, state := p.end, []State{Committed, Aborted}[r.IntN(2)]
			l.add(id, txn, state, value, nil, times()...)
			l.add(id, record.Builder{}, Plain, value, nil, times()...)
			l.add(id, txn, state, value, nil, times()...)
			if l.add(id, marker, Plain, nil, nil, now); state == Aborted {
				p.aborted = append(p.aborted, abortedRange{7, first, p.end - 1})
			}
		default:
			l.add(id, record.Builder{}, Plain, value, nil, times()...)
		}
	}
	if r.IntN(2) == 0 {
		l.add(0, txn, Undecided, nil, nil, times()...)
		l.add(0, record.Builder{}, Plain, nil, nil, times()...)
	}
	return l
}

func read(t *testing.T, l Log, q Query) Page {
	t.Helper()
	page, err := Read(t.Context(), l, q)
	if err != nil {
		t.Fatal(err)
	}
	return page
}

// all follows the cursors to the end, through their form in a URL.
func all(t *testing.T, l Log, q Query) (got []loggedRecord) {
	t.Helper()
	for {
		page := read(t, l, q)
		for _, r := range page.Records {
			got = append(got, loggedRecord{r.Partition, int64(r.Offset), r.Timestamp, r.State})
		}
		if len(page.Failed) > 0 || len(page.Records) > q.Limit || page.Passed == 0 && page.Left > 0 || page.Skipped > page.Passed {
			t.Fatalf("page with %d records, passed %d, left %d, failed %v", len(page.Records), page.Passed, page.Left, page.Failed)
		}
		if q.Cursor, _ = ParseCursor(page.Next.String()); page.Left == 0 {
			return got
		}
	}
}

// Pages have each record once and each partition in order, also if every Read runs out of time.
// With time enough and timestamps that rise, they are sorted by time.
func TestPagesHaveEveryRecordOnce(t *testing.T) {
	for seed := range uint64(150) {
		r := rand.New(rand.NewPCG(seed, 0))
		ordered, hurried, every := r.IntN(2) == 0, r.IntN(3) == 0, 1+r.Int64N(3)
		l := randomLog(r, ordered)
		q := Query{Partition: AllPartitions, Backward: r.IntN(2) == 0, Uncommitted: r.IntN(2) == 0, Limit: 1 + r.IntN(20)}
		if !hurried {
			q.Budget = testwait.Max
		}
		if every > 1 {
			q.Match = func(records []Record, _ time.Time) (matches []bool, _ error) {
				for _, rec := range records[:1+r.IntN(len(records))] {
					matches = append(matches, int64(rec.Offset)%every == 0)
				}
				return matches, nil
			}
		}
		if every > 1 && seed%2 == 0 {
			q.Skip = func(_ int32, offset int64, backward bool) int64 { // up to the next offset that can match
				if backward {
					return (offset - 1) % every
				}
				return (every - offset%every) % every
			}
		}
		var want []loggedRecord
		for _, p := range l.parts {
			for _, rec := range p.records {
				if rec.offset%every == 0 && (q.Uncommitted || rec.state != Aborted && rec.offset < p.stable) {
					want = append(want, rec)
				}
			}
		}
		got := all(t, l, q)
		if q.Backward {
			slices.Reverse(got)
		}
		if ordered && !hurried && !slices.IsSortedFunc(got, func(a, b loggedRecord) int { return cmp.Compare(a.ms, b.ms) }) {
			t.Fatalf("seed %d: not sorted by time: %v", seed, got)
		}
		slices.SortStableFunc(got, func(a, b loggedRecord) int { return cmp.Compare(a.partition, b.partition) })
		if !slices.Equal(got, want) {
			t.Fatalf("seed %d: %+v\n got %v\nwant %v", seed, q, got, want)
		}
	}
}

func offsets(p Page) string {
	var s []string
	for _, r := range p.Records {
		s = append(s, fmt.Sprintf("%d:%d", r.Partition, r.Offset))
	}
	return strings.Join(s, " ")
}

func twoPartitions() *memoryLog {
	l := newLog(2)
	l.add(0, record.Builder{}, Plain, nil, nil, 10, 30, 50)
	l.add(1, record.Builder{}, Plain, nil, nil, 20, 40)
	return l
}

func TestStartsAtOffsetOrTime(t *testing.T) {
	for want, q := range map[string]Query{
		"0:1 1:1 0:2": {Partition: AllPartitions, Time: time.UnixMilli(25)},
		"0:2":         {Partition: AllPartitions, Time: time.UnixMilli(45)},
		"1:0 0:0":     {Partition: AllPartitions, Time: time.UnixMilli(25), Backward: true},
		"1:1":         {Partition: 1, Offset: new(int64(1))},
		"":            {Partition: 0, Offset: new(int64(99))},
	} {
		q.Limit, q.Budget = 10, testwait.Max
		if got := offsets(read(t, twoPartitions(), q)); got != want {
			t.Errorf("%+v: %q, want %q", q, got, want)
		}
	}
}

func TestFloorSelectsNewRecords(t *testing.T) {
	l, q := twoPartitions(), Query{Partition: AllPartitions, Backward: true, Limit: 2, Budget: testwait.Max}
	q.Floor = read(t, l, q).Origin
	if page := read(t, l, q); len(page.Records) > 0 {
		t.Errorf("nothing is new, but got %s", offsets(page))
	}
	l.add(1, record.Builder{}, Plain, nil, nil, 1, 2, 3)
	if page := read(t, l, q); offsets(page) != "1:4 1:3" || page.Left != 1 {
		t.Errorf("got %s, and %d left", offsets(page), page.Left)
	}
}

func TestFailedPartitionKeepsItsPlace(t *testing.T) {
	l, q := twoPartitions(), Query{Partition: AllPartitions, Limit: 10, Budget: testwait.Max, Cursor: Cursor{1, 1}}
	l.parts[0].err = kerr.LeaderNotAvailable
	page := read(t, l, q)
	l.parts[0].err, q.Cursor = nil, page.Next
	if rest := read(t, l, q); offsets(page) != "1:1" || page.Failed[0] == nil || offsets(rest) != "0:1 0:2" {
		t.Errorf("got %s with %v, then %s", offsets(page), page.Failed, offsets(rest))
	}
}

func TestRetentionDuringARead(t *testing.T) {
	for backward, want := range map[bool]string{false: "0:1 0:2", true: "0:2 0:1"} {
		l := twoPartitions()
		l.beforeFetch = func() { l.parts[0].start = 1 }
		if page := read(t, l, Query{Backward: backward, Limit: 10, Budget: testwait.Max}); offsets(page) != want || len(page.Failed) > 0 {
			t.Errorf("got %s with %v, want %s", offsets(page), page.Failed, want)
		}
	}
}

func TestFailedMatchNamesAndSkipsItsRecord(t *testing.T) {
	page := read(t, twoPartitions(), Query{Limit: 10, Budget: testwait.Max, Match: func([]Record, time.Time) ([]bool, error) {
		return []bool{true}, errors.New("too slow")
	}})
	if offsets(page) != "0:0" || page.Next[0] != 2 || fmt.Sprint(page.MatchErr) != "partition 0, offset 1: too slow" {
		t.Errorf("got %s, next %v, %v", offsets(page), page.Next, page.MatchErr)
	}
}

// The span that crosses a gap of a billion offsets must not make the read fetch all that lies
// before.
func TestBackwardOverAGapReadsLittle(t *testing.T) {
	l := newLog(1)
	for i := range int64(400) {
		l.add(0, record.Builder{}, Plain, make([]byte, 100<<10), nil, i)
	}
	for range 1000 {
		l.gap(0, 1_000_000)
	}
	page := read(t, l, Query{Backward: true, Limit: 2, Budget: testwait.Max})
	if offsets(page) != "0:399 0:398" || l.bytes > 20<<20 || l.fetches > 150 {
		t.Errorf("got %s after %d fetches of %d MiB", offsets(page), l.fetches, l.bytes>>20)
	}
}

func TestHugeBatches(t *testing.T) {
	l := newLog(1)
	l.add(0, record.Builder{Codec: record.LZ4}, Plain, []byte("x"), nil, count(0, 50_000)...) // several chunks
	l.add(0, record.Builder{Codec: record.LZ4}, Plain, make([]byte, BatchBytesMax/2), nil, 60_000, 60_001, 60_002)
	l.add(0, record.Builder{}, Plain, bytes.Repeat([]byte("y"), pageBytesMax/2), nil, 60_003, 60_004)
	for backward, want := range map[bool][]int64{false: {1, 25_001, 50_000, 50_003, 50_004}, true: {50_004, 50_003, 50_000, 25_001, 1}} {
		seen := 0
		var got []int64
		for _, r := range all(t, l, Query{Backward: backward, Limit: 10, Budget: testwait.Max,
			Match: func(records []Record, _ time.Time) (matches []bool, _ error) {
				for _, r := range records {
					if string(r.Value) == "x" {
						seen++
					}
					matches = append(matches, r.Offset%25_000 == 1 || r.Offset > 50_002)
				}
				return matches, nil
			}}) {
			got = append(got, r.offset)
		}
		if !slices.Equal(got, want) || seen < 50_000 {
			t.Errorf("backward %v: %v after %d small records, want %v", backward, got, seen, want)
		}
	}
	page := read(t, l, Query{Offset: new(int64(50_000)), Limit: 10, Budget: testwait.Max})
	if offsets(page) != "0:50000 0:50003" || !page.Full || !strings.Contains(page.Records[0].Unreadable, "50000 to 50002") {
		t.Errorf("got %s, full %v, %q", offsets(page), page.Full, page.Records[0].Unreadable)
	}
}

// Each read needed room for the largest batch, so a busy broker showed no record for minutes.
func TestSmallBatchesNeedNoRoom(t *testing.T) {
	noRoom := errors.New("no room")
	for _, codec := range []record.Codec{record.None, record.LZ4} {
		l := newLog(1)
		for ms := range int64(4) {
			l.add(0, record.Builder{Codec: codec}, Plain, make([]byte, smallBytesMax/4), nil, ms)
		}
		l.add(0, record.Builder{Codec: codec}, Plain, make([]byte, smallBytesMax), nil, 4)
		q := Query{Limit: 10, Budget: testwait.Max, NoRoom: noRoom}
		page := read(t, l, q)
		if offsets(page) != "0:0 0:1 0:2" || !page.Full || len(page.Failed) > 0 {
			t.Errorf("%v: the first page has %s, and %v", codec, offsets(page), page.Failed)
		}
		q.Cursor = page.Next
		page, _ = Read(t.Context(), l, q)
		if offsets(page) != "0:3" || page.Failed[0] != noRoom || page.Next[0] != 4 {
			t.Errorf("%v: the second page has %s, %v, and ends at %v", codec, offsets(page), page.Failed, page.Next)
		}
		q.Limit = 1
		if page, _ = Read(t.Context(), l, q); offsets(page) != "0:3" || len(page.Failed) > 0 {
			t.Errorf("%v: a page that ends before the large batch has %s, and %v", codec, offsets(page), page.Failed)
		}
	}
}

func TestPageOfManyPartitionsTakesFewRequests(t *testing.T) {
	for _, backward := range []bool{false, true} {
		l := newLog(500)
		for id := range l.Partitions() {
			l.add(id, record.Builder{}, Plain, []byte("v"), nil, int64(id), int64(1000+id))
		}
		page, err := Read(t.Context(), l, Query{Partition: AllPartitions, Backward: backward, Limit: 50, Budget: time.Hour})
		if requests := l.fetches - l.together; err != nil || len(page.Records) != 50 || requests != 8 || l.fetches != 500 {
			t.Errorf("backward %t: %d records from %d fetches in %d requests: %v", backward, len(page.Records), l.fetches, requests, err)
		}
	}
}
