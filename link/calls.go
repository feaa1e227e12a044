package link

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/guard"
	"tidewater/internal/loop"
	"tidewater/link/api"
	"tidewater/security/auth"
)

const (
	// callTimeout limits a call. Longer work is stored or split, and the command calls again.
	callTimeout = 90 * time.Second
	// callPatience is how long a call waits for the audit log, or for a leader of the controller.
	callPatience = 10 * time.Second
	callAgain    = 100 * time.Millisecond
	// callsMax limits the calls that a broker passes on at a time, for each right. Each can open
	// connections to a source. Clients that may only look cannot delay a change.
	callsMax = 8
	// valuesMax limits the values of a call, which every client with a login can send.
	valuesMax = 50_000
)

// A verb is one kind of call.
type verb struct {
	// needs is the caller's right on the cluster. Calls that need Alter are audited.
	needs auth.Operation
	// do runs on the controller's leader. l is the link that the call names; it is nil only for List
	// and Create.
	do func(s *Service, ctx context.Context, l *cluster.Link, r api.Request) (api.Response, error)
}

var verbs = map[api.Verb]verb{
	api.List:     {auth.Describe, (*Service).list},
	api.Describe: {auth.Describe, (*Service).describe},
	api.Create:   {auth.Alter, (*Service).create},
	api.Alter:    {auth.Alter, (*Service).alter},
	api.Pause:    {auth.Alter, (*Service).pause},
	api.Resume:   {auth.Alter, (*Service).resume},
	api.Delete:   {auth.Alter, (*Service).delete},

	api.Cutover:      {auth.Alter, (*Service).beginMove},
	api.Rollback:     {auth.Alter, (*Service).beginMove},
	api.Verify:       {auth.Alter, (*Service).beginVerify}, // it reads whole topics of the source
	api.MoveStatus:   {auth.Describe, (*Service).moveStatus},
	api.VerifyStatus: {auth.Describe, (*Service).verifyStatus},
}

// Answer implements kafka.Config.Links: it decodes an api.Request, and returns an api.Response.
func (s *Service) Answer(ctx context.Context, who *auth.Client, actor auditlog.Actor, request []byte) []byte {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var resp api.Response
	switch r, err := decodeCall(request); {
	case err != nil:
		resp.Error = err.Error()
	case !s.open.Load():
		resp.Error = "the broker is starting: try again"
	case verbs[r.Verb].needs == auth.Alter:
		resp = s.audited(ctx, who, actor, r)
	default:
		resp = s.call(ctx, who, r)
	}
	answer, _ := json.Marshal(resp) // it has no value that fails
	return answer
}

func decodeCall(request []byte) (r api.Request, _ error) {
	if n := bytes.Count(request, []byte(",")); n > valuesMax {
		return r, fmt.Errorf("the call has %d values, and %d are the limit: name fewer topics", n, valuesMax)
	}
	decoder := json.NewDecoder(bytes.NewReader(request))
	decoder.DisallowUnknownFields()
	if decoder.Decode(&r) != nil || verbs[r.Verb].do == nil {
		return r, errors.New("the broker does not understand the call: use the tidewater command of the brokers' version")
	}
	if r.Verb != api.List && cluster.CheckTopicName(r.Name) != nil {
		return r, fmt.Errorf("link %.140q: want a name of letters, digits, dots, hyphens and underscores", r.Name)
	}
	return r, nil
}

// audited makes a call, and records it.
func (s *Service) audited(ctx context.Context, who *auth.Client, actor auditlog.Actor, r api.Request) api.Response {
	done, refusal := s.cfg.Audit.Admit(ctx, auditlog.Change{Actor: actor, Operator: s.cfg.Authorizer.Administers(who), Patience: callPatience})
	if refusal != nil {
		return api.Response{Error: refusal.Error()}
	}
	defer done()
	resp := s.call(ctx, who, r)
	e := auditlog.Event{Actor: actor, Action: "link." + string(r.Verb), Resource: auditlog.Resource{Type: "link", Name: r.Name}, Error: resp.Error}
	switch {
	case resp.Error == "":
		// A refused request is not recorded: it can have a password in an address.
		e.Outcome, e.Details = auditlog.Success, auditlog.Details{"request": r}
	case resp.Denied:
		e.Outcome = auditlog.Denied
	case resp.Unknown:
		e.Outcome = auditlog.Unknown
	default:
		e.Outcome = auditlog.Failed
	}
	s.cfg.Audit.Record(e)
	return resp
}

// call checks the caller's right, and has the controller's leader answer.
func (s *Service) call(ctx context.Context, who *auth.Client, r api.Request) api.Response {
	if z, needs := s.cfg.Authorizer, verbs[r.Verb].needs; z != nil && !z.Allows(z.Rules(), who, needs, auth.Cluster, auth.ClusterName) {
		return api.Response{Denied: true,
			Error: fmt.Sprintf("'link %s' needs %s on the cluster, which %s lacks: ask an administrator", r.Verb, kmsg.ACLOperation(needs), who.Principal)}
	}
	turns := s.looks
	if verbs[r.Verb].needs == auth.Alter {
		turns = s.changes
	}
	if turns.Acquire(ctx, 1) != nil {
		return api.Response{Error: "the broker is busy with other calls about links: try again"}
	}
	defer turns.Release(1)
	for began := time.Now(); ; {
		resp, err := s.askLeader(ctx, r)
		switch {
		case err != nil:
			return api.Response{Unknown: true, Error: fmt.Sprintf("the controller's leader did not answer: %v", err)}
		case resp != nil:
			return *resp
		case time.Since(began) > callPatience || loop.Sleep(ctx, callAgain) != nil:
			return api.Response{Unknown: true, Error: "the controller has no leader (see 'tidewater cluster status')"}
		}
	}
}

// askLeader returns nil and no error if no leader has got the call.
func (s *Service) askLeader(ctx context.Context, r api.Request) (*api.Response, error) {
	leader := s.cfg.Controller.Leadership().Leader
	if leader == s.cfg.Node || s.cfg.Network == nil {
		return s.answerAsLeader(ctx, r)
	}
	if _, up := s.cfg.Network.Up(leader); !up {
		return nil, nil
	}
	return rpc.AskJSON[*api.Response](ctx, &rpc.LinkCall, s.cfg.Network, leader, r)
}

// answerAsLeader answers rpc.LinkCall, with nil if this broker does not lead the controller.
func (s *Service) answerAsLeader(ctx context.Context, r api.Request) (*api.Response, error) {
	if !s.leads() {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var resp api.Response
	err := guard.Call(func() (err error) {
		l := s.cfg.Controller.View().Link(r.Name)
		if l == nil && r.Verb != api.List && r.Verb != api.Create {
			return fmt.Errorf("there is no link %s (see 'tidewater link list')", r.Name)
		}
		resp, err = verbs[r.Verb].do(s, ctx, l, r)
		return err
	})
	if err != nil {
		resp = api.Response{Error: printable(err.Error()), Unknown: errors.Is(err, cluster.ErrUnknownOutcome) || ctx.Err() != nil}
	}
	return &resp, nil
}

// mirrorsNamed returns the mirrors of a link with these names, each once; all if there is no name.
func mirrorsNamed(v *cluster.View, l *cluster.Link, names []string) (found []*cluster.Mirror, _ error) {
	if len(names) == 0 {
		return v.Mirrors(l.Name), nil
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		m := mirrorOf(v, l, name)
		if m == nil {
			return nil, fmt.Errorf("link %s has no mirror topic %.250q (see 'tidewater link describe %[1]s')", l.Name, name)
		}
		found = append(found, m)
	}
	return found, nil
}
