package multiraft

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"

	"tidewater/internal/record"
)

// Stats are counters since the start, and present values where noted.
type Stats struct {
	Groups    int64 // running now
	Ticking   int64 // groups with a clock now, or about to get one
	Quiesced  int64 // groups without a clock now, because they are quiesced
	Installs  int64 // replicas that began to install a snapshot
	Proposals int64
	Messages  int64 // sent to peers
	Dropped   int64 // messages from peers that were dropped because a queue was full
	Flushes   int64 // of the journal
	Writes    int64 // given to the journal
	Bytes     int64 // of entries given to the journal
	Relocated int64 // how often a group's uncommitted entries were written again
	HeldTold  int64 // entries that were reported to a machine as in the memory of a majority
	Capacity  int64 // journal.Journal.Capacity now
	Throttled int64 // the sum of Host.ProposalDelay, in nanoseconds
	// Uncommitted and Replicated are sizes in bytes now: of the entries above the commit index, and of
	// all entries in memory. At the limits in Config, proposals are refused.
	Uncommitted, Replicated int64
	Full                    bool // the journal refuses entries now
}

// counters are updated by the shards and by the journal's loop.
type counters struct {
	groups, ticking, quiesced, installs, proposals, messages, dropped, flushes, writes, bytes atomic.Int64
	relocated, uncommitted, unreleased, held, replicatedTold, capacity, throttled             atomic.Int64

	ledUnwritten atomic.Int64 // bytes of committed entries above the marks of the groups that are led here
}

func (c *counters) stats(full bool) Stats {
	return Stats{
		Groups: c.groups.Load(), Ticking: c.ticking.Load(), Proposals: c.proposals.Load(), Messages: c.messages.Load(),
		Dropped: c.dropped.Load(), Flushes: c.flushes.Load(), Writes: c.writes.Load(), Bytes: c.bytes.Load(), Full: full,
		Uncommitted: c.uncommitted.Load(), Replicated: c.held.Load(), Quiesced: c.quiesced.Load(), Installs: c.installs.Load(), Relocated: c.relocated.Load(),
		HeldTold: c.replicatedTold.Load(), Capacity: c.capacity.Load(), Throttled: c.throttled.Load(),
	}
}

// raftLogger logs what an operator may need. Lead reports elections, so their messages are dropped.
// A panic of Raft is a bug in this program.
type raftLogger struct {
	log   *slog.Logger
	group record.PartitionID
}

func (l raftLogger) Debug(...any)          {}
func (l raftLogger) Debugf(string, ...any) {}
func (l raftLogger) Info(...any)           {}
func (l raftLogger) Infof(string, ...any)  {}

func (l raftLogger) say(level slog.Level, text string) {
	l.log.Log(context.Background(), level, "raft", "partition", l.group.String(), "says", text)
}

func (l raftLogger) Warning(v ...any) { l.say(slog.LevelDebug, fmt.Sprint(v...)) }
func (l raftLogger) Error(v ...any)   { l.say(slog.LevelError, fmt.Sprint(v...)) }

func (l raftLogger) Warningf(f string, v ...any) { l.say(slog.LevelDebug, fmt.Sprintf(f, v...)) }
func (l raftLogger) Errorf(f string, v ...any)   { l.say(slog.LevelError, fmt.Sprintf(f, v...)) }

func (l raftLogger) Fatal(v ...any)            { panic(l.group.String() + ": " + fmt.Sprint(v...)) }
func (l raftLogger) Fatalf(f string, v ...any) { panic(l.group.String() + ": " + fmt.Sprintf(f, v...)) }
func (l raftLogger) Panic(v ...any)            { panic(l.group.String() + ": " + fmt.Sprint(v...)) }
func (l raftLogger) Panicf(f string, v ...any) { panic(l.group.String() + ": " + fmt.Sprintf(f, v...)) }
