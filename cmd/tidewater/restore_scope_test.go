package main

import (
	"testing"
	"time"
)

// --at takes a time with its zone or an age. It refuses a time whose zone would be a guess, and one
// in the future, which is usually a wrong zone.
func TestAtIsATimeOrAnAge(t *testing.T) {
	now := time.Date(2026, 3, 1, 14, 0, 0, 0, time.UTC)
	for _, text := range []string{"15m", "-15m", "2026-03-01T13:45:00Z", "2026-03-01T14:45:00+01:00"} {
		if at, err := parseAt(text, now); err != nil || now.Sub(at) != 15*time.Minute {
			t.Errorf("%s is %s, %v", text, at, err)
		}
	}
	for _, text := range []string{"2026-03-01T13:45:00", "2026-03-01T14:45:00Z", "yesterday"} {
		if at, err := parseAt(text, now); err == nil {
			t.Errorf("%s is accepted as %s", text, at)
		}
	}
}
