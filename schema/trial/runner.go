package trial

import (
	"context"
	"crypto/sha256"
	"encoding/gob"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"tidewater/internal/confine"
	"tidewater/internal/limit/fair"
	"tidewater/schema"
)

const (
	// cpuTimeMax and memoryBytesMax limit one trial. The race detector slows code by the factor
	// by which it increases memory.
	cpuTimeMax     = 3 * time.Second * confine.MemoryFactor
	memoryBytesMax = 96 << 20
	// waitMax ends a trial that gets no CPU time, if its request has no earlier deadline.
	waitMax = 20 * cpuTimeMax
	// childrenMax leaves a child for the others while one user's schema is slow.
	childrenMax = 2
	// idleMax is how long a child waits for the next trial.
	idleMax = 5 * time.Second
	// passedMax limits the remembered trials, to about 1 MiB.
	passedMax = 8192
)

// Runner runs the trials of a broker. It is safe for concurrent use.
type Runner struct {
	limits  limits
	idleFor time.Duration
	turns   *fair.Capped
	passed  *lru.Cache[[sha256.Size]byte, struct{}]

	mu   sync.Mutex
	idle []*process // the most recently used is last
}

// New returns a Runner without children. The program must have called Main.
func New() *Runner {
	passed, _ := lru.New[[sha256.Size]byte, struct{}](passedMax) // the size is positive
	return &Runner{limits: limits{cpuTimeMax, memoryBytesMax}, idleFor: idleMax, turns: fair.NewTurns(childrenMax, 1), passed: passed}
}

// Try implements schema.TryFunc.
func (r *Runner) Try(ctx context.Context, t schema.Trial) error {
	key := t.Hash()
	if _, ok := r.passed.Get(key); ok {
		return nil
	}
	ctx, stop := context.WithTimeout(ctx, waitMax)
	defer stop()
	turn := r.turns.Reserve(ctx, fair.ClientOf(ctx), 1)
	defer turn.Release()
	if ctx.Err() != nil {
		return fmt.Errorf("wait for the checks of other schemas: %w", ctx.Err())
	}
	if r.passed.Contains(key) { // many clients send the same schema when they start
		return nil
	}
	err := r.run(ctx, t)
	if err == nil {
		r.passed.Add(key, struct{}{})
	}
	return err
}

// run sends a trial to a child. The caller holds a turn.
func (r *Runner) run(ctx context.Context, t schema.Trial) (err error) {
	p := r.takeIdle()
	if p == nil {
		if p, err = start(ctx); err != nil {
			return fmt.Errorf("start the process that checks schemas: %w", err)
		}
	}
	var invalid string
	err = p.exchange(ctx, func() error {
		if err := p.in.Encode(request{t, r.limits}); err != nil {
			return err
		}
		return p.out.Decode(&invalid)
	})
	if err == nil {
		r.keepIdle(p)
		if invalid != "" {
			return t.Invalid(invalid)
		}
		return nil
	}
	switch code := p.cmd.ProcessState.ExitCode(); {
	case code == exitTime:
		return t.Exceeds(fmt.Sprintf("%v of CPU time", r.limits.CPUTime))
	case code == exitMemory || confine.OutOfMemory(code):
		return t.Exceeds(fmt.Sprintf("%d MiB of memory", r.limits.MemoryBytes>>20))
	}
	// The request has ended, or the system has killed the child. The schema may be harmless.
	return fmt.Errorf("check the schema in a child process (%v): %w", p.cmd.ProcessState, err)
}

// takeIdle returns an idle child, or nil. It prefers the last used, so that a second one can end.
func (r *Runner) takeIdle() *process {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.idle) > 0 {
		last := len(r.idle) - 1
		p := r.idle[last]
		r.idle = slices.Delete(r.idle, last, last+1)
		if p.idleTimer.Stop() && !p.hasEnded() {
			return p
		}
	}
	return nil
}

// keepIdle offers a child to further trials, and ends it if none comes.
func (r *Runner) keepIdle(p *process) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p.idleTimer = time.AfterFunc(r.idleFor, p.kill)
	r.idle = append(r.idle, p)
}

// process is the parent's side of a child.
type process struct {
	cmd       *exec.Cmd
	in        *gob.Encoder
	out       *gob.Decoder
	ended     <-chan struct{}
	idleTimer *time.Timer
}

// start returns a child that is ready, so that no schema is refused for a failure to start.
func start(ctx context.Context) (*process, error) {
	cmd, err := confine.Command(context.WithoutCancel(ctx), childFlag)
	if err != nil {
		return nil, err
	}
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, errors.Join(err, in.Close())
	}
	p := &process{cmd: cmd, in: gob.NewEncoder(in), out: gob.NewDecoder(out)}
	// Producers wait for the child, so it keeps the broker's priority.
	if p.ended, err = confine.StartTiedAt(cmd, 0); err != nil {
		return nil, err
	}
	return p, p.exchange(ctx, func() error { return p.out.Decode(new(string)) })
}

// exchange calls usePipes, which the end of ctx interrupts. After an error, the child has ended.
func (p *process) exchange(ctx context.Context, usePipes func() error) error {
	stop := context.AfterFunc(ctx, p.kill)
	err := usePipes()
	if !stop() {
		err = ctx.Err()
	}
	if err != nil {
		p.kill() // a child that has exited keeps its exit code
		<-p.ended
	}
	return err
}

func (p *process) kill() { confine.Kill(p.cmd.Process) }

func (p *process) hasEnded() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}
