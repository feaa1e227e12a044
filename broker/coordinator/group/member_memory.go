package group

import (
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/shrink"
)

// memoryBudget bounds what the members of all groups on this broker keep in its memory: their ids,
// subscriptions, assignments and the ids that were given to new members. A request's own memory is
// counted until its answer only, and a member stays for as long as its session, which a client may
// set to half an hour.
//
// Clients share it fairly: one gets more only while it has at most seven times what is free.
// Members that are in the log when this broker becomes their coordinator count, too, and are never
// refused.
//
// The groups of several partitions share it, each with a lock of their own. A nil room has no
// limit.
type memoryBudget struct {
	*fair.StorageLimit
	// reserved is the part of the used bytes that belongs to writes in flight.
	reserved atomic.Int64

	mu sync.Mutex
	// warned is when the last warning was logged that there is none left.
	warned  time.Time
	waiting map[fair.Owner]int64 // see waiting_answers.go
}

// memoryCharge is what one member takes of the room.
type memoryCharge struct {
	payer payer
	bytes int64
}

// memberBytes and groupBytes are about what a member and a group take besides their texts.
const (
	memberBytes = 1 << 10
	groupBytes  = 1 << 10
	// shareStateBytes is about what the state of a partition takes in a share group.
	shareStateBytes = 300
)

func newMemoryBudget(limit int64) *memoryBudget {
	return &memoryBudget{StorageLimit: fair.NewStorageLimit(limit)}
}

// fits reports whether a client may get that many bytes more.
func (r *memoryBudget) fits(who payer, more int64) bool {
	return r == nil || r.Fits(who.client(), more)
}

// admits is fits for a new group, member or offset; see fair.StorageLimit.Admits.
func (r *memoryBudget) admits(who payer, more int64) bool {
	return r == nil || r.Admits(who.client(), more)
}

// payer is the client for which memory counts. The log has no users, so loaded state has at most a
// host.
type payer struct {
	host string // in Kafka's form, such as "/10.0.0.1"
	user string
}

func (cl Client) payer() payer { return payer{cl.Host, cl.User} }

func (p payer) client() fair.Client {
	addr, _ := netip.ParseAddr(strings.TrimPrefix(p.host, "/"))
	return fair.Client{Address: addr, User: p.user}
}

// warn reports whether to log that there is no room: once a minute.
func (r *memoryBudget) warn(now time.Time) bool {
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Before(r.warned.Add(time.Minute)) {
		return false
	}
	r.warned = now
	return true
}

// set changes what a member takes. Zero bytes give all of it back.
func (r *memoryBudget) set(c *memoryCharge, who payer, bytes int64) {
	if r == nil || c.payer == who && c.bytes == bytes {
		return
	}
	r.Add(c.payer.client(), -c.bytes)
	r.Add(who.client(), bytes)
	*c = memoryCharge{who, bytes}
}

// free gives back what a member takes.
func (r *memoryBudget) free(c *memoryCharge) { r.set(c, payer{}, 0) }

// reserve counts what a write in flight will add, so that other requests cannot get the same room.
// The caller calls release once, when the write has ended.
func (r *memoryBudget) reserve(who payer, bytes int64) (release func()) {
	if r == nil || bytes == 0 {
		return func() {}
	}
	add := func(n int64) {
		r.Add(who.client(), n)
		r.reserved.Add(n)
	}
	add(bytes)
	return func() { add(-bytes) }
}

// congested reports whether writes in flight take so much that further ones should wait. The rest
// stays free for members, because clients do not retry if a member is refused.
func (r *memoryBudget) congested() bool {
	const inFlightShare = 8
	return r != nil && r.reserved.Load() >= r.Max()/inFlightShare
}

// offsetMemory is about what a committed offset takes in memory.
func offsetMemory(p topicPartition, o offset) int64 { return 200 + size(p.topic, o.metadata) }

