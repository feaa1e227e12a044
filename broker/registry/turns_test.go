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
