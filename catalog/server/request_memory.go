package server

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
	"weak"

	"tidewater/catalog"
	"tidewater/internal/clientnet"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
)

const (
	// One part in reserveShare of the room is for administrators.
	reserveShare = 16
	// budgetStep is how much a request takes at a time. Each gets the first step at once: enough
	// for a login, for most commits and for the metadata of small tables.
	budgetStep = 64 << 10
	// firstStepsMax is how many requests of one user get that step although the room is full. Decoded,
	// the first steps of all connections would take 500 MiB.
	firstStepsMax = 64
	// runningMax limits the requests of one user that have begun. Each can keep about 1 MB that the
	// room does not count, such as a page of the bucket's keys or the user's namespaces.
	runningMax = 64
	// requestMetadataMax bounds the metadata of all tables in one request. A single table can have
	// more.
	requestMetadataMax = 2 * metadataWriteMax
	// budgetWait is how long a request waits for its part, and bodyWait how long a client may take to
	// send a body.
	budgetWait, bodyWait = 20 * time.Second, time.Minute
	// slowAfter is how long a client may take for the next part of its body or its answer while others
	// wait for room.
	slowAfter = 2 * time.Second
	// beyondTimeMax is how long a request may stay beyond the room: see overstays. Another user may
	// have to wait for two such requests within budgetWait.
	beyondTimeMax = 8 * time.Second
	// protectedTablesMax limits a transaction beyond the room. Nobody can end it while it writes its
	// pointers.
	protectedTablesMax = 16
	// bodyFactor is how many times its size a body takes while it is decoded, applied and answered.
	bodyFactor = 8
	// answerStep is a part of an answer.
	answerStep = 256 << 10
	// turnsPerCore limits the requests with a body that run for one user. A small body can take
	// seconds of CPU time, but an ordinary commit mostly waits for the store.
	turnsPerCore = 8
	// listsMax limits the lists of a namespace that run for one user. Each can send thousands of
	// requests to the store, which all users share.
	listsMax = 2
)

// memoryBudget is the memory that the requests of all clients share.
//
// Requests take their part step by step. Large ones that arrive together could fill the room with
// their first steps, and then each would wait for the others. So one request at a time goes beyond
// the room: it ends, and the next one can.
type memoryBudget struct {
	log    *slog.Logger
	pools  *memory.Budget
	steps  *fair.Limit
	beyond *fair.Limit // the one request that goes beyond the room
	turns  *fair.Capped
	// decoding has the turns of decodeInTurn. Their holders wait for nothing.
	decoding *fair.Capped
	running  *fair.Capped // see runningMax
	lists    *fair.Capped // see listsMax

	mu    sync.Mutex // may be held when a Limit is locked
	parts map[*reservation]struct{}
}

func newMemoryBudget(pools *memory.Budget, log *slog.Logger) *memoryBudget {
	m := &memoryBudget{log: log, pools: pools, beyond: fair.New(fair.Config{Max: 1}), parts: map[*reservation]struct{}{}}
	m.turns = fair.NewTurns(math.MaxInt32, int64(turnsPerCore*runtime.GOMAXPROCS(0)))
	m.decoding = fair.NewTurns(math.MaxInt32, int64(runtime.GOMAXPROCS(0)))
	m.running = fair.NewTurns(math.MaxInt32, runningMax)
	m.lists = fair.NewTurns(math.MaxInt32, listsMax)
	m.steps = pools.Limit(memory.Catalog, fair.Config{
		Reserve: pools.Size(memory.Catalog) / reserveShare, Own: budgetStep, OwnSharesMax: firstStepsMax, Pressed: m.cutSlow,
		UserMax: pools.Size(memory.Catalog) / 2, // nothing ends a request while Iceberg's library works on it
	})
	return m
}

