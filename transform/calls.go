package transform

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/internal/phrase"
	"tidewater/security/auth"
	"tidewater/transform/api"
)

const (
	// callTimeout limits a call. Most of a deploy is the compilation of a module.
	callTimeout = 90 * time.Second
	// callPatience is how long a call waits for a leader, a coordinator or the audit log.
	callPatience = 10 * time.Second
	// valuesMax limits the outputs, variables and offsets of a call together.
	valuesMax = 50_000
	// fromBytesMax limits the position of a call, which its audit event repeats.
	fromBytesMax = 20 * valuesMax
)

func denied(format string, args ...any) error {
	return &api.Error{Text: fmt.Sprintf(format, args...), Denied: true}
}

// caller is a call in progress, and the client that makes it.
type caller struct {
	*client
	req  api.Request
	resp api.Response
}

// Answer implements kafka.Config.Transforms: it decodes an api.Request, and returns an
// api.Response.
func (s *Service) Answer(ctx context.Context, who *auth.Client, actor auditlog.Actor, request []byte) []byte {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var c caller
	err := decodeCall(request, &c.req)
	switch {
	case err != nil:
	case !s.open.Load():
		err = errors.New("the broker is starting: try again")
	default:
		if c.req.Verb != api.List && c.req.Verb != api.Test {
			err = checkName(c.req.Name)
		}
		if c.client = s.newClient(*who, printable(c.req.Name, nameBytesMax)); err == nil {
			err = c.do(ctx, actor)
		}
	}
	if refusal := (*api.Error)(nil); err != nil {
		c.resp = api.Response{Error: phrase.Message(err.Error()), Denied: errors.As(err, &refusal) && refusal.Denied}
	}
	// What the caller's own code has said can have secrets, so it is not in the audit event.
	if why := (*fatalError)(nil); errors.As(err, &why) && why.detail != "" {
		c.resp.Error += ": " + why.detail
	}
	answer, _ := json.Marshal(c.resp) // it has no value that fails
	return answer
}

// decodeCall counts the values of a call before it decodes them: every client with a login gets
// this far. The Kafka API has charged them to the client's memory.
func decodeCall(request []byte, into *api.Request) error {
	if n := bytes.Count(request, []byte(",")); n > valuesMax {
		return fmt.Errorf("the call has %d values, and %d are the limit: name fewer variables or offsets", n, valuesMax)
	}
	decoder := json.NewDecoder(bytes.NewReader(request))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(into); err != nil {
		return fmt.Errorf("the broker does not understand the call (%.200v): use the tidewater command of the brokers' version", err)
	}
	if len(into.From) > fromBytesMax {
		return fmt.Errorf("--from has %d bytes, and %d are the limit: name fewer offsets", len(into.From), fromBytesMax)
	}
	return nil
}

// nameBytesMax limits the name of a transform.
const nameBytesMax = 128

func checkName(name string) error {
	if len(name) > nameBytesMax || cluster.CheckTopicName(name) != nil {
		return fmt.Errorf("transform %.140q: want a name of 1 to %d letters, digits, dots, hyphens and underscores", name, nameBytesMax)
	}
	return nil
}

func (c *caller) do(ctx context.Context, actor auditlog.Actor) error {
	switch c.req.Verb {
	case api.List:
		for _, t := range c.s.cfg.Controller.View().Transforms() {
			if c.sees(t) {
				c.resp.Transforms = append(c.resp.Transforms, c.summary(t))
			}
		}
		return nil
	case api.Describe:
		return c.describe(ctx)
	case api.Logs:
		return c.logs(ctx)
	case api.Test:
		return c.test(ctx, actor)
	case api.Deploy:
		return c.change(ctx, actor, c.deploy)
	case api.Pause:
		return c.change(ctx, actor, c.pause)
	case api.Resume:
		return c.change(ctx, actor, c.resume)
	case api.Delete:
		return c.change(ctx, actor, c.delete)
	}
	return fmt.Errorf("the broker does not know the call %.40q: use the tidewater command of the brokers' version", c.req.Verb)
}

