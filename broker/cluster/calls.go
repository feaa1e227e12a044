package cluster

import (
	"context"
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/peer"
	"tidewater/internal/record"
)

// The calls with which the controller's leader works on partitions that other brokers lead.
// docs/formats/controller.md has the bytes.

func (c *Controller) handleGroups(ctx context.Context, _ int32, request []byte) ([]byte, error) {
	ids, err := decode[[]record.PartitionID](request)
	if err != nil {
		return nil, err
	}
	return encode(c.cfg.Groups.Status(ctx, ids)), nil
}

func (c *Controller) handleChange(ctx context.Context, _ int32, request []byte) ([]byte, error) {
	ops, err := decode[[]GroupOp](request)
	if err != nil {
		return nil, err
	}
	for _, op := range ops {
		for _, change := range op.Changes {
			// Raft panics at a change that it does not know.
			if t := change.Type; t != raftpb.ConfChangeAddNode && t != raftpb.ConfChangeRemoveNode && t != raftpb.ConfChangeAddLearnerNode {
				return nil, fmt.Errorf("%w: change of members %d is not known", ErrFormat, t)
			}
		}
	}
	failures := make([]string, len(ops))
	for i, err := range c.cfg.Groups.Change(ctx, ops) {
		if err != nil {
			failures[i] = err.Error()
		}
	}
	return encode(failures), nil
}

func (c *Controller) handleSizes(context.Context, int32, []byte) ([]byte, error) {
	return encode(c.cfg.Sizes()), nil
}

// sizes asks a broker, which may be this one, for the sizes of the partitions that it leads.
func (c *Controller) sizes(ctx context.Context, node int32) (map[record.PartitionID]int64, error) {
	if node == c.cfg.Node {
		return c.cfg.Sizes(), nil
	}
	b, err := c.callNode(ctx, node, MethodSizes, nil)
	if err != nil {
		return nil, err
	}
	return decode[map[record.PartitionID]int64](b)
}

// statuses asks a broker, which may be this one, for the status of groups that it leads.
func (c *Controller) statuses(ctx context.Context, node int32, ids []record.PartitionID) ([]GroupStatus, error) {
	if node == c.cfg.Node {
		return c.cfg.Groups.Status(ctx, ids), nil
	}
	b, err := c.callNode(ctx, node, MethodGroups, encode(ids))
	if err != nil {
		return nil, err
	}
	return decode[[]GroupStatus](b)
}

// changeGroups asks a broker, which may be this one, to carry out ops on groups that it leads.
func (c *Controller) changeGroups(ctx context.Context, node int32, ops []GroupOp) ([]error, error) {
	if node == c.cfg.Node {
		return c.cfg.Groups.Change(ctx, ops), nil
	}
	b, err := c.callNode(ctx, node, MethodChange, encode(ops))
	if err != nil {
		return nil, err
	}
	failures, err := decode[[]string](b)
	if err != nil {
		return nil, err
	}
	if len(failures) != len(ops) {
		return nil, fmt.Errorf("%w: %d answers to %d changes", ErrFormat, len(failures), len(ops))
	}
	errs := make([]error, len(ops))
	for i, text := range failures {
		if text != "" {
			errs[i] = errors.New(text)
		}
	}
	return errs, nil
}

// callNode calls a broker. It waits a little longer than the broker may work on the call.
func (c *Controller) callNode(ctx context.Context, node int32, m peer.Method, request []byte) ([]byte, error) {
	if c.cfg.Peers == nil {
		return nil, fmt.Errorf("%w: %d", ErrUnknownBroker, node)
	}
	ctx, stop := context.WithTimeout(ctx, 2*attemptTimeout)
	defer stop()
	b, err := c.cfg.Peers.Call(ctx, node, m, request)
	if err != nil {
		return nil, fmt.Errorf("call broker %d: %w", node, err)
	}
	return b, nil
}
