package share

import (
	"context"
	"errors"
	"runtime"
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

// Thousands of requests can wait for the lock of one share-partition. Whoever closes it waits, too,
// and must not keep the other groups out meanwhile.
func TestBusySharePartitionBlocksNoOtherGroup(t *testing.T) {
	for name, closes := range map[string]func(*Shares, *memory, *Partition){
		"drop": func(s *Shares, _ *memory, p *Partition) { s.drop(p) },
		"new leader": func(s *Shares, m *memory, _ *Partition) {
			_, _ = s.Open(t.Context(), key, &memory{offsets: m.offsets})
		},
	} {
		m, lead := newMemory(Reset{Earliest: true})
		s := lead()
		p, closed := openShare(t, s, m), make(chan struct{})
		p.mu.Lock()
		go func() {
			defer close(closed)
			closes(s, m, p)
		}()
		free := false
		for end := time.Now().Add(10 * time.Second); !free && time.Now().Before(end); runtime.Gosched() {
			if s.mu.TryLock() {
				free = s.byKey[key] != p
				s.mu.Unlock()
			}
		}
		p.mu.Unlock()
		if <-closed; !free {
			t.Errorf("%s: the lock of all groups is held during the wait", name)
		}
	}
}

// Acknowledgements wait outside the lock, where they delay no expiry, and can give up.
func TestAcknowledgementWaitsForItsTurnOutsideTheLock(t *testing.T) {
	m, lead := newMemory(Reset{Earliest: true})
	m.append(t, 1)
	p := openShare(t, lead(), m)
	fetchAs(t, p, "m", 1)
	acks := []Acknowledgement{{Types: []int8{Accept}}}
	ended, stop := context.WithCancel(t.Context())
	stop()
	p.acknowledging <- struct{}{}
	if err := p.Acknowledge(ended, "m", acks, false); !errors.Is(err, context.Canceled) || p.window.inFlight() != 1 {
		t.Errorf("got %v, with %d records in flight", err, p.window.inFlight())
	}
	<-p.acknowledging
	if err := p.Acknowledge(t.Context(), "m", acks, false); err != nil || p.window.inFlight() != 0 {
		t.Errorf("got %v, with %d records in flight", err, p.window.inFlight())
	}
}
