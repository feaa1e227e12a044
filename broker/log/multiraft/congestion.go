package multiraft

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/limit/fair"
)

// Heartbeats wait in the same queue as proposals. If clients keep that queue full, leases end
// before their renewals arrive, and no group of the shard serves readers. So slow passes of a loop
// lower the rate at which each client may propose. The other brokers get a notice, because their
// clients can cause work here, too.
const (
	// congestedTicks is the time that a lease leaves for the answer to a heartbeat.
	congestedTicks = leaseTicks - heartbeatTicks
	// A slow pass with fewer tasks and messages has another cause, such as the disk.
	congestedWorkMin = 256
	// Each client may take between rateMin and rateMax steps a second. Above that there is no limit.
	rateMin, rateMax = 250, 64_000
)

func newThrottle() *fair.Throttle {
	return &fair.Throttle{RateMin: rateMin, RateMax: rateMax, Burst: 50 * time.Millisecond}
}

// noteCongestion measures a pass from the arrival of its oldest item. A broker without others has
// no leases to protect.
func (h *Host) noteCongestion(l *shardLoop, w *work) {
	if _, alone := h.cfg.Transport.(noTransport); alone || len(w.items)+len(w.messages) < congestedWorkMin {
		return
	}
	since, now := time.Duration(l.inbox.pace.pass.Load()), time.Duration(h.now())
	if now-since <= congestedTicks*h.cfg.TickEvery || !h.throttle.Congested(h.opened.Add(since), h.opened.Add(now)) {
		return
	}
	h.congestedAt.Store(int64(now))
	for node, p := range l.shard.peers {
		if p.up {
			h.cfg.Transport.Send([]Message{CongestionNotice(h.cfg.Node, node, now-since)})
		}
	}
}

// Congested reports whether a loop was congested in the last ten seconds. It takes no lock.
func (h *Host) Congested() bool {
	at := h.congestedAt.Load()
	return at != 0 && h.now()-at < int64(fair.CalmAfter)
}

const congestedContext = "congested"

// CongestionNotice returns the message by which a broker reports a slow pass to another one. It
// goes to the host of the controller's group. It names no replica, so Raft never gets it.
func CongestionNotice(from, to int32, lasted time.Duration) Message {
	return Message{Node: to, Message: raftpb.Message{
		Type: raftpb.MsgHeartbeat, Index: uint64(from), RejectHint: uint64(lasted), Context: []byte(congestedContext)}}
}

func (h *Host) receiveNotices(messages []Message) {
	for i := range messages {
		if m := &messages[i]; m.To == 0 && string(m.Context) == congestedContext {
			t, _ := h.peerThrottles.LoadOrStore(int32(m.Index), newThrottle())
			now := h.opened.Add(time.Duration(h.now()))
			t.(*fair.Throttle).Congested(now.Add(-time.Duration(m.RejectHint)), now)
		}
	}
}

// Replicating stepBytes costs about as much as a tiny proposal. So do the ticks and heartbeats that
// keep a group awake for stepAwake.
const stepBytes, stepAwake = 64 << 10, 2 * heartbeatTicks * TickEveryDefault

// ProposalSteps returns the cost of a proposal in steps, at least 1. pause is the time since the
// group's previous proposal. A group stays awake for quiesceTicks after its last one, so a proposal
// adds up to that much time. Rare proposals to many groups therefore cost far more than as many
// proposals to one group.
func ProposalSteps(bytes int, pause time.Duration) int {
	awake := min(max(pause, 0), quiesceTicks*TickEveryDefault)
	return 1 + bytes/stepBytes + int(awake/stepAwake)
}

// ProposalDelay counts one step of a client, and returns how long the caller must wait before it.
// That is 0 unless the loops are congested and this client is among the busiest.
func (h *Host) ProposalDelay(c fair.Client) time.Duration { return h.delay(h.throttle, c) }

// PeerDelay is ProposalDelay for work that a client causes on another broker.
func (h *Host) PeerDelay(c fair.Client, node int32) time.Duration {
	if t, ok := h.peerThrottles.Load(node); ok {
		return h.delay(t.(*fair.Throttle), c)
	}
	return 0
}

func (h *Host) delay(t *fair.Throttle, c fair.Client) time.Duration {
	if !t.On() {
		return 0
	}
	delay := t.Take(h.opened.Add(time.Duration(h.now())), c.Owner(), 1)
	h.stats.throttled.Add(int64(delay))
	return delay
}

// Overloaded returns the brokers whose congestion has slowed clients here for longer than period,
// and still does.
func (h *Host) Overloaded(period time.Duration) (nodes []int32) {
	now := h.opened.Add(time.Duration(h.now()))
	if h.throttle.SlowedFor(now) > period {
		nodes = append(nodes, h.cfg.Node)
	}
	for node, t := range h.peerThrottles.Range {
		if t.(*fair.Throttle).SlowedFor(now) > period {
			nodes = append(nodes, node.(int32))
		}
	}
	return nodes
}
