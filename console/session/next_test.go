package session

import "testing"

// A login leads only to pages of this server.
func TestLoginDoesNotLeadElsewhere(t *testing.T) {
	for _, next := range []string{"", "https://evil.example", "//evil.example", `/\evil.example`, "/\t/evil.example", `/a/../\evil.example`} {
		if got := LocalPath(next); got != "/" {
			t.Errorf("%q leads to %q", next, got)
		}
	}
	if own := "/group?id=a%2Fb"; LocalPath(own) != own {
		t.Errorf("%q leads to %q", own, LocalPath(own))
	}
}
