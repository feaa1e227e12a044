package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"tidewater/internal/featurelevel"
	"tidewater/internal/loop"
)

// Bootstrap gives a new cluster its identity. To repeat it with the same identity is no error. With
// restoring, Import has to follow.
func (c *Controller) Bootstrap(ctx context.Context, id Identity, restoring bool) error {
	if id.ClusterID == [16]byte{} {
		return fmt.Errorf("%w: the cluster id is zero", ErrInvalidRequest)
	}
	_, err := c.do(ctx, &Bootstrap{Identity: id, FeatureLevel: featurelevel.Max, Restoring: restoring, Founders: c.cfg.Membership.Members})
	return err
}

// RegisterBroker registers a broker, or updates its registration. A new Boot raises the broker's
// BootCount. If there are other brokers, it waits for a leader until ctx ends. ErrFenced: the
// broker was removed from the cluster.
func (c *Controller) RegisterBroker(ctx context.Context, r Registration) (*Broker, error) {
	if r.ID < 0 {
		return nil, fmt.Errorf("%w: broker id %d is negative", ErrInvalidRequest, r.ID)
	}
	for {
		b, err := c.register(ctx, r)
		if err == nil || c.cfg.Peers == nil || ctx.Err() != nil ||
			!errors.Is(err, ErrNotController) && !errors.Is(err, ErrNotReady) && !errors.Is(err, ErrUnknownOutcome) {
			return b, err
		}
		c.cfg.Log.Info("waiting to register with the controller", "reason", err)
		if fenced := c.askPlace(ctx, r); fenced != nil {
			return nil, fenced
		}
		_ = loop.Sleep(ctx, retryEvery)
	}
}

func (c *Controller) register(ctx context.Context, r Registration) (*Broker, error) {
	if err := c.catchUp(ctx); err != nil {
		return nil, err
	}
	if c.cfg.Peers != nil && r.ID == c.cfg.Node {
		if err := c.View().placed(c.cfg.Node, c.cfg.Membership.Replica); err != nil {
			return nil, err
		}
	}
	// This comes first: a registered broker gets partitions, and applies its retention to them.
	if ops := overridesFor(c.View(), &r); len(ops) > 0 {
		if err := c.AlterBrokerConfigs(ctx, ClusterDefault, ops, false); err != nil {
			return nil, err
		}
		c.cfg.Log.Warn("this broker's kafka-properties would keep less than the restored cluster; "+
			"cluster-wide properties override them ('tidewater cluster properties')", "properties", ops)
	}
	result, err := c.do(ctx, &RegisterBroker{Registration: r})
	if err != nil {
		return nil, err
	}
	return result.(*Broker), nil
}

// placed returns an error if a broker's replica of the controller is not the one that the cluster
// knows.
func (v *View) placed(node int32, replica uint64) error {
	if v.identity == (Identity{}) {
		return fmt.Errorf("%w: the cluster is being founded", ErrNotReady)
	}
	switch b := v.brokers[node]; {
	case b == nil:
		return fmt.Errorf("%w: node %d was unregistered; empty its data directory to bring it in again", ErrFenced, node)
	case b.Controller != replica:
		return fmt.Errorf("%w: another data directory took the place of this one as node %d; empty it, or give this broker another --node-id",
			ErrFenced, node)
	}
	return nil
}

// askPlace asks the other brokers whether this one was removed. If so, no leader will ever contact
// it. Any other answer, or none, says nothing.
func (c *Controller) askPlace(ctx context.Context, r Registration) error {
	if c.Leadership().Leader != NoLeader || ctx.Err() != nil {
		return nil
	}
	ctx, stop := context.WithTimeout(ctx, attemptTimeout)
	defer stop()
	addrs := c.cfg.Membership.addrs()
	maps.Copy(addrs, c.View().peerAddrs(c.cfg.Node))
	call := registerCall{Registration: r, Replica: c.cfg.Membership.Replica}
	for _, addr := range addrs {
		if b, err := c.cfg.Peers.Ask(ctx, addr, MethodRegister, encode(call)); err == nil {
			if _, err = decodeRegistered(b); errors.Is(err, ErrFenced) {
				return err
			}
		}
	}
	return nil
}

// ReportLeaders records the leaders of partitions. Outdated reports are ignored, and without newer
// ones nothing is proposed.
func (c *Controller) ReportLeaders(ctx context.Context, reports []LeaderReport) error {
	v := c.View()
	var news []LeaderReport
	for _, r := range reports {
		if p := v.PartitionOf(r.Partition); p != nil && (r.Epoch > p.LeaderEpoch || r.Epoch == p.LeaderEpoch && p.Leader == NoLeader) {
			news = append(news, r)
		}
	}
	for len(news) > 0 {
		n := min(len(news), leaderReportsMax)
		if _, err := c.do(ctx, &ReportLeaders{Reports: news[:n]}); err != nil {
			return err
		}
		news = news[n:]
	}
	return nil
}

// leaderReportsMax keeps a command below CommandBytesMax: a report has at most 39 bytes.
const leaderReportsMax = 10_000

// AllocateProducerIDs reserves n producer ids from first on. They were never used before, not even
// by a cluster from which this one was restored.
func (c *Controller) AllocateProducerIDs(ctx context.Context, n int64) (first int64, err error) {
	result, err := c.do(ctx, &AllocateProducerIDs{Count: n})
	if err != nil {
		return 0, err
	}
	return result.(int64), nil
}

// producerIDBlock is how many ids a broker reserves at a time, as in Kafka.
const producerIDBlock = 1000

// NextProducerID returns a producer id from this broker's block. The ids that are left of a block
// at a restart are never used.
func (c *Controller) NextProducerID(ctx context.Context) (int64, error) {
	if id, ok := c.fromBlock(); ok {
		return id, nil
	}
	first, err := c.AllocateProducerIDs(ctx, producerIDBlock)
	if err != nil {
		return 0, err
	}
	c.idMu.Lock()
	defer c.idMu.Unlock()
	c.nextID, c.endID = first+1, first+producerIDBlock
	return first, nil
}

func (c *Controller) fromBlock() (int64, bool) {
	c.idMu.Lock()
	defer c.idMu.Unlock()
	if c.nextID >= c.endID {
		return 0, false
	}
	c.nextID++
	return c.nextID - 1, true
}
