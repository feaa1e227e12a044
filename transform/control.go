package transform

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/loopback"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/parallel"
	"tidewater/security/auth"
)

// fencesAtOnce limits the partitions that a call fences at a time.
const fencesAtOnce = 16

// set stores a transform for the caller.
func (c *caller) set(ctx context.Context, t cluster.Transform) (*cluster.Transform, error) {
	return c.s.setFor(ctx, &c.who, t)
}

// setFor stores a transform for a client. A part of the controller's limits is reserved for
// administrators.
func (s *Service) setFor(ctx context.Context, who *auth.Client, t cluster.Transform) (*cluster.Transform, error) {
	if z := s.cfg.Authorizer; z != nil && !z.Administers(who) {
		ctx = cluster.WithClient(cluster.ForUser(ctx, true), fair.Client{User: string(who.Principal)})
	}
	return s.cfg.Controller.SetTransform(ctx, t)
}

// fenceAll ends the sessions of a transform in all partitions. The caller has changed the transform
// before, so no session of the former revision opens again (openSession).
func (c *caller) fenceAll(ctx context.Context, t *cluster.Transform) error {
	partitions := int(t.Partitions)
	if input := c.s.cfg.Controller.View().Topic(t.Input.ID); input != nil {
		partitions = len(input.Partitions)
	}
	err := parallel.AtMost(fencesAtOnce)(ctx, partitions, func(ctx context.Context, p int) error {
		_, err := fence(ctx, c.client, t, int32(p), callPatience)
		return err
	})
	if err != nil {
		return partialError{fmt.Errorf("the transform is changed, but a broker may still commit a transaction from before: %w", err)}
	}
	return nil
}

// pause returns when the transform can write nothing more.
func (c *caller) pause(ctx context.Context, t *cluster.Transform) (_ *cluster.Transform, err error) {
	if t.State == cluster.TransformRunning || t.State == cluster.TransformStopped {
		paused := *t
		paused.State, paused.Cause, paused.Detail = cluster.TransformPaused, "", ""
		if t, err = c.set(ctx, paused); err != nil {
			return nil, err
		}
	}
	return t, c.fenceAll(ctx, t)
}

func (c *caller) resume(ctx context.Context, old *cluster.Transform) (*cluster.Transform, error) {
	if why := c.s.lacks(c.s.cfg.Controller.View(), old); why != nil {
		return nil, fmt.Errorf("transform %s cannot run: %w", old.Name, why)
	}
	next := *old
	next.State, next.Cause, next.Detail = cluster.TransformRunning, "", ""
	if c.req.From != "" {
		if err := c.mayMove(old); err != nil {
			return nil, err
		}
		return c.move(ctx, old, next)
	}
	if old.State == cluster.TransformRunning {
		return old, nil
	}
	return c.set(ctx, next)
}

// mayMove checks the rights for a new position. It skips input or writes output again, so the
// caller needs the rights of a deploy, and cannot borrow those of the transform's user.
func (c *caller) mayMove(t *cluster.Transform) error {
	if c.s.cfg.Authorizer.Administers(&c.who) {
		return nil
	}
	unwritable := func(out cluster.TopicRef) bool { return !c.s.allows(&c.who, auth.Write, out.Name) }
	if !c.s.allows(&c.who, auth.Read, t.Input.Name) || slices.ContainsFunc(t.Written(), unwritable) {
		return denied("to move the position of transform %s, %s needs the rights to read its input and to write its other topics", t.Name, c.who.Principal)
	}
	return nil
}

func (c *caller) delete(ctx context.Context, t *cluster.Transform) (*cluster.Transform, error) {
	if err := c.s.cfg.Controller.DeleteTransform(ctx, t); err != nil {
		return nil, err
	}
	err := c.fenceAll(ctx, t)
	c.deleteGroup(ctx, t)
	return nil, err
}

// move stores next with the position that the call asks for. old is nil for a new transform.
//
// The position goes into a new group. So it takes effect in one step, with the definition that
// names the group, and a call that fails or loses a race changes no position.
func (c *caller) move(ctx context.Context, old *cluster.Transform, next cluster.Transform) (*cluster.Transform, error) {
	// The positions are checked first, so that a mistake does not leave the transform paused.
	at, err := c.choosePositions(ctx, &next, cmp.Or(c.req.From, "latest"), old != nil && old.Input == next.Input)
	if err != nil {
		return nil, err
	}
	if old == nil {
		return c.setAt(ctx, next, at)
	}
	paused, err := c.pause(ctx, old)
	if err != nil {
		return paused, err
	}
	var moved *cluster.Transform
	if err = c.keepPositions(ctx, paused, at); err == nil {
		next.Revision = paused.Revision
		moved, err = c.setAt(ctx, next, at)
	}
	if err != nil {
		return paused, partialError{fmt.Errorf("%w; the transform does not run now", err)}
	}
	c.deleteGroup(ctx, old)
	return moved, nil
}

// setAt stores a transform with a new group that has the given positions.
func (c *caller) setAt(ctx context.Context, t cluster.Transform, at []position) (*cluster.Transform, error) {
	if err := c.storePositions(ctx, &t, at); err != nil {
		return nil, err
	}
	stored, err := c.set(ctx, t)
	if errors.Is(err, cluster.ErrTransformChanged) || errors.Is(err, cluster.ErrPolicy) { // certainly not stored
		c.deleteGroup(ctx, &t)
	}
	return stored, err
}

// deleteGroup deletes a group that no transform names. If that fails, a few offsets stay, which
// nothing reads.
func (c *caller) deleteGroup(ctx context.Context, t *cluster.Transform) {
	if node, err := c.kafka.FindCoordinator(ctx, loopback.GroupCoordinator, t.Group()); err == nil {
		_, _ = loopback.Call[*kmsg.DeleteGroupsResponse](ctx, c.kafka, node, &kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{t.Group()}})
	}
}
