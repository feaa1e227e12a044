package kafka

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/group"
	"tidewater/security/auth"
)

// All group protocols are answered by the coordinator (broker/coordinator/group), in
// kmsg's types with their codes: OffsetCommit (8) v2-v10, OffsetFetch (9)
// v1-v10, JoinGroup (11) v0-v9, Heartbeat (12) v0-v4, LeaveGroup (13) v0-v5,
// SyncGroup (14) v0-v5, DescribeGroups (15) v0-v6, ListGroups (16) v0-v5,
// DeleteGroups (42) v0-v3, OffsetDelete (47) v0, ConsumerGroupHeartbeat (68)
// v0-v1, ConsumerGroupDescribe (69) v0-v1, ShareGroupHeartbeat (76) v1,
// ShareGroupDescribe (77) v1, AlterShareGroupOffsets (91) v0,
// DeleteShareGroupOffsets (92) v0.
//
// Behaviour decided:
//   - JoinGroup and SyncGroup may wait for other members; when the client goes
//     away or the server drains, the connection ends without their answer, and
//     the member is still the coordinator's to expire.
//   - The coordinator decides what the client may do to groups and topics
//     (group.Client), and puts the refusals into its answer.
//   - An error of the coordinator itself (not of a group) ends the connection
//     too: the client asks for the coordinator again.
func (s *Server) group(ctx context.Context, r *request) kmsg.Response {
	onceInGroups(r.msg)
	resp, err := s.cfg.Groups.Do(ctx, r.groupClient(), r.msg)
	if err != nil {
		r.failed = true
		return nil
	}
	limitDescriptions(resp, int(s.limits.answers.Max()))
	return resp
}

// awaitOffsets has the waits of an OffsetFetch. They come before its turns, so that neither the
// source of a link nor a slow follower delays other clients.
func (s *Server) awaitOffsets(ctx context.Context, r *request, m *kmsg.OffsetFetchRequest) {
	if s.cfg.AwaitOffsets != nil {
		r.pendingGroups = s.cfg.AwaitOffsets(ctx, r.groupClient(), m)
	}
	if s.cfg.AwaitCoordinator == nil || !m.RequireStable {
		return
	}
	ctx = r.reading(ctx)
	if len(m.Groups) == 0 {
		s.cfg.AwaitCoordinator(ctx, m.Group)
	}
	// Each call takes the lock of all groups. Consumers name one group.
	for _, g := range m.Groups[:min(len(m.Groups), awaitedGroupsMax)] {
		s.cfg.AwaitCoordinator(ctx, g.Group)
	}
}

const awaitedGroupsMax = 4

// groupClient is the sender of a request, with its rights, for the coordinator of groups.
func (r *request) groupClient() group.Client {
	user := ""
	if r.who.Principal != auth.Anonymous {
		user = string(r.who.Principal)
	}
	return group.Client{ID: r.clientID, Host: r.clientHost, User: user, Pending: r.pendingGroups, Arrived: r.came,
		Turn: func(ctx context.Context, submit func() time.Duration) {
			turn := r.from.s.limits.groups.Reserve(ctx, r.from.counted.Load().client, 1)
			if turn == nil {
				return
			}
			if rest := submit(); rest > 0 {
				turn.ReleaseAfter(rest)
			} else {
				turn.Release()
			}
		},
		May: func(o auth.Operation, kind auth.ResourceType, name string) bool {
			allowed := r.may(o, kind, name)
			if !allowed && !r.failed {
				r.failed = true
				r.recordRefusal(r.need(o, kind, name))
			}
			return allowed
		},
		Sees:       func(kind auth.ResourceType, name string) bool { return r.may(auth.Describe, kind, name) },
		Operations: r.operations,
	}
}
