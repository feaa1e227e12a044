package tidewatertest

import (
	"strings"
	"testing"
)

func TestStartWithoutMainNamesTheRemedy(t *testing.T) {
	mainCalled = false
	defer func() { mainCalled = true }()
	if _, err := start(t, options{brokers: 1}); err == nil || !strings.Contains(err.Error(), "tidewatertest.Main()") {
		t.Errorf("got %v, want the TestMain to add", err)
	}
}

func TestWrongOptionsAreNamed(t *testing.T) {
	for want, o := range map[string]options{
		"0 brokers":          {},
		"setting no-such":    {1, []setting{{"no-such", "1"}}},
		"setting memory":     {1, []setting{{"memory", "much"}}},
		"the option Brokers": {1, []setting{{"node-id", "7"}}},
		"memory: 1024 bytes": {3, []setting{{"memory", "1KiB"}}},
	} {
		if _, err := start(t, o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// One broker gets the directory, and waits for the two that have failed.
func TestFailedStartOfOneBrokerEndsTheOthers(t *testing.T) {
	dir := t.TempDir()
	if _, err := start(t, options{3, []setting{{"data-dir", dir}}}); err == nil || !strings.Contains(err.Error(), dir) {
		t.Errorf("got %v, want the directory that is in use", err)
	}
}
