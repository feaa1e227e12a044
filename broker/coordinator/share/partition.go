package share

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/loop"
	"tidewater/internal/record"
)

// Log is the partition whose records are shared: a broker/log/partition on its leader.
type Log interface {
	Offsets() (logio.Offsets, error)
	Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error)
	Notify(iso logio.Isolation, after record.Offset, fn func()) (cancel func())
	Find(ctx context.Context, ts int64, iso logio.Isolation) (logio.FoundOffset, error)
}

// Partition is a share-partition on the leader of its partition, for one leader epoch.
type Partition struct {
	key    Key
	epoch  record.LeaderEpoch
	log    Log
	s      *Shares
	charge *charge
	// opened is closed when the state was loaded, or loading failed with fault.
	opened chan struct{}
	fault  error
	// left says that the group's last member has gone. The share-partition stays only for its dead
	// letters, and the next member gets a new one. Shares.mu guards it.
	left bool
	// acknowledging has a token while an acknowledgement changes the window, which can take 10 ms.
	// The others wait here and not at mu, which the loops for all groups need, too.
	acknowledging chan struct{}

	mu     sync.Mutex // guards the fields below; not held during calls to other packages
	window window
	// trimmed is the last log start that was applied. Dead letters can keep the window below it.
	trimmed record.Offset
	// reading: only one member at a time reads the log, since two would read the same records.
	reading   bool
	turned    bool                         // another member wanted to read meanwhile
	wakes     map[chan<- struct{}]struct{} // of members that wait for records
	wakesPeak int                          // the largest size of wakes, whose memory the map keeps
	// changes counts the changes of the window, saved those that are stored.
	changes, saved int
	archived       int           // the last change that is a written dead letter
	state          State         // the last one that was sent to the coordinator, without batches
	saving         chan struct{} // closed when the current save ends; nil for none
	lost           error         // another leader has it
	closed         bool          // Shares has forgotten it
}

