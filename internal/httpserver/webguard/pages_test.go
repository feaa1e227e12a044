package webguard

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
)

// Pages check the host on the address of a container, too: DNS rebinding reaches a port that is
// published on loopback.
func TestPagesCheckTheHostOnEveryAddress(t *testing.T) {
	ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.IPv4(172, 17, 0, 2), Port: 9644})
	for host, allowed := range map[string]bool{"localhost": true, "127.0.0.1": true, "console.example": true, "evil.example": false} {
		r := httptest.NewRequestWithContext(ctx, http.MethodGet, "http://"+host+":9644/", nil)
		if err := CheckPage(r, []string{"console.example"}, "http-hosts"); (err == nil) != allowed {
			t.Errorf("host %s: %v", host, err)
		}
	}
}
