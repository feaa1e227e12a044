package move

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/link/verify"
	"tidewater/schema/serde"
)

const (
	// batchBytesMax and markersMax limit one write, and writesMax those of a partition in one Step.
	batchBytesMax = 512 << 10
	markersMax    = 2000
	writesMax     = 32
	// fieldBytesMax is more than a record or a header needs for its lengths and deltas.
	fieldBytesMax = 32
	// kafkaBatchBytesMax is Kafka's default of max.message.bytes.
	kafkaBatchBytesMax = 1048588
	// ageMargin allows for the time between the check of a record's age and its write.
	ageMargin = time.Minute
	// overlap is how many offsets before a cutover without a block are compared, too. --force may
	// have cut over from a source that had diverged.
	overlap = 100
)

var codecs = map[string]record.Codec{"uncompressed": record.None, "gzip": record.Gzip, "snappy": record.Snappy, "lz4": record.LZ4, "zstd": record.Zstd}

// copier writes the newer records of one partition to the source. Kafka accepts no batch with gaps,
// so each run of consecutive records gets new batches, and each other offset a marker.
type copier struct {
	Pair
	rules    Properties      // of the source, without the block
	producer record.Producer // with the sequence of the next batch
	records  verify.Consumer
	ahead    *record.Record // read, but in no piece yet
	next     int64          // where the next piece begins
	unsent   *piece
	admit    func(*record.Record) error // nil outside a rehearsal
	// older compares the offsets before the cutover; nil if no tombstone can have expired since.
	older *verify.Comparison
}

// piece is one write, for the offsets [base, end). Without a batch, they get markers.
type piece struct {
	base, end int64
	batch     record.Batch
}

// copiers compares both sides, and returns a copier for each partition with newer offsets.
func (e Env) copiers(mirrors []*cluster.Mirror, acceptGap bool) (copiers []*copier, _ error) {
	pairs, err := e.Pairs(mirrors)
	if err != nil {
		return nil, err
	}
	source, sourceErr := e.Unblocked(mirrors)
	local, localErr := e.Local.Properties(Names(mirrors))
	if err := errors.Join(sourceErr, localErr); err != nil {
		return nil, err
	}
	for _, p := range pairs {
		c := &copier{Pair: p, rules: source[p.Topic], next: p.Source.End, producer: record.Producer{ID: -1},
			records: consume(e.Local, p.Partition, max(p.Source.End, p.Local.Start), p.Local.End)}
		if w := p.Mirror.Writer; w != nil {
			c.producer = record.Producer{ID: w.RecordsID, Epoch: w.Epoch}
		}
		if err := c.compare(e, local[p.Topic], acceptGap); err != nil {
			return nil, fmt.Errorf("%s: %w", p.Partition, err)
		}
		if !c.done() {
			copiers = append(copiers, c)
		}
	}
	return copiers, nil
}

