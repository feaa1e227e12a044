// Package guard turns a panic in the work on one item into an error, so that it does not end the
// process.
//
// Loops that work on data from clients use it for each item: a table's commit, or a partition's
// compaction. The item then fails with an error, is reported like any other failed item, and the
// loop continues with the next one. Do not use it for work whose half-finished state others use,
// such as that of a Raft group.
//
// It catches only panics. If the memory runs out or a stack overflows, the process ends in any
// case. So work on stored data needs limits of its own.
package guard

import (
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
)

// PanicError is a panic as an error.
type PanicError struct {
	Value any
	Stack []byte // of the goroutine that panicked
}

// Error returns the panic's value, without the stack.
func (e *PanicError) Error() string {
	return fmt.Sprintf("a fault in Tidewater (panic: %v): please report it with the stack in the log", e.Value)
}

// Call calls fn, and returns its error or a *PanicError.
func Call(fn func() error) (err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case forwarded:
			err = p.first
		default:
			err = &PanicError{Value: p, Stack: debug.Stack()}
		}
	}()
	return fn()
}

// Group moves a panic from helper goroutines to the goroutine that waits for them. So a Call or an
// HTTP server around Wait also covers the helpers. Without one, the process still ends. The zero
// value is ready for use.
type Group struct {
	running sync.WaitGroup
	first   atomic.Pointer[PanicError]
}

// Go runs fn in a new goroutine.
func (g *Group) Go(fn func()) {
	g.running.Go(func() { _ = g.Run(fn) }) // Wait reports the panic
}

// Run is Go in the caller's goroutine, and must return before Wait is called. It returns an error
// if fn has panicked.
func (g *Group) Run(fn func()) error {
	err := Call(func() error { fn(); return nil })
	if panicked, ok := errors.AsType[*PanicError](err); ok {
		g.first.CompareAndSwap(nil, panicked)
	}
	return err
}

// Wait waits for all goroutines, and then panics if one of them has.
func (g *Group) Wait() {
	g.running.Wait()
	if first := g.first.Load(); first != nil {
		panic(forwarded{first})
	}
}

// OnNewStack calls fn in a new goroutine, and waits for it. A panic continues in the caller.
//
// A decoder that recurses can grow a stack by megabytes for an input of some kilobytes. The stack
// then stays with its goroutine, and only halves at each collection. So the goroutines of
// connections, of which one client can have thousands, decode nested input only through this call.
func OnNewStack(fn func()) {
	var g Group
	g.Go(fn)
	g.Wait()
}

// forwarded is the value with which Wait panics.
type forwarded struct{ first *PanicError }

// String includes the helper's stack, which the runtime would not print.
func (f forwarded) String() string { return fmt.Sprintf("%v\n%s", f.first.Value, f.first.Stack) }
