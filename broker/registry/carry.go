package registry

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"tidewater/schema"
)

// The methods of the requests that only brokers make. No HTTP client can send a method with a
// space.
const (
	inventoryMethod = "list schemas"
	exportMethod    = "export schemas"
	carryMethod     = "carry schemas"
	followMethod    = "follow schemas"
	expireMethod    = "expire schemas"
)

// Inventory calls schema.Registry.Inventory on the leader.
func (r *Registry) Inventory(ctx context.Context) (out schema.Inventory, err error) {
	err = r.call(ctx, inventoryMethod, nil, &out)
	return out, err
}

// Export calls schema.Registry.Export on the leader.
func (r *Registry) Export(ctx context.Context, sel schema.ExportRequest) (out []schema.CarriedVersion, err error) {
	err = r.call(ctx, exportMethod, sel, &out)
	return out, err
}

// Carry calls schema.Registry.Carry on the leader.
func (r *Registry) Carry(ctx context.Context, c schema.CarryRequest) (out schema.CarryResult, err error) {
	err = r.call(ctx, carryMethod, c, &out)
	if !c.DryRun {
		r.expireCaches(ctx) // it may have added the id of a schema that was deleted permanently
	}
	return out, err
}

func (r *Registry) call(ctx context.Context, method string, request, result any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	ctx, stop := context.WithTimeout(ctx, timeout)
	defer stop()
	a, err := r.ask(ctx, []string{method, "/", string(body), ""})
	switch {
	case err != nil:
		return err
	case a.Status == http.StatusOK:
		return json.Unmarshal(a.Body, result)
	}
	var refusal struct {
		Code    int    `json:"error_code"`
		Message string `json:"message"`
	}
	if err := json.Unmarshal(a.Body, &refusal); err != nil {
		return fmt.Errorf("the schema registry answers with status %d", a.Status)
	}
	return &schema.Error{Code: refusal.Code, Text: refusal.Message}
}

// answerCall answers a request of call.
func answerCall[Request, Result any](ctx context.Context, body string, do func(context.Context, Request) (Result, error)) schema.Answer {
	var request Request
	if err := json.Unmarshal([]byte(body), &request); err != nil {
		return schema.Refuse(&schema.Error{Code: http.StatusBadRequest, Text: err.Error()})
	}
	return schema.Tell(do(ctx, request))
}
