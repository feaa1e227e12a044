// Package progress shows on a terminal that a command is still working: a bar if the total is
// known, and otherwise a spinner, each with the elapsed time.
//
//	restore, check, verify ▸ Report ▸ the Line in their context ▸ one line on standard error
//	the command's output   ▸ Line.Around: erases that line first  ▸ standard output or error
//
// Work reports through its context, so the packages between it and the command need no field for
// it. Without a Line in the context, as in a broker, Report does nothing.
//
// Line.Run is the only loop. Line.mu orders its writes and those of the command.
package progress

import "context"

// Step is what some work is doing, and how far it is.
type Step struct {
	// What is a few words, such as "checking partitions".
	What string
	// Done counts up to Total. Total is 0 if it is not known, and Done if nothing is counted.
	Done, Total int64
}

type lineKey struct{}

// With returns a context whose reports go to l.
func With(ctx context.Context, l *Line) context.Context { return context.WithValue(ctx, lineKey{}, l) }

// Report replaces the step that the Line of ctx shows. It returns false if there is no Line. It is
// safe for concurrent use.
func Report(ctx context.Context, s Step) bool {
	l, ok := ctx.Value(lineKey{}).(*Line)
	if ok {
		l.step.Store(&s)
	}
	return ok
}
