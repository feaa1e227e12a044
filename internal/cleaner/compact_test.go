package cleaner

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/testalloc"
)

// Keys hold the newest offset of each key, in no more memory than they may take,
// and say so when no more fit.
func TestKeysAreBounded(t *testing.T) {
	for _, bytesMax := range []int64{0, 1 << 20} {
		k := NewKeys(bytesMax, [16]byte{3})
		if k.Newer([]byte("a"), 0) {
			t.Error("an empty map knows a key")
		}
		n := 0
		for ; k.Put(fmt.Append(nil, n), record.Offset(n)); n++ {
		}
		if room := int64(len(k.slots)) * slotBytes; n != k.Len() || n != len(k.slots)*3/4 || room > max(bytesMax, slotsMin*slotBytes) {
			t.Errorf("%d keys in %d bytes, may take %d", n, room, bytesMax)
		}
		if !k.Put([]byte("5"), 1<<40) {
			t.Error("a key that is known does not fit")
		}
		for i := range n {
			at := record.Offset(i)
			if i == 5 {
				at = 1 << 40
			}
			if !k.Newer(fmt.Append(nil, i), at-1) || k.Newer(fmt.Append(nil, i), at) {
				t.Fatalf("key %d is not at %d", i, at)
			}
		}
		if k.Newer([]byte("other"), 0) {
			t.Error("a key is known that was never put")
		}
	}
}

func TestPlan(t *testing.T) {
	const now = int64(10_000_000_000)
	hour := time.Hour
	seg := func(base, next record.Offset, cleanTo record.Offset) Segment {
		return Segment{Base: base, Next: next, Bytes: int64(next-base) * 10, MinTimestamp: now - 1000, MaxTimestamp: now - 500, CleanTo: cleanTo}
	}
	expired := seg(0, 100, 100)
	expired.CleanMs, expired.Tombstones, expired.TombstonesMayGo = now-int64(hour/time.Millisecond), 3, true
	held := expired
	held.TombstonesMayGo = false
	for name, c := range map[string]struct {
		segments []Segment
		rules    Rules
		want     Plan
		due      bool
	}{
		"nothing":           {nil, Rules{MaxLag: hour}, Plan{}, false},
		"all new":           {[]Segment{seg(0, 100, 0)}, Rules{DirtyRatio: 0.5, MaxLag: hour}, Plan{0, 100}, true},
		"little is new":     {[]Segment{seg(0, 100, 100), seg(100, 150, 0)}, Rules{DirtyRatio: 0.5, MaxLag: hour}, Plan{100, 150}, false},
		"half a segment":    {[]Segment{seg(0, 100, 40), seg(100, 150, 0)}, Rules{DirtyRatio: 0.7, MaxLag: hour}, Plan{40, 150}, true},
		"little but old":    {[]Segment{seg(0, 100, 100), seg(100, 150, 0)}, Rules{DirtyRatio: 0.5, MaxLag: time.Millisecond}, Plan{100, 150}, true},
		"too young":         {[]Segment{seg(0, 100, 0)}, Rules{MinLag: time.Minute, MaxLag: hour}, Plan{}, false},
		"nothing new":       {[]Segment{seg(0, 100, 100)}, Rules{MaxLag: time.Millisecond}, Plan{100, 100}, false},
		"tombstones to go":  {[]Segment{expired}, Rules{MaxLag: hour, DeleteRetention: hour}, Plan{100, 100}, true},
		"tombstones are on": {[]Segment{expired}, Rules{MaxLag: hour, DeleteRetention: hour + time.Millisecond}, Plan{100, 100}, false},
		"another lacks it":  {[]Segment{held}, Rules{MaxLag: hour, DeleteRetention: hour}, Plan{100, 100}, false},
	} {
		if got, due := Make(c.segments, &c.rules, now); got != c.want || due != c.due {
			t.Errorf("%s: %+v, %v; want %+v, %v", name, got, due, c.want, c.due)
		}
	}
}

