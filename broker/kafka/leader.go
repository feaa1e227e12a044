package kafka

import (
	"context"
	"slices"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/loop"
	"tidewater/internal/record"
)

// leaderAndEpoch is the leader of a partition and its epoch. node is -1 if the leader is not known.
type leaderAndEpoch struct {
	node  int32
	epoch record.LeaderEpoch
}

// leaders finds the broker that a client should use for a partition: its leader, or a replica in
// the client's rack. The fields are those of Config.
type leaders struct {
	self     int32
	view     func() View
	replicas Partitions
	followed FollowedTopics
	up       func(node int32) bool
	answers  func(ctx context.Context, node int32) bool
}

func newLeaders(cfg *Config) *leaders {
	return &leaders{self: cfg.NodeID, view: cfg.View, replicas: cfg.Partitions, followed: cfg.Followed, up: cfg.Alive, answers: cfg.Answers}
}

// leader returns the newest leader that this broker knows: from its own replica, which hears
// elections, or from the controller. Only the replica knows whether this broker still leads.
func (ls *leaders) leader(id record.PartitionID, p *cluster.Partition) leaderAndEpoch {
	if l, ok := ls.followed.leader(id); ok {
		return l
	}
	node, epoch := ls.replicas.Leader(id)
	switch hosted := epoch >= 0; {
	case node >= 0 && epoch > p.LeaderEpoch:
		return leaderAndEpoch{node, epoch}
	case hosted && node != ls.self && p.Leader == ls.self:
		return leaderAndEpoch{cluster.NoLeader, p.LeaderEpoch}
	}
	return leaderAndEpoch{p.Leader, p.LeaderEpoch}
}

// leaderHints finds the leaders for one answer.
type leaderHints struct {
	ctx        context.Context
	until      time.Time    // leaders that are not known by then are left out
	named      []int32      // the leaders that were found
	recent     *recentWaits // nil unless it comes from newMetadataHints
	quotaUsage *quotaUsage  // of the request: its time does not count while the answer waits
}

const (
	// hintWait is how long an answer that refers a client to another broker waits until the leader is
	// known. An election after the loss of a leader, or a transfer of leadership, takes less. Without
	// the leader, the client has to ask for metadata, which some clients do only every few seconds.
	hintWait  = 700 * time.Millisecond
	hintEvery = 5 * time.Millisecond
	// metadataWait is how long an answer to Metadata waits for elections. It is longer than an election
	// takes on a busy machine: after an answer without a leader, a client may ask again only after five
	// seconds (MetadataMinAge of franz-go).
	metadataWait = 2 * time.Second
)

func newLeaderHints(ctx context.Context, r *request, wait time.Duration) *leaderHints {
	return &leaderHints{ctx: ctx, until: time.Now().Add(wait), quotaUsage: r.quotaUsage}
}

// recentWaits keeps the waits of one connection's requests from adding up. After a failover,
// librdkafka sends over a hundred FindCoordinator requests, and its next Fetch comes behind them.
// Only the connection's writer uses it.
type recentWaits struct {
	// there lists the brokers that have answered, and took is how long they needed together. The
	// connection reuses their answers for the same time, until thereUntil.
	there      []int32
	took       time.Duration
	thereUntil time.Time
	// gaveUp is when a wait for an election ran out. The next wait begins metadataWait later.
	gaveUp time.Time
}

// newMetadataHints returns the hints for livingLeader.
func newMetadataHints(ctx context.Context, r *request) *leaderHints {
	h, now := newLeaderHints(ctx, r, metadataWait), time.Now()
	if h.recent = new(recentWaits); r.from != nil {
		h.recent = &r.from.recentWaits
	}
	if !now.Before(h.recent.thereUntil) {
		h.recent.there, h.recent.took = h.recent.there[:0], 0
	}
	if now.Sub(h.recent.gaveUp) < metadataWait {
		h.until = h.recent.gaveUp
	}
	return h
}

// sleep waits a moment before the next check. It returns false if the client is gone.
func (h *leaderHints) sleep() bool {
	h.quotaUsage.stop()
	defer h.quotaUsage.start()
	return loop.Sleep(h.ctx, hintEvery) == nil
}

// awaitLeader waits, within bounds, while this broker's replica knows no leader, or while
// leadership is being transferred. A broker that is cut off never hears of one, so the wait is
// limited for the whole answer.
func (ls *leaders) awaitLeader(h *leaderHints, id record.PartitionID, p *cluster.Partition) {
	for {
		node, epoch := ls.replicas.Leader(id)
		hosted := epoch >= 0
		if !hosted || node >= 0 && node != ls.self || !ls.electable(p) || time.Now().After(h.until) {
			return
		}
		if !h.sleep() {
			return
		}
	}
}

// livingLeader returns the leader, if its broker is up. While there is none and enough replicas are
// up to elect one, it waits, within bounds. Then node is -1.
func (ls *leaders) livingLeader(h *leaderHints, id record.PartitionID, p *cluster.Partition) leaderAndEpoch {
	for {
		l := ls.leader(id, p)
		if l.node >= 0 && ls.there(h, l.node) {
			return l
		}
		l.node = cluster.NoLeader
		if !ls.electable(p) && !ls.followed.has(id) {
			return l
		}
		if !time.Now().Before(h.until) {
			h.recent.gaveUp = h.until
			return l
		}
		if !h.sleep() {
			return l
		}
		if t := ls.view().Topic(id.Topic); t != nil && int(id.Partition) < len(t.Partitions) {
			p = &t.Partitions[id.Partition]
		}
	}
}

// electable reports whether enough replicas of a partition are up to elect a leader, as far as this
// broker knows.
func (ls *leaders) electable(p *cluster.Partition) bool {
	up := 0
	for _, r := range p.Replicas {
		if ls.alive(r.Node) {
			up++
		}
	}
	return up > len(p.Replicas)/2
}

// there reports whether a broker answers now. A client whose broker was killed asks another one
// within a millisecond, and that one may not have noticed the loss yet.
func (ls *leaders) there(h *leaderHints, node int32) bool {
	w := h.recent
	if node == ls.self || slices.Contains(w.there, node) {
		return ls.alive(node)
	}
	asked := time.Now()
	if !ls.alive(node) || ls.answers != nil && !ls.answers(h.ctx, node) {
		return false
	}
	w.there, w.took = append(w.there, node), w.took+time.Since(asked)
	w.thereUntil = time.Now().Add(w.took)
	return true
}

// alive reports whether a broker is up, as far as this one knows.
func (ls *leaders) alive(node int32) bool {
	return node == ls.self || ls.up == nil || ls.up(node)
}

// preferred returns the replica from which a consumer in rack should read (KIP-392). It is one in
// that rack that keeps up with the leader, if the leader is in another rack. -1 is the leader
// itself.
func (ls *leaders) preferred(rack string, id record.PartitionID, p *cluster.Partition) int32 {
	if rack == "" || len(p.Replicas) < 2 {
		return -1
	}
	found := int32(-1)
	for _, b := range ls.view().Brokers() {
		if b.Rack != rack || !slices.ContainsFunc(p.Replicas, func(r cluster.Replica) bool { return r.Node == b.ID }) {
			continue
		}
		if b.ID == ls.self {
			return -1
		}
		if found < 0 && ls.alive(b.ID) && ls.replicas.InStep(id, b.ID) {
			found = b.ID
		}
	}
	return found
}
