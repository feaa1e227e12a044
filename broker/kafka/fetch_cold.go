package kafka

import (
	"context"
	"time"

	"tidewater/broker/kafka/coldread"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// A partition is cold if only the bucket has the records at its fetch offset. Package coldread
// reads such partitions in the background, and wakes the Fetch as new records do.
//
// A relayed Fetch has a connection of its own, so no later Fetch could use its reads. It reads its
// first cold partition itself, and then waits for as many others as will probably fit.

// coldWindowMin is how many bytes are read in the background for a client that wants small answers.
const coldWindowMin = 16 << 20

// starvedWait is the least wait of a Fetch whose last reads were dropped: coldread.Reader.Starved.
const starvedWait = 500 * time.Millisecond

// coldFetch is the state of a Fetch's cold partitions.
type coldFetch struct {
	any     bool // the Fetch has a cold partition
	pending bool // one of them has a read that will wake the Fetch
	// starved: the last results were dropped unread, and this Fetch has no cold records yet. It then
	// waits for some, also if it has local ones. Otherwise a slow client would only ever get those.
	starved bool
	// firstBytes is what a relayed Fetch has got from its first cold partition.
	firstBytes int
}

// wakeChannel returns the channel that wakes the connection's Fetch or ShareFetch.
func (f *fetch) wakeChannel() chan struct{} {
	if f.wake == nil {
		f.wake = make(chan struct{}, 1)
	}
	return f.wake
}

// coldReader returns the connection's reader. Most connections never need one.
func (c *conn) coldReader() *coldread.Reader {
	f := &c.fetch
	if f.reader == nil {
		f.reader = coldread.New(&c.memory.cold, f.wakeChannel())
	}
	return f.reader
}

func (c *conn) closeColdReader() {
	if c.fetch.reader != nil {
		c.fetch.reader.Close()
	}
}

// readCold returns what is ready of a cold partition. The log has accepted want, and p has its
// offsets.
func (c *conn) readCold(ctx context.Context, p *fetchedPartition, want logio.ReadRequest) (logio.ReadResult, error) {
	f, reader := &c.fetch, c.coldReader()
	log, first := consumerLog{p.log, f.stored}, !f.cold.any
	f.cold.any, p.cold = true, true
	if first && c.via == relayed {
		want.Bucket = logio.WaitForBucket
		res, err := c.readReserved(ctx, log, want)
		f.cold.firstBytes = min(res.Size(), p.want.bytesMax)
		return res, err
	}
	res, err := reader.Read(ctx, coldread.Request{ReadRequest: want, ID: p.id(), Log: log, Offsets: p.offsets, PartitionBytes: p.want.bytesMax})
	f.cold.starved = f.cold.starved && len(res.Batches) == 0
	return res, err
}

// startCold follows each pass over the partitions. It starts the reads for about two answers.
func (c *conn) startCold(enough int) {
	f := &c.fetch
	// If the answer is complete, endCold starts them, together with the reads ahead.
	if f.cold.any && c.via != relayed && (f.size < enough || f.cold.starved) {
		f.cold.pending = f.reader.Start(c.s.cutting, f.coldWindow())
	}
}

func (f *fetch) coldWindow() int { return max(2*f.wanted, coldWindowMin) }

// readAll opens and reads each partition once. A starved Fetch keeps half of its room for the cold
// records that it is about to wait for.
func (c *conn) readAll(ctx context.Context, r *request, version int16) {
	f, kept := &c.fetch, 0
	if f.cold.starved = f.reader != nil && f.reader.Starved(); f.cold.starved {
		kept = f.wanted - min(f.wanted, f.granted)/2
	}
	f.wanted -= kept
	for i := range f.parts {
		r.nextPartition()
		c.s.openFetch(r, f, &f.parts[i], version)
		c.s.readFetch(ctx, r, f, &f.parts[i])
	}
	f.wanted += kept
	f.cold.starved = f.cold.starved && f.cold.any
}

// awaitRelayedCold reads the further cold partitions of a relayed Fetch, all at once.
func (c *conn) awaitRelayedCold(ctx context.Context, r *request) {
	f := &c.fetch
	fitting := (min(f.wanted, f.granted) - f.size) / f.cold.firstBytes
	if fitting <= 0 || f.tooLarge {
		return
	}
	r.quotaUsage.stop()
	defer r.quotaUsage.start()
	// Later calls of Start have no window, so they only report whether reads still run.
	for window := fitting * coldread.ReadBytes; f.reader.Start(ctx, window); window = 0 {
		select {
		case <-f.wake:
		case <-ctx.Done():
			return
		}
		for i := range f.parts {
			if p := &f.parts[i]; p.cold && p.size == 0 {
				c.s.readFetch(ctx, r, f, p)
			}
		}
	}
}

// endCold tells the reader what the answer has, and starts the reads for the next Fetch.
func (c *conn) endCold() {
	f := &c.fetch
	if !f.cold.any || c.via == relayed {
		return
	}
	for i := range f.parts {
		if p := &f.parts[i]; p.cold && p.size > 0 {
			f.reader.Served(p.id(), record.Batch(p.batches[len(p.batches)-1]).NextOffset(), true)
		}
	}
	f.reader.Start(c.s.cutting, f.coldWindow())
	f.reader.EndFetch()
}