// Small segments become one when that is worth its writing, and only where all of them
// are compacted.
func TestJoin(t *testing.T) {
	for name, c := range map[string]struct {
		bytes    []int64
		dirty    int // the segment that is not compacted, 0 for none
		span     time.Duration
		from, to int
	}{
		"none":                     {},
		"few":                      {bytes: []int64{1, 1, 1}},
		"alike":                    {bytes: []int64{1, 1, 1, 1}, to: 4},
		"as many as fit":           {bytes: []int64{30, 30, 30, 5, 5, 5}, to: 5},
		"behind a full one":        {bytes: []int64{99, 1, 1, 1, 1}, from: 1, to: 5},
		"before a full one":        {bytes: []int64{1, 1, 1, 1, 99}, to: 4},
		"not worth a large one":    {bytes: []int64{50, 10, 10, 10}},
		"worth it":                 {bytes: []int64{30, 10, 10, 10}, to: 4},
		"before a large one":       {bytes: []int64{2, 2, 2, 2, 50, 2, 2}, to: 4},
		"one is not compacted yet": {bytes: []int64{1, 1, 1, 1, 1, 1, 1, 1}, dirty: 2, from: 3, to: 8},
		"too long a time":          {bytes: []int64{1, 1, 1, 1, 1, 1, 1, 1}, span: 5 * time.Second, to: 6},
	} {
		var segments []Segment
		for i, n := range c.bytes {
			s := Segment{Base: record.Offset(i), Next: record.Offset(i + 1), Bytes: n, MaxTimestamp: int64(i) * 1000, CleanTo: record.Offset(i + 1), CleanMs: 1}
			if i == c.dirty && i > 0 {
				s.CleanMs = 0
			}
			segments = append(segments, s)
		}
		if from, to := Join(segments, &Rules{JoinedBytesMax: 100, JoinedSpan: c.span}); from != c.from || to != c.to {
			t.Errorf("%s: [%d, %d), want [%d, %d)", name, from, to, c.from, c.to)
		}
	}
	// Segments come one by one: few are left, and what is written stays in bounds.
	var log []Segment
	written, n := int64(0), 4000
	for i := range n {
		log = append(log, Segment{Base: record.Offset(i), Next: record.Offset(i + 1), Bytes: 1, CleanTo: record.Offset(i + 1), CleanMs: 1})
		for {
			from, to := Join(log, &Rules{JoinedBytesMax: 1 << 20})
			if to == 0 {
				break
			}
			one := log[to-1]
			one.Bytes = 0
			for _, s := range log[from:to] {
				one.Bytes += s.Bytes
			}
			written += one.Bytes
			log = slices.Concat(log[:from], []Segment{one}, log[to:])
		}
	}
	if len(log) > 40 || written > 12*int64(n) {
		t.Errorf("of %d segments %d are left, and %d were written", n, len(log), written)
	}
}

