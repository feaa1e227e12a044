package guest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"tidewater/internal/guard"
)

// Guest is a program that runs in a child process. It has one caller at a time.
type Guest struct {
	program Program
	limits  limits
	host    Host

	mu      sync.Mutex // keeps Close from unmapping the memory that a Run uses
	closed  bool
	child   *process      // nil after it has ended
	waiting bool          // the code has started, and waits for input
	worked  bool          // the code has finished a record since it started
	unpaid  time.Duration // see payForCrashes

	logPace, registryPace rateLimiter
}

// Start compiles the code, and runs it until it waits for input. ctx bounds only the start. The
// Guest keeps what p refers to, so the caller must not change that. The caller must call Close.
func Start(ctx context.Context, p *Program, h Host) (*Guest, error) {
	return start(ctx, p, h, limitsOf(p))
}

func start(ctx context.Context, p *Program, h Host, l limits) (*Guest, error) {
	if err := p.Check(); err != nil {
		return nil, &Failure{-1, err.Error()}
	}
	g := &Guest{program: *p, limits: l, host: h}
	if err := g.prepare(ctx); err != nil {
		g.Close()
		if f, ok := errors.AsType[*fault](err); ok {
			return nil, &Failure{-1, f.reason}
		}
		return nil, err
	}
	return g, nil
}

// prepare does what is left to make the code wait for input.
func (g *Guest) prepare(ctx context.Context) error {
	if g.child == nil {
		if err := g.compile(ctx); err != nil {
			g.endChild()
			return err
		}
	}
	if g.waiting {
		return nil
	}
	g.child.begin(ctx, stepStart, 0)
	err := g.exchange(ctx, kindStart, nil)
	if err == nil {
		err = g.child.checkMemory() // or the first record would get the blame
	}
	if err != nil {
		g.endChild()
		return err
	}
	g.waiting, g.worked = true, false
	return nil
}

func (g *Guest) compile(ctx context.Context) (err error) {
	p := &g.program
	s := settings{Input: p.Input, Outputs: p.Outputs, Env: p.Env, Limits: g.limits}
	if p.CacheDir != "" && LanguageOf(p.Code) == Wasm {
		entry := cacheEntry(p.CacheDir, p.Code)
		limit := cacheLimit(entry, cacheFreeBytesMin)
		defer trimCache(p.CacheDir, limit)
		if limit > 0 {
			s.CacheDir = entry
		}
	}
	body, err := json.Marshal(s)
	if err != nil {
		return err
	}
	if g.child, err = spawn(&g.limits, g.host.Throttle); err != nil {
		return fmt.Errorf("start a process for the transform: %w; the broker must be allowed to run its own binary", err)
	}
	g.child.begin(ctx, stepCompile, 0)
	if err := writeMessage(g.child, kindSettings, body); err != nil {
		return err
	}
	// The child gets the code only after it has confined itself. So the code cannot forge this answer.
	switch kind, cause, err := readMessage(g.child.messages, lineBytesMax); {
	case err != nil:
		return err
	case kind != kindSealed:
		return errProtocol
	case len(cause) > 0 && g.host.Unsealed != nil:
		g.host.Unsealed(plainLine(cause))
	}
	return g.exchange(ctx, kindCode, p.Code)
}

// Run passes records of a partition to the code, and appends the outputs of in[:done] to out, in
// their order. Their bytes belong to the caller.
//
// Without an error, done is at least 1, unless in is empty. It is less than len(in) after a few MiB
// or about 50 ms: the caller then calls again with the rest. With a *Failure, done is its Index.
// With any other error, done is 0, and no record is to blame. That includes code that fails to
// start again after an earlier failure. The end of ctx kills the child. After any error, the next
// Run starts the code again.
func (g *Guest) Run(ctx context.Context, partition int32, in []Record, out []Output) (_ []Output, done int, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return out, 0, errors.New("the transform's process is closed")
	}
	for len(in) > 0 && done == 0 && err == nil { // at most twice: see the end of runSlice
		out, done, err = g.runSlice(ctx, partition, in, out)
	}
	return out, done, err
}

