package cluster

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"tidewater/internal/limit/fair"
)

// userTurns orders the changes of users on one broker. Administrators and brokers need no turn.
type userTurns struct {
	// planning is held for a whole change. The plan for a small request can take many megabytes.
	planning *fair.Capped
	// proposing is held from the check of the limits until the view shows the change. Apply checks no
	// limit, so concurrent changes would otherwise all get the same room.
	proposing *fair.Capped
	last      lastParts
	large     largeChanges
}

// plansMax and plansPerUser are the limits of userTurns.planning.
const plansMax, plansPerUser = 64, 2

func newUserTurns() userTurns {
	return userTurns{planning: fair.NewTurns(plansMax, plansPerUser), proposing: fair.NewTurns(1, 1), last: lastParts{}, large: largeChanges{}}
}

// await waits for a turn, which the caller releases. It returns nil if the requester is no user.
func (a requester) await(ctx context.Context, turns *fair.Capped) (turn *fair.Reservation, err error) {
	if a.user && ctx.Err() == nil {
		turn = turns.Reserve(ctx, a.client, 1)
	}
	if a.user && turn == nil {
		err = fmt.Errorf("the request ended before this change had its turn; send it again: %w", ctx.Err())
	}
	return turn, err
}

// withGrace returns a context that ends with ctx, but not before attemptTimeout. Otherwise, a user
// with a short timeout could end its turn while its command is still on the way.
func withGrace(ctx context.Context) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	timer := time.AfterFunc(attemptTimeout, func() {
		select {
		case <-ctx.Done():
			cancel()
		case <-longer.Done():
		}
	})
	return longer, func() {
		timer.Stop()
		cancel()
	}
}

// checkPartitions checks the limits for the partitions that a command adds.
func (p planner) checkPartitions(cmd Command) error {
	switch cmd := cmd.(type) {
	case *CreateTopic:
		if p.v.TopicByName(cmd.Name) != nil {
			return fmt.Errorf("%w: %s", ErrTopicExists, cmd.Name)
		}
		if !cmd.Internal {
			return cmp.Or(p.roomFor(len(cmd.Assignment)), p.memoryFor(cmd.Assignment))
		}
	case *CreatePartitions:
		return cmp.Or(p.roomFor(len(cmd.Assignment)), p.memoryFor(cmd.Assignment))
	}
	return nil
}

// proposalsPerReplica is what a new replica costs Raft: an election, and 15 rounds of heartbeats
// until its group quiesces.
const proposalsPerReplica = 16

// admitReplicas delays a command that adds replicas to congested brokers.
func (c *Controller) admitReplicas(ctx context.Context, cmd Command, client fair.Client) error {
	var assignment [][]int32
	switch cmd := cmd.(type) {
	case *CreateTopic:
		if !cmd.Internal {
			assignment = cmd.Assignment
		}
	case *CreatePartitions:
		assignment = cmd.Assignment
	}
	for _, nodes := range assignment {
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("the request ended while its partitions waited for busy brokers; send it again, or add fewer at once: %w", err)
		}
		for range proposalsPerReplica {
			for _, node := range nodes {
				c.cfg.Admit(client, node)
			}
		}
	}
	return nil
}
