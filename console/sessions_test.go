package console

import (
	"fmt"
	"testing"
	"time"
)

// Sessions are bounded and end in time. A user who logs in again and again ends no session of
// others.
func TestSessionsAreBounded(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	ss := newSessions(func() time.Time { return now })
	begin := func(user string) string {
		now = now.Add(time.Second)
		return ss.begin(user, digest{}, nil)
	}
	alice, first := begin("alice"), begin("user 0")
	for range sessionsPerUserMax {
		begin("user 0")
	}
	if len(ss.all) != sessionsPerUserMax+1 {
		t.Errorf("two users have %d sessions", len(ss.all))
	}
	for i := len(ss.all); i < sessionsMax; i++ {
		s := &session{id: digest{byte(i), byte(i >> 8)}, user: fmt.Sprint("user ", i), ends: now.Add(sessionLifetime)}
		ss.all[s.id] = s
	}
	begin("one too many")
	if len(ss.all) != sessionsMax || ss.find(alice) == nil || ss.find(first) != nil || ss.find("guessed") != nil {
		t.Errorf("%d sessions; alice has %v, the first of a busy user is %v", len(ss.all), ss.find(alice), ss.find(first))
	}
	if now = now.Add(sessionLifetime); ss.find(alice) != nil {
		t.Error("a session outlives its time")
	}
}

// A login leads only to pages of this server.
func TestLoginDoesNotLeadElsewhere(t *testing.T) {
	for _, next := range []string{"", "https://evil.example", "//evil.example", `/\evil.example`, "/\t/evil.example", `/a/../\evil.example`} {
		if got := localPath(next); got != "/" {
			t.Errorf("%q leads to %q", next, got)
		}
	}
	if own := "/group?id=a%2Fb"; localPath(own) != own {
		t.Errorf("%q leads to %q", own, localPath(own))
	}
}