// reservation is what one request has of the room. Its methods do nothing for a nil part: that of a
// caller in this process.
type reservation struct {
	memoryBudget *memoryBudget
	ctx          context.Context // of the request
	cancel       context.CancelFunc
	conn         *http.ResponseController
	client       string // its address
	who          fair.Client
	place        *fair.Reservation // of running
	turn         *fair.Reservation
	steps        fair.Share
	beyond       fair.Share
	tables       map[string]int64 // bytes of the metadata that the request has loaded
	// since is when the client began to send or to read its current step, in nanoseconds; 0 while the
	// client is not waited for.
	since atomic.Int64
	// beyondSince is when the request went beyond the room, in nanoseconds; 0 if it did not.
	beyondSince atomic.Int64
	waits       atomic.Bool // for room
}

// reservationKey is the key of a request's *part in its context.
type reservationKey struct{}

func reservationOf(ctx context.Context) *reservation {
	p, _ := ctx.Value(reservationKey{}).(*reservation)
	return p
}

// enter assigns a part of the room to a request. The caller calls leave when the request is
// answered.
func (m *memoryBudget) enter(w http.ResponseWriter, r *http.Request, c Client) (in *http.Request, leave func()) {
	ctx, cancel := context.WithCancel(r.Context())
	p := &reservation{memoryBudget: m, ctx: ctx, cancel: cancel, conn: http.NewResponseController(w), client: r.RemoteAddr, tables: map[string]int64{}}
	who := fair.Client{Address: clientnet.Addr(r.RemoteAddr)}
	if c != nil {
		who.User, who.Admin = c.User()
	}
	p.who = who
	m.steps.Join(&p.steps, who)
	m.beyond.Join(&p.beyond, who)
	m.mu.Lock()
	m.parts[p] = struct{}{}
	m.mu.Unlock()
	in = r.WithContext(context.WithValue(ctx, reservationKey{}, p))
	if r.ContentLength != 0 {
		in.Body = &sharedBody{ReadCloser: r.Body, part: p}
		_ = p.conn.SetReadDeadline(time.Now().Add(bodyWait)) // only tests have connections without deadlines
	}
	return in, func() {
		m.mu.Lock()
		delete(m.parts, p)
		m.mu.Unlock()
		cancel()
		p.endTurn()
		p.steps.Leave()
		p.beyond.Leave()
		_ = p.conn.SetReadDeadline(time.Time{})
		_ = p.conn.SetWriteDeadline(time.Time{})
	}
}

// cutSlow ends requests whose clients keep the broker waiting and use no less of the room than
// others do.
func (m *memoryBudget) cutSlow() {
	now := time.Now()
	for _, client := range m.cutSlowAt(now) {
		m.log.Warn("closed a connection to the catalog: others wait for the memory that its request uses, and the client or its request is too slow",
			"client", client, "slow_after", slowAfter)
	}
}

// cutSlowAt returns the addresses of the clients that it disconnects.
func (m *memoryBudget) cutSlowAt(now time.Time) (clients []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for p := range m.parts {
		since := p.since.Load()
		slow := since != 0 && now.UnixNano()-since >= int64(slowAfter) && (p.beyond.Used() > 0 || p.steps.Excessive())
		// A client that took its step just now goes on, and has a new time.
		if slow && p.since.CompareAndSwap(since, 0) || m.overstays(p, now) {
			p.beyondSince.Store(0)
			p.cancel()
			_ = p.conn.SetReadDeadline(now) // as in enter
			_ = p.conn.SetWriteDeadline(now)
			clients = append(clients, p.client)
		}
	}
	return clients
}

// overstays reports whether p has been beyond the room for too long, and another user waits. While
// the broker itself works on p, only a user with less memory counts. While it waits for p's client,
// any user does: a client could keep the place for minutes, by sending or reading just fast enough.
func (m *memoryBudget) overstays(p *reservation, now time.Time) bool {
	if since := p.beyondSince.Load(); since == 0 || now.UnixNano()-since < int64(beyondTimeMax) {
		return false
	}
	used := map[fair.Owner]int64{}
	for other := range m.parts {
		used[other.who.Owner()] += other.steps.Used()
	}
	holder, slowClient := p.who.Owner(), p.since.Load() != 0
	for other := range m.parts {
		if waiter := other.who.Owner(); other.waits.Load() && waiter != holder && (slowClient || used[waiter] < used[holder]) {
			return true
		}
	}
	return false
}

