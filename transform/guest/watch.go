package guest

// This file has the limits that the parent enforces while it waits for the child.

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"tidewater/internal/confine"
)

const (
	checkEvery = 10 * time.Millisecond
	// sliceTime is when the parent asks the child to end a slice, so that the caller can commit.
	sliceTime = 50 * time.Millisecond
	// A record and a start have this much CPU time before Host.Throttle is called.
	fullSpeedTime, fullSpeedStartTime = 100 * time.Millisecond, time.Second
	// chargeMax bounds the time that Host.Throttle gets at once.
	chargeMax = 250 * time.Millisecond
)

type step int

const (
	stepCompile step = iota
	stepStart
	stepRecords
)

// watch is the state of one exchange with the child.
type watch struct {
	ctx     context.Context
	step    step
	began   time.Time
	records int  // in the slice
	stopped bool // the child was asked to end the slice
	// throttled is the CPU time that Host.Throttle has got, plus the pauses for it.
	throttled time.Duration
	// inRegistry is how long the child has waited for the registry.
	inRegistry time.Duration

	// The record at work, and what it has used since a check first saw it.
	record   int
	seen     bool
	cpuBegan time.Duration
	waited   time.Duration
	paidFor  time.Duration // the CPU time that is free, or has had its pause
	calls    int
}

// begin prepares the next exchange.
func (p *process) begin(ctx context.Context, s step, records int) {
	p.watch = watch{ctx: ctx, step: s, began: time.Now(), records: records}
	p.shared.progress.Store(0)
	p.shared.stop.Store(0)
}

// follow gives a new record its own limits. After the request to stop, an honest child begins no
// other record. So no child can make a slice last longer than one record may.
func (p *process) follow() {
	w := &p.watch
	if done, _ := p.shared.finished(); done > w.record && done <= w.records && !w.stopped {
		w.record, w.seen, w.calls = done, false, 0
	}
}

// check kills the child if it is over a limit. It does nothing if the last check is recent.
func (p *process) check() error {
	w, now := &p.watch, time.Now()
	passed := now.Sub(p.lastCheck)
	if passed < checkEvery {
		return nil
	}
	p.lastCheck = now
	if err := w.ctx.Err(); err != nil {
		return err
	}
	stop := now.Sub(w.began) >= sliceTime
	if stop {
		p.shared.stop.Store(1) // before follow, which must see the last record that the child begins
	}
	p.follow()
	w.stopped = stop

	if err := p.checkMemory(); err != nil {
		return err
	}
	cpu, measured := confine.CPUTime(p.cmd.Process.Pid)
	if !w.seen {
		w.seen, w.cpuBegan, w.waited, w.paidFor = true, cpu, 0, fullSpeedTime
		if w.step == stepStart {
			w.paidFor = fullSpeedStartTime
		}
		return nil
	}
	// A long gap between checks is not the child's time: the registry was slow, or the machine
	// was suspended.
	w.waited += min(passed, 2*checkEvery)
	used := cpu - w.cpuBegan
	if !measured {
		used = w.waited
	}
	if f := p.limits.timeFault(w.step, used); f != nil {
		return p.killFor(f)
	}
	if w.waited > p.limits.StallTime {
		return fmt.Errorf("the transform's process made no progress for %v; check whether the machine is overloaded", p.limits.StallTime)
	}
	if p.throttle != nil && measured && w.step != stepCompile && used > w.paidFor {
		unpaid := min(used-w.paidFor, chargeMax)
		w.paidFor = used
		return p.pause(unpaid)
	}
	return nil
}

// pause takes the child off the CPU while Host.Throttle blocks. A low priority does not do that:
// the child then still shares caches, and on a virtual machine real cores, with the broker.
func (p *process) pause(used time.Duration) error {
	_ = p.cmd.Process.Signal(syscall.SIGSTOP) // fails if it has ended, which the next read finds
	began := time.Now()
	err := p.throttle(p.watch.ctx, used)
	p.watch.throttled += used + time.Since(began)
	_ = p.cmd.Process.Signal(syscall.SIGCONT)
	p.lastCheck = time.Now()
	return err
}

func (p *process) checkMemory() error {
	if confine.PrivateBytes(p.cmd.Process.Pid) > p.limits.PrivateBytes*confine.MemoryFactor {
		return p.killFor(p.limits.memoryFault())
	}
	return nil
}

func (l *limits) timeFault(s step, used time.Duration) *fault {
	switch {
	case s == stepCompile && used > l.CompileTime:
		return faultf("compiling the code took more than %v of CPU time; make it smaller, or split its largest functions", l.CompileTime)
	case s == stepStart && used > l.StartTime:
		return faultf("the code used more than %v of CPU time before it waited for input; look for an endless loop", l.StartTime)
	case s == stepRecords && used > l.RecordTime:
		return faultf("the code used more than %v of CPU time for one record; look for an endless loop", l.RecordTime)
	}
	return nil
}

// countCall counts a call to the registry.
func (p *process) countCall() error {
	p.follow()
	if p.watch.calls++; p.watch.calls > callsMax {
		return p.killFor(faultf("the code called the schema registry more than %d times in one step; keep the answers in variables", callsMax))
	}
	return nil
}

func (p *process) killFor(f *fault) error {
	p.kill()
	p.killed = true
	return f
}
