package tables

import (
	"context"
	"fmt"
	"math"

	"tidewater/internal/limit/fair"
)

// goalPartitionsMax limits the partitions in all goals of one user. Each takes up to 600 bytes.
const goalPartitionsMax = 64 << 10

// goalLimit bounds the requests that wait for tables. Each keeps the offsets of all partitions of
// its topic (commit.Goal), and waits for seconds if one of them has no leader.
type goalLimit struct{ turns *fair.Capped }

func newGoalLimit() goalLimit { return goalLimit{fair.NewTurns(math.MaxInt32, goalPartitionsMax)} }

// await returns when a user may keep a goal for a topic with so many partitions.
func (l goalLimit) await(ctx context.Context, user string, partitions int) (end func(), _ error) {
	turn := l.turns.Reserve(ctx, fair.Client{User: user}, min(int64(partitions), goalPartitionsMax))
	if turn == nil {
		return nil, fmt.Errorf("too many requests of this user wait for tables: %w", ctx.Err())
	}
	return turn.Release, nil
}
