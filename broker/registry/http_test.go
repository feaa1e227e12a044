package registry

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"

	"tidewater/broker/peer"
	"tidewater/internal/limit/fair"
	"tidewater/schema"
	"tidewater/security/auth"
)

// The leader goes away in the middle of a request: who deletes the latest version loses no
// other one.
func TestDeletionsAreNotRepeated(t *testing.T) {
	lost, down := fmt.Errorf("ask: %w", peer.ErrLost), fmt.Errorf("ask: %w", peer.ErrDown)
	for _, c := range []struct {
		method string
		err    error
		want   bool
	}{{http.MethodDelete, lost, false}, {http.MethodDelete, down, true}, {http.MethodPost, lost, true}} {
		if got := askAgain(c.method, schema.Answer{}, c.err); got != c.want {
			t.Errorf("%s after %v: asked again %v", c.method, c.err, got)
		}
	}
}

// A client that sends and reads slowly, in as many requests as it can, leaves memory for others.
func TestMemoryIsShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shared := newMemory(nil)
		for {
			ctx, stop := context.WithTimeout(t.Context(), timeout)
			defer stop()
			share, err := shared.reserve(ctx, clientAt(1, auth.Anonymous), bodyMax)
			if err != nil {
				break
			}
			defer share.Leave()
		}
		share, err := shared.reserve(t.Context(), clientAt(2, auth.Anonymous), schema.AnswerBytesMax)
		if err != nil {
			t.Fatal(err)
		}
		share.Leave()
	})
}

func clientAt(host int, who auth.Principal) fair.Client {
	return clientOf(&http.Request{RemoteAddr: fmt.Sprintf("10.0.0.%d:1000", host)}, who)
}

func TestUserWithManyAddressesLeavesMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shared := newMemory(nil)
		ctx, stop := context.WithTimeout(t.Context(), timeout)
		defer stop()
		for host := range 8 {
			if held, err := shared.reserveFor(ctx, clientAt(host, "User:eve"), schema.AnswerBytesMax); err == nil {
				defer held.release()
			}
		}
		held, err := shared.reserveFor(ctx, clientAt(0, "User:bob"), bodyMax)
		if err != nil {
			t.Fatal(err)
		}
		defer held.release()
		if !held.growTo(schema.AnswerBytesMax) {
			t.Error("no room for a large answer")
		}
	})
}

// Otherwise strangers at many addresses could keep the whole pool while their passwords wait.
func TestLoginTakesNoMemory(t *testing.T) {
	s := &server{&Registry{memory: newMemory(nil)}, Security{Logins: &auth.Logins{}}}
	ctx, stop := context.WithCancel(t.Context())
	r, w := httptest.NewRequestWithContext(ctx, http.MethodGet, "/subjects", nil), httptest.NewRecorder()
	if _, err := s.memory.reserve(ctx, clientOf(r, auth.Anonymous), s.memory.all.Max()); err != nil {
		t.Fatal(err)
	}
	stop()
	if s.ServeHTTP(w, r); w.Code != http.StatusUnauthorized {
		t.Errorf("a full pool changes the answer to %d %s", w.Code, w.Body)
	}
}
