package kafka

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestThrottledConsumersAreBoundedAndExpire(t *testing.T) {
	s, now := new(Server), time.Unix(1e9, 0)
	for i := range 2 * throttledMax {
		s.throttled.add(Consumer{ClientID: fmt.Sprint(i, strings.Repeat("x", 1000))}, now)
	}
	s.throttled.add(Consumer{ClientID: "last"}, now.Add(time.Minute))
	if got := s.ThrottledConsumers(now); len(got) != throttledMax || len(got[0].ClientID) > ThrottledIDBytesMax {
		t.Errorf("%d consumers are remembered, one with an id of %d bytes", len(got), len(got[0].ClientID))
	}
	if got := s.ThrottledConsumers(now.Add(time.Minute)); len(got) != 1 || got[0].ClientID != "last" {
		t.Errorf("a minute later: %v", got)
	}
}
