package transform

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/loop"
	"tidewater/transform/guest"
	"tidewater/transform/schemas"
)

const (
	// tasksAtOnce limits the partitions of a transform that a broker works on at a time. They share
	// one child, and mostly wait for their transactions.
	tasksAtOnce = 8
	// A round has up to roundTasksMax tasks, and none gets the child after roundMax. Only between
	// rounds can another transform get the child's slot.
	roundTasksMax, roundMax = 32, 2 * time.Second
	// guestIdleMax is how long a child lives without input.
	guestIdleMax = time.Minute
	// turnMin is how long a busy transform keeps its child while others wait for one.
	turnMin = time.Second
)

// runner runs one revision of a transform on the partitions that this broker leads.
type runner struct {
	s       *Service
	t       *cluster.Transform
	client  *client
	history *history

	cancel context.CancelFunc
	done   chan struct{}
	wake   chan struct{}

	mu    sync.Mutex
	tasks map[int32]*task // by partition

	// The child, nil while there is none. Only run starts and ends it.
	guestMu         sync.Mutex
	guest           *guest.Guest
	slot            context.Context // ends if the child is evicted
	release         func()
	startedAt       time.Time
	usedAt          time.Time // when its last round began
	served          bool      // a task has had the child in this round
	preemptionState preemptionState
}

func startRunner(ctx context.Context, s *Service, t *cluster.Transform, h *history) *runner {
	r := &runner{s: s, t: t, client: s.newClient(t.User, t.Name), history: h,
		done: make(chan struct{}), wake: make(chan struct{}, 1), tasks: map[int32]*task{}}
	ctx, r.cancel = context.WithCancel(ctx)
	go r.run(ctx)
	return r
}

// lead sets the partitions that the runner works on. They are sorted.
func (r *runner) lead(partitions []int32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for p, k := range r.tasks {
		if _, stays := slices.BinarySearch(partitions, p); !stays {
			k.unwatch()
			delete(r.tasks, p)
		}
	}
	for _, p := range partitions {
		if r.tasks[p] == nil {
			r.tasks[p] = &task{r: r, partition: p}
			r.tasks[p].signal()
		}
	}
}

func (r *runner) allTasks() []*task {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Values(r.tasks))
}

func (r *runner) run(ctx context.Context) {
	defer r.s.Wake()
	defer close(r.done)
	defer r.lead(nil)
	defer r.endGuest()
	for ctx.Err() == nil {
		if due, next := r.due(time.Now()); len(due) == 0 {
			r.wait(ctx, next)
		} else {
			r.round(ctx, due)
			r.offerSlot()
		}
	}
}

