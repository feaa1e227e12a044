package session

import (
	"fmt"
	"testing"
	"time"
)

// Sessions are bounded and end in time. A user who logs in again and again ends no session of
// others.
func TestSessionsAreBounded(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	ss := NewStore(func() time.Time { return now })
	begin := func(user string) string {
		now = now.Add(time.Second)
		return ss.Begin(user, Digest{}, nil)
	}
	alice, first := begin("alice"), begin("user 0")
	for range sessionsPerUserMax {
		begin("user 0")
	}
	if len(ss.all) != sessionsPerUserMax+1 {
		t.Errorf("two users have %d sessions", len(ss.all))
	}
	for i := len(ss.all); i < sessionsMax; i++ {
		s := &Session{id: Digest{byte(i), byte(i >> 8)}, User: fmt.Sprint("user ", i), ends: now.Add(Lifetime)}
		ss.all[s.id] = s
	}
	begin("one too many")
	if len(ss.all) != sessionsMax || ss.Find(alice) == nil || ss.Find(first) != nil || ss.Find("guessed") != nil {
		t.Errorf("%d sessions; alice has %v, the first of a busy user is %v", len(ss.all), ss.Find(alice), ss.Find(first))
	}
	if now = now.Add(Lifetime); ss.Find(alice) != nil {
		t.Error("a session outlives its time")
	}
}
