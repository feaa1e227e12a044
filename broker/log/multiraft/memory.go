package multiraft

import "sync/atomic"

// Memory limits the size of the entries in memory. All hosts of a broker share one. The limit holds
// for entries that Release has not dropped, committed or not. Beyond it, groups keep up to a
// quarter more for followers that are a little behind (keepFrom).
//
// The limit is not fair: the entry that comes first gets the space. So whoever appends for clients
// must limit them below it, as partition.Budget does. The rest is for other leaders' entries and
// for what the broker itself appends.
type Memory struct {
	max              int64
	unreleased, kept atomic.Int64
	pairs            pairBytes
	overdrawn        atomic.Bool // a group may exceed the limit (backlog.go)
}

// NewMemory returns a limit in bytes, above 0.
func NewMemory(limit int64) *Memory { return &Memory{max: limit} }

// Used returns the bytes of all entries in memory.
func (m *Memory) Used() int64 { return m.unreleased.Load() + m.kept.Load() }

// MemoryDefault is the limit of a Host or a Node without Config.Memory.
const MemoryDefault = 512 << 20

// memoryUse is the size of a shard's entries in memory, in bytes: all of them, those above their
// group's mark, and those above their group's commit index. Each contains the next one.
type memoryUse struct{ held, unreleased, uncommitted int64 }

func (u memoryUse) kept() int64 { return u.held - u.unreleased }

func (u *memoryUse) add(d memoryUse) {
	u.held += d.held
	u.unreleased += d.unreleased
	u.uncommitted += d.uncommitted
}

// unreleasedByAll returns the unreleased bytes of all shards that share the limit. Those of the
// others are as they were after their last pass.
func (s *shard) unreleasedByAll() int64 {
	return s.cfg.Memory.unreleased.Load() + s.memory.unreleased - s.told.unreleased
}

func (s *shard) keptByAll() int64 {
	return s.cfg.Memory.kept.Load() + s.memory.kept() - s.told.kept()
}

// crowded reports whether a follower has no space for more entries with data. It then drops them,
// as if the network had lost them, and the leader sends them again. While the journal is full, they
// would otherwise accumulate in memory.
func (s *shard) crowded() bool {
	unwritten, most := s.stats.unreleased.Load()-s.stats.uncommitted.Load(), s.cfg.UnwrittenBytesMax
	return s.full() || s.unreleasedByAll() > s.cfg.Memory.max+messageBytesMax ||
		most > 0 && unwritten > most && unwritten-s.stats.ledUnwritten.Load() > most/followersShare
}

// Followers always get one part in followersShare of Config.UnwrittenBytesMax. That limit does not
// stop leaders, so a client of this broker could otherwise keep all followers from accepting data.
const followersShare = 4

// countLed updates the group's part of counters.ledUnwritten and Memory.pairs.
func (g *Group) countLed() {
	g.countPair()
	n := int64(0)
	if g.lead.Leading {
		n = g.unreleased - g.uncommitted
	}
	g.shard.ledChange += n - g.ledUnwritten
	g.ledUnwritten = n
}

// tellMemory reports what has changed since the last call.
func (s *shard) tellMemory() {
	if s.ledChange != 0 {
		s.stats.ledUnwritten.Add(s.ledChange)
		s.ledChange = 0
	}
	if s.memory == s.told {
		return
	}
	s.stats.uncommitted.Add(s.memory.uncommitted - s.told.uncommitted)
	s.stats.unreleased.Add(s.memory.unreleased - s.told.unreleased)
	s.stats.held.Add(s.memory.held - s.told.held)
	s.cfg.Memory.unreleased.Add(s.memory.unreleased - s.told.unreleased)
	s.cfg.Memory.kept.Add(s.memory.kept() - s.told.kept())
	s.told = s.memory
}

// forgetEntries removes all entries of a group from memory.
func (s *shard) forgetEntries(g *Group) {
	s.memory.add(memoryUse{-g.log.bytes, -g.unreleased, -g.uncommitted})
	g.log.entries, g.log.bytes = nil, 0
	g.unreleased, g.uncommitted = 0, 0
	g.ageOverdraft(g.backlog.overdraftTicks)
	g.countLed()
}