// offsetBytes is what a committed offset counts in its pool. Long names count more, so that all
// tombstones together have at most a quarter of the pool. Each repeats the names, and a deletion or
// the expiry can write all at once, without a check of memory or disk space.
func offsetBytes(groupID string, p topicPartition, o offset) int64 {
	const tombstoneFixedBytes, tombstoneWeight = 20, 4
	tombstone := int64(tombstoneFixedBytes + len(groupID) + len(p.topic))
	return max(offsetMemory(p, o), tombstoneWeight*tombstone)
}

// keep stores a committed offset.
func (g *group) keep(p topicPartition, o offset) {
	bytes := g.stored.bytes + offsetBytes(g.id, p, o)
	if have, known := g.offsets[p]; known {
		bytes -= offsetBytes(g.id, p, have)
	}
	g.offsets[p] = o
	g.storage.set(&g.stored, g.stored.payer, bytes)
}

// discard removes a committed offset.
func (g *group) discard(p topicPartition) {
	if have, known := g.offsets[p]; known {
		shrink.DeleteKey(&g.offsets, p, &g.deleted.offsets)
		g.storage.set(&g.stored, g.stored.payer, g.stored.bytes-offsetBytes(g.id, p, have))
	}
}

// grow changes what the group itself takes.
func (g *group) grow(bytes int64) {
	g.memoryBudget.set(&g.itself, g.itself.payer, g.itself.bytes+bytes)
}

// release gives back all that a group takes, which is removed here.
func (g *group) release() {
	g.charges(g.memoryBudget.free)
	g.memoryBudget.free(&g.itself)
	g.storage.free(&g.stored)
}

// growth returns how many bytes an offset adds to a group; g is nil for a new group.
func (g *group) growth(groupID string, p topicPartition, o offset) int64 {
	more := offsetBytes(groupID, p, o)
	if g != nil {
		// An open transactional offset does not replace the committed one yet.
		if have, known := g.offsets[p]; known && g.unstable[p] == 0 {
			more -= offsetBytes(groupID, p, have)
		}
	}
	return max(more, 0)
}

// reserveOffsets reserves the memory that offsets will add to the group.
func (g *group) reserveOffsets(who payer, offsets []commitOffset) (release func()) {
	var more int64
	for _, o := range offsets {
		more += g.growth(g.id, o.topicPartition, o.offset)
	}
	return g.storage.reserve(who, more)
}

// mayKeep reports whether there is room for an offset, in addition to the bytes that its request
// has added so far. One that replaces an offset of the same size always has it, so that consumers
// go on.
func (c *core) mayKeep(cl Client, groupID string, g *group, p topicPartition, o offset, added int64) bool {
	if g == nil && !c.memoryBudget.admits(cl.payer(), groupBytes) {
		return false
	}
	more := g.growth(groupID, p, o)
	if more == 0 {
		return true
	}
	if g != nil {
		// Exhausted memory does not stop commits to a known partition, unless their metadata get long.
		const usualMetadataBytes = 128
		if have, known := g.offsets[p]; known && len(o.metadata) <= max(len(have.metadata), usualMetadataBytes) {
			return c.storage.fits(cl.payer(), added+more)
		}
	}
	return c.storage.admits(cl.payer(), added+more)
}

// charges calls fn for each member of the group, and for its unused ids.
func (g *group) charges(fn func(*memoryCharge)) {
	g.protocol.charges(fn)
}

// chargeOf returns what a member takes at present besides its partitions and its instance id, 0 if
// there is none of that id. It is negative if the group is missing, too: then the member needs room
// for the group.
func (c *core) chargeOf(groupID, memberID string) int64 {
	g := c.groups[groupID]
	if g == nil {
		return -groupBytes - size(groupID)
	}
	return g.protocol.charge(memberID)
}