// A record of an aborted transaction, or from below the log start, supersedes
// nothing, and goes; one without a key stays.
func TestWhatNeverCountedSupersedesNothing(t *testing.T) {
	build := func(base record.Offset, key []byte, b record.Builder) record.Batch {
		b.Add(5, key, []byte("v"))
		out, err := b.Build(base)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	who := &record.Producer{ID: 7}
	log := []record.Batch{
		build(0, []byte("a"), record.Builder{}),
		build(1, []byte("b"), record.Builder{}),
		build(2, nil, record.Builder{}),
		build(3, []byte("b"), record.Builder{Producer: who, Transactional: true}), // aborted
		build(4, []byte("c"), record.Builder{Producer: who, Transactional: true}),
		build(5, []byte("c"), record.Builder{}),
	}
	c := Cleaner{Keys: NewKeys(0, [16]byte{}), LogStart: 1, Needed: func(record.Batch) bool { return false }}
	c.Aborted([]logio.AbortedTxn{{ProducerID: 7, FirstOffset: 3, LastOffset: 3}, {ProducerID: 8, FirstOffset: 4, LastOffset: 9}})
	for _, b := range log {
		if at, err := c.Gather(b, 0); at != b.NextOffset() || err != nil {
			t.Fatal(at, err)
		}
	}
	stays := ""
	for _, b := range log {
		left, err := c.Clean(b)
		if err != nil {
			t.Fatal(err)
		}
		goes, err := c.Changes(b)
		if err != nil || goes != (left == nil) {
			t.Errorf("offset %d: changes %v, left %v", b.BaseOffset(), goes, left)
		}
		if left != nil {
			stays += fmt.Sprint(b.BaseOffset())
		}
	}
	if stays != "125" {
		t.Errorf("what stays is %s", stays)
	}
}

// A topic had records that nobody can read before it was compacted. They stay, what they
// say of tombstones does not count, and the pass goes on.
func TestUnreadableRecordsStay(t *testing.T) {
	who := &record.Producer{ID: 7}
	build := func(b record.Builder) record.Batch {
		b.Add(5, []byte("a"), nil)
		b.Add(5, []byte("b"), []byte("v"))
		out, err := b.Build(0)
		if err != nil {
			t.Fatal(err)
		}
		out[len(out)-1] ^= 1 // in the last record
		out.SetCRC()
		return out
	}
	plain, inTxn := build(record.Builder{}), build(record.Builder{Producer: who, Transactional: true})
	c := Cleaner{Keys: NewKeys(0, [16]byte{}), Needed: func(record.Batch) bool { return false }}
	clean := func(b, want record.Batch) {
		t.Helper()
		if at, err := c.Gather(b, 0); at != 2 || err != nil {
			t.Errorf("keys are known up to offset %d: %v", at, err)
		}
		if left, err := c.Clean(b); err != nil || !bytes.Equal(left, want) || c.Tombstones != 0 {
			t.Errorf("left %v, %d tombstones, %v", left, c.Tombstones, err)
		}
	}
	clean(plain, plain)
	clean(inTxn, inTxn.Committed())
	if goes, err := c.Changes(plain); goes || err != nil || c.Tombstones != 0 {
		t.Errorf("changes %v, %d tombstones, %v", goes, c.Tombstones, err)
	}
	c.Aborted([]logio.AbortedTxn{{ProducerID: 7, FirstOffset: 0, LastOffset: 2}})
	clean(inTxn, inTxn)
}

// A pass must not skip a batch that is too large, or its values would outlive their tombstones.
func TestTooLargeBatchEndsThePass(t *testing.T) {
	var builder record.Builder
	builder.Add(5, []byte("a"), []byte("v"))
	b, err := builder.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	// Each zstd frame repeats one byte 128 Ki times.
	b = append(b[:record.HeaderBytes], bytes.Repeat([]byte("\x28\xb5\x2f\xfd\x00\x38\x03\x00\x10\x00"), 2000)...)
	b[22] |= byte(record.Zstd)
	c := Cleaner{Keys: NewKeys(0, [16]byte{})}
	if _, err := c.Changes(b); err == nil {
		t.Error("Changes skips the batch")
	}
	if _, err := c.Clean(b); err == nil || errors.Is(err, record.ErrCorrupt) {
		t.Errorf("Clean returns %v", err)
	}
	c.LogStart = b.NextOffset()
	if _, err := c.Clean(b); err != nil {
		t.Errorf("below the log start: %v", err)
	}
}

// A batch with more keys than fit takes several passes. If its records share an offset, no pass can
// advance, so it must fail.
func TestPassAdvancesOrFails(t *testing.T) {
	var all record.Builder
	var sameOffset []byte
	for i := range slotsMin {
		var one record.Builder
		one.Add(5, fmt.Append(nil, i), nil)
		all.Add(5, fmt.Append(nil, i), nil)
		b, err := one.Build(0)
		if err != nil {
			t.Fatal(err)
		}
		sameOffset = append(sameOffset, b[record.HeaderBytes:]...)
	}
	b, err := all.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	c := Cleaner{Keys: NewKeys(0, [16]byte{})}
	if at, err := c.Gather(b, 0); at == 0 || at == b.NextOffset() || err != nil {
		t.Errorf("rising offsets: the pass ends at %d: %v", at, err)
	}
	c = Cleaner{Keys: NewKeys(0, [16]byte{})}
	if at, err := c.Gather(append(b[:record.HeaderBytes], sameOffset...), 0); err == nil {
		t.Errorf("one offset: the pass ends at %d without an error", at)
	}
}

func TestKeysCopyNoKey(t *testing.T) {
	key := make([]byte, 20<<20)
	testalloc.Bounded(func(*testing.T) { NewKeys(0, [16]byte{}).Put(key, 0) })(t)
}

// Consumers can read a record with very many headers, so its batch must not be skipped either.
func TestRecordWithTooManyHeadersEndsThePass(t *testing.T) {
	var builder record.Builder
	builder.Add(5, []byte("a"), []byte("v"), make([]record.Header, 300_000)...)
	b, err := builder.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	c := Cleaner{Keys: NewKeys(0, [16]byte{})}
	if _, err := c.Changes(b); err == nil {
		t.Error("Changes skips the batch")
	}
	if _, err := c.Clean(b); err == nil {
		t.Error("Clean skips the batch")
	}
}

// Retention must not take the rest of a new batch for ancient.
func TestRecordWithoutATimeKeepsThatOfItsBatch(t *testing.T) {
	var builder record.Builder
	builder.Add(-1, []byte("a"), []byte("v"))
	builder.Add(5000, []byte("b"), nil)
	b, err := builder.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	c := Cleaner{Keys: NewKeys(0, [16]byte{}), DropTombstones: true}
	if b, err = c.Clean(b); err != nil || b.RecordCount() != 1 || b.MaxTimestamp() != 5000 {
		t.Errorf("left %x, %v", b, err)
	}
}