// change checks the caller's right, makes a change, and records it. do gets the transform as it is,
// nil if there is none, and returns it as it is afterwards.
func (c *caller) change(ctx context.Context, actor auditlog.Actor, do func(context.Context, *cluster.Transform) (*cluster.Transform, error)) (err error) {
	z := c.s.cfg.Authorizer
	done, refusal := c.s.cfg.Audit.Admit(ctx, auditlog.Change{Actor: actor, Operator: z.Administers(&c.who), Patience: callPatience})
	if refusal != nil {
		return refusal
	}
	defer done()
	var now *cluster.Transform
	defer func() {
		c.s.record(auditlog.Event{Actor: actor, Action: "transform." + string(c.req.Verb), Resource: auditlog.Resource{Type: "transform", Name: c.req.Name},
			Details: c.details(now)}, err)
	}()
	if !z.MayDeploy(&c.who, c.req.Name) {
		return denied("%s may not deploy or control transform %s: an administrator allows that with 'tidewater acl allow %[1]s --transform %[2]s'",
			c.who.Principal, c.req.Name)
	}
	v, err := c.s.cfg.Controller.Fresh(ctx)
	if err != nil {
		return err
	}
	old := v.Transform(c.req.Name)
	if old == nil && c.req.Verb != api.Deploy {
		return c.unknown()
	}
	if now, err = do(ctx, old); now != nil {
		c.resp.Transforms = []api.Transform{c.summary(now)}
	}
	return err
}

// details returns what the audit log says about a change. Values of the environment may be secret.
func (c *caller) details(now *cluster.Transform) auditlog.Details {
	d := auditlog.Details{}
	if c.req.From != "" {
		d["from"] = c.req.From
	}
	if c.req.Verb == api.Deploy && now != nil {
		t := c.summary(now)
		maps.Copy(d, auditlog.Details{"version": t.Version, "sha256": t.SHA256, "user": t.User, "input": t.Input, "outputs": t.Outputs,
			"dead_letter": t.DeadLetter, "env": slices.Sorted(maps.Keys(now.Env))})
	}
	return d
}

// partialError is the error of a change of which a part was made.
type partialError struct{ error }

func (p partialError) Unwrap() error { return p.error }

// record records the event of a change that has ended with err.
func (s *Service) record(e auditlog.Event, err error) {
	var refusal *api.Error
	switch {
	case err == nil, errors.As(err, new(partialError)):
		e.Outcome = auditlog.Success
	case errors.As(err, &refusal) && refusal.Denied:
		e.Outcome = auditlog.Denied
	case errors.Is(err, cluster.ErrUnknownOutcome), errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		e.Outcome = auditlog.Unknown
	default:
		e.Outcome = auditlog.Failed
	}
	if err != nil {
		e.Error = err.Error()
	}
	s.cfg.Audit.Record(e)
}

// sees reports whether the caller may know of a transform. Its definition, errors and log name all
// its topics, so a reader of the input must also see the others.
func (c *caller) sees(t *cluster.Transform) bool {
	hidden := func(topic string) bool { return topic != "" && !c.s.allows(&c.who, auth.Describe, topic) }
	return c.s.cfg.Authorizer.MayDeploy(&c.who, t.Name) ||
		c.s.allows(&c.who, auth.Read, t.Input.Name) && !hidden(t.DeadLetter.Name) && !slices.ContainsFunc(c.s.program(t).Outputs, hidden)
}

// find returns the transform that the call names. The error does not reveal whether a hidden one
// exists.
func (c *caller) find(ctx context.Context) (*cluster.Transform, error) {
	// Another broker may have answered the deploy a moment ago. Without a leader of the controller,
	// this broker's view still helps an operator.
	fresh, cancel := context.WithTimeout(ctx, openPatience)
	defer cancel()
	_, _ = c.s.cfg.Controller.Fresh(fresh)
	if t := c.s.cfg.Controller.View().Transform(c.req.Name); t != nil && c.sees(t) {
		return t, nil
	}
	return nil, c.unknown()
}

func (c *caller) unknown() error {
	return fmt.Errorf("there is no transform %s that %s may see (see 'tidewater transform list')", c.req.Name, c.who.Principal)
}

// summary describes a transform by its definition alone.
func (c *caller) summary(t *cluster.Transform) api.Transform {
	out := api.Transform{Name: t.Name, State: api.Stopped, Cause: t.Cause, Version: t.Version, Deployed: time.UnixMilli(t.DeployedMs).UTC(),
		User: string(t.User.Principal), Language: t.Language, SHA256: hex.EncodeToString([]byte(t.Digest)), MemoryBytes: t.MemoryBytes,
		Input: t.Input.Name, Outputs: c.s.program(t).Outputs, DeadLetter: t.DeadLetter.Name}
	switch t.State {
	case cluster.TransformRunning:
		out.State = api.Running
	case cluster.TransformPaused:
		out.State = api.Paused
	}
	if c.s.allows(&c.who, auth.Read, t.Input.Name) {
		out.Detail = t.Detail
	}
	return out
}
