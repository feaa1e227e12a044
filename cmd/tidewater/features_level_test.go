package main

import "testing"

// Shows that a raise which an older broker prevents does not look like a success.
func TestRaiseNamesTheBrokerThatPreventsIt(t *testing.T) {
	if level, err := commonLevel([]brokerLevels{{broker: 1, now: 8, most: 10}, {broker: 2, now: 8, most: 9}}); level != 9 || err != nil {
		t.Errorf("level %d, %v; want 9", level, err)
	}
	if level, err := commonLevel([]brokerLevels{{broker: 1, now: 9, most: 10}, {broker: 2, now: 9, most: 9}}); err == nil {
		t.Errorf("level %d, want an error", level)
	}
}
