package transform

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/kafka"
	"tidewater/internal/limit/memory"
	"tidewater/internal/record"
	"tidewater/internal/testalloc"
	"tidewater/security/auth"
)

// logOf builds the batches of a log.
type logOf struct {
	t       testing.TB
	fetched kmsg.FetchResponseTopicPartition
	next    record.Offset
}

func (l *logOf) add(b record.Builder, values ...[]byte) record.Batch {
	for _, v := range values {
		b.Add(1, nil, v)
	}
	batch, err := b.Build(l.next)
	if err != nil {
		l.t.Fatal(err)
	}
	start := len(l.fetched.RecordBatches)
	l.fetched.RecordBatches, l.next = append(l.fetched.RecordBatches, batch...), batch.NextOffset()
	l.fetched.LastStableOffset = int64(l.next)
	return l.fetched.RecordBatches[start:]
}

// read decodes the log as a task would, and returns the offsets of each input. A damaged batch has
// its offset negated.
func (l *logOf) read(from record.Offset) (inputs [][]int64, large int) {
	for from < l.next {
		rest := l.fetched
		for b := record.Batch(rest.RecordBatches); b.NextOffset() <= from; b = rest.RecordBatches {
			rest.RecordBatches = b[b.Size():]
		}
		in := &input{end: position{next: from}}
		err := in.decode(&rest)
		if errors.Is(err, errLargeBatch) {
			in, large = &input{end: position{next: from}, large: true}, large+1
			err = in.decode(&rest)
		}
		if err != nil || in.end.next <= from {
			l.t.Fatalf("from offset %d to %d: %v", from, in.end.next, err)
		}
		var offsets []int64
		for _, r := range in.records {
			offsets = append(offsets, r.Offset)
		}
		if in.damage != "" {
			offsets[0] *= -1
		}
		inputs, from = append(inputs, offsets), in.end.next
	}
	return inputs, large
}

var one = []byte("v")

func TestInputSkipsAbortedRecordsAndMarkers(t *testing.T) {
	l := &logOf{t: t}
	of := func(producer int64, control bool) record.Builder {
		return record.Builder{Transactional: true, Control: control, Producer: &record.Producer{ID: producer}}
	}
	l.add(of(1, false), one, one) // 0 and 1: aborted
	l.add(of(2, false), one)      // 2: committed
	l.add(record.Builder{}, one)  // 3
	l.add(of(1, true), one)       // 4
	l.add(of(1, false), one)      // 5: committed
	l.add(of(1, true), one)       // 6
	l.add(of(2, true), one)       // 7
	l.fetched.AbortedTransactions = []kmsg.FetchResponseTopicPartitionAbortedTransaction{{ProducerID: 1, FirstOffset: 0}}
	if inputs, _ := l.read(1); fmt.Sprint(inputs) != "[[2 3 5]]" {
		t.Errorf("the inputs are %v", inputs)
	}
}

// A small batch can have many records or many bytes. Each record is still read once.
func TestInputIsBounded(t *testing.T) {
	l := &logOf{t: t}
	l.add(record.Builder{}, one)
	l.add(record.Builder{Codec: record.Zstd}, slices.Repeat([][]byte{nil}, 2*itemsMax)...)
	l.add(record.Builder{Codec: record.Zstd}, bytes.Repeat(one, 2*inputBytesMax))
	l.add(record.Builder{}, one)
	inputs, large := l.read(0)
	var sizes []int
	next := int64(0)
	for _, offsets := range inputs {
		sizes = append(sizes, len(offsets))
		for _, offset := range offsets {
			if next++; offset != next-1 {
				t.Fatalf("offset %d is in place of %d", offset, next-1)
			}
		}
	}
	if want := []int{itemsMax, itemsMax, 1, 1, 1}; !slices.Equal(sizes, want) || large != 1 {
		t.Errorf("the inputs have %v records, want %v; %d were large", sizes, want, large)
	}
}

