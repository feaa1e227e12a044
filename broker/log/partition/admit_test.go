package partition

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/testalloc"
	"tidewater/internal/testrace"
)

var codecs = []record.Codec{record.None, record.Gzip, record.Snappy, record.LZ4, record.Zstd}

// withBody returns a batch that claims a number of records and has body, compressed by codec.
func withBody(t testing.TB, codec record.Codec, count int, body []byte) record.Batch {
	t.Helper()
	b, err := makeBatch(t, record.Builder{}, 1_700_000_000_000, 1, 1).WithBody(body, codec)
	if err != nil {
		t.Fatal(err)
	}
	binary.BigEndian.PutUint32(b[23:], uint32(count-1))
	binary.BigEndian.PutUint32(b[57:], uint32(count))
	b.SetCRC()
	return b
}

// No consumer gets past a batch that it cannot read, and nobody can remove it from the log. So it
// is refused, unless the topic trusts its producers.
func TestUnreadableBatchesAreRefused(t *testing.T) {
	good := []byte{16, 0, 0, 0, 2, 'k', 2, 'v', 0} // length, attributes, time, offset, key, value, headers
	change := func(at int, to byte) []byte {
		b := append([]byte(nil), good...)
		b[at] = to
		return b
	}
	bodies := map[string]struct {
		count int
		body  []byte
	}{
		"a missing record":         {2, good},
		"a record too many":        {1, append(append([]byte(nil), good...), good...)},
		"a record cut short":       {1, good[:len(good)-1]},
		"a length that is too low": {1, change(0, 14)},
		"a negative length":        {1, change(0, 1)},
		"a key beyond the record":  {1, change(4, 60)},
		"a value beyond the end":   {1, change(6, 60)},
		"missing headers":          {1, change(8, 2)},
		"a header without a key":   {1, []byte{20, 0, 0, 0, 2, 'k', 2, 'v', 2, 1, 0}},
		"an offset of the next":    {1, change(3, 2)},
		"no record":                {1, nil},
		"many claimed records":     {1 << 30, good},
	}
	for _, trusted := range []bool{false, true} {
		w := newWorld(t)
		w.settings.TrustedProducers = trusted
		w.open()
		for _, codec := range codecs {
			w.append(withBody(t, codec, 1, good))
			for name, c := range bodies {
				r := w.send(withBody(t, codec, c.count, c.body), logio.AcksAll)
				if refused := r.Err != nil; refused == trusted && name != "many claimed records" && len(c.body) >= record.RecordBytesMin*c.count {
					t.Errorf("%s, %s, trusted %v: %+v", codec, name, trusted, r)
				}
			}
			if codec == record.None {
				continue
			}
			b := withBody(t, codec, 1, good)
			clear(b[record.HeaderBytes:])
			b.SetCRC()
			if r := w.send(b, logio.AcksAll); (r.Err != nil) == trusted {
				t.Errorf("%s, zeros instead of a compressed body, trusted %v: %+v", codec, trusted, r)
			}
		}
	}
	w := newWorld(t).open()
	for _, codec := range codecs {
		for name, c := range bodies {
			r := w.send(withBody(t, codec, c.count, c.body), logio.AcksAll)
			if r.Err == nil {
				t.Errorf("%s, %s: accepted at offset %d", codec, name, r.BaseOffset)
			}
		}
	}
	w.refused(withBody(t, record.Zstd, 2, good), logio.ErrInvalidRecord) // producers do not send it again
}

// Compressed records can be smaller than a byte. The broker counts them.
func TestManyRecordsInFewBytesAreAccepted(t *testing.T) {
	testrace.SkipSlow(t)
	const most = 200_000
	w := newWorld(t).open()
	for i, codec := range codecs {
		many := record.Builder{Codec: codec}
		for range most {
			many.Add(1_700_000_000_000, nil, nil)
		}
		b, err := many.Build(0)
		if err != nil {
			t.Fatal(err)
		}
		if r := w.send(b, logio.AcksAll); r.Err != nil && codec != record.None || r.Err == nil && r.BaseOffset%most != 0 {
			t.Errorf("%s, batch %d: %d empty records in %d bytes: %+v", codec, i, most, len(b), r)
		}
	}
}

