package serde

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"tidewater/internal/limit/fair"
)

const (
	// compilationsMax limits the compilations of one queue. A user can cause two slow ones: in a
	// request, and in a table, which has no client. The third is then left for the other users.
	compilationsMax = 3
	// slowAfter is how long a compilation keeps those of other clients waiting.
	slowAfter = 2 * time.Second
)

// ErrNoTurn means that the context ended before the schema was compiled. The schema may be valid.
var ErrNoTurn = errors.New("the schema still waits to be compiled; try again")

func noTurn(ctx context.Context) error { return fmt.Errorf("%w: %w", ErrNoTurn, ctx.Err()) }

// compileQueue limits compilations, because one can take 100 MB and nothing can interrupt it. They
// run one at a time, but other clients pass a slow one.
type compileQueue struct {
	bytesMax int
	turns    *fair.Capped  // one for each client
	running  chan struct{} // capacity 1: held by a compilation until it ends or counts as slow
}

// compileQueues are those of the process. A schema uses the first queue that fits its texts, so it
// never waits for much larger ones.
var compileQueues = newCompileQueues()

func newCompileQueues() (all []compileQueue) {
	for _, bytesMax := range []int{4 << 10, 64 << 10, math.MaxInt} {
		all = append(all, compileQueue{bytesMax, fair.NewTurns(compilationsMax, 1), make(chan struct{}, 1)})
	}
	return all
}

// awaitCompileTurn waits until the client of ctx may compile texts of this size.
func awaitCompileTurn(ctx context.Context, bytes int) (release func(), _ error) {
	i := 0
	for bytes > compileQueues[i].bytesMax {
		i++
	}
	q := compileQueues[i]
	turn := q.turns.Reserve(ctx, fair.ClientOf(ctx), 1)
	if turn == nil {
		return nil, noTurn(ctx)
	}
	select {
	case q.running <- struct{}{}:
	case <-ctx.Done():
		turn.Release()
		return nil, noTurn(ctx)
	}
	admitNext := sync.OnceFunc(func() { <-q.running })
	slow := time.AfterFunc(slowAfter, admitNext)
	return func() {
		slow.Stop()
		admitNext()
		turn.Release()
	}, nil
}
