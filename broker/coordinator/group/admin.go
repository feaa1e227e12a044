package group

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator"
	"tidewater/security/auth"
)

// groupNotFoundVersion is the first DescribeGroups version in which an unknown group is an error.
// Before, it is described as dead.
const groupNotFoundVersion = 6

// describe answers DescribeGroups.
func (c *Coordinator) describe(cl Client, req *kmsg.DescribeGroupsRequest, done func(kmsg.Response)) {
	r := req.ResponseKind().(*kmsg.DescribeGroupsResponse)
	for _, id := range req.Groups {
		c.with(cl, auth.Describe, id, func(k *core) { r.Groups = append(r.Groups, k.describe(req.Version, id)) })
		if g := &r.Groups[len(r.Groups)-1]; req.IncludeAuthorizedOperations && g.ErrorCode == 0 {
			g.AuthorizedOperations = cl.operations(id)
		}
	}
	done(r)
}

func (c *core) describe(version int16, id string) kmsg.DescribeGroupsResponseGroup {
	out := kmsg.NewDescribeGroupsResponseGroup()
	out.Group = id
	if out.ErrorCode = c.blocked(id); out.ErrorCode != 0 {
		return out
	}
	g := c.groups[id]
	if g == nil || g.classic() == nil { // groups of the other protocols have requests of their own
		out.State = string(dead)
		if version >= groupNotFoundVersion {
			out.ErrorCode = kerr.GroupIDNotFound.Code
			out.ErrorMessage = kmsg.StringPtr("Group " + id + " not found.")
		}
		return out
	}
	s := g.classic()
	out.State, out.ProtocolType = string(g.state), g.protocolType
	if g.state == stable {
		out.Protocol = s.protocolName
	}
	for _, m := range s.members {
		d := kmsg.DescribeGroupsResponseGroupMember{MemberID: m.id, InstanceID: m.instance,
			ClientID: m.client.ID, ClientHost: m.client.Host, ProtocolMetadata: []byte{}, MemberAssignment: []byte{}}
		if g.state == stable {
			d.ProtocolMetadata, d.MemberAssignment = notNil(m.metadata(s.protocolName)), notNil(m.assignment)
		}
		out.Members = append(out.Members, d)
	}
	return out
}

// filter has the names that a ListGroups request selects, in any case; empty selects all. It is a
// map because there may be very many names and very many groups.
type filter map[string]bool

func newFilter(names []string) filter {
	f := make(filter, len(names))
	for _, name := range names {
		f[strings.ToLower(name)] = true
	}
	return f
}

func (f filter) wants(name string) bool { return len(f) == 0 || f[strings.ToLower(name)] }

// list returns the groups with the selected states and types, sorted.
func (c *core) list(states, types filter) []kmsg.ListGroupsResponseGroup {
	var out []kmsg.ListGroupsResponseGroup
	for _, id := range slices.Sorted(maps.Keys(c.groups)) {
		g := c.groups[id]
		kind := g.protocol.kind()
		if states.wants(string(g.state)) && types.wants(kind) {
			out = append(out, kmsg.ListGroupsResponseGroup{Group: id, ProtocolType: g.protocolType, GroupState: string(g.state), GroupType: kind})
		}
	}
	return out
}

// delete removes a group without members, with its offsets.
func (c *core) delete(now time.Time, id string, done func(code int16)) {
	answer := func(code int16) { c.effects = append(c.effects, coordinator.Effect{Answer: func() { done(code) }}) }
	if code := c.blocked(id); code != 0 {
		answer(code)
		return
	}
	g := c.groups[id]
	switch {
	case g == nil || g.state == dead:
		answer(kerr.GroupIDNotFound.Code)
	case !g.idle():
		answer(kerr.NonEmptyGroup.Code)
	default:
		c.bury(g, now, answer)
	}
}

// bury writes tombstones for all records of a group. Until they are committed, the group is dead.
// If that fails, it is empty again.
func (c *core) bury(g *group, now time.Time, done func(code int16)) {
	g.enter(dead, now)
	if g.protocol.clear() {
		c.persist(g, now, func(now time.Time, code int16) {
			if code != 0 {
				g.enter(empty, now)
				done(code)
				return
			}
			c.bury(g, now, done)
		})
		return
	}
	places := g.places()
	c.tombstone(g, now, places, func(now time.Time, code int16) {
		if code != 0 {
			g.enter(empty, now)
			done(code)
			return
		}
		own := g.protocol.ownKeys()
		records := make([]kv, len(own))
		for i, k := range own {
			records[i] = kv{key: k.encode(g.id)}
		}
		c.write(g, now, records, func(now time.Time, code int16) {
			if code != 0 {
				g.enter(empty, now)
			} else {
				c.remove(g)
			}
			done(code)
		})
	})
}

