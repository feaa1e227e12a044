package main

import (
	"testing"
	"time"
)

// The relay passes 200 MB/s in all, and an idle time earns little credit.
func TestSlowRelayKeepsItsRate(t *testing.T) {
	var r slowRelay
	now := time.Unix(1000, 0)
	for range 2 {
		r.reserve(now, slowBytesPerSecond/2)
		if wait := r.reserve(now, slowBytesPerSecond/2); wait != time.Second-slowCredit {
			t.Errorf("the bytes of one second wait %s", wait)
		}
		now = now.Add(time.Hour)
	}
}