// Kafka's Java client writes zstd frames without a size. Their buffer has 128 KiB for each block.
func TestInputKeepsNoBufferOfSmallBatches(t *testing.T) {
	const batches = 500
	l := &logOf{t: t}
	var fetched kmsg.FetchResponseTopicPartition
	for i := range batches {
		plain := l.add(record.Builder{}, fmt.Append(nil, i))
		body := plain[record.HeaderBytes:]
		// The frame has one compressed block, with raw literals and no sequences (RFC 8878).
		frame := slices.Concat([]byte{0x28, 0xb5, 0x2f, 0xfd, 0, 0x58, byte((len(body)+2)<<3 | 5), 0, 0, byte(len(body) << 3)}, body, []byte{0})
		if i%2 == 1 { // a raw block, which needs only a small part of the last buffer
			frame = slices.Concat(frame[:6], []byte{byte(len(body)<<3 | 1), 0, 0}, body)
		}
		b, err := plain.WithBody(frame, record.None)
		if err != nil {
			t.Fatal(err)
		}
		b[22] |= byte(record.Zstd) // the attributes
		b.SetCRC()
		fetched.RecordBatches = append(fetched.RecordBatches, b...)
	}
	liveBytes := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pool of decoders
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := liveBytes()
	in, err := newInput(&fetched, 0, false)
	kept := liveBytes() - before
	if err != nil || len(in.records) != batches {
		t.Fatalf("%v, %+v", err, in)
	}
	for i, r := range in.records {
		if string(r.Value) != fmt.Sprint(i) {
			t.Fatalf("record %d is %q", i, r.Value)
		}
	}
	if kept > inputBytesMax {
		t.Errorf("%d bytes of batches keep %d", len(fetched.RecordBatches), kept)
	}
}

func TestDamagedBatchIsAnInputOfItsOwn(t *testing.T) {
	l := &logOf{t: t}
	l.add(record.Builder{}, one)
	b := l.add(record.Builder{}, one, one)
	b[len(b)-5] = 0 // the second record has the offset of the first
	l.add(record.Builder{}, one)[record.HeaderBytes] = 0x7f
	l.add(record.Builder{}, one)
	if inputs, _ := l.read(0); fmt.Sprint(inputs) != "[[0] [-1] [-3] [4]]" {
		t.Errorf("the inputs are %v", inputs)
	}
}

// Whatever a producer puts into a batch, the position passes it, and offsets rise.
func FuzzInput(f *testing.F) {
	seed := (&logOf{t: f}).add(record.Builder{}, one, one, one)
	f.Add([]byte(seed[record.HeaderBytes:]))
	f.Fuzz(testalloc.Bounded(func(t *testing.T, body []byte) {
		batch, err := seed.WithBody(body, record.None)
		if err != nil {
			return
		}
		l := &logOf{t: t, next: batch.NextOffset(), fetched: kmsg.FetchResponseTopicPartition{RecordBatches: batch}}
		inputs, _ := l.read(0)
		if all := slices.Concat(inputs...); !slices.IsSorted(all) || len(slices.Compact(slices.Clone(all))) != len(all) {
			t.Errorf("the offsets are %v", inputs)
		}
	}))
}

// send answers a Fetch with the whole log, or refuses it as a broker does.
func (l *logOf) send(_ context.Context, _ int32, req kmsg.Request) (kmsg.Response, error) {
	got := l.fetched
	req.(*kmsg.FetchRequest).UnknownTags.Each(func(tag uint32, value []byte) {
		if tag == kafka.BatchLimitTag && len(got.RecordBatches) > int(binary.BigEndian.Uint32(value)) {
			got = kmsg.FetchResponseTopicPartition{ErrorCode: kerr.MessageTooLarge.Code}
		}
	})
	return &kmsg.FetchResponse{Topics: []kmsg.FetchResponseTopic{{Partitions: []kmsg.FetchResponseTopicPartition{got}}}}, nil
}

func TestUserHoldsOneLargeInputAtATime(t *testing.T) {
	stored, compressed, headers := &logOf{t: t}, &logOf{t: t}, &logOf{t: t}
	stored.add(record.Builder{}, make([]byte, inputBytesMax))
	compressed.add(record.Builder{Codec: record.Gzip}, make([]byte, inputBytesMax))
	var b record.Builder
	b.Add(1, nil, nil, make([]record.Header, itemsMax+1)...)
	headers.add(b)
	for name, l := range map[string]*logOf{"stored": stored, "compressed": compressed, "headers": headers} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := NewService()
				read := func(user auth.Principal, want error) *input {
					c := &client{s: s, who: auth.Client{Principal: user}}
					c.kafka.Send = l.send
					in, err := c.readInput(t.Context(), 0, cluster.TopicRef{}, 0, 0, time.Now().Add(roundMax))
					if !errors.Is(err, want) || err == nil && (len(in.records) != 1 || in.damage != "") {
						t.Fatalf("%s got %v, want %v and one sound record", user, err, want)
					}
					return in
				}
				first := read("mallory", nil)
				read("mallory", errRoundOver)
				read("alice", nil)
				first.release()
				read("mallory", nil)
			})
		})
	}
}