// tombstonesMax limits the records of a batch, to stay far below max.message.bytes.
const tombstonesMax = 1000

// tombstone deletes offsets. It calls done when all are deleted, or with the first error.
func (c *core) tombstone(g *group, now time.Time, places []topicPartition, done func(now time.Time, code int16)) {
	if len(places) == 0 {
		done(now, 0)
		return
	}
	some, _ := firstBatch(places, func(p topicPartition) int { return offsetRecordBytes(g.id, p, "") })
	if c.writer != nil && len(some) < len(places) { // the later batches follow outside of the request
		rest := 0
		for _, p := range places[len(some):] {
			rest += offsetRecordBytes(g.id, p, "")
		}
		c.chargeWrite(now, len(places)-len(some), rest)
	}
	records := make([]kv, len(some))
	for i, p := range some {
		records[i] = kv{key: offsetKey(g.id, p)}
		g.committing[p]++
	}
	c.write(g, now, records, func(now time.Time, code int16) {
		for _, p := range some {
			g.committed(p)
		}
		if code != 0 {
			done(now, code)
			return
		}
		for _, p := range some {
			g.discard(p)
			c.open.forget(g, p)
		}
		c.tombstone(g, now, places[len(some):], done)
	})
}

// forgetTopics deletes the offsets of deleted topics.
func (c *core) forgetTopics(now time.Time, names map[string]bool) {
	if c.loading || c.dropped {
		return
	}
	for _, id := range slices.Sorted(maps.Keys(c.groups)) {
		g := c.groups[id]
		c.tombstone(g, now, g.placesIn(names), func(time.Time, int16) {}) // the rest expires later
	}
}

// expireStepBytes is about how much state one step of the expiry checks while it holds the lock.
const expireStepBytes = 1 << 20

// expireOffsets deletes expired offsets, and groups that have nothing left. As in Kafka, the time
// counts from the commit if the group has members but none reads the topic, or if it never had
// members. Otherwise it counts from when the last member left.
func (c *core) expireOffsets(now time.Time) {
	if c.expiring == nil {
		c.expiring = slices.Sorted(maps.Keys(c.groups))
	}
	for checked := int64(0); len(c.expiring) > 0; c.expiring = c.expiring[1:] {
		if checked > expireStepBytes {
			c.expire = now // the next step continues
			return
		}
		id := c.expiring[0]
		g := c.groups[id]
		if g == nil {
			continue
		}
		checked += g.itself.bytes + g.stored.bytes
		g.charges(func(m *memoryCharge) { checked += m.bytes })
		// The offsets of a transform are its position, which must outlast any pause.
		if auth.OfTransform(auth.Group, id) || !g.protocol.expiresOffsets(now) || g.writes > 0 || len(g.unstable) > 0 {
			continue
		}
		gone := c.expired(g, now)
		last := g.idle() && len(gone) == len(g.offsets)
		switch {
		case last && (g.recorded() || len(gone) > 0):
			c.bury(g, now, func(int16) {})
		case len(gone) > 0:
			c.tombstone(g, now, gone, func(time.Time, int16) {})
		case last && len(g.touched) == 0:
			c.dropUnused(g) // its last offset was deleted
		}
	}
	c.expiring, c.expire = nil, now.Add(c.cfg.ExpireEvery)
}

func (c *core) expired(g *group, now time.Time) []topicPartition {
	reads, known := map[string]bool(nil), true
	if g.state != empty {
		if reads, known = g.protocol.subscribed(); !known {
			return nil
		}
	}
	retention := c.cfg.OffsetsRetention
	if c.cfg.OffsetsRetentionMin != nil {
		retention = max(retention, c.cfg.OffsetsRetentionMin())
	}
	return slices.DeleteFunc(g.places(), func(p topicPartition) bool {
		o, committed := g.offsets[p]
		if !committed || reads[p.topic] {
			return true
		}
		if o.expires >= 0 {
			return now.UnixMilli() < o.expires
		}
		from := o.committed
		if o.copied { // an unchanged copy is not written again
			from = max(from, g.copiesConfirmed.UnixMilli())
		}
		if g.state == empty && g.protocolType != "" {
			from = max(from, g.since.UnixMilli())
		}
		return now.UnixMilli()-from < retention.Milliseconds()
	})
}
