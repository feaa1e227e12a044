package policies

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/partition"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/limit/fair"
	"tidewater/internal/loop"
	"tidewater/internal/record"
)

const (
	// awaitWithin limits Await. It leaves time for an election, and is shorter than clients wait.
	awaitWithin = 10 * time.Second
	// askWithin limits one round of calls, and askAgain is the pause before the next.
	askWithin, askAgain = 3 * time.Second, 100 * time.Millisecond
	// answerWithin is shorter, so that one slow partition does not hide the others.
	answerWithin = 2 * time.Second
	// A round proposes an entry in each partition of a topic, so only a few run at once.
	roundsMax, roundsPerUser = 64, 2
)

// Enforce is the request of rpc.Enforce.
type Enforce struct {
	Topic   record.TopicID `json:"topic"`
	Applied record.Index   `json:"applied"`
	// Partitions are those that have not confirmed the change yet.
	Partitions []int32 `json:"partitions"`
}

// Answer answers rpc.Enforce. It commits a floor in those of the partitions that this broker leads,
// and returns them.
func (p *Policies) Answer(ctx context.Context, r Enforce) (confirmed []int32, _ error) {
	ctx, stop := context.WithTimeout(ctx, answerWithin)
	defer stop()
	v, err := p.cfg.Controller.WaitView(ctx, func(v *cluster.View) bool { return v.Applied() >= r.Applied })
	if err != nil || v.Topic(r.Topic) == nil {
		return nil, err
	}
	t := v.Topic(r.Topic)
	// Each proposal sends the number of its partition, or -1 if it has failed.
	results, proposed := make(chan int32, len(r.Partitions)), 0
	for _, i := range r.Partitions {
		replica, err := p.cfg.Replicas.Get(record.PartitionID{Topic: r.Topic, Partition: i})
		if err != nil || !replica.Leadership().Leading {
			continue
		}
		proposed++
		partition.ConfigFloorAt(t.ConfigVersion).Raise(replica.Partition, func(err error) {
			if err != nil {
				results <- -1
			} else {
				results <- i
			}
		})
	}
	for range proposed {
		select {
		case i := <-results:
			if i >= 0 {
				confirmed = append(confirmed, i)
			}
		case <-ctx.Done():
			return confirmed, nil
		}
	}
	return confirmed, nil
}

// ReachFloors raises the versions of the topics that are below the floor of a partition that this
// broker leads. A controller can lose changes, as in a recovery from a lost majority, while the
// partition keeps its floor. It would then refuse all batches.
func (p *Policies) ReachFloors(ctx context.Context) error {
	ctx, stop := context.WithTimeout(ctx, awaitWithin)
	defer stop()
	v := p.cfg.Controller.View()
	for _, replica := range p.cfg.Replicas.All() {
		t := v.Topic(replica.ID().Topic)
		if t == nil {
			continue
		}
		known := partition.ConfigFloorAt(t.ConfigVersion)
		if floor := known.Max(replica.Partition); floor > known && replica.Leadership().Leading {
			if err := p.cfg.Controller.RaiseConfigVersion(ctx, t.ID, uint64(floor)); err != nil {
				return fmt.Errorf("%s refuses records until this broker gets the topic's newest policy from the controller: %w", replica.Name(), err)
			}
		}
	}
	return nil
}

// Await returns when no present or later leader of a topic stores a batch under an older policy
// than that in this broker's view.
func (p *Policies) Await(ctx context.Context, id record.TopicID) error {
	v := p.cfg.Controller.View()
	// A single broker has no older view. But a link also needs all earlier appends to be committed.
	if p.cfg.Network == nil && v.Mirror(id) == nil {
		return nil
	}
	ctx, stop := context.WithTimeout(ctx, awaitWithin)
	defer stop()
	// A partition that is added later opens only in a view that has the change.
	request := Enforce{Topic: id, Applied: v.Applied()}
	if t := v.Topic(id); t != nil {
		for i := range int32(len(t.Partitions)) {
			request.Partitions = append(request.Partitions, i)
		}
	}
	for {
		t := p.cfg.Controller.View().Topic(id)
		if t == nil {
			return nil
		}
		if request.Partitions = p.unconfirmed(ctx, t, request); len(request.Partitions) == 0 {
			return nil
		}
		if err := loop.Sleep(ctx, askAgain); err != nil {
			return fmt.Errorf("the change is stored, but no leader of %s-%d has confirmed it; send the request again: %w", t.Name, request.Partitions[0], err)
		}
	}
}

// unconfirmed asks the brokers of the request's partitions once. It returns those that no leader
// has confirmed.
func (p *Policies) unconfirmed(ctx context.Context, t *cluster.Topic, r Enforce) []int32 {
	if fair.HasClient(ctx) {
		client := fair.ClientOf(ctx)
		defer p.rounds.Reserve(ctx, client, 1).Release() // without a turn, ctx has ended
		for _, i := range r.Partitions {
			if ctx.Err() != nil {
				return r.Partitions
			}
			p.cfg.Admit(client, t.Partitions[i].Leader)
		}
	}
	ctx, stop := context.WithTimeout(ctx, askWithin)
	defer stop()
	var others []int32
	open := map[int32]bool{}
	for _, i := range r.Partitions {
		open[i] = true
		for _, replica := range t.Partitions[i].Replicas {
			if replica.Node != p.cfg.Node && !slices.Contains(others, replica.Node) {
				others = append(others, replica.Node)
			}
		}
	}
	request, _ := json.Marshal(r) // it has only numbers
	replies := rpc.Enforce.AskAll(ctx, p.cfg.Network, others, request)
	confirmed, _ := p.Answer(ctx, r) // the next round tries again
	for {
		for _, i := range confirmed {
			delete(open, i)
		}
		// A follower that is cut off from the controller answers late, and is not needed.
		if len(open) == 0 {
			return nil
		}
		reply, more := <-replies
		if !more {
			return slices.Sorted(maps.Keys(open))
		}
		if reply.Err != nil || json.Unmarshal(reply.Answer, &confirmed) != nil {
			confirmed = nil
		}
	}
}
