package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/record"
)

// Quorum describes the controller's group, as its leader sees it. Its log has Indexes, not Offsets.
type Quorum struct {
	Leader int32  `cbor:"1,keyasint,omitempty"`
	Term   uint64 `cbor:"2,keyasint,omitempty"`
	// Committed is the last entry that a majority has.
	Committed record.Index `cbor:"3,keyasint,omitempty"`
	// Voters and Observers are the replicas with and without a vote, by broker. The vote of a replaced
	// disk counts until another replica gets it. Its Node is NoLeader.
	Voters    []QuorumReplica `cbor:"4,keyasint,omitempty"`
	Observers []QuorumReplica `cbor:"5,keyasint,omitempty"`
}

// QuorumReplica is the progress of a broker's replica of the controller.
type QuorumReplica struct {
	Node int32 `cbor:"1,keyasint,omitempty"`
	// Match is the last entry that the replica is known to have on disk.
	Match record.Index `cbor:"2,keyasint,omitempty"`
	// HeardMs is when the leader last heard from the broker. CaughtUpMs is when the replica last had
	// everything that the leader had. Both are in ms since the Unix epoch, -1 if this leader does not
	// know, and exact to a DutyEvery.
	HeardMs    int64 `cbor:"3,keyasint,omitempty"`
	CaughtUpMs int64 `cbor:"4,keyasint,omitempty"`
}

// catchUpTimes records, on the controller's leader, when each replica last had the whole log. Raft
// knows only its present progress.
type catchUpTimes struct {
	mu   sync.Mutex // held for the fields below only
	term uint64
	at   map[uint64]time.Time
	// end was the last entry of the leader's log at the time seen. A replica that has it by now had
	// everything then.
	end  record.Index
	seen time.Time
}

// look records what the leader of term sees now. self is its own replica. For a replica that does
// not answer, nothing new is known.
func (u *catchUpTimes) look(term, self uint64, replicas []multiraft.Member, answers func(multiraft.Member) bool, now time.Time) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.at == nil || u.term != term {
		u.term, u.at, u.end = term, map[uint64]time.Time{}, 0
	}
	end := record.Index(0)
	for _, r := range replicas {
		if r.Replica == self {
			end = r.Match
		}
	}
	for _, r := range replicas {
		switch {
		case !answers(r):
		case r.Match >= end:
			u.at[r.Replica] = now
		case u.end > 0 && r.Match >= u.end:
			u.at[r.Replica] = u.seen
		}
	}
	u.end, u.seen = end, now
}

// ms returns when a replica was last known to have everything, -1 for never.
func (u *catchUpTimes) ms(replica uint64) int64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	if t, ok := u.at[replica]; ok {
		return t.UnixMilli()
	}
	return -1
}

// Quorum returns the state of the group, from the controller's leader, which may be this broker.
func (c *Controller) Quorum(ctx context.Context) (Quorum, error) {
	ctx, stop := withDeadline(ctx)
	defer stop()
	l := c.Leadership()
	if l.Leading || c.cfg.Peers == nil {
		return c.quorumHere(ctx)
	}
	if l.Leader == NoLeader {
		return Quorum{}, c.noLeader()
	}
	b, err := c.callNode(ctx, l.Leader, MethodQuorum, nil)
	if err != nil {
		return Quorum{}, fmt.Errorf("%w: ask the controller, broker %d, for its quorum: %w", ErrNotController, l.Leader, err)
	}
	return decode[Quorum](b)
}

// quorumHere returns it on the leader.
func (c *Controller) quorumHere(ctx context.Context) (Quorum, error) {
	type answer struct {
		members Members
		term    uint64
		ok      bool
	}
	answered := make(chan answer, 1)
	err := c.cfg.Raft.Do(func(p Proposer) {
		term, ok := p.Leading()
		answered <- answer{p.Members(), term, ok}
	})
	if err != nil {
		return Quorum{}, fmt.Errorf("%w: %w", ErrNotController, err)
	}
	var a answer
	select {
	case a = <-answered:
	case <-c.machine.stopped:
		return Quorum{}, fmt.Errorf("%w: %w", ErrNotController, ErrClosed)
	case <-ctx.Done():
		return Quorum{}, fmt.Errorf("%w: %w", ErrNotController, ctx.Err())
	}
	if !a.ok {
		return Quorum{}, fmt.Errorf("%w: %w", ErrNotController, ErrNotReady)
	}
	now := c.cfg.Now()
	self := c.ownReplica()
	c.caught.look(a.term, self, a.members.Replicas, c.answers, now)
	q := Quorum{Leader: c.cfg.Node, Term: a.term, Committed: c.View().applied}
	brokers := c.View().Brokers()
	for _, m := range a.members.Replicas {
		b := &Broker{ID: NoLeader}
		if i := slices.IndexFunc(brokers, func(b *Broker) bool { return b.Controller == m.Replica || b.ID == c.cfg.Node && m.Replica == self }); i >= 0 {
			b = brokers[i]
		}
		r := QuorumReplica{Node: b.ID, Match: m.Match, HeardMs: c.heardMs(b, m, now), CaughtUpMs: c.caught.ms(m.Replica)}
		if slices.Contains(a.members.Voters, m.Replica) || slices.Contains(a.members.Outgoing, m.Replica) {
			q.Voters = append(q.Voters, r)
		} else if b.ID != NoLeader {
			q.Observers = append(q.Observers, r)
		}
	}
	for _, rs := range [][]QuorumReplica{q.Voters, q.Observers} {
		slices.SortFunc(rs, func(a, b QuorumReplica) int { return cmp.Compare(a.Node, b.Node) })
	}
	return q, nil
}

// ownReplica returns this broker's id in the controller's group, 1 in a cluster of one broker.
func (c *Controller) ownReplica() uint64 { return max(c.cfg.Membership.Replica, 1) }

// answers reports whether a replica's broker answers. Raft may not know that, since the group may
// be quiesced.
func (c *Controller) answers(m multiraft.Member) bool {
	if m.Active || m.Replica == c.ownReplica() {
		return true
	}
	for _, b := range c.View().Brokers() {
		if b.Controller == m.Replica && c.cfg.Peers != nil {
			_, up := c.cfg.Peers.Up(b.ID)
			return up
		}
	}
	return false
}

// heardMs returns when a broker was last heard. One that answers was heard within a heartbeat.
func (c *Controller) heardMs(b *Broker, m multiraft.Member, now time.Time) int64 {
	switch {
	case c.answers(m):
		return now.UnixMilli()
	case b.OfflineSinceMs > 0:
		return b.OfflineSinceMs
	}
	return -1
}

func (c *Controller) handleQuorum(ctx context.Context, _ int32, _ []byte) ([]byte, error) {
	q, err := c.quorumHere(ctx)
	if err != nil {
		return nil, err
	}
	return encode(q), nil
}
