package multiraft

import (
	"time"

	"tidewater/internal/limit/fair"
)

// Heartbeats wait in the same queue as proposals. If clients keep that queue full, leases end before
// their renewals arrive, and no group of the shard serves readers. So slow passes of a loop lower
// the rate at which each client may propose.
const (
	// congestedTicks is the time that a lease leaves for the answer to a heartbeat.
	congestedTicks = leaseTicks - heartbeatTicks
	// A slow pass with fewer tasks and messages has another cause, such as the disk.
	congestedWorkMin = 256
)

// Admit precedes a proposal of a client. It waits while the loops are congested and this client is
// among the busiest. Tasks and state machines must not call it.
func (h *Host) Admit(c fair.Client) {
	if waited := h.throttle.wait(c); waited > 0 {
		h.stats.throttled.Add(int64(waited))
	}
}

// noteCongestion measures a pass from the arrival of its oldest item. A broker without others has
// no leases to protect.
func (h *Host) noteCongestion(l *shardLoop, w *work) {
	if _, alone := h.cfg.Transport.(noTransport); alone || len(w.items)+len(w.messages) < congestedWorkMin {
		return
	}
	if took := time.Duration(h.now() - l.inbox.pace.pass.Load()); took > congestedTicks*h.cfg.TickEvery {
		now := time.Now()
		h.throttle.congested(now.Add(-took), now)
	}
}
