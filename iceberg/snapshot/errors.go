package snapshot

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/internal/limit/turns"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
)

// ErrMoved reports that another committer moved the offsets first; the work was dropped and
// the next round starts from theirs. It is no fault: retry.
var ErrMoved = errors.New("another committer moved the table's offsets")

// ErrNoResolution reports that the table waits for no choice, or not for this one.
var ErrNoResolution = errors.New("no such choice is to be made")

// Resolution is what a person decides about a stopped table.
type Resolution string

// The choices of a stopped table.
const (
	// Retranslate takes the table's rows as the truth: the offsets go back to
	// those of main's snapshot, and the log is translated from there.
	Retranslate Resolution = "re-translate"
	// Accept takes the offsets as the truth: rows that somebody took out of
	// the table stay out. If the log has lost records, it takes the log as the
	// truth: the rows from there on are removed.
	Accept Resolution = "accept"
	// Rebuild leaves a table in an external catalog as it is. The topic gets a new one from its log.
	Rebuild Resolution = "rebuild"
)

// The choices for a table with one row per key that runs, but differs from its source.
const (
	// AcceptDeviations accepts those that the table has now.
	AcceptDeviations Resolution = "accept-deviations"
	// AllowInexact accepts all present and future rows with a field that does not fit its column.
	AllowInexact Resolution = "allow-inexact"
	// ResetPositions makes later events count, also if an earlier truncate has a higher position.
	ResetPositions Resolution = "reset-positions"
)

// AcceptEdits lets the broker follow the values that an engine has put into kafka_ columns. It is
// for all tables, stopped or not.
const AcceptEdits Resolution = "accept-edits"

// ForRunningTable reports whether r is a choice for a table that has not stopped.
func (r Resolution) ForRunningTable() bool {
	return r == AcceptEdits || r == AcceptDeviations || r == AllowInexact || r == ResetPositions
}

// StoppedError reports that the table does not fit its log, and only a person can say what
// is meant. Nothing is committed until an operator chooses; without choices the
// configuration must change.
type StoppedError struct {
	Table   catalog.Ident // the topic's, or that of its dead letters
	Reason  string
	Choices []Resolution
	// Resolve is the table to name with a choice, which is made for both.
	Resolve catalog.Ident
}

func (e *StoppedError) Error() string {
	if len(e.Choices) == 0 {
		return e.Cause()
	}
	return e.Cause() + ": " + e.Remedy()
}

// ErrStopped matches each StoppedError.
var ErrStopped = errors.New("the table is stopped")

func (e *StoppedError) Unwrap() error { return ErrStopped }

// Cause says which table is stopped, and why.
func (e *StoppedError) Cause() string {
	return fmt.Sprintf("table %s is stopped: %s", e.Table, e.Reason)
}

// Remedy names the command for an error that has choices.
func (e *StoppedError) Remedy() string {
	if len(e.Choices) == 1 {
		command := fmt.Sprintf("run 'tidewater table resolve %s %s'", e.Resolve, e.Choices[0])
		if e.Choices[0] == AcceptEdits {
			return "undo the change; only if it is intended, " + command
		}
		return command
	}
	words := make([]string, len(e.Choices))
	for i, c := range e.Choices {
		words[i] = string(c)
	}
	return fmt.Sprintf("choose %s, with 'tidewater table resolve %s CHOICE'", strings.Join(words, " or "), e.Resolve)
}

// Undecided reports whether the table must be loaded again to know what became
// of a commit.
func Undecided(err error) bool {
	return errors.Is(err, catalog.ErrConflict) || errors.Is(err, catalog.ErrUnknown)
}

// ErrChanged reports that rows cannot be removed, because of what another writer has done to the
// table.
var ErrChanged = errors.New("another writer has changed the table")

// Passing reports whether an error is one of the bucket, the catalog, the log, the broker's memory
// or ctx, and not of the table.
func Passing(ctx context.Context, err error) bool {
	return ctx.Err() != nil || tablefs.Passing(err) || Undecided(err) || errors.Is(err, ErrMoved) ||
		errors.Is(err, catalog.ErrUnavailable) || errors.Is(err, catalog.ErrDenied) ||
		errors.Is(err, objstore.ErrUnavailable) || errors.Is(err, objstore.ErrDenied) || errors.Is(err, objstore.ErrReadLimit) || errors.Is(err, ErrLogUnread)
}

// Outage reports whether an error says that the bucket cannot be used now, or that ctx has ended.
// Only such an error fails a restore. Unlike Passing, it does not cover denied access and
// conflicts: these may concern one table alone, and come back with every attempt.
func Outage(ctx context.Context, err error) bool {
	kinds := []error{context.Canceled, context.DeadlineExceeded, catalog.ErrUnavailable, catalog.ErrUnknown, objstore.ErrUnavailable, objstore.ErrReadLimit,
		turns.ErrOverloaded}
	return ctx.Err() != nil || slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

// NoTable reports whether a table does not exist, or cannot.
func NoTable(err error) bool {
	return errors.Is(err, catalog.ErrNoTable) || errors.Is(err, catalog.ErrNoNamespace)
}

// Unreachable reports whether the bucket or a log did not answer, or the broker had no memory to
// read them. Unlike Passing and Outage, it does not cover the catalog.
func Unreachable(err error) bool {
	return errors.Is(err, objstore.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) ||
		errors.Is(err, logio.ErrNotAvailable) || errors.Is(err, logio.ErrNotLeader) || errors.Is(err, turns.ErrOverloaded)
}

// ErrLogUnread reports that the log could not say which records are aborted. It is no fault of a
// table, and a later round tries again.
var ErrLogUnread = errors.New("find the records that a restore has aborted")
