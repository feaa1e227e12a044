package group

import (
	"encoding/hex"
	"fmt"
	"io"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// core holds the groups of one partition of __consumer_offsets. Its caller steps it and passes the
// time. The core does no I/O: it returns effects, which the caller carries out in order.
//
//	request ▸ join, sync, beat, commit … ─┬─ answer
//	alarm   ▸ due: sessions, deadlines  ──┴─ write: records in the log ▸ committed ▸ then: change, answer
type core struct {
	cfg          *Config
	memoryBudget *memoryBudget // for members
	storage      *memoryBudget // for committed offsets
	loading      bool
	// refuses is the code that answers every request, of a core without groups (Coordinator.refuse).
	refuses int16
	// dropped: this broker no longer leads the partition. Results of writes then only lead to answers.
	dropped bool
	groups  map[string]*group
	alarms  coordinator.Alarms[*group]
	effects []coordinator.Effect
	expire  time.Time // when offsets are looked through next
	warned  time.Time // by warnFull
	load    loader
	open    openOffsets
	writes  coordinator.Writes
	writer  *payer // of the running request (write_quota.go)
	// expiring has the ids of the groups that the running pass of expireOffsets has yet to check.
	expiring []string
	// renewedAll: this renewal has written all groups again. Only writes and transactions from before
	// it can add records that have to be written again.
	renewedAll bool
	// The last renewal began at renewSince, and replaces the records below renewBefore.
	renewSince    time.Time
	renewBefore   record.Offset
	renewAdvanced time.Time // when it last filled a step
	growth        coordinator.Growth
}

// write is a batch of records; then is called once, with 0 when they are
// committed, else with the code for the client.
type write struct {
	records []kv
	at      time.Time
	then    func(now time.Time, code int16)
	// base is the offset of the first record, for then.
	base record.Offset
	// txn is set for records of a producer's transaction, or its end.
	txn *txnWrite
	// refusable: a client repeats the request if a full disk refuses it (coordinator.Append).
	refusable bool
}

func newCore(cfg *Config, now time.Time) *core {
	return &core{cfg: cfg, groups: map[string]*group{}, loading: true, expire: now.Add(cfg.ExpireEvery)}
}

// Loading implements coordinator.Core.
func (c *core) Loading() bool { return c.loading }

// Dropped implements coordinator.Core.
func (c *core) Dropped() bool { return c.dropped }

// Take implements coordinator.Core.
func (c *core) Take() []coordinator.Effect {
	out := c.effects
	c.effects = nil
	return out
}

func (c *core) answer(reply func(kmsg.Response), r kmsg.Response) { c.tell(func() { reply(r) }) }

func (c *core) tell(fn func()) { c.effects = append(c.effects, coordinator.Effect{Answer: fn}) }

// write queues records of a group: either offsets, or records of other kinds, never both.
// dropUnused keeps the group until the log has answered.
func (c *core) write(g *group, now time.Time, records []kv, then func(now time.Time, code int16)) *write {
	// own counts the writes on their way that are not offsets. A renewal (renewOwn) waits for them.
	own := 0
	if !isOffset(records[0].key) {
		own = 1
	}
	g.writes++
	g.own += own
	inBatch, hasClassic := g.findClassicRecord(records)
	w := &write{records: records, at: now}
	w.then = func(now time.Time, code int16) {
		if hasClassic && code == 0 {
			g.classicRecord = recordLocation{w.base + inBatch.at, inBatch.bytes, inBatch.members}
		}
		g.writes--
		g.own -= own
		then(now, code)
		if hasClassic {
			c.noteStoredGeneration(g)
		}
	}
	c.queue(w)
	return w
}

func (c *core) queue(w *write) {
	bytes := 0
	for _, r := range w.records {
		bytes += len(r.key) + len(r.value)
	}
	renewal, then, refund := c.writes.Begin(), w.then, c.chargeWrite(w.at, len(w.records), bytes)
	w.then = func(now time.Time, code int16) {
		if code != 0 {
			refund()
		}
		c.writes.End(renewal)
		then(now, code)
	}
	c.effects = append(c.effects, coordinator.Effect{Write: w.append})
}

// append passes a write to the log. It runs outside of the core, without its lock.
func (w *write) append(log coordinator.Log, epoch record.LeaderEpoch, end coordinator.CompletionFunc) {
	done := func(err error) { end(func(now time.Time) { w.then(now, writeCode(err)) }) }
	if w.txn != nil && w.txn.end != nil {
		// A transaction marker. Refuse it if its sender knew another leader epoch than the one in which
		// this core loaded. 0: the sender named none.
		m := *w.txn.end
		if m.LeaderEpoch != 0 && m.LeaderEpoch != epoch {
			done(fmt.Errorf("%w: the marker was sent to the leader of epoch %d, this is %d", logio.ErrNotLeader, m.LeaderEpoch, epoch))
			return
		}
		m.LeaderEpoch = epoch
		log.EndTransaction(m, done)
		return
	}
	b, guard := w.txn.builder()
	for _, r := range w.records {
		b.Add(w.at.UnixMilli(), r.key, r.value)
	}
	w.records = nil // the batch has a copy, which the log counts
	coordinator.Append(log, epoch, &b, guard, w.refusable, func(base record.Offset, err error) {
		w.base = base
		done(err)
	})
}

// blocked returns the code that refuses every request for a group at the moment, or 0.
func (c *core) blocked(groupID string) int16 {
	code := c.unavailable(groupID)
	// A promote or a mount carries ids as JSON, which has only UTF-8.
	if code == 0 && c.groups[groupID] == nil && (len(groupID) > idBytesMax || !utf8.ValidString(groupID)) {
		return kerr.InvalidGroupID.Code
	}
	return code
}

// unavailable is blocked without the limit for new ids, for groups that another cluster has stored.
func (c *core) unavailable(groupID string) int16 {
	switch {
	case c.refuses != 0:
		return c.refuses
	case groupID == "":
		return kerr.InvalidGroupID.Code
	case c.dropped:
		return kerr.NotCoordinator.Code
	case c.loading:
		return kerr.CoordinatorLoadInProgress.Code
	}
	return 0
}

// newMemberID returns a prefix with a random UUID, as in Kafka. It cuts the prefix, so that the id
// has at most idBytesMax bytes.
func (c *Config) newMemberID(prefix string) string {
	const uuidBytes = 1 + 36
	prefix = prefix[:min(len(prefix), idBytesMax-uuidBytes)]
	var u [16]byte
	// The error does not matter: crypto/rand stops the process instead of returning one, and only a
	// simulation has another source.
	_, _ = io.ReadFull(c.Random, u[:])
	u[6], u[8] = u[6]&0x0f|0x40, u[8]&0x3f|0x80
	h := hex.EncodeToString(u[:])
	return prefix + "-" + h[:8] + "-" + h[8:12] + "-" + h[12:16] + "-" + h[16:20] + "-" + h[20:]
}

// Step implements coordinator.Core.
func (c *core) Step(now time.Time) {
	if c.loading || c.dropped {
		return
	}
	for g := range c.alarms.Due(now, c.cfg.Now) {
		if c.groups[g.id] == g {
			g.protocol.due(now)
			// Write what that changed, and again what failed to get into the log.
			if len(g.touched) > 0 {
				c.persist(g, now, func(time.Time, int16) {})
			}
			c.dropUnused(g)
			g.protocol.rearm()
		}
	}
	if !now.Before(c.expire) {
		c.expireOffsets(now)
	}
}

// Next implements coordinator.Core.
func (c *core) Next() time.Time {
	if c.loading || c.dropped {
		return time.Time{}
	}
	if at := c.alarms.Next(); !at.IsZero() && at.Before(c.expire) {
		return at
	}
	return c.expire
}

// syncDue starts another rebalance without the members that did not send SyncGroup in time.
func (s *classicGroup) syncDue(now time.Time) {
	for _, m := range append([]*member(nil), s.members...) {
		if m.sync == nil {
			s.forget(m)
		}
	}
	s.prepare(now)
}

// alive extends a member's session.
func (s *classicGroup) alive(m *member, now time.Time) {
	m.deadline = now.Add(m.session)
	s.c.alarms.Set(s.g, m.deadline)
}
