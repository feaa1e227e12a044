package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/confine"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/turns"
	"tidewater/internal/observe/metrics"
)

// Config configures a Pool. The zero value has the defaults.
type Config struct {
	// MemoryBytes limits the resident memory of all workers together, without the binary that they
	// share with the broker. The default is MemoryBytesMin. Below 1 GiB, row groups and files shrink.
	MemoryBytes int64
	// IdleFor is how long a worker stays without a task. A start takes about 0.15 s of CPU time.
	// Default 1 minute.
	IdleFor time.Duration
}

const backgroundName, promptName, isolatedName = "background", "prompt", "isolated"

// largeBatchBytesMax admits two batches of the largest size.
const largeBatchBytesMax = 64 << 20

var (
	errDied   = errors.New("the table worker has died")
	errClosed = errors.New("the table workers are closed, because the broker stops")
)

// Pool has the workers of a broker. It is safe for concurrent use.
type Pool struct {
	background, prompt, isolated lane
	alone                        isolatedTurns
	// largeBatches has the bytes of large stored batches on their way to a worker. Their holders wait
	// only for their read. The turn of the broker's table work would deadlock with that of a worker.
	largeBatches *fair.Capped
	suspects     suspects
	memory       memoryWatch
	// starvedAt is when the background worker last starved.
	starvedAt       atomic.Pointer[time.Time]
	starved, deaths atomic.Int64
}

// NewPool returns a Pool without processes.
func NewPool(cfg Config) *Pool {
	registerValues()
	cfg.MemoryBytes, cfg.IdleFor = cmp.Or(cfg.MemoryBytes, MemoryBytesMin), cmp.Or(cfg.IdleFor, time.Minute)
	p := &Pool{background: lane{name: backgroundName, cfg: cfg}, prompt: lane{name: promptName, cfg: cfg}, isolated: lane{name: isolatedName, cfg: cfg},
		alone: isolatedTurns{pool: turns.NewPool(0)}, largeBatches: fair.NewTurns(largeBatchBytesMax, largeBatchBytesMax/4)}
	p.memory.bytesMax, p.memory.lanes = cfg.MemoryBytes, p.lanes()
	return p
}

// ResidentBytes returns how much of Config.MemoryBytes the workers use. Only Linux reports that.
func (p *Pool) ResidentBytes() (sum int64) {
	for _, l := range p.lanes() {
		if w := l.running(); w != nil {
			sum += confine.PrivateBytes(w.pid())
		}
	}
	return sum
}

func (p *Pool) lanes() []*lane { return []*lane{&p.background, &p.prompt, &p.isolated} }

// Expect announces that a reader may soon wait for a task. It starts the worker for such tasks, or
// keeps it for another Config.IdleFor.
func (p *Pool) Expect() {
	if w, err := p.prompt.acquire(); err == nil { // the task reports the error
		p.prompt.release(w)
	}
}

// Close kills the workers, and fails their tasks. It does not wait: on a busy machine, a process
// with the lowest priority can take many seconds to exit.
func (p *Pool) Close() {
	for _, l := range p.lanes() {
		l.close()
	}
}

// attempt runs a job once. The error is errStarved, wraps errDied, or is final.
func (p *Pool) attempt(ctx context.Context, l *lane, j *job) (*host, error) {
	w, err := l.acquire()
	if err != nil {
		return nil, err
	}
	defer l.release(w)
	defer p.memory.begin()()
	socket, err := w.connect()
	if err != nil {
		return nil, fmt.Errorf("connect to a table worker: %w", err)
	}
	defer socket.Close()
	h := &host{job: j, worker: w, conn: newConn(socket)}

	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// A closed socket ends the waits here, and the task in the worker.
	defer context.AfterFunc(ctx, func() { _ = socket.Close() })()
	if l == &p.background {
		watcher.Go(func() { cancel(p.watchStarvation(ctx, w, h)) })
	}
	switch h.serve(ctx); {
	case h.conn.err == nil && h.done.Result.Failure == nil:
		return h, nil
	case context.Cause(ctx) == errStarved:
		return nil, errStarved
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case h.conn.err == nil:
		return nil, h.done.Result.Failure.asError(h.failed)
	}
	// A worker that lives ends each task with callDone.
	first := l.retire(w)
	if w.displaced.Load() {
		// That says nothing about the task, so it must not count toward a CrashError.
		return nil, fmt.Errorf("a table worker was killed: %w", turns.ErrOverloaded)
	}
	err = fmt.Errorf("%w (%s)", errDied, w.whyEnded(ctx))
	if first {
		p.deaths.Add(1)
		j.log.Warn("table worker died; repeating its tasks", "worker", l.name, "err", err, "socket", h.conn.err)
	}
	return h, err
}

// Metrics returns this package's metrics.
func (p *Pool) Metrics() metrics.Collector {
	return metrics.Collector{
		metrics.Counter("table_worker_deaths_total", "Table workers that crashed or were killed during a task. The broker repeats their tasks.",
			func() float64 { return float64(p.deaths.Load()) }),
		metrics.Counter("table_worker_starved_tasks_total", "Tasks of tables that started again at a higher priority, because the machine had no idle time.",
			func() float64 { return float64(p.starved.Load()) }),
	}
}
