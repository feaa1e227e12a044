package topicconfig_test

import (
	"strings"
	"testing"
	"time"

	"tidewater/internal/topicconfig"
)

// A segment waits until either lag is reached, with the defaults and special values of KIP-1241.
func TestCopyLagFollowsKafka(t *testing.T) {
	for _, c := range []struct {
		props string
		age   time.Duration
		newer int64
		want  bool
	}{
		{"", 0, 0, false},
		{"remote.copy.lag.bytes=100", 0, 0, false}, // the time lag is 0
		{"remote.copy.lag.ms=1000", 999 * time.Millisecond, 1 << 40, true},
		{"remote.copy.lag.ms=1000", time.Second, 0, false},
		{"remote.copy.lag.ms=1000", -time.Hour, 0, false},
		{"remote.copy.lag.ms=1000 remote.copy.lag.bytes=0", 0, 0, false},
		{"remote.copy.lag.ms=1000 remote.copy.lag.bytes=100", 0, 99, true},
		{"remote.copy.lag.ms=1000 remote.copy.lag.bytes=100", 0, 100, false},
		{"remote.copy.lag.ms=1000 local.retention.bytes=100", 0, 100, false},
		{"remote.copy.lag.ms=-1 local.retention.ms=5000", 4 * time.Second, 0, true},
		{"remote.copy.lag.ms=-1 local.retention.ms=5000", 5 * time.Second, 0, false},
		{"remote.copy.lag.ms=-1 retention.ms=-1 remote.copy.lag.bytes=100", 1000 * time.Hour, 99, true},
		{"remote.copy.lag.ms=-1 retention.ms=-1", 0, 0, false}, // nothing would end the wait
	} {
		props := map[string]string{"remote.storage.enable": "true"}
		for p := range strings.FieldsSeq(c.props) {
			name, value, _ := strings.Cut(p, "=")
			props[name] = value
		}
		s, faults := topicconfig.Parse(props)
		if got := s.DelaysCopy(c.age, c.newer); got != c.want || len(faults) > 0 {
			t.Errorf("%+v: got %v, %v", c, got, faults)
		}
	}
}

// Defaults of a broker with a lag beyond local retention are refused at once. Otherwise no tiered
// topic could be created, not even that of the groups' offsets.
func TestBrokerDefaultsWithTooLongALagAreRefused(t *testing.T) {
	_, faults := topicconfig.BrokerDefaults(map[string]string{"log.remote.copy.lag.ms": "2000", "log.local.retention.ms": "1000"})
	if len(faults) != 1 || faults[0].Name != "log.remote.copy.lag.ms" {
		t.Errorf("the faults are %v", faults)
	}
}
