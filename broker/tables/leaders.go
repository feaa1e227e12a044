package tables

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/peer/rpc"
	"tidewater/iceberg/commit"
	"tidewater/internal/limit/fair"
	"tidewater/internal/loop"
	"tidewater/internal/observe/loglimit"
	"tidewater/internal/record"
)

// exchangeEvery is how often a broker that writes tables and the leaders of their partitions tell
// each other how far tables and bucket are.
const exchangeEvery = 500 * time.Millisecond

// leaderClient is how the tables of this broker reach the leaders of their partitions.
type leaderClient struct {
	t *Tables
	// calls bounds the calls for readers.
	calls *fair.Limit
}

// run exchanges the progress of all tables until ctx ends.
func (l leaderClient) run(ctx context.Context) error {
	var failed loglimit.RepeatFilter
	return loop.Every(ctx, exchangeEvery, func() {
		if err := l.exchange(ctx); failed.Worth(err, time.Now()) && err != nil && ctx.Err() == nil {
			l.t.cfg.Log.Warn("failed to exchange progress between the writer of tables and their partition leaders; retrying", "error", err)
		}
	})
}

// exchange tells the leaders how far the tables are, so that their retention can go on, and learns
// how far the bucket holds the partitions. It makes one call to each broker for all tables.
func (l leaderClient) exchange(ctx context.Context) error {
	var r rpc.EndsRequest
	nodes, v := map[int32]bool{}, l.t.cfg.View()
	for _, one := range l.t.all() {
		for _, node := range l.others(v.Topic(one.id)) {
			nodes[node] = true
		}
		status, _ := one.loop.Status() // the offsets hold, whatever the last round's error was
		for n := range EndsOf(&status.Offsets, one.id) {
			r.Marks = append(r.Marks, markOf(&status, record.PartitionID{Topic: one.id, Partition: n}))
		}
	}
	return l.ask(ctx, slices.Collect(maps.Keys(nodes)), r)
}

func (l leaderClient) ask(ctx context.Context, nodes []int32, r rpc.EndsRequest) error {
	if len(nodes) == 0 || l.t.cfg.Network == nil {
		return nil
	}
	return l.t.cfg.Ends.Exchange(ctx, nodes, r, func(topic record.TopicID) bool { return l.t.get(topic) != nil })
}

// others returns the other brokers that lead partitions of a topic, which may be nil.
func (l leaderClient) others(topic *cluster.Topic) (nodes []int32) {
	if topic == nil {
		return nil
	}
	for n := range int32(len(topic.Partitions)) {
		if leader := l.t.leader(topic, n); leader >= 0 && leader != l.t.cfg.Node && !slices.Contains(nodes, leader) {
			nodes = append(nodes, leader)
		}
	}
	return nodes
}

// leader returns the broker that leads a partition, or cluster.NoLeader.
func (t *Tables) leader(topic *cluster.Topic, n int32) int32 {
	p := &topic.Partitions[n]
	// The replica here learns of a new leader before the controller does.
	if r, ok := t.cfg.Replica(record.PartitionID{Topic: topic.ID, Partition: n}); ok {
		if l := r.Leadership(); l.Leader >= 0 && record.LeaderEpoch(l.Term) > p.LeaderEpoch {
			return l.Leader
		}
	}
	return p.Leader
}

// goal implements commit.LoopConfig.Goal. With an error it returns the partitions that answered.
func (l leaderClient) goal(ctx context.Context, id record.TopicID, user string) (goal commit.Goal, failed error) {
	topic := l.t.cfg.View().Topic(id)
	if topic == nil {
		return nil, cluster.ErrUnknownTopic
	}
	goal = commit.Goal{}
	began := time.Now() // so that the partitions here wait for the same round trip
	var mu sync.Mutex   // guards the results
	var calls sync.WaitGroup
	var late error
	for n := range int32(len(topic.Partitions)) {
		ask := func() {
			p := record.PartitionID{Topic: id, Partition: n}
			o, err := l.t.leaderOffsets(ctx, p, began)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failed = fmt.Errorf("read the offsets of partition %d: %w", n, err)
			} else {
				goal[p] = o
			}
		}
		if l.t.leader(topic, n) == l.t.cfg.Node {
			ask()
		} else if end, err := awaitCall(ctx, l.calls, user); err == nil {
			calls.Go(func() { defer end(); ask() })
		} else {
			late = err
			break
		}
	}
	calls.Wait()
	return goal, errors.Join(failed, late)
}

// upload implements commit.LoopConfig.Upload.
func (l leaderClient) upload(ctx context.Context, id record.TopicID, user string) error {
	var remote error
	var call sync.WaitGroup
	if nodes := l.others(l.t.cfg.View().Topic(id)); len(nodes) > 0 {
		call.Go(func() {
			var end func()
			if end, remote = awaitCall(ctx, l.calls, user); remote == nil {
				defer end()
				remote = l.ask(ctx, nodes, rpc.EndsRequest{Topic: id, Upload: true})
			}
		})
	}
	err := l.t.cfg.Ends.Upload(ctx, id)
	call.Wait()
	if err = errors.Join(err, remote); errors.Is(err, rpc.ErrUploadsHeld) {
		return commit.ErrHeld
	}
	return err
}

// awaitCall waits until a user may make one more call to another broker.
func awaitCall(ctx context.Context, calls *fair.Limit, user string) (end func(), _ error) {
	turn := new(fair.Share)
	calls.Join(turn, fair.Client{User: user})
	if n, _ := turn.Take(ctx, 1, 1); n == 0 {
		turn.Leave()
		return nil, fmt.Errorf("too many requests for tables wait for other brokers: %w", ctx.Err())
	}
	return turn.Leave, nil
}