// isBeyond reports whether the request is the one that goes beyond the room.
func (p *reservation) isBeyond() bool { return p != nil && p.beyond.Used() > 0 }

// protect keeps other users from ending the request until end is called. A transaction would
// otherwise commit only some of its tables.
func (p *reservation) protect() (end func()) {
	if p == nil {
		return func() {}
	}
	p.memoryBudget.mu.Lock()
	defer p.memoryBudget.mu.Unlock()
	if p.beyondSince.Swap(0) == 0 {
		return func() {}
	}
	return func() { p.beyondSince.Store(time.Now().UnixNano()) }
}

// step takes the next bytes, budgetStep at most, and waits for them if it must.
func (p *reservation) step() (int64, error) {
	if p.beyond.Used() > 0 || p.steps.TryTake(budgetStep) {
		return budgetStep, nil
	}
	ctx, stop := context.WithTimeout(p.ctx, budgetWait)
	defer stop()
	p.waits.Store(true)
	defer p.waits.Store(false)
	beyond := make(chan int64)
	go func() {
		n, _ := p.beyond.Take(ctx, 1, 1)
		stop() // the wait for room is over, too
		beyond <- n
	}()
	n, _ := p.steps.Take(ctx, budgetStep, 1)
	stop()
	switch turn := <-beyond; {
	case n > 0:
		p.beyond.Add(-turn) // both came at once
		return n, nil
	case turn > 0:
		p.beyondSince.Store(time.Now().UnixNano())
		return budgetStep, nil
	}
	return 0, errRequestMemory
}

var errRequestMemory = fmt.Errorf("%w: other requests take all memory for request bodies and table metadata", catalog.ErrUnavailable)

// tryReserve takes room for data that the request has already. It does not wait, because any number
// of waiting requests would hold their data.
func (p *reservation) tryReserve(bytes int64) error {
	if p == nil || bytes == 0 || p.steps.TryTake(bytes) {
		return nil
	}
	p.memoryBudget.cutSlow() // makes room for the client's next attempt
	return errRequestMemory
}

// load takes room for the metadata of a table. If the request has loaded the table before, only the
// difference counts.
func (p *reservation) load(name string, bytes int64) error {
	if p == nil || bytes <= p.tables[name] {
		return nil
	}
	if all := p.loaded() - p.tables[name] + bytes; all > requestMetadataMax && all > bytes {
		return fmt.Errorf("%w: the tables of this request have more than %d bytes of metadata together: use fewer tables at a time",
			catalog.ErrInvalid, requestMetadataMax)
	}
	for p.tables[name] < bytes {
		n, err := p.step()
		if err != nil {
			return err
		}
		p.tables[name] += n
	}
	return nil
}

// checkRoom refuses a large body unless the process has free memory to work on it. The pool does
// not suffice, because one request at a time can go beyond it.
func (p *reservation) checkRoom(bodyBytes int64) error {
	if p == nil || bodyBytes <= claimAboveBytes || p.memoryBudget.pools.HasRoom(bodyFactor*bodyBytes) {
		return nil
	}
	return fmt.Errorf("%w: the broker has too little free memory for a request of %d bytes: try again later, or raise its setting memory",
		catalog.ErrUnavailable, bodyBytes)
}

// loaded returns the sum of all calls of load.
func (p *reservation) loaded() (bytes int64) {
	if p != nil {
		for _, n := range p.tables {
			bytes += n
		}
	}
	return bytes
}

// loadCached is load for an entry from the cache. It returns the entry, or nil if that was evicted
// and freed meanwhile. The caller must keep no other reference during the call. Otherwise each
// waiting request could keep a copy of its own, outside the cache and the room.
func (p *reservation) loadCached(name string, e *entry) (*entry, error) {
	if p == nil || e.bytes <= p.tables[name] {
		return e, nil
	}
	bytes, cached := e.bytes, weak.Make(e)
	if err := p.load(name, bytes); err != nil {
		return nil, err
	}
	return cached.Value(), nil
}

