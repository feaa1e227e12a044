package coordinator

import (
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

const (
	// lookEvery is how often Compactor checks the length of a log, renewEvery how often it continues a
	// renewal.
	lookEvery  = time.Minute
	renewEvery = time.Second
	// dead is the length at which a log is shortened, as a multiple of its current records. So each
	// record that a renewal writes usually removes at least dead-1 others.
	dead = 4
	// A log with over manySuperseded superseded records is shortened as soon as they are half of it.
	// That keeps the load of a large state short.
	manySuperseded = 300_000
	// shortBytes is the size up to which a log of few records counts as short.
	shortBytes = 16 << 20
	// Compactor also checks a log whenever it has grown by lookBytes, since a minute of writes can fill
	// a disk.
	lookBytes = 4 << 20
)

// CompactedLog is a log whose start can move.
type CompactedLog interface {
	Offsets() (logio.Offsets, error)
	// Shorten moves the log's start to before. The current records from below it have copies below
	// kept. The log waits until these copies are as safe as the originals. The caller repeats the call
	// until done is true.
	Shorten(before, kept record.Offset) (done bool, err error)
}

// RenewableState is a state that can write its current records again.
type RenewableState interface {
	// Live returns the approximate number of records that the state needs.
	Live() int
	// LiveBytes returns the approximate size of these records.
	LiveBytes() int64
	// BeginRenewal starts a renewal. All records up to the current end of the log are to be replaced,
	// and so are those that the state has queued already.
	BeginRenewal()
	// Renew writes some of the current records below before again. It returns false once there are none
	// left, and no write or transaction from before the renewal can add one.
	Renew(now time.Time, before record.Offset) (left bool)
}

// Compactor keeps a log short. Retention by age does not work here, since an old record may be the
// current one of its key. Without Compactor, each write would make the next load longer.
//
//	                    before       kept
//	a1 b1 a2 a3 … b7 a8 │ b7' a8' …  │           a renewal writes the current records again
//	                    │ b7' a8' …  │ a9 …      then the log starts at before
//
// A crash at any moment is harmless: the log has each current record at least once. The zero value
// is ready to use.
type Compactor struct {
	before record.Offset // the planned start of the log; 0: no renewal is under way
	kept   record.Offset // the end of the records that were written again; 0: some are missing
	due    time.Time
	looked bool // begin has run before

	bytes       int64        // of the log, without grown
	bytesBefore int64        // the part of bytes that the renewal removes
	grown       atomic.Int64 // bytes that were loaded or appended since the last step; any goroutine adds
}

// urgent reports whether Step has work before Due. It is safe for concurrent use.
func (p *Compactor) urgent() bool { return p.grown.Load() > lookBytes }

// countedLog adds the size of each committed batch to bytes.
type countedLog struct {
	Log
	bytes *atomic.Int64
}

// Append implements Log.
func (l countedLog) Append(r logio.AppendRequest) {
	size, done := int64(len(r.Batch)), r.Done
	r.Done = func(res logio.AppendResult) {
		if res.Err == nil {
			l.bytes.Add(size)
		}
		done(res)
	}
	l.Log.Append(r)
}

// Due returns when Step has work again.
func (p *Compactor) Due() time.Time { return p.due }

// Step does the work that is due. epoch is the leader epoch in which the state was loaded. A log
// with at most the given number of records and shortBytes counts as short. Step uses the state only
// with mu held, and the log only without it. If the log refuses a step, the next call repeats it.
func (p *Compactor) Step(now time.Time, log CompactedLog, epoch record.LeaderEpoch, records int, mu sync.Locker, state RenewableState) {
	if now.Before(p.due) && !p.urgent() {
		return
	}
	p.bytes += p.grown.Swap(0)
	p.due = now.Add(renewEvery)
	o, err := log.Offsets()
	if err != nil || o.Epoch != epoch {
		return // another leader may have written records that the state does not have
	}
	if p.before == 0 && !p.begin(now, o, records, mu, state) {
		return
	}
	// A renewal takes many steps, since Renew writes a limited number of records each time. Requests
	// continue in between.
	if p.kept == 0 {
		mu.Lock()
		left := state.Renew(now, p.before)
		mu.Unlock()
		if left {
			return
		}
		if o, err = log.Offsets(); err != nil {
			return
		}
		p.kept = o.HighWatermark // Renew returns false only after its writes are committed
	}
	if done, err := log.Shorten(p.before, p.kept); done && err == nil {
		p.bytes -= p.bytesBefore
		p.before, p.kept, p.looked, p.due = 0, 0, false, now.Add(lookEvery)
	}
}

// begin starts a renewal if most records or bytes of the log are superseded.
//
// It also starts one if only the bucket has the start of the log, as after a restore. Otherwise
// each load would need the bucket. That renewal waits for the second look, so that it does not
// compete with the clients that return after the restore.
func (p *Compactor) begin(now time.Time, o logio.Offsets, records int, mu sync.Locker, state RenewableState) bool {
	mu.Lock()
	defer mu.Unlock()
	needsBucket := p.looked && o.LocalLogStart > o.LogStart
	p.looked = true
	large := p.bytes > shortBytes && p.bytes > dead*state.LiveBytes()
	live := state.Live()
	longest := max(records, min(dead*live, live+max(live, manySuperseded)))
	if !needsBucket && !large && int(o.HighWatermark-o.LogStart) <= longest {
		p.due = now.Add(lookEvery)
		return false
	}
	p.before, p.bytesBefore = o.HighWatermark, p.bytes
	state.BeginRenewal()
	return true
}

// Writes counts renewals, and the writes of a state that are on their way. A write that was queued
// before a renewal began may land below the log's new start. So the renewal must wait for it, and
// write its record again.
type Writes struct {
	renewal    int
	all, older int
}

// Renewal is the number of the last renewal, 0 for none.
func (w *Writes) Renewal() int { return w.renewal }

// BeginRenewal implements RenewableState.
func (w *Writes) BeginRenewal() {
	w.renewal++
	w.older = w.all
}

// Begin counts a write, and returns the current renewal for End.
func (w *Writes) Begin() (renewal int) {
	w.all++
	return w.renewal
}

// End counts a write that was committed or failed.
func (w *Writes) End(renewal int) {
	w.all--
	if renewal != w.renewal {
		w.older--
	}
}

// Older reports whether a write from before the current renewal is on its way.
func (w *Writes) Older() bool { return w.older > 0 }
