package kafkaconfig

import (
	"strings"
	"testing"
	"time"
)

// Shows where a share group begins, and which values say nothing.
func TestShareReset(t *testing.T) {
	for _, tt := range []struct {
		value    string
		earliest bool
		back     time.Duration
		ok       bool
	}{
		{"earliest", true, 0, true},
		{"latest", false, 0, true},
		{"by_duration:PT1H", false, time.Hour, true},
		{"by_duration:P1DT2H3M4.5S", false, 26*time.Hour + 3*time.Minute + 4500*time.Millisecond, true},
		{"by_duration:P2D", false, 48 * time.Hour, true},
		{"by_duration:P", false, 0, false},
		{"by_duration:PT", false, 0, false},
		{"by_duration:P1DT", false, 0, false},
		{"by_duration:PT-1H", false, 0, false},
		{"by_duration:PT99999999999999999999H", false, 0, false},
		{"by_duration:PT" + strings.Repeat("0", 44) + "1S", false, time.Second, true},
		{"by_duration:PT" + strings.Repeat("0", 45) + "1S", false, 0, false},
		{"none", false, 0, false},
		{"", false, 0, false},
	} {
		g := Group{Own: map[string]string{"share.auto.offset.reset": tt.value}}
		if earliest, back := g.ShareReset(); earliest != tt.earliest || back != tt.back || (g.Faults() == nil) != tt.ok {
			t.Errorf("%q: earliest %v, %v back, faults %v", tt.value, earliest, back, g.Faults())
		}
	}
}
