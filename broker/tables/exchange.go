package tables

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/peer/rpc"
	"tidewater/catalog"
	"tidewater/internal/observe/loglimit"
	"tidewater/internal/record"
)

// exchangeEvery is how often the broker that writes a table and the leaders of its partitions tell
// each other how far table and bucket are.
const exchangeEvery = 500 * time.Millisecond

// exchange tells the leaders of a table's partitions how far the table is, so that their retention
// can go on, and learns from them how far the bucket holds the partitions.
func (t *Tables) exchange(ctx context.Context, id record.TopicID) {
	if t.cfg.Network == nil {
		return
	}
	tick := time.NewTicker(exchangeEvery)
	defer tick.Stop()
	var failed loglimit.Repeated
	for {
		err := t.tell(ctx, id, false)
		if failed.Worth(err, time.Now()) && ctx.Err() == nil {
			t.cfg.Log.Warn("failed to exchange progress between a table's writer and its partition leaders; retrying", "topic", id.String(), "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// tell is one exchange. With upload, the leaders first upload what is committed.
func (t *Tables) tell(ctx context.Context, id record.TopicID, upload bool) error {
	topic := t.cfg.View().Topic(id)
	running := t.get(id)
	if topic == nil || running == nil || t.cfg.Network == nil {
		return nil
	}
	r := rpc.EndsRequest{Topic: id, Upload: upload}
	for n, m := range running.ends(id) {
		r.Marks = append(r.Marks, rpc.PartitionMark{ID: record.PartitionID{Topic: id, Partition: n}, End: m.End})
	}
	return t.cfg.Ends.Exchange(ctx, t.leaders(topic), r)
}

// leaders returns the other brokers that lead partitions of a topic.
func (t *Tables) leaders(topic *cluster.Topic) (nodes []int32) {
	for n := range topic.Partitions {
		p := &topic.Partitions[n]
		leader := p.Leader
		// The replica here learns of a new leader before the controller does.
		if r, ok := t.cfg.Replica(record.PartitionID{Topic: topic.ID, Partition: int32(n)}); ok {
			if l := r.Leadership(); l.Leader >= 0 && record.LeaderEpoch(l.Term) > p.LeaderEpoch {
				leader = l.Leader
			}
		}
		if leader >= 0 && leader != t.cfg.Node && !slices.Contains(nodes, leader) {
			nodes = append(nodes, leader)
		}
	}
	return nodes
}

// upload brings all that is committed in a topic to the bucket, whoever leads it.
func (t *Tables) upload(ctx context.Context, id record.TopicID) error {
	faults := make([]error, 2)
	var uploads sync.WaitGroup
	uploads.Go(func() { faults[0] = t.cfg.Ends.Upload(ctx, id) })
	uploads.Go(func() { faults[1] = t.tell(ctx, id, true) })
	uploads.Wait()
	return errors.Join(faults...)
}

// freshen brings a table up to date for an engine that is about to read it: here, or by asking the
// broker that writes it. It does nothing if no broker does.
func (t *Tables) freshen(ctx context.Context, ident catalog.Ident) error {
	if loop := t.loopOf(ident); loop != nil {
		return loop.Freshen(ctx)
	}
	_, writer := t.topicOf(ident)
	if t.cfg.Network == nil || writer == cluster.NoLeader || writer == t.cfg.Node {
		return nil
	}
	if _, up := t.cfg.Network.Up(writer); !up {
		return nil
	}
	_, err := rpc.Freshen.Ask(ctx, t.cfg.Network, writer, namesOf(ident))
	return err
}

// AnswerFreshen answers rpc.Freshen. It asks no other broker: the writer may have changed
// meanwhile, and a question must not go in circles.
func (t *Tables) AnswerFreshen(ctx context.Context, _ int32, names []string) (rpc.None, error) {
	if len(names) == 0 {
		return rpc.None{}, rpc.ErrMessage
	}
	if loop := t.loopOf(identOf(names)); loop != nil {
		return rpc.None{}, loop.Freshen(ctx)
	}
	return rpc.None{}, nil
}

// topicOf returns the topic that a table belongs to and the broker that writes the table, or nil
// and NoLeader if no topic has this table.
func (t *Tables) topicOf(ident catalog.Ident) (topic *cluster.Topic, writer int32) {
	for _, topic := range t.cfg.View().Topics() {
		s := t.cfg.Settings(topic)
		if s.Iceberg.On() && s.ReadReplica == "" && Ident(topic.Name, s.Iceberg.Namespace).String() == ident.String() {
			return topic, topic.Partitions[0].Leader
		}
	}
	return nil, cluster.NoLeader
}

// namesOf returns the names of a table's namespace, then its own. identOf is the reverse.
func namesOf(ident catalog.Ident) []string { return append(slices.Clone(ident.Namespace), ident.Name) }

func identOf(names []string) catalog.Ident {
	last := len(names) - 1
	return catalog.Ident{Namespace: names[:last], Name: names[last]}
}
