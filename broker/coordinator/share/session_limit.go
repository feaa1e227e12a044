package share

import (
	"strings"
	"time"
)

// A broker has a limited number of sessions, and of partitions in them. At the limit, a new session
// replaces an idle one. If there is none, it replaces a session of the client with the most, if
// that client has more than the new one would have. So no client can take all sessions. The member
// that loses its session gets an error for its next request, and opens another one.

// idleAfter is how long a session has to be silent, at least, before it is idle. It is not idle
// while its member may have locked records.
const idleAfter = 2 * time.Minute

// dispensable returns the session that has to end for a new one, or for further partitions in one.
func (s *Shares) dispensable(newcomer Member, client string, adds int) (Member, bool) {
	if adds > s.cfg.PartsMax {
		return Member{}, false
	}
	now := s.cfg.Now()
	s.sessionsMu.Lock()
	defer s.sessionsMu.Unlock()
	// If the limit of partitions is reached, a session counts with its partitions.
	weigh := func(*session) int { return 1 }
	more := 1
	if s.parts+adds > s.cfg.PartsMax {
		weigh, more = func(e *session) int { return len(e.parts) }, adds
	}
	of := map[string]int{} // by client
	var idle, oldest evictionCandidate
	for m, e := range s.sessions { // compared with the best so far; no two are equal
		of[e.owner.Client] += weigh(e)
		if m != newcomer && now.Sub(e.heard) > e.keep {
			idle.take(m, e)
		}
	}
	if idle.e != nil {
		return idle.m, true
	}
	most := 0
	for _, n := range of { // a maximum
		most = max(most, n)
	}
	if most <= of[client]+more {
		return Member{}, false
	}
	for m, e := range s.sessions { // as above
		if of[e.owner.Client] == most && weigh(e) > 0 {
			oldest.take(m, e)
		}
	}
	return oldest.m, true
}

// evictionCandidate selects the session whose member was silent for the longest time.
type evictionCandidate struct {
	m Member
	e *session
}

func (c *evictionCandidate) take(m Member, e *session) {
	if c.e == nil || e.heard.Before(c.e.heard) || e.heard.Equal(c.e.heard) && strings.Compare(m.Group+"\x00"+m.ID, c.m.Group+"\x00"+c.m.ID) < 0 {
		c.m, c.e = m, e
	}
}