func (g *Guest) runSlice(ctx context.Context, partition int32, in []Record, out []Output) (_ []Output, done int, err error) {
	if err := cmp.Or(ctx.Err(), g.payForCrashes(ctx)); err != nil {
		g.endChild()
		return out, 0, err
	}
	began := time.Now()
	if err := g.prepare(ctx); err != nil {
		return out, 0, fmt.Errorf("start the transform's code again: %w", err)
	}
	child := g.child
	count := child.shared.putInputs(in)
	if count == 0 {
		return out, 0, &Failure{0, fmt.Sprintf(
			"the record is larger than %d MiB, an eighth of the transform's memory; raise the memory", g.limits.RecordBytes>>20)}
	}
	child.begin(ctx, stepRecords, count)
	err = g.exchange(ctx, kindSlice, appendInts(nil, partition, int32(count)))
	failed, isFault := errors.AsType[*fault](err)
	if err != nil && !isFault {
		g.endChild()
		return out, 0, err
	}
	// After a fault, the child waits or has ended. Either way, its progress is final.
	out, done, err = child.shared.takeOutputs(in[:count], len(g.program.Outputs), out)
	if err != nil || done == 0 && !isFault {
		g.endChild()
		return out, 0, errProtocol
	}
	g.worked = g.worked || done > 0
	if !isFault {
		return out, done, nil
	}
	g.waiting = false
	if child.gone || failed.memory {
		g.endChild()
	}
	if !failed.thrown {
		g.unpaid += time.Since(began) - child.watch.throttled
	}
	switch {
	case failed.memory && g.worked:
		// Earlier records may have filled the memory. The record gets another try in a new child.
		g.log(true, "tidewater: the code has reached its memory limit, and starts again")
		return out, done, nil
	case done == count || child.killed && done > child.watch.record:
		// The record that reached the limit was finished just before the kill.
		return out, done, nil
	}
	return out, done, &Failure{done, failed.reason}
}

// payForCrashes throttles code that crashes again and again. Endless allocation, recursion or
// output ends before a record is slow enough for the throttle, and would still take a whole core.
func (g *Guest) payForCrashes(ctx context.Context) error {
	if g.host.Throttle == nil || g.unpaid < checkEvery {
		return nil
	}
	unpaid := min(g.unpaid, chargeMax)
	g.unpaid = 0
	return g.host.Throttle(ctx, unpaid)
}

// exchange sends a message, and serves the child until that has done the work. It returns a *fault
// if the code is to blame.
func (g *Guest) exchange(ctx context.Context, kind byte, body []byte) error {
	if err := writeMessage(g.child, kind, body); err != nil {
		return err
	}
	for {
		kind, body, err := readMessage(g.child.messages, messageBytesMax)
		if err != nil {
			return err
		}
		switch kind {
		case kindDone:
			return nil
		case kindFailed, kindFailedMemory, kindThrown:
			return &fault{reason: plainLine(body), memory: kind == kindFailedMemory, thrown: kind == kindThrown}
		case kindStdout, kindStderr:
			g.log(kind == kindStderr, plainLine(body))
		case kindGetSchema, kindGetSubject, kindCreate:
			if err := guard.Call(func() error { return g.serveRegistry(ctx, kind, body) }); err != nil {
				return err
			}
		default:
			return errProtocol
		}
	}
}

func (g *Guest) log(stderr bool, line string) {
	// The child limits its log, too. The room above its limit is for its notice about that.
	if g.host.Log != nil && g.logPace.allow(lineCost*9/10, logBurst+time.Second) {
		g.host.Log(stderr, line)
	}
}

func (g *Guest) endChild() {
	if g.child != nil {
		g.child.close()
		g.child, g.waiting = nil, false
	}
}

// Close kills the child and waits for it. It may be called again.
func (g *Guest) Close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = true
	g.endChild()
}
