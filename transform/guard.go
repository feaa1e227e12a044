package transform

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"

	"tidewater/broker/cluster"
	"tidewater/security/auth"
)

// fatalError is an error after which a transform cannot go on without a person.
type fatalError struct {
	cause  string // what has happened, and what to do
	detail string // may quote a record
}

func (s *fatalError) Error() string { return s.cause }

func stopf(format string, args ...any) *fatalError {
	return &fatalError{cause: fmt.Sprintf(format, args...)}
}

const (
	// detailBytesMax limits what the controller and a dead letter keep of a reason.
	detailBytesMax = 1000
	// stopTimeout limits the wait for the controller. The cause is found again later.
	stopTimeout = 5 * time.Second
)

// guard stops the transforms that have lost a topic, their user or a right. The controller's leader
// does it, because such a transform may have no partition anywhere. The Kafka API has already begun
// to refuse its requests.
func (s *Service) guard(ctx context.Context, v *cluster.View) {
	if l := s.cfg.Controller.Leadership(); !l.Leading || !l.Ready || v.Restoring() {
		return
	}
	for _, t := range v.Transforms() {
		if t.State != cluster.TransformRunning {
			continue
		}
		if why := s.lacks(v, t); why != nil && s.halt(ctx, t, why) != nil {
			return // one cause usually fails all of them
		}
	}
}

// lacks returns why a transform cannot run, or nil.
func (s *Service) lacks(v *cluster.View, t *cluster.Transform) *fatalError {
	if _, exists := s.cfg.Password(t.User.Principal.User()); t.User.ByPassword && !exists {
		return stopf("its user %s was deleted: deploy the transform again, as another user", t.User.Principal)
	}
	if t.EnvLost {
		return &fatalError{cause: cluster.CauseEnvLost}
	}
	if t.OwnDeploy && !s.cfg.Authorizer.MayDeploy(&t.User, t.Name) {
		return stopf("its user %s has lost the right to deploy it: allow that and resume it, or deploy it as another user", t.User.Principal)
	}
	if v.Topic(t.Input.ID) == nil {
		return stopf("its input %s was deleted, replaced or unmounted: restore or mount that topic, or deploy the transform again, with --from", t.Input.Name)
	}
	if !s.allows(&t.User, auth.Read, t.Input.Name) {
		return stopf("its user %s lacks the right to read topic %s: allow that, and resume the transform", t.User.Principal, t.Input.Name)
	}
	for _, out := range t.Written() {
		if v.Topic(out.ID) == nil {
			return stopf("its topic %s was deleted, replaced or unmounted: deploy the transform again. "+
				"It keeps its position; 'tidewater transform resume --from earliest' then writes all output again, to all its topics", out.Name)
		}
		if !s.allows(&t.User, auth.Write, out.Name) {
			return stopf("its user %s lacks the right to write topic %s: allow that, and resume the transform", t.User.Principal, out.Name)
		}
	}
	return nil
}

// allows reports whether a client may do o to a topic.
func (s *Service) allows(who *auth.Client, o auth.Operation, topic string) bool {
	z := s.cfg.Authorizer
	return z == nil || z.Allows(z.Rules(), who, o, auth.Topic, topic)
}

// halt records that a transform has stopped, unless it has changed since t.
func (s *Service) halt(ctx context.Context, t *cluster.Transform, why *fatalError) error {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	stopped := *t
	stopped.State, stopped.Cause, stopped.Detail = cluster.TransformStopped, why.cause, printable(why.detail, detailBytesMax)
	// These texts count for the user. Those of many transforms would fill the room of other users.
	asUser, stop := context.WithTimeout(ctx, stopTimeout/5)
	defer stop()
	_, err := s.setFor(asUser, &t.User, stopped)
	if errors.Is(err, cluster.ErrPolicy) {
		s.printCause(&stopped)
		stopped.Cause, stopped.Detail = "there is no room to store why: see 'tidewater transform logs', or the brokers' logs", ""
	}
	// A stop must not wait for the user's other changes. The revision keeps it from applying twice.
	if errors.Is(err, cluster.ErrPolicy) || err != nil && asUser.Err() != nil {
		_, err = s.cfg.Controller.SetTransform(ctx, stopped)
	}
	if errors.Is(err, cluster.ErrTransformChanged) {
		return nil
	}
	if err == nil {
		s.cfg.Log.Warn("transform stopped", "transform", t.Name, "cause", why.cause)
	}
	return err
}

// printCause adds to a transform's log why it has stopped, if it has run on this broker.
func (s *Service) printCause(t *cluster.Transform) {
	s.mu.Lock()
	h := s.histories[t.Name]
	s.mu.Unlock()
	if h != nil && h.input == t.Input {
		h.print(true, "tidewater: "+t.Cause+". "+t.Detail)
	}
}

// printable returns at most bytesMax of a text that untrusted code has made, without the characters
// that control a terminal.
func printable(text string, bytesMax int) string {
	if len(text) > bytesMax {
		text = text[:bytesMax] + "…"
	}
	return strings.Map(func(r rune) rune {
		if unicode.IsGraphic(r) {
			return r
		}
		return ' '
	}, strings.ToValidUTF8(text, ""))
}
