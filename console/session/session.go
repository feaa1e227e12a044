// Package session keeps the logins at one broker's console. They are bounded, and end with the
// process. Store.mu is the only lock.
package session

import (
	"crypto/rand"
	"crypto/sha256"
	"sync"
	"time"

	"tidewater/console/internal/oidc"
	"tidewater/security/auth"
)

const (
	// Lifetime is how long a login is valid.
	Lifetime = 12 * time.Hour
	// sessionsMax limits all sessions, and sessionsPerUserMax those of one user. At a limit, a login
	// ends the oldest session of the user who has the most.
	sessionsMax        = 2000
	sessionsPerUserMax = 20
)

// Digest is the hash of a secret. Lookups and comparisons of hashes reveal nothing by their time.
type Digest [sha256.Size]byte

// Session is a login. It never changes.
type Session struct {
	id        Digest      // of the cookie
	User      string      // empty for the admin token
	Stamp     Digest      // of the password or token: the session ends when that changes
	Grant     *oidc.Grant // instead of Stamp, for a login at the OpenID provider
	FormToken string
	ends      time.Time
}

// Principal returns the principal whose ACLs apply.
func (s *Session) Principal() auth.Principal {
	if s.User == "" {
		return auth.Anonymous
	}
	return auth.UserPrincipal(s.User)
}

// Store has the logins at this broker. It is safe for concurrent use.
type Store struct {
	now func() time.Time
	mu  sync.Mutex
	all map[Digest]*Session
}

// NewStore returns a store without sessions.
func NewStore(now func() time.Time) *Store {
	return &Store{now: now, all: map[Digest]*Session{}}
}

// Begin starts a session, and returns the value of its cookie.
func (ss *Store) Begin(user string, stamp Digest, grant *oidc.Grant) string {
	cookie := rand.Text()
	s := &Session{id: sha256.Sum256([]byte(cookie)), User: user, Stamp: stamp, Grant: grant, FormToken: rand.Text(), ends: ss.now().Add(Lifetime)}
	ss.mu.Lock()
	defer ss.mu.Unlock()
	count, oldest, busiest := map[string]int{}, map[string]*Session{}, user
	for id, o := range ss.all {
		if !ss.now().Before(o.ends) {
			delete(ss.all, id)
			continue
		}
		if count[o.User]++; count[o.User] > count[busiest] {
			busiest = o.User
		}
		if old := oldest[o.User]; old == nil || o.ends.Before(old.ends) {
			oldest[o.User] = o
		}
	}
	switch {
	case count[user] >= sessionsPerUserMax:
		delete(ss.all, oldest[user].id)
	case len(ss.all) >= sessionsMax:
		delete(ss.all, oldest[busiest].id)
	}
	ss.all[s.id] = s
	return cookie
}

// Find returns the session of a cookie, nil if there is none or it has ended.
func (ss *Store) Find(cookie string) *Session {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if s := ss.all[sha256.Sum256([]byte(cookie))]; s != nil && ss.now().Before(s.ends) {
		return s
	}
	return nil
}

// End ends a session.
func (ss *Store) End(s *Session) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	delete(ss.all, s.id)
}
