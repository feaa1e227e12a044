package vend

import (
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"tidewater/internal/limit/rate"
)

// A user who may create tables can name any number of new folders, and each needs a session. STS
// limits the calls of the whole account, and MinIO stores every session. So each user has a rate of
// its own, and a full cache drops a session of the user who has the most.

const (
	// sessionsMax limits the cached sessions. Each has about 3 KiB.
	sessionsMax = 5000
	// callsPerSecond is the rate of one user's calls of STS. It renews sessions of an hour for 18,000
	// tables. callsBurst allows 2,000 calls at once.
	callsPerSecond = 10
	callsBurst     = 200 * time.Second
)

// ErrTooMany means that a user has requested too many new sessions. A later request may succeed.
var ErrTooMany = errors.New("this user has requested keys for too many tables")

// userSessions has each user's sessions and rate. It is safe for concurrent use.
type userSessions struct {
	mu       sync.Mutex
	sessions map[string]map[Grant]Session // by user
	count    int                          // of all sessions
	calls    map[string]rate.Bucket       // by user; a missing one is full
}

func newUserSessions() *userSessions {
	return &userSessions{sessions: map[string]map[Grant]Session{}, calls: map[string]rate.Bucket{}}
}

// get returns a session, or the zero value.
func (s *userSessions) get(user string, g Grant) Session {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sessions[user][g]
}

func (s *userSessions) put(user string, g Grant, session Session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sessions[user] == nil {
		s.sessions[user] = map[Grant]Session{}
	}
	if _, known := s.sessions[user][g]; !known {
		s.count++
	}
	if s.sessions[user][g] = session; s.count > sessionsMax {
		s.evict(user)
	}
}

// evict drops the oldest session of the user who has the most. The caller holds s.mu.
func (s *userSessions) evict(user string) {
	for other, sessions := range s.sessions {
		if len(sessions) > len(s.sessions[user]) {
			user = other
		}
	}
	var oldest Grant
	var expires time.Time
	for g, session := range s.sessions[user] {
		if expires.IsZero() || session.Expires.Before(expires) {
			oldest, expires = g, session.Expires
		}
	}
	if delete(s.sessions[user], oldest); len(s.sessions[user]) == 0 {
		delete(s.sessions, user)
	}
	s.count--
}

// admitCall counts a call of STS, or returns ErrTooMany.
func (s *userSessions) admitCall(user string, now time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.calls, func(_ string, b rate.Bucket) bool { return b.Debt(now) == 0 })
	bucket := s.calls[user]
	if bucket.Debt(now) >= callsBurst {
		return fmt.Errorf("%w; a broker gives it %d a second: load fewer tables, or give each application its own user", ErrTooMany, callsPerSecond)
	}
	bucket.Take(now, 1, rate.Limit{PerSecond: callsPerSecond})
	s.calls[user] = bucket
	return nil
}
