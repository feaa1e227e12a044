package transform

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"

	"tidewater/broker/auditlog"
	"tidewater/internal/limit/fair"
	"tidewater/schema"
	"tidewater/security/auth"
	"tidewater/transform/guest"
	"tidewater/transform/schemas"
)

// A transform's code uses the schema registry with the rights of its user, as over HTTP.

// readSchemas implements schemas.RequestFunc.
func (c *client) readSchemas(ctx context.Context, method, path string, in, out any) error {
	if !c.s.allows(&c.who, auth.Read, schema.Topic) {
		return denied("%s lacks a right on the topic %s, where schemas are", c.who.Principal, schema.Topic)
	}
	return c.askRegistry(ctx, method, path, in, out)
}

// registerSchema implements schemas.Registry.Register. It has an audit event, as over HTTP.
func (c *client) registerSchema(ctx context.Context, subject, path string, in any) error {
	from, _ := netip.ParseAddr(c.who.Host) // the event omits a missing address
	actor := auditlog.Actor{Principal: string(c.who.Principal), Address: from, Interface: auditlog.Transform, ClientID: c.id}
	done, refusal := c.s.cfg.Audit.Admit(ctx, auditlog.Change{Actor: actor})
	if refusal != nil {
		return fmt.Errorf("%w: %w", guest.ErrUnavailable, refusal)
	}
	defer done()
	var answer struct {
		ID int32 `json:"id"`
	}
	var err error
	may := func(o auth.Operation, topic string) bool { return c.s.allows(&c.who, o, topic) }
	body, _ := json.Marshal(in) // as in askRegistry
	if lacks := (schema.Change{Subject: subject, Registers: true, Body: string(body)}).Lacks(may); lacks != "" {
		err = denied("%s needs an ACL for %s", c.who.Principal, lacks)
	} else {
		err = c.askRegistry(ctx, http.MethodPost, path, in, &answer)
	}
	c.s.record(auditlog.Event{Actor: actor, Action: "subject.register-schema", Resource: auditlog.Resource{Type: "subject", Name: subject},
		Details: auditlog.Details{"id": answer.ID}}, err)
	return err
}

// askRegistry checks no rights.
func (c *client) askRegistry(ctx context.Context, method, path string, in, out any) error {
	turn := c.s.schemaCalls.Reserve(ctx, c.fairClient(), 1)
	if turn == nil {
		return fmt.Errorf("%w: %w", guest.ErrUnavailable, ctx.Err())
	}
	defer turn.Release()
	var body []byte
	if in != nil {
		body, _ = json.Marshal(in) // a schema has only texts and numbers
	}
	switch a, err := c.s.cfg.Schemas.Do(fair.WithClient(ctx, c.fairClient()), method, path, body); {
	case err != nil:
		return fmt.Errorf("%w: %w", guest.ErrUnavailable, err)
	case a.Again || a.Status >= http.StatusInternalServerError || a.Status == http.StatusTooManyRequests:
		return fmt.Errorf("%w: status %d", guest.ErrUnavailable, a.Status)
	case a.Status == http.StatusNotFound:
		return fmt.Errorf("%s: %w", path, schemas.ErrNotFound)
	case a.Status != http.StatusOK:
		return fmt.Errorf("the schema registry answered with status %d", a.Status)
	default:
		return json.Unmarshal(a.Body, out)
	}
}
