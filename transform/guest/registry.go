package guest

// This file has the parent's side of calls to the schema registry.

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidewater/internal/loop"
)

const (
	// callsMax limits the calls for one record, and for the start. The child answers repeated
	// calls itself.
	callsMax = 200
	// Calls wait when they exceed 1,000 lookups or 10 new schemas a second, because the registry
	// works at the broker's priority.
	lookupCost, createCost, registryBurst = time.Millisecond, 100 * time.Millisecond, 5 * time.Second
	// callTimeMax is how long the registry may take before it counts as unavailable.
	callTimeMax = time.Minute
	// After stepTimeMax in the registry, a step gets no further call. Others may wait for its process.
	stepTimeMax = 5 * time.Second
)

// call is a request to the registry.
type call struct {
	kind    byte
	number  int32 // the id or the version
	subject string
	schema  Schema
}

func parseCall(kind byte, body []byte) (c call, ok bool) {
	d := decoder{rest: body}
	c.kind = kind
	if kind != kindGetSchema {
		c.subject = string(d.bytes())
	}
	if kind == kindCreate {
		c.schema = d.schema()
	} else {
		c.number = d.int32()
	}
	return c, d.ended()
}

func (c *call) ask(ctx context.Context, r Registry) (s SubjectSchema, err error) {
	switch {
	case r == nil:
		return s, errors.New("this transform has no schema registry")
	case c.kind == kindGetSchema:
		s.ID = c.number
		s.Schema, err = r.Schema(ctx, c.number)
		return s, err
	case c.kind == kindGetSubject:
		return r.Subject(ctx, c.subject, c.number)
	}
	return r.Create(ctx, c.subject, c.schema)
}

func (g *Guest) serveRegistry(ctx context.Context, kind byte, body []byte) error {
	if err := g.child.countCall(); err != nil {
		return err
	}
	c, ok := parseCall(kind, body)
	if !ok { // a module passes its schema on as bytes
		return writeMessage(g.child, kindRefusal, []byte("the schema is not in the format of the SDK"))
	}
	w, began := &g.child.watch, time.Now()
	if w.inRegistry > stepTimeMax {
		return fmt.Errorf("%w: the calls of one step took more than %v; if this repeats, make fewer", ErrUnavailable, stepTimeMax)
	}
	defer func() { w.inRegistry += time.Since(began) }()
	if err := g.paceRegistry(ctx, kind); err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, callTimeMax)
	defer cancel()
	s, err := c.ask(limited, g.host.Registry)
	switch {
	case err == nil:
		return writeMessage(g.child, kindAnswer, appendSchema(appendInts(nil, s.ID, s.Version), &s.Schema))
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, ErrUnavailable):
		return err
	case limited.Err() != nil:
		return fmt.Errorf("%w: no answer within %v", ErrUnavailable, callTimeMax)
	}
	return writeMessage(g.child, kindRefusal, []byte(err.Error()))
}

func (g *Guest) paceRegistry(ctx context.Context, kind byte) error {
	delay, cost := g.registryPace.delay(time.Now(), registryBurst), lookupCost
	if kind == kindCreate {
		cost = createCost
	}
	if g.registryPace.pay(cost); delay <= 0 {
		return nil
	}
	return loop.Sleep(ctx, delay)
}