// live returns why the share-partition can no longer be used, nil if it can.
func (p *Partition) live() error {
	o, err := p.log.Offsets()
	switch {
	case err != nil && !errors.Is(err, logio.ErrLeaseEnded):
		return err
	case o.Epoch != p.epoch:
		return logio.ErrNotLeader
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lost
}

// Fetch returns available records for a member, with their batches. It does not wait for records;
// see Listen.
func (p *Partition) Fetch(ctx context.Context, want AcquireRequest) (given []AcquiredRange, batches []byte, err error) {
	g := p.s.group(p.key.Group)
	o, err := logio.AwaitOffsets(ctx, p.log)
	if err != nil {
		return nil, nil, err
	}
	from, ok := p.begin(o, g)
	if !ok {
		return nil, nil, nil
	}
	defer p.end()
	request := logio.ReadRequest{Offset: from, Isolation: g.Isolation, BytesMax: want.BytesMax, MinOne: want.MinOne, CurrentEpoch: p.epoch,
		Reserve: want.Reserve}
	read, err := p.read(ctx, want, request)
	// The log reserves nothing for a batch in its memory, but the answer gets a copy. The log can evict
	// the batch during the wait, so drop it, and read again afterwards.
	if n := int(read.Bytes[logio.FromMemory]); err == nil && n > want.BytesMax && want.Reserve != nil {
		if read.Drop(); !want.Reserve(ctx, n) {
			return nil, nil, nil
		}
		request.Reserve = func(ctx context.Context, bytes int) bool { return bytes <= n || want.Reserve(ctx, bytes) }
		read, err = p.read(ctx, want, request)
	}
	if errors.Is(err, logio.ErrOffsetOutOfRange) { // retention has deleted the offset; the next Fetch begins after it
		return nil, nil, nil
	}
	if err != nil {
		return nil, nil, err
	}
	if read.Release != nil {
		defer read.Release()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lost != nil {
		return nil, nil, p.lost
	}
	start := p.window.start()
	given = p.window.acquire(p.s.cfg.Now(), g.limits(p.charge), want, from, read)
	p.charge.set(len(p.window.runs))
	if p.window.start() != start {
		p.changes++ // the member has the records only while this leader leads
	}
	return given, pick(given, read), nil
}

// read reads from the log, and leaves records in the bucket to want.ReadCold.
func (p *Partition) read(ctx context.Context, want AcquireRequest, request logio.ReadRequest) (logio.ReadResult, error) {
	if want.ReadCold != nil {
		request.Bucket = logio.SkipBucket
	}
	read, err := p.log.Read(ctx, request)
	if err == nil && read.Cold {
		return want.ReadCold(p.log, request, read.Offsets)
	}
	return read, err
}

// begin returns where to read. ok is false if there can be nothing for the member.
func (p *Partition) begin(o logio.Offsets, g Group) (from record.Offset, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.window.start() < o.LogStart && p.trimmed < o.LogStart {
		p.window.trim(o.LogStart, o.LogEnd)
		p.trimmed = o.LogStart
		p.changes++
	}
	from = p.window.available()
	full := from == p.window.end && p.window.inFlight() >= g.InFlight
	p.turned = p.turned || p.reading
	if p.reading || full || from >= o.End(g.Isolation) || p.lost != nil || p.paused() {
		return 0, false
	}
	p.reading = true
	return from, true
}

func (p *Partition) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.reading = false; p.turned {
		p.turned = false
		p.wake()
	}
}

// pick copies the batches that have records for the member.
func pick(given []AcquiredRange, read logio.ReadResult) []byte {
	var picked [][]byte
	for b, err := range record.Batches(read.Batches...) {
		if err != nil {
			break // a log returns whole batches
		}
		for len(given) > 0 && given[0].Last < b.BaseOffset() {
			given = given[1:]
		}
		if len(given) == 0 {
			break
		}
		if given[0].First < b.NextOffset() {
			picked = append(picked, b)
		}
	}
	return slices.Concat(picked...) // one allocation, of the size that the answer counts
}

// wake wakes the waiting members. The caller holds mu.
func (p *Partition) wake() {
	for c := range p.wakes { // a set
		loop.Wake(c)
	}
}

// Listen sends to wake, a channel of size one, when there may be records for a member that found
// none. cancel ends that.
func (p *Partition) Listen(wake chan<- struct{}) (cancel func()) {
	g := p.s.group(p.key.Group)
	p.mu.Lock()
	if p.wakes == nil {
		p.wakes = map[chan<- struct{}]struct{}{}
	}
	p.wakes[wake] = struct{}{}
	p.wakesPeak = max(p.wakesPeak, len(p.wakes))
	end := p.window.end
	if p.turned = p.turned || p.reading; p.closed || !p.reading && p.window.available() < end {
		p.wake()
	}
	full := p.window.inFlight() >= g.InFlight
	p.mu.Unlock()
	forget := func() {}
	if !full {
		forget = p.log.Notify(g.Isolation, end, func() {
			loop.Wake(wake)
		})
	}
	return func() {
		forget()
		p.mu.Lock()
		const smallMap = 8
		if delete(p.wakes, wake); p.wakesPeak > 4*len(p.wakes)+smallMap {
			p.wakes, p.wakesPeak = maps.Collect(maps.All(p.wakes)), len(p.wakes)
		}
		p.mu.Unlock()
	}
}

// Acknowledge applies a member's acknowledgements, and returns when the result is stored.
func (p *Partition) Acknowledge(ctx context.Context, member string, acks []Acknowledgement, renew bool) error {
	if err := check(acks, renew); err != nil {
		return err
	}
	l := p.limits()
	if err := p.awaitTurn(ctx); err != nil {
		return err
	}
	err := p.change(func(w *window) (bool, error) {
		err := w.acknowledge(p.s.cfg.Now(), l, member, acks)
		p.s.announceLetters(l.letters && w.archiving() > 0)
		return err == nil, err
	})
	if <-p.acknowledging; err != nil || p.s.cfg.Fault.AnswerUnkept {
		return err
	}
	return p.Keep(ctx)
}

// awaitTurn puts a token into acknowledging. A free turn is taken even if ctx has ended, so that
// the last acknowledgements of a member count.
func (p *Partition) awaitTurn(ctx context.Context) error {
	select {
	case p.acknowledging <- struct{}{}:
		return nil
	default:
	}
	select {
	case p.acknowledging <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// limits returns the present settings of the group.
func (p *Partition) limits() limits {
	g := p.s.group(p.key.Group)
	return g.limits(p.charge)
}

// change changes the window, and wakes members that wait for records.
func (p *Partition) change(fn func(w *window) (changed bool, err error)) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lost != nil {
		return p.lost
	}
	changed, err := fn(&p.window)
	p.charge.set(len(p.window.runs))
	if changed {
		p.changes++
		p.wake()
	}
	return err
}

// Keep stores the present window at the coordinator. While another save is under way, all callers
// wait, and the next save is for all of them.
func (p *Partition) Keep(ctx context.Context) error {
	p.mu.Lock()
	for wanted := p.changes; p.saved < wanted; {
		switch {
		case p.lost != nil:
			p.mu.Unlock()
			return p.lost
		case p.saving != nil:
			ended := p.saving
			p.mu.Unlock()
			select {
			case <-ended:
			case <-ctx.Done():
				return ctx.Err()
			}
			p.mu.Lock()
		default:
			if err := p.hand(ctx); err != nil {
				p.mu.Unlock()
				return err
			}
		}
	}
	p.mu.Unlock()
	return nil
}

// hand sends the state to the coordinator. The caller holds mu, which hand releases during the
// wait.
func (p *Partition) hand(ctx context.Context) error {
	ended, changes := make(chan struct{}), p.changes
	p.saving = ended
	p.state.Snapshot++
	if p.window.keep(&p.state); p.s.cfg.Fault.KeepAhead {
		p.state.Start, p.state.Batches = p.window.end, nil
	}
	state := p.state
	p.state.Batches = nil
	p.mu.Unlock()
	// Others wait for this save, too, so it does not end with the request of this caller.
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), p.s.cfg.KeepWithin)
	defer stop()
	err := p.s.cfg.Persister.Save(fair.WithClient(ctx, p.charge.payer), p.key, &state)
	p.mu.Lock()
	p.saving = nil
	close(ended)
	switch {
	case err == nil:
		p.saved = changes
	case errors.Is(err, ErrLost), errors.Is(err, ErrNoGroup):
		p.lost = err
		p.wake()
	}
	return err
}

// step releases expired locks. It returns when to call it again.
func (p *Partition) step(now time.Time) (next time.Time) {
	l := p.limits()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.window.expire(now, l) {
		p.s.announceLetters(l.letters && p.window.archiving() > 0)
		p.changes++
		p.wake()
	}
	p.charge.set(len(p.window.runs))
	return p.window.due()
}