// The Java client can compress with 53 types and levels. Its batches are accepted and read as they
// were sent.
func TestBatchesOfTheJavaClientAreAccepted(t *testing.T) {
	all, err := os.ReadFile("../../../internal/record/testdata/javaclient/batches.bin")
	if err != nil {
		t.Fatal(err)
	}
	w := newWorld(t).open()
	var names []string
	for sent, err := range record.Batches(all) {
		if err != nil {
			t.Fatal(err)
		}
		at := w.append(sent)
		got := record.Batch(w.readAll(at)[0])
		var want, have record.Reader
		if err := errors.Join(want.Reset(sent, 0), have.Reset(got, 0)); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(want.Body(), have.Body()) || got.MaxTimestamp() != sent.MaxTimestamp() {
			t.Errorf("batch %d changed", len(names))
		}
		have.Next()
		names = append(names, string(have.Record().Key))
	}
	slices.Sort(names)
	if n := len(slices.Compact(names)); n != 54 {
		t.Errorf("%d types and levels, want 54", n)
	}
}

// Retention and searches by time use the greatest timestamp in a batch's header. A producer cannot
// make it one that no record has: a search would then read all such batches.
func TestTimestampOfABatchIsThatOfItsRecords(t *testing.T) {
	w := newWorld(t).open()
	b := w.batch(3, 10, nil)
	b.SetMaxTimestamp(w.now.UnixMilli() + 1000)
	w.append(b)
	if got := record.Batch(w.readAll(0)[0]); got.MaxTimestamp() != w.now.UnixMilli()+2 || got.Check() != nil {
		t.Errorf("the newest timestamp is %d, want %d; %v", got.MaxTimestamp(), w.now.UnixMilli()+2, got.Check())
	}
}

// zeros is a zstd frame with a window of 128 MiB, which holds one record of n zeros. Each block of
// 4 bytes is 128 KiB.
func zeros(n int) []byte {
	fields := binary.AppendVarint([]byte{0, 0, 0, 1}, int64(n)) // a null key, and the length of the value
	start := append(binary.AppendVarint(nil, int64(len(fields)+n+1)), fields...)
	block := func(out []byte, header uint32) []byte {
		return append(out, byte(header), byte(header>>8), byte(header>>16))
	}
	out := block([]byte{0x28, 0xb5, 0x2f, 0xfd, 0, (27 - 10) << 3}, uint32(len(start))<<3)
	out = append(out, start...)
	for left := n + 1; left > 0; {
		size := min(left, 128<<10)
		left -= size
		last := uint32(0)
		if left == 0 {
			last = 1
		}
		out = append(block(out, uint32(size)<<3|1<<1|last), 0)
	}
	return out
}

// A batch of 6 kB can hold 190 MB, and ask for a window of 128 MiB. Many clients send such batches
// at the same time, to topics with and without a codec. They take about as much memory as one.
func TestManyLargeBodiesTakeTheMemoryOfOne(t *testing.T) {
	if testrace.Enabled {
		t.Skip("decompresses gigabytes, and measures memory")
	}
	budget := NewBudget(1<<30, 1)
	body := zeros(190 << 20)
	batch := withBody(t, record.None, 1, body)
	binary.BigEndian.PutUint16(batch[21:], uint16(record.Zstd))
	batch.SetCRC()
	settings := testSettings()
	defer debug.SetGCPercent(debug.SetGCPercent(10)) // garbage does not count
	runtime.GC()
	var before, now runtime.MemStats
	runtime.ReadMemStats(&before)
	var all sync.WaitGroup
	for i := range 12 {
		all.Go(func() {
			s := settings
			if i%6 == 0 {
				s.CompressionProducer, s.Compression = false, record.LZ4
			}
			r := logio.AppendRequest{Batch: append(record.Batch(nil), batch...)}
			if _, _, err := admit(r, &s, budget, 1_700_000_000_000); err != nil {
				t.Error(err)
			}
		})
	}
	done := make(chan struct{})
	go func() { all.Wait(); close(done) }()
	highest := uint64(0)
	for running := true; running; {
		select {
		case <-done:
			running = false
		case <-time.After(5 * time.Millisecond):
		}
		runtime.ReadMemStats(&now)
		highest = max(highest, now.HeapAlloc-min(now.HeapAlloc, before.HeapAlloc))
	}
	if highest > 600<<20 {
		t.Errorf("12 batches of %d bytes took %d MiB", len(batch), highest>>20)
	}
}

