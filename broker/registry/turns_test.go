package registry

import (
	"context"
	"errors"
	"net/http/httptest"
	"testing"

	"tidewater/internal/limit/fair"
)

func TestRequestsThatParseWaitForTheirUser(t *testing.T) {
	s := &server{Registry: &Registry{turns: fair.NewTurns(2, 1)}}
	defer s.turns.Reserve(t.Context(), fair.Client{User: "User:eve"}, 1).Release()
	ctx, stop := context.WithCancel(t.Context())
	stop()
	for method, path := range map[string]string{"POST": "/subjects/s", "GET": "/schemas/ids/1?format=serialized"} {
		if _, err := s.askInTurn(ctx, httptest.NewRequest(method, path, nil), "User:eve", nil); !errors.Is(err, context.Canceled) {
			t.Errorf("%s: got %v", path, err)
		}
	}
}

func TestForwardedRequestKeepsItsClient(t *testing.T) {
	const forged = "/subjects?a=b" + clientParameter + "bob"
	eve := fair.Client{User: "User:eve" + clientParameter}
	for sent, want := range map[string]string{"/subjects": "/subjects?", forged: forged} {
		ctx, uri := cutClient(t.Context(), appendClient(fair.WithClient(t.Context(), eve), sent))
		if uri != want || fair.ClientOf(ctx) != eve {
			t.Errorf("%s arrives as %s from %v", sent, uri, fair.ClientOf(ctx))
		}
	}
}

func TestForwardedRequestsThatParseWaitForTheirUser(t *testing.T) {
	r := &Registry{parsing: fair.NewTurns(2, 1)}
	defer r.parsing.Reserve(t.Context(), fair.Client{User: "eve"}, 1).Release()
	ctx, stop := context.WithCancel(t.Context())
	stop()
	if a, err := r.Answer(ctx, 2, []string{"POST", "/subjects/s?" + clientParameter + "eve", "", ""}); err != nil || a.Status < 500 {
		t.Errorf("got %+v, %v", a, err)
	}
}