// due returns the tasks that have work and may do it, those that have waited longest first. next is
// when the first of the others may; zero if they have none.
func (r *runner) due(now time.Time) (due []*task, next time.Time) {
	for _, k := range r.allTasks() {
		if !k.ready.Load() {
			continue
		}
		switch at := later(k.notBefore, r.client.throttledUntil()); {
		case !at.After(now):
			due = append(due, k)
		case next.IsZero() || at.Before(next):
			next = at
		}
	}
	slices.SortFunc(due, func(a, b *task) int { return a.notBefore.Compare(b.notBefore) })
	return due[:min(len(due), roundTasksMax)], next
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// wait returns when a task may have become due. It ends the child if that is idle, and has been for
// long or another transform needs its slot.
func (r *runner) wait(ctx context.Context, next time.Time) {
	var due, idle <-chan time.Time
	var wanted, evicted <-chan struct{}
	if !next.IsZero() {
		due = time.After(time.Until(next))
	}
	if r.guest != nil {
		idle, wanted, evicted = time.After(guestIdleMax-time.Since(r.usedAt)), r.s.slots.wanted, r.slot.Done()
	}
	select {
	case <-ctx.Done():
	case <-r.wake:
	case <-due:
	case <-idle:
		r.endGuest()
	case <-wanted:
		r.endGuest()
	case <-evicted:
		r.endGuest()
	}
}

// round gives each task one transaction.
func (r *runner) round(ctx context.Context, due []*task) {
	// The child comes before the records. So the number of children also bounds the records in
	// memory.
	r.each(ctx, due, func(k *task) error { return k.prepare(ctx) })
	if due = slices.DeleteFunc(due, func(k *task) bool { return !k.hasInput }); len(due) == 0 {
		return
	}
	if err := r.startGuest(ctx); err != nil {
		r.each(ctx, due, func(*task) error { return err })
		return
	}
	r.usedAt, r.served = time.Now(), false
	r.each(ctx, due, func(k *task) error { return whyEnded(r.slot, k.step(r.slot)) })
}

// offerSlot ends the child if it has yielded or was evicted. It also does if the child has had its
// turn, and another transform needs its slot.
func (r *runner) offerSlot() {
	if r.s.slots.endRound(&r.preemptionState) || r.guest != nil && r.slot.Err() != nil {
		r.endGuest()
	}
	if r.guest != nil && time.Since(r.startedAt) > turnMin {
		select {
		case <-r.s.slots.wanted:
			r.endGuest()
		default:
		}
	}
}

// each runs do for several tasks at a time, and handles its errors.
func (r *runner) each(ctx context.Context, tasks []*task, do func(*task) error) {
	_ = parallel.AtMost(tasksAtOnce)(ctx, len(tasks), func(_ context.Context, i int) error { // fails only when the runner ends
		err := do(tasks[i])
		if err == nil || ctx.Err() != nil {
			return nil
		}
		// The new view ends this runner. If the controller is not available, the task tries again,
		// and finds the same cause.
		if why := (*fatalError)(nil); errors.As(err, &why) {
			// The deletion of the input also deletes the position, and is the better explanation.
			err = errors.Join(err, r.s.halt(ctx, r.t, cmp.Or(r.s.lacks(r.s.cfg.Controller.View(), r.t), why)))
		}
		tasks[i].failed(err)
		return nil
	})
}

// startGuest starts the child, unless it runs.
func (r *runner) startGuest(ctx context.Context) error {
	if r.guest != nil {
		return nil
	}
	program := r.s.program(r.t)
	ctx, release, err := r.s.slots.acquire(ctx, waiter{user: r.t.User.Principal}, r.t.ProcessBytes)
	if err != nil {
		return err
	}
	if program.Code, err = r.client.loadCode(ctx, r.t); err == nil {
		registry := &schemas.Registry{Read: r.client.readSchemas, Register: r.client.registerSchema}
		r.guest, err = guest.Start(ctx, program, guest.Host{Registry: registry, Log: r.history.print, Throttle: r.throttle, Unsealed: r.s.noteUnsealed})
	}
	if err = whyEnded(ctx, err); err != nil {
		release()
		if failure := (*guest.Failure)(nil); errors.As(err, &failure) {
			return &fatalError{"its code fails when it starts: deploy a corrected version, or resume the transform", failure.Reason}
		}
		return err
	}
	r.slot, r.release, r.startedAt = ctx, release, time.Now()
	return nil
}

// throttle implements guest.Host.Throttle. Throttled code keeps its slot much longer, so it ends
// if another transform starves for that. Its task tries again later.
func (r *runner) throttle(ctx context.Context, used time.Duration) error {
	return r.s.throttle.pause(ctx, r.t.User.Principal, used, func() error { return r.s.slots.yield(&r.preemptionState) })
}

func (r *runner) endGuest() {
	if r.guest != nil {
		r.guest.Close()
		r.release()
		r.guest = nil
	}
}

// signal marks a task as having work. It does not block.
func (k *task) signal() {
	k.behindSince.CompareAndSwap(0, time.Now().UnixNano())
	k.ready.Store(true)
	loop.Wake(k.r.wake)
}

// program returns what runs a transform, without its code.
func (s *Service) program(t *cluster.Transform) *guest.Program {
	p := &guest.Program{Input: t.Input.Name, Env: t.Env, MemoryBytes: t.MemoryBytes, CacheDir: s.cfg.CacheDir}
	for _, out := range t.Outputs {
		p.Outputs = append(p.Outputs, out.Name)
	}
	return p
}
