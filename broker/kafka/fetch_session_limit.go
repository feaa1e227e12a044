package kafka

import (
	"net/netip"
	"time"

	"tidewater/internal/clientnet"
	"tidewater/internal/limit/fair"
)

// Who gets a fetch session when there is no room for more.
//
//	an idle session makes room: the one unused for longest
//	  └ else one of the client that has the most, if that is more than the newcomer then has
//	      └ else there is none: the newcomer fetches in full
//
// A client is a user, or an address without a login. Of its sessions, one goes from the address
// with the most, and there from the connection with the most. A client that loses its session opens
// another one, as after a restart of the broker. It cannot push out clients that have fewer, so
// sessions do not go back and forth.

// sessionIdleMin is how long a session must be unused before any client may replace it, as in
// Kafka.
const sessionIdleMin = 2 * time.Minute

// sessionOwner is an owner of sessions. Each session counts three times: for a client, for the
// client at one address, and for one connection.
type sessionOwner struct {
	level int // the index in holders
	user  string
	from  netip.Prefix
	conn  string
}

type sessionOwners [3]sessionOwner

// sessionOwnersOf returns the holders of sessions that a client opens on a connection.
func sessionOwnersOf(c fair.Client, conn string) sessionOwners {
	from := clientnet.Of(c.Address)
	whole := sessionOwner{user: c.User}
	if c.User == "" {
		whole.from = from
	}
	return sessionOwners{whole, {1, c.User, from, ""}, {2, c.User, from, conn}}
}

// sessionUsage counts the sessions of a holder.
type sessionUsage struct {
	sessionOwner
	sessions, partitions int
}

// weigh returns the number of sessions, or of their partitions, whichever has reached its limit.
func (h *sessionUsage) weigh(partitions bool) int {
	switch {
	case h == nil:
		return 0
	case partitions:
		return h.partitions
	}
	return h.sessions
}

// count adds to the totals, and to the counts of the holders of s.
func (c *fetchSessions) count(s *fetchSession, sessions, partitions int) {
	c.partitions += partitions
	for _, h := range s.of {
		h.sessions += sessions
		if h.partitions += partitions; h.sessions == 0 {
			delete(c.held, h.sessionOwner)
		}
	}
}

// join assigns s to its holders.
func (c *fetchSessions) join(s *fetchSession, who sessionOwners) {
	for i, key := range who {
		if c.held[key] == nil {
			c.held[key] = &sessionUsage{sessionOwner: key}
		}
		s.of[i] = c.held[key]
	}
}

func (s *fetchSession) holders() (who sessionOwners) {
	for i, h := range s.of {
		who[i] = h.sessionOwner
	}
	return who
}

// exhaustedShare is the part of all partitions that a client's sessions can reach while memory is
// exhausted. With long names, all sessions take 90 MB.
const exhaustedShare = 128

// mayGrow reports whether the broker's memory allows a client more partitions in its sessions. If
// not, the client fetches in full.
func (c *fetchSessions) mayGrow(who sessionOwners, partitions int) bool {
	return !c.exhausted() || c.held[who[0]].weigh(true)+partitions <= c.partitionsMax/exhaustedShare
}

// makeRoom ends other sessions until there is space for more sessions and partitions of a client.
func (c *fetchSessions) makeRoom(who sessionOwners, sessions, partitions int, now time.Time) bool {
	if partitions > c.partitionsMax {
		return false
	}
	for {
		short := len(c.byID)+sessions <= c.sessionsMax // else sessions are short
		if short && c.partitions+partitions <= c.partitionsMax {
			return true
		}
		more := sessions
		if short {
			more = partitions
		}
		out := c.dispensable(who, short, more, now)
		if out == nil {
			return false
		}
		c.remove(out)
		c.evictions++
	}
}

// dispensable returns the session that has to end for a new one of a client, nil if there is none.
func (c *fetchSessions) dispensable(who sessionOwners, partitions bool, more int, now time.Time) (out *fetchSession) {
	oldest := c.byUse.Front()
	if oldest == nil {
		return nil
	}
	if s := oldest.Value.(*fetchSession); now.Sub(s.used) >= sessionIdleMin {
		return s
	}
	for at := oldest; at != nil; at = at.Next() {
		if s := at.Value.(*fetchSession); out == nil || s.before(out, partitions) {
			out = s
		}
	}
	for i, h := range out.of {
		if h.sessionOwner != who[i] {
			if h.weigh(partitions) > c.held[who[i]].weigh(partitions)+more {
				return out
			}
			return nil
		}
	}
	return nil
}

// before reports whether s has to end rather than a session that was unused for longer.
func (s *fetchSession) before(older *fetchSession, partitions bool) bool {
	for i, h := range s.of {
		if n := h.weigh(partitions) - older.of[i].weigh(partitions); n != 0 {
			return n > 0
		}
	}
	return false
}