// compare checks that the source has got nothing since the cutover except what a rollback would
// write. It also finds the next sequence, so the source's log is the only checkpoint.
func (c *copier) compare(e Env, local Properties, acceptGap bool) error {
	const remedy = "equal offsets are no longer possible, so leave this topic here, or copy it back with another tool"
	cutover := switchedAt(c.Mirror, int(c.Index))
	// Without retention, only an application moves the log start, as Kafka Streams does in its
	// repartition topics. It no longer needs those records.
	expires := local.hasPolicy("delete") && (local.number("retention.ms", 0) >= 0 || local.number("retention.bytes", 0) >= 0)
	switch {
	case c.Source.Stable != c.Source.End:
		return fmt.Errorf("the source has an open transaction or unreplicated records, from offset %d", c.Source.Stable)
	case min(c.Source.End, c.Local.End) < cutover:
		return Refuse("the cutover was at offset %d, but the log ends at %d here and at %d at the source: %s", cutover, c.Local.End, c.Source.End, remedy)
	case c.Source.Start > cutover && c.Mirror.Writer == nil:
		return Refuse("the source has grown since the cutover at offset %d: %s", cutover, remedy)
	case c.Local.Start > c.Source.End && expires && !acceptGap:
		return Refuse("the offsets %d to %d have expired here: pass --accept-gap to move back without them", c.Source.End, c.Local.Start-1)
	}
	tail := consume(e.Source, c.Partition, max(cutover, c.Source.Start), c.Source.End)
	tail.OnBatch = func(b record.Batch) error {
		switch {
		case b.Control():
		case c.Mirror.Writer == nil || b.ProducerID() != c.producer.ID:
			return Refuse("the source has a foreign record at offset %d: stop its producers; %s", b.BaseOffset(), remedy)
		case b.ProducerEpoch() == c.producer.Epoch:
			c.producer.Sequence = sequenceAfter(b)
		}
		return nil
	}
	for tail.From < tail.End {
		if _, err := tail.Next(); err != nil {
			return err
		}
	}
	both := e.Comparison(c.Pair, c.rules, local)
	if b := c.Mirror.Block; local.hasPolicy("compact") && !acceptGap && (b == nil || b.SinceMs < both.TombstonesExpiredMs) {
		c.older = new(*both)
		c.older.Restamped = both.End
	}
	from := cutover
	if c.Mirror.Block == nil && !both.Compacted {
		from -= overlap
	}
	both.From, both.Restamped = max(both.From, from), both.End
	// Before the first write, the source has only foreign markers after the cutover. Compaction does
	// not explain the records that it lacks there.
	untouched := c.Mirror.Writer == nil
	both.Compacted = both.Compacted && !untouched
	err := both.Run()
	switch d, differs := errors.AsType[*verify.Difference](err); {
	case !differs:
		return err
	case untouched && d.Offset >= cutover:
		return fmt.Errorf("%w, because a transaction has ended there after the cutover, and its marker has that offset: %s", err, remedy)
	}
	return fmt.Errorf("%w: %s", err, remedy)
}

// sequenceAfter wraps around to 0, as Kafka does.
func sequenceAfter(b record.Batch) int32 {
	return (b.BaseSequence() + b.LastOffsetDelta() + 1) & math.MaxInt32
}

func (c *copier) done() bool { return c.unsent == nil && c.next >= c.Local.End }

func (c *copier) bytesMax() int64 {
	return min(c.rules.number(SizeProperty, kafkaBatchBytesMax), c.rules.number("segment.bytes", math.MaxInt64))
}

// nextPiece builds the next write. After an error, the copier is unusable.
func (c *copier) nextPiece() (p *piece, err error) {
	if c.ahead == nil {
		if c.ahead, err = c.records.Next(); err != nil {
			return nil, err
		}
	}
	p = &piece{base: c.next, end: min(c.next+markersMax, c.Local.End)}
	if c.ahead != nil {
		p.end = min(p.end, int64(c.ahead.Offset))
	}
	if c.next = p.end; p.end > p.base {
		return p, nil
	}
	// With the source's own codec, the size here is the size that the source checks.
	b := record.Builder{Producer: &c.producer, Codec: c.records.Codec()}
	if codec, fixed := codecs[c.rules[CodecProperty].Value]; fixed {
		b.Codec = codec
	}
	room := min(c.bytesMax()/2, batchBytesMax) - record.HeaderBytes // compression can add bytes
	for r := c.ahead; r != nil && int64(r.Offset) == p.end; r = c.ahead {
		size := fieldBytesMax + len(r.Key) + len(r.Value)
		for _, h := range r.Headers {
			size += fieldBytesMax + len(h.Key) + len(h.Value)
		}
		if b.Len() > 0 && int64(b.Bytes()+size) > room {
			break
		}
		if c.admit != nil {
			if err := c.admit(r); err != nil {
				return nil, Refuse("the record at offset %d %w", r.Offset, err)
			}
		}
		b.Add(r.Timestamp, r.Key, r.Value, r.Headers...)
		p.end++
		if c.ahead, err = c.records.Next(); err != nil {
			return nil, err
		}
	}
	if p.batch, err = b.Build(0); err != nil {
		return nil, err
	}
	c.next, c.producer.Sequence = p.end, sequenceAfter(p.batch)
	return p, nil
}

