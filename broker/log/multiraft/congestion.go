package multiraft

import (
	"time"

	"tidewater/internal/limit/fair"
)

// Heartbeats wait in the same queue as proposals. If clients keep that queue full, leases end
// before their renewals arrive, and no group of the shard serves readers. So slow passes of a loop
// lower the rate at which each client may propose.
const (
	// congestedTicks is the time that a lease leaves for the answer to a heartbeat.
	congestedTicks = leaseTicks - heartbeatTicks
	// A slow pass with fewer tasks and messages has another cause, such as the disk.
	congestedWorkMin = 256
)

// noteCongestion measures a pass from the arrival of its oldest item. A broker without others has
// no leases to protect.
func (h *Host) noteCongestion(l *shardLoop, w *work) {
	if _, alone := h.cfg.Transport.(noTransport); alone || len(w.items)+len(w.messages) < congestedWorkMin {
		return
	}
	since, now := time.Duration(l.inbox.pace.pass.Load()), time.Duration(h.now())
	if now-since > congestedTicks*h.cfg.TickEvery {
		h.throttle.congested(h.opened.Add(since), h.opened.Add(now))
	}
}

// ProposalDelay counts a proposal of a client, and returns how long the caller must wait before it.
// That is 0 unless the loops are congested and this client is among the busiest.
func (h *Host) ProposalDelay(c fair.Client) time.Duration {
	if !h.throttle.on.Load() {
		return 0
	}
	delay := h.throttle.take(h.opened.Add(time.Duration(h.now())), c.Owner())
	h.stats.throttled.Add(int64(delay))
	return delay
}
