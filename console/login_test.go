package console

import "testing"

// A login leads only to pages of this server.
func TestLoginDoesNotLeadElsewhere(t *testing.T) {
	for _, next := range []string{"", "https://evil.example", "//evil.example", `/\evil.example`, "/\t/evil.example", `/a/../\evil.example`} {
		if got := localPath(next); got != "/" {
			t.Errorf("%q leads to %q", next, got)
		}
	}
	if own := "/group?id=a%2Fb"; localPath(own) != own {
		t.Errorf("%q leads to %q", own, localPath(own))
	}
}
