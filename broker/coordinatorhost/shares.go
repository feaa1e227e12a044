package coordinatorhost

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator"
	"tidewater/broker/coordinator/share"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/limit/memory"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// keepAgain is the pause before a group's coordinator is looked for again.
const keepAgain = 50 * time.Millisecond

func (c *Coordinators) shareConfig() share.Config {
	return share.Config{Persister: c.SharePersister(), Group: c.ShareGroup, Log: c.cfg.Log, BytesMax: c.cfg.Memory.Size(memory.SharePartitions),
		SessionsMax: int(kafkaconfig.Broker(c.cfg.Properties).Int("group.share.max.share.sessions")), Exhausted: c.cfg.Memory.Exhausted}
}

// ShareGroup returns the settings of a share group for the leaders of partitions.
func (c *Coordinators) ShareGroup(id string) share.Group {
	p := c.groupProperties(id)
	g := share.Group{Lock: p.Millis("share.record.lock.duration.ms"),
		InFlight: int(p.Int("share.partition.max.record.locks")), Deliveries: int16(p.Int("share.delivery.count.limit"))}
	g.NoRenewal = !p.Bool("share.renew.acknowledge.enable")
	g.DeadLetters = p.Text(kafkaconfig.DeadLetterTopic) != ""
	g.Reset.Earliest, g.Reset.Back = p.ShareReset()
	if p.Text("share.isolation.level") == "read_committed" {
		g.Isolation = logio.ReadCommitted
	}
	return g
}

// persister is the way to the coordinators of share groups, here and on other brokers.
type persister struct{ c *Coordinators }

// SharePersister returns the coordinators of share groups on all brokers, as the leaders of
// share-partitions use them.
func (c *Coordinators) SharePersister() share.Persister { return persister{c} }

// Take implements share.Persister.
func (k persister) Take(ctx context.Context, key share.Key, epoch record.LeaderEpoch) (*share.State, error) {
	answer, err := k.ask(ctx, &rpc.TakeShare, key, binary.BigEndian.AppendUint32(key.AppendTo(nil), uint32(epoch)))
	if err != nil {
		return nil, err
	}
	return share.DecodeState(answer)
}

// Save implements share.Persister.
func (k persister) Save(ctx context.Context, key share.Key, s *share.State) error {
	_, err := k.ask(ctx, &rpc.SaveShare, key, s.AppendTo(key.AppendTo(nil)))
	return err
}

// ask asks the group's coordinator until it answers or ctx ends. To be asked the
// same twice does a coordinator no harm.
func (k persister) ask(ctx context.Context, m *rpc.Call[[]byte, []byte], key share.Key, request []byte) ([]byte, error) {
	for {
		answer, err := k.once(ctx, m, key, request)
		if err == nil && len(answer) < 2 {
			err = rpc.ErrMessage
		}
		if err == nil {
			var code int16
			code, answer = int16(binary.BigEndian.Uint16(answer)), answer[2:]
			switch err = kerr.ErrorForCode(code); {
			case err == nil:
				return answer, nil
			case errors.Is(err, kerr.FencedStateEpoch), errors.Is(err, kerr.FencedLeaderEpoch):
				return nil, fmt.Errorf("%w: %w", share.ErrLost, err)
			case errors.Is(err, kerr.GroupMaxSizeReached):
				return nil, fmt.Errorf("coordinator of group %s: %w", key.Group, share.ErrMemory)
			case errors.Is(err, kerr.GroupIDNotFound):
				return nil, fmt.Errorf("%w: %s", share.ErrNoGroup, key.Group)
			}
		}
		select {
		case <-time.After(keepAgain):
			continue
		case <-ctx.Done():
		case <-k.c.cfg.Running.Done():
		}
		return nil, fmt.Errorf("%w: group %s: %w", share.ErrNotKept, key.Group, err)
	}
}

func (k persister) once(ctx context.Context, m *rpc.Call[[]byte, []byte], key share.Key, request []byte) ([]byte, error) {
	t := k.c.cfg.View().TopicByName(cluster.ConsumerOffsetsTopic)
	if t == nil || len(t.Partitions) == 0 {
		return nil, errNoCoordinator
	}
	node := k.c.LeaderOf(t, record.KeyedPartition(key.Group, int32(len(t.Partitions))))
	switch {
	case node == cluster.NoLeader:
		return nil, errNoCoordinator
	case node != k.c.cfg.Node:
		return m.Ask(ctx, k.c.cfg.Network, node, request)
	case m == &rpc.TakeShare:
		return k.c.AnswerTakeShare(ctx, node, request)
	}
	return k.c.AnswerSaveShare(ctx, node, request)
}

// AnswerTakeShare answers rpc.TakeShare.
func (c *Coordinators) AnswerTakeShare(ctx context.Context, _ int32, request []byte) ([]byte, error) {
	key, rest, err := share.DecodeKey(request)
	if err == nil && len(rest) != 4 {
		err = rpc.ErrMessage
	}
	if err != nil {
		return nil, err
	}
	return coordinator.Wait(ctx, func(done func([]byte)) {
		c.Groups.TakeShare(key, record.LeaderEpoch(binary.BigEndian.Uint32(rest)), func(s *share.State, code int16) {
			answer := binary.BigEndian.AppendUint16(nil, uint16(code))
			if code == 0 {
				answer = s.AppendTo(answer)
			}
			done(answer)
		})
	})
}

// AnswerSaveShare answers rpc.SaveShare.
func (c *Coordinators) AnswerSaveShare(ctx context.Context, _ int32, request []byte) ([]byte, error) {
	key, rest, err := share.DecodeKey(request)
	if err != nil {
		return nil, err
	}
	s, err := share.DecodeState(rest)
	if err != nil {
		return nil, err
	}
	return coordinator.Wait(ctx, func(done func([]byte)) {
		c.Groups.SaveShare(key, s, func(code int16) { done(binary.BigEndian.AppendUint16(nil, uint16(code))) })
	})
}