// One batch can exhaust a user's quota. If the transform fetched it twice, it would never advance.
func TestCompressedLargeBatchIsFetchedOnce(t *testing.T) {
	l, c := &logOf{t: t}, &client{s: NewService()}
	l.add(record.Builder{Codec: record.Gzip}, make([]byte, inputBytesMax))
	c.kafka.Send = func(ctx context.Context, node int32, req kmsg.Request) (kmsg.Response, error) {
		defer func() { l.fetched.RecordBatches = nil }()
		return l.send(ctx, node, req)
	}
	if _, err := c.readInput(t.Context(), 0, cluster.TopicRef{}, 0, 0, time.Now().Add(roundMax)); err != nil {
		t.Fatal(err)
	}
}

func TestLargeBatchNeedsFreeMemory(t *testing.T) {
	l, c := &logOf{t: t}, &client{s: NewService()}
	l.add(record.Builder{Codec: record.Gzip}, make([]byte, inputBytesMax))
	c.kafka.Send = l.send
	for _, want := range []error{errNoRoom, nil} { // the refusal frees the turn
		if c.s.cfg.Memory = memory.New(memory.CoveredMin, nil); want != nil {
			c.s.cfg.Memory.Measure(func() int64 { return memory.CoveredMin }, func() {})
		}
		if _, err := c.readInput(t.Context(), 0, cluster.TopicRef{}, 0, 0, time.Now().Add(roundMax)); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

// Four slow transforms held eight inputs each, which took 450 MiB of a full broker.
func TestParallelInputsNeedFreeMemory(t *testing.T) {
	l, c := &logOf{t: t}, &client{s: NewService()}
	l.add(record.Builder{}, []byte("one"))
	c.kafka.Send, c.s.cfg.Memory = l.send, memory.New(memory.CoveredMin, nil)
	read := func(roundEnd time.Time) error {
		in, err := c.readInput(t.Context(), 0, cluster.TopicRef{}, 0, 0, roundEnd)
		if err == nil {
			in.release()
		}
		return err
	}
	first, err := c.readInput(t.Context(), 0, cluster.TopicRef{}, 0, 0, time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	// There is room for one more input, and each returns its claim.
	c.s.cfg.Memory.Measure(func() int64 { return memory.CoveredMin*88/100 - inputMemoryMax*3/2 }, func() {})
	if err := errors.Join(read(time.Time{}), read(time.Time{})); err != nil {
		t.Errorf("with free memory: %v", err)
	}
	// Without room, the second input waits for the first. By then, its round is over.
	c.s.cfg.Memory.Measure(func() int64 { return memory.CoveredMin }, first.release)
	if err := read(time.Time{}); !errors.Is(err, errRoundOver) {
		t.Errorf("the second input of a full broker: %v", err)
	}
	if first, err = c.readInput(t.Context(), 0, cluster.TopicRef{}, 0, 0, time.Time{}); err != nil {
		t.Fatalf("the only input of a full broker: %v", err)
	}
	c.s.cfg.Memory.Measure(func() int64 { return memory.CoveredMin }, first.release)
	if err := read(time.Now().Add(time.Hour)); err != nil {
		t.Errorf("the second input of a full broker, in a long round: %v", err)
	}
}

// Otherwise a transform on a full broker would never read again after one error.
func TestFailedReadReleasesTheFirstInput(t *testing.T) {
	c := &client{s: NewService()}
	c.kafka.Send = (&logOf{t: t}).send
	if _, err := c.readInput(t.Context(), 0, cluster.TopicRef{}, 0, 0, time.Time{}); err == nil || !c.firstInput.TryLock() {
		t.Errorf("the read of an empty log returned %v, or has kept the lock", err)
	}
}