// Any number of batches can wait for a turn, so none of them may keep a buffer.
func TestWaitingBatchesKeepNoBuffer(t *testing.T) {
	batch, settings := makeBatch(t, record.Builder{Codec: record.Gzip}, 1_700_000_000_000, 1, record.PromptBytes), testSettings()
	synctest.Test(t, func(t *testing.T) {
		b := NewBudget(1<<30, 1)
		var used weak.Pointer[record.Reader]
		b.decompressionLimiter.readers.New = func() any {
			reader := new(record.Reader)
			used = weak.Make(reader)
			return reader
		}
		others := b.decompressionLimiter.large.Reserve(t.Context(), fair.Client{}, largeDecompressionsMax)
		done := make(chan error, 1)
		go func() {
			_, _, err := admit(logio.AppendRequest{Batch: batch}, &settings, b, 1_700_000_000_000)
			done <- err
		}()
		synctest.Wait()
		runtime.GC()
		runtime.GC() // a sync.Pool keeps its content for one collection
		if used.Value() != nil {
			t.Error("the waiting batch keeps its Reader")
		}
		others.Release()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// Small bodies do not wait for large ones, and large ones wait for each other.
func TestLargeBodiesTakeTurns(t *testing.T) {
	of := func(bytes int) logio.AppendRequest {
		return logio.AppendRequest{Batch: makeBatch(t, record.Builder{Codec: record.Gzip}, 1_700_000_000_000, 1, bytes)}
	}
	small, large, settings := of(1<<20), of(record.PromptBytes), testSettings()
	synctest.Test(t, func(t *testing.T) {
		b := NewBudget(1<<30, 1)
		others := b.decompressionLimiter.large.Reserve(t.Context(), fair.Client{}, largeDecompressionsMax)
		done := make(chan error, 1)
		go func() {
			_, _, err := admit(large, &settings, b, 1_700_000_000_000)
			done <- err
		}()
		if _, _, err := admit(small, &settings, b, 1_700_000_000_000); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		if len(done) > 0 {
			t.Error("more large bodies are read at a time than there are places")
		}
		others.Release()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestSlowBatchesOfOneUserLeaveATurn(t *testing.T) {
	batch, settings := makeBatch(t, record.Builder{Codec: record.Gzip}, 1_700_000_000_000, 1, record.PromptBytes), testSettings()
	synctest.Test(t, func(t *testing.T) {
		b := NewBudget(1<<30, 1)
		for range 2 * runtime.GOMAXPROCS(0) {
			for _, turns := range []*fair.Capped{b.decompressionLimiter.small, b.decompressionLimiter.large} {
				go turns.Do(t.Context(), fair.Client{User: "mallory"}, func() { <-t.Context().Done() })
			}
		}
		synctest.Wait()
		if _, _, err := admit(logio.AppendRequest{Batch: batch, Client: fair.Client{User: "alice"}}, &settings, b, 1_700_000_000_000); err != nil {
			t.Error(err)
		}
	})
}

// Compaction may be unable to rewrite such a batch, and would then never get past it.
func TestCompactedTopicRefusesAHugeBody(t *testing.T) {
	w := newWorld(t)
	w.settings.CleanupCompact = true
	w.open()
	w.append(makeBatch(t, record.Builder{Codec: record.LZ4}, w.now.UnixMilli(), 9, 1<<20))
	w.refused(makeBatch(t, record.Builder{Codec: record.LZ4}, w.now.UnixMilli(), 33, 1<<20), logio.ErrTooLarge)
}

func TestLargeUncompressedBodyIsRecompressedAsLarge(t *testing.T) {
	r := logio.AppendRequest{Batch: makeBatch(t, record.Builder{}, 1_700_000_000_000, 1, record.PromptBytes)}
	budget, s := NewBudget(1<<30, 1), testSettings()
	s.CompressionProducer, s.Compression, s.MaxMessageBytes = false, record.LZ4, 1<<30
	budget.decompressionLimiter.readers.New = func() any {
		t.Error("the batch took a turn for small bodies")
		return new(record.Reader)
	}
	if b, _, err := admit(r, &s, budget, 1_700_000_000_000); err != nil || b.Codec() != record.LZ4 {
		t.Errorf("not recompressed: %v", err)
	}
}

func TestBodiesOfClientsHaveALimit(t *testing.T) {
	const now, limit = 1_700_000_000_000, record.PromptBytes + 1<<20
	budget, s := NewBudget(1<<30, 1), testSettings()
	budget.LimitBodies(limit, func() bool { return false })
	s.MaxMessageBytes = 1 << 30
	for _, codec := range codecs[1:] {
		for size, want := range map[int]error{record.PromptBytes: nil, limit: logio.ErrTooLarge} {
			batch := makeBatch(t, record.Builder{Codec: codec}, now, 1, size)
			for _, s.TrustedProducers = range []bool{false, true} {
				if _, _, err := admit(logio.AppendRequest{Batch: batch}, &s, budget, now); !errors.Is(err, want) {
					t.Errorf("%s, %d bytes, trusted %t: got %v, want %v", codec, size, s.TrustedProducers, err, want)
				}
			}
			if _, _, err := admit(logio.AppendRequest{Batch: batch, Mirrored: true}, &s, budget, now); err != nil {
				t.Errorf("%s, %d bytes from a link: %v", codec, size, err)
			}
		}
	}
}

func TestLargeBodiesAreRetriedWhileMemoryIsExhausted(t *testing.T) {
	const now = 1_700_000_000_000
	budget, s, exhausted := NewBudget(1<<30, 1), testSettings(), false
	budget.LimitBodies(64<<20, func() bool { return exhausted })
	s.MaxMessageBytes = 1 << 30
	for _, codec := range codecs {
		usual, large := makeBatch(t, record.Builder{Codec: codec}, now, 1, 1<<20), makeBatch(t, record.Builder{Codec: codec}, now, 1, record.PromptBytes)
		for _, exhausted = range []bool{true, false} {
			if _, _, err := admit(logio.AppendRequest{Batch: large}, &s, budget, now); retried(err) != exhausted || !exhausted && err != nil {
				t.Errorf("%s, exhausted %t: the large batch got %v", codec, exhausted, err)
			}
			for _, r := range []logio.AppendRequest{{Batch: usual}, {Batch: large, Mirrored: true}} {
				if _, _, err := admit(r, &s, budget, now); err != nil {
					t.Errorf("%s, exhausted %t, from a link %t: %v", codec, exhausted, r.Mirrored, err)
				}
			}
		}
	}
}

// The size of an uncompressed batch is known before it is built.
func TestTooLargeBatchIsRefusedBeforeItIsCopied(t *testing.T) {
	testrace.SkipAllocations(t)
	const now, batches, valueBytes = 1_700_000_000_000, 50, 1 << 20
	budget, s := NewBudget(1<<30, 1), testSettings()
	s.CompressionProducer, s.Compression = false, record.None
	sent := makeBatch(t, record.Builder{Codec: record.Zstd}, now, 1, valueBytes)
	storedBytes := len(makeBatch(t, record.Builder{}, now, 1, valueBytes))
	send := func(want error) {
		if _, _, err := admit(logio.AppendRequest{Batch: sent}, &s, budget, now); !errors.Is(err, want) {
			t.Fatalf("with a limit of %d for %d bytes: %v", s.MaxMessageBytes, storedBytes, err)
		}
	}
	s.MaxMessageBytes = storedBytes
	send(nil)
	s.MaxMessageBytes--
	total := testalloc.Allocated(func() {
		for range batches {
			send(logio.ErrTooLarge)
		}
	})
	if total/batches > valueBytes/2 {
		t.Errorf("each refused batch allocates %d bytes", total/batches)
	}
}

// Consumers skip a record that repeats an offset, so it must not get an ack. The large batch is
// read as a stream.
func TestBatchThatRepeatsAnOffsetIsRefused(t *testing.T) {
	settings := testSettings()
	for _, valueBytes := range []int{1, 2 * record.PromptBytes} {
		var two record.Builder
		two.Add(1, nil, make([]byte, valueBytes))
		two.Add(1, nil, []byte("y"))
		b, err := two.Build(0)
		if err != nil {
			t.Fatal(err)
		}
		b[len(b)-5] = 0 // the offset delta of the second record
		if b, err = b.WithBody(b[record.HeaderBytes:], record.Zstd); err != nil {
			t.Fatal(err)
		}
		if _, _, err := admit(logio.AppendRequest{Batch: b}, &settings, NewBudget(1<<30, 1), 1); !errors.Is(err, errMisnumbered) {
			t.Errorf("with a value of %d bytes: %v", valueBytes, err)
		}
	}
}
