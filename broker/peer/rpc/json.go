package rpc

import (
	"context"
	"encoding/json"
	"fmt"
)

// JSON turns a handler of typed messages into one for a call whose request and answer are JSON.
// A request that does not decode fails with ErrMessage.
func JSON[Request, Answer any](handle func(context.Context, Request) (Answer, error)) func(context.Context, int32, []byte) ([]byte, error) {
	return func(ctx context.Context, _ int32, request []byte) ([]byte, error) {
		var r Request
		if err := json.Unmarshal(request, &r); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrMessage, err)
		}
		answer, err := handle(ctx, r)
		if err != nil {
			return nil, err
		}
		return json.Marshal(answer)
	}
}

// AskJSON is Call.Ask for a call whose request and answer are JSON.
func AskJSON[Answer any](ctx context.Context, c *Call[[]byte, []byte], n Network, node int32, request any) (answer Answer, _ error) {
	body, err := json.Marshal(request)
	if err != nil {
		return answer, err
	}
	if body, err = c.Ask(ctx, n, node, body); err != nil {
		return answer, err
	}
	err = json.Unmarshal(body, &answer)
	return answer, err
}
