package share

import (
	"testing"
	"time"
)

func TestChangeOfASessionDoesNotLockSharePartitions(t *testing.T) {
	s, free := New(Config{Group: func(string) Group { return Group{} }}), false
	s.cfg.Now = func() time.Time { // Enter reads the clock while it changes the session
		if free = s.mu.TryLock(); free {
			s.mu.Unlock()
		}
		return time.Time{}
	}
	if _, err := s.Enter(Member{"g", "m"}, Opening, Owner{}, nil, nil); err != nil || !free {
		t.Errorf("the lock was free: %v; error: %v", free, err)
	}
}
