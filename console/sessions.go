package console

import (
	"crypto/rand"
	"crypto/sha256"
	"sync"
	"time"

	"tidewater/console/oidc"
	"tidewater/security/auth"
)

const (
	// sessionLifetime is how long a login is valid.
	sessionLifetime = 12 * time.Hour
	// sessionsMax limits all sessions, and sessionsPerUserMax those of one user. At a limit, a login
	// ends the oldest session of the user who has the most.
	sessionsMax        = 2000
	sessionsPerUserMax = 20
)

// digest is the hash of a secret. Lookups and comparisons of hashes reveal nothing by their time.
type digest [sha256.Size]byte

// session is a login. It never changes.
type session struct {
	id        digest      // of the cookie
	user      string      // empty for the admin token
	stamp     digest      // of the password or token: the session ends when that changes
	grant     *oidc.Grant // instead of stamp, for a login at the OpenID provider
	formToken string
	ends      time.Time
}

func (s *session) principal() auth.Principal {
	if s.user == "" {
		return auth.Anonymous
	}
	return auth.UserPrincipal(s.user)
}

// sessions are the logins at this broker.
type sessions struct {
	now func() time.Time
	mu  sync.Mutex
	all map[digest]*session
}

func newSessions(now func() time.Time) *sessions {
	return &sessions{now: now, all: map[digest]*session{}}
}

// begin starts a session, and returns the value of its cookie.
func (ss *sessions) begin(user string, stamp digest, grant *oidc.Grant) string {
	cookie := rand.Text()
	s := &session{id: sha256.Sum256([]byte(cookie)), user: user, stamp: stamp, grant: grant, formToken: rand.Text(), ends: ss.now().Add(sessionLifetime)}
	ss.mu.Lock()
	defer ss.mu.Unlock()
	count, oldest, busiest := map[string]int{}, map[string]*session{}, user
	for id, o := range ss.all {
		if !ss.now().Before(o.ends) {
			delete(ss.all, id)
			continue
		}
		if count[o.user]++; count[o.user] > count[busiest] {
			busiest = o.user
		}
		if old := oldest[o.user]; old == nil || o.ends.Before(old.ends) {
			oldest[o.user] = o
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

// find returns the session of a cookie, nil if there is none or it has ended.
func (ss *sessions) find(cookie string) *session {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if s := ss.all[sha256.Sum256([]byte(cookie))]; s != nil && ss.now().Before(s.ends) {
		return s
	}
	return nil
}

func (ss *sessions) end(s *session) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	delete(ss.all, s.id)
}