// rehearse builds all pieces, and applies the source's rules to them.
func (c *copier) rehearse(now time.Time, missing map[serde.Ref]bool) error {
	if c.older != nil {
		// A key whose tombstone has expired here would come back to life at the source.
		if err := c.older.Run(); Refused(err) {
			return fmt.Errorf("%s: %w; its key may have been deleted here: pass --accept-gap to keep such keys at the source", c.Partition, err)
		} else if err != nil {
			return err
		}
	}
	for c.admit = admission(c.rules, now, missing); !c.done(); {
		if p, err := c.nextPiece(); err != nil {
			return fmt.Errorf("%s: %w", c.Partition, err)
		} else if int64(len(p.batch)) > c.bytesMax() {
			return Refuse("%s: offset %d needs %d bytes: raise max.message.bytes and segment.bytes at the source", c.Partition, p.base, len(p.batch))
		}
	}
	return nil
}

// admission returns a check that says why the source would refuse a record, or could not decode it.
func admission(rules Properties, now time.Time, missing map[serde.Ref]bool) func(*record.Record) error {
	either := rules.number("message.timestamp.difference.max.ms", math.MaxInt64) // before Kafka 4
	before := min(either, rules.number("message.timestamp.before.max.ms", either))
	after := min(either, rules.number("message.timestamp.after.max.ms", either))
	isMissing := func(field []byte) bool {
		ref, _, named := serde.CutRef(field)
		return named && missing[ref]
	}
	inHeader := func(h record.Header) bool {
		return (h.Key == serde.KeyHeader || h.Key == serde.ValueHeader) && isMissing(h.Value)
	}
	return func(r *record.Record) error {
		switch {
		case isMissing(r.Key) || isMissing(r.Value) || slices.ContainsFunc(r.Headers, inHeader):
			return errors.New("names a schema that the source's registry lacks: import it there with its id, or remove the link's --source-registry")
		case r.Key == nil && rules.hasPolicy("compact"):
			return errors.New("has no key: set cleanup.policy=delete at the source")
		case r.Timestamp == -1 || rules["message.timestamp.type"].Value == "LogAppendTime":
		case r.Timestamp < now.Add(ageMargin).UnixMilli()-before:
			return errors.New("is too old: raise message.timestamp.before.max.ms or message.timestamp.difference.max.ms at the source")
		case r.Timestamp-now.UnixMilli() > after:
			return errors.New("is too far in the future: raise message.timestamp.after.max.ms or message.timestamp.difference.max.ms at the source")
		}
		return nil
	}
}

// copySome writes pieces while the lease lasts.
func (c *copier) copySome(m *Machine) (err error) {
	for n := 0; n < writesMax && !c.done(); n++ {
		if c.unsent == nil {
			c.unsent, err = c.nextPiece()
		}
		if err == nil {
			err = m.write(func() error { return c.send(m, c.unsent) })
		}
		if errors.Is(err, errLeaseOver) {
			return nil
		} else if err != nil {
			return fmt.Errorf("%s: %w", c.Partition, err)
		}
		c.unsent = nil
		m.progressed.Store(true)
	}
	return nil
}

// send writes a piece, and checks the offsets that it has got.
func (c *copier) send(m *Machine, p *piece) error {
	if p.batch != nil {
		base, err := m.Source.Produce(c.Partition, p.batch)
		if err == nil && base != p.base {
			return Refuse("a foreign record has taken offset %d at the source, so %d records are at offset %d there: stop the source's producers",
				p.base, p.end-p.base, base)
		}
		return err
	}
	end, err := m.Source.Fill(c.Partition, p.end-p.base, c.Mirror.Writer.MarkersID, m.attempt)
	switch {
	case err != nil || end == p.end:
		return err
	case end > p.end:
		return Refuse("a foreign record has moved the source's end to offset %d instead of %d: stop the source's producers", end, p.end)
	}
	return fmt.Errorf("the source has acked markers up to offset %d, but ends at %d", p.end, end)
}