// hasRoom refuses a member that says more of itself than there is room for. said must cover all
// its other properties after the request. If it lacked one, each request could add that much.
func (c *core) hasRoom(cl Client, groupID, memberID string, instance *string, said int64) *refusal {
	if no := c.checkIDs(groupID, memberID, nil); no != nil {
		return no
	}
	has, fits := c.chargeOf(groupID, memberID), c.memoryBudget.admits
	if has > 0 { // a known member, whose instance id cannot change
		fits, instance = c.memoryBudget.fits, nil
	}
	if fits(cl.payer(), memberBytes+size(memberID, cl.ID, cl.Host)+sizeOf(instance)+said-has) {
		return nil
	}
	return errBudgetExceeded
}

var errBudgetExceeded = refuse(kerr.GroupMaxSizeReached, "The members of all groups take more than their share of the broker's memory. "+
	"Subscribe to fewer topics, or stop members that are not needed.")

// deleteInnerKey is shrink.DeleteKey for a map inside another. It also removes an empty inner map.
func deleteInnerKey[O, K comparable, V any, M ~map[K]V](all map[O]M, outer O, key K, deleted map[O]int) {
	inner, count := map[K]V(all[outer]), deleted[outer]
	if shrink.DeleteKey(&inner, key, &count); len(inner) > 0 {
		all[outer], deleted[outer] = inner, count
		return
	}
	delete(all, outer)
	delete(deleted, outer)
}

func size(texts ...string) (n int64) {
	for _, t := range texts {
		n += int64(len(t)) + stringBytes
	}
	return n
}

// stringBytes is what a string takes besides its text.
const stringBytes = 16

func sizeOf(s *string) int64 {
	if s == nil {
		return 0
	}
	return size(*s)
}

func protocolBytes(all []kmsg.JoinGroupRequestProtocol) (n int64) {
	for _, p := range all {
		n += size(p.Name) + int64(len(p.Metadata)) + 3*stringBytes
	}
	return n
}

// bytes is about what a member takes in memory.
func (m *member) bytes() int64 {
	return memberBytes + size(m.id, m.client.ID, m.client.Host) + sizeOf(m.instance) + protocolBytes(m.protocols) + int64(len(m.assignment)) + m.reserved
}

func (m *consumer) bytes() int64 {
	n := memberBytes + size(m.id, m.client.ID, m.client.Host, m.regex, m.assignor) + sizeOf(m.instance) + sizeOf(m.rack) + size(m.topics...)
	if m.classic != nil {
		n += protocolBytes(m.classic.protocols)
	}
	return n + m.assignmentBytes()
}

func (m *shareMember) bytes() int64 {
	return memberBytes + size(m.id, m.client.ID, m.client.Host) + sizeOf(m.rack) + size(m.topics...) + m.assignmentBytes()
}

func (m *streamsMember) bytes() int64 {
	return memberBytes + size(m.id, m.client.ID, m.client.Host) + m.propertyBytes() + m.assignmentBytes()
}

func (m *streamsMember) propertyBytes() int64 {
	n := size(m.process) + sizeOf(m.rack)
	if m.endpoint != nil {
		n += size(m.endpoint.host)
	}
	for _, t := range m.tags {
		n += size(t.key, t.value)
	}
	return n
}

// warnFull logs that there is no room for further offsets, now and then: each commit may find out.
func (c *core) warnFull(now time.Time) {
	if now.Before(c.warned.Add(time.Minute)) {
		return
	}
	c.warned = now
	c.cfg.Log.Warn("refused to store offsets of further partitions: committed offsets take all memory that they may; "+
		"delete groups that are not needed, or raise 'memory'",
		"bytes_max", c.cfg.OffsetsBytesMax)
}

// MembersBytes returns what counts against Config.MembersBytesMax.
func (c *Coordinator) MembersBytes() int64 { return c.memoryBudget.Used() }

// OffsetsBytes returns what counts against Config.OffsetsBytesMax.
func (c *Coordinator) OffsetsBytes() int64 { return c.storage.Used() }