// awaitStart waits until the user has fewer than runningMax requests whose answer is not ready.
func (p *reservation) awaitStart() (err error) {
	p.place, err = p.await(p.memoryBudget.running)
	return err
}

// awaitTurn waits for one of the user's turns, which lasts until the answer is ready. The request
// that goes beyond the room needs none: those that have the turns may wait for its memory.
func (p *reservation) awaitTurn() (err error) {
	if p != nil && p.beyond.Used() == 0 {
		p.turn, err = p.await(p.memoryBudget.turns)
	}
	return err
}

// awaitList is awaitTurn for the list of a namespace. The caller releases the result, which may be
// nil.
func (p *reservation) awaitList() (*fair.Reservation, error) {
	if p == nil || p.beyond.Used() > 0 {
		return nil, nil
	}
	return p.await(p.memoryBudget.lists)
}

func (p *reservation) await(turns *fair.Capped) (*fair.Reservation, error) {
	ctx, stop := context.WithTimeout(p.ctx, budgetWait)
	defer stop()
	if turn := turns.Reserve(ctx, p.who, 1); turn != nil {
		return turn, nil
	}
	return nil, fmt.Errorf("%w: other requests of this user are still running; send fewer at a time", ErrTooManyRequests)
}

// decodeInTurn runs a step that decodes, changes or encodes metadata, for each user one at a time
// on each processor. Go shares CPU time among goroutines, so a user with 16 running steps would
// leave little to others.
func (p *reservation) decodeInTurn(ctx context.Context, run func()) error {
	if err := ctx.Err(); err != nil {
		return err
	} else if p == nil {
		run()
	} else if !p.memoryBudget.decoding.Do(ctx, p.who, run) {
		return fmt.Errorf("wait for other requests of this user: %w", ctx.Err())
	}
	return nil
}

// inTurn is decodeInTurn for the request of ctx, and for a step with a result.
func inTurn[T any](ctx context.Context, step func() (T, error)) (result T, err error) {
	if late := reservationOf(ctx).decodeInTurn(ctx, func() { result, err = step() }); late != nil {
		return result, late
	}
	return result, err
}

func (p *reservation) endTurn() {
	if p != nil {
		p.turn.Release()
		p.place.Release()
		p.turn, p.place = nil, nil
	}
}

// holdAnswer counts what an answer needs beyond the request's part. It refuses only a read that has
// taken no room so far, such as a listing. Other requests may have had their effect.
func (p *reservation) holdAnswer(bytes int64, method string) error {
	if p == nil || p.beyond.Used() > 0 || bytes-p.steps.Used() <= budgetStep {
		return nil
	}
	if method == http.MethodGet && p.steps.Used() == 0 {
		if err := p.tryReserve(min(bytes, p.memoryBudget.steps.Max()/2)); err != nil {
			return err
		}
	}
	p.steps.Add(bytes - p.steps.Used())
	return nil
}

// answer writes a response's body.
func (p *reservation) answer(w io.Writer, body []byte) {
	p.endTurn() // a client that reads slowly must not block the other requests of its user
	for len(body) > 0 {
		if p != nil {
			p.since.Store(time.Now().UnixNano())
		}
		n, err := w.Write(body[:min(len(body), answerStep)])
		if err != nil {
			break // the client went away
		}
		body = body[n:]
	}
	if p != nil {
		p.since.Store(0)
	}
}

// sharedBody is a request's body that takes its part of the room before it is read. A client that
// announces a body and does not send it takes one step.
type sharedBody struct {
	io.ReadCloser
	part *reservation
	free int64 // taken, and not read yet
}

// Read implements io.Reader.
func (b *sharedBody) Read(p []byte) (int, error) {
	if b.free == 0 {
		b.part.since.Store(0)
		n, err := b.part.step()
		if err != nil {
			return 0, err
		}
		b.free = n
		b.part.since.Store(time.Now().UnixNano())
	}
	n, err := b.ReadCloser.Read(p[:min(int64(len(p)), b.free)])
	if b.free -= int64(n); err != nil {
		b.part.since.Store(0)
	}
	return n, err
}
