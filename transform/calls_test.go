package transform

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"tidewater/transform/api"
	"tidewater/transform/guest"
)

func TestCallIsCountedBeforeItIsDecoded(t *testing.T) {
	var r api.Request
	err := decodeCall([]byte(`{"deployment":{"outputs":[`+strings.Repeat(`"",`, valuesMax+1)+`""]}}`), &r)
	if err == nil || r.Deployment != nil {
		t.Errorf("the call was decoded: %v", err)
	}
	if decodeCall([]byte(`{"from":"`+strings.Repeat("0", fromBytesMax+1)+`"}`), &r) == nil {
		t.Error("a huge position was accepted")
	}
}

func TestMissingFilterIsAProblem(t *testing.T) {
	s := NewService()
	s.noteUnsealed("refused")
	if all := s.problems(time.Now()); len(all) != 1 || !strings.Contains(all[0].Cause, "refused") {
		t.Errorf("the problems are %v", all)
	}
}

func TestNoMemoryTurnsTransformsOff(t *testing.T) {
	if _, _, err := newSlots(0).acquire(t.Context(), waiter{}, 1); err == nil || !strings.Contains(err.Error(), "turned off") {
		t.Errorf("got %v", err)
	}
}

func TestUserHasOneCallToTheRegistryAtATime(t *testing.T) {
	c := &client{s: NewService()}
	defer c.s.schemaCalls.Reserve(t.Context(), c.fairClient(), 1).Release()
	ctx, stop := context.WithCancel(t.Context())
	stop()
	if err := c.readSchemas(ctx, "GET", "/", nil, nil); !errors.Is(err, guest.ErrUnavailable) {
		t.Errorf("got %v", err)
	}
}
