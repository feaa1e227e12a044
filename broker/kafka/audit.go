package kafka

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/internal/logio"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/security/auth"
)

// Every change has an event in the audit log, so a client that makes too many changes is slowed
// down (auditlog.Log.Admit). The steps grow with its debt:
//
//  1. The response to a change has a throttle time (KIP-219).
//  2. The next change waits on its connection, for at most changePatience.
//  3. A change that would wait longer is not made. It gets THROTTLING_QUOTA_EXCEEDED if its API has
//     that error (KIP-599). Otherwise its connection is closed, and the client tries again.
const (
	// changePatience is below the 30 seconds after which most clients give up a request.
	changePatience = 10 * time.Second
	// autoCreatePatience is shorter, because the client waits for the metadata of other topics, too.
	autoCreatePatience = time.Second
)

// handleAudited answers a request whose API can change the cluster, and records its changes before
// the response is written. It returns nil if the connection must end. Only the writer calls it.
func (c *conn) handleAudited(x *exchange, live, patience context.Context) kmsg.Response {
	log, r := c.s.cfg.Audit, &x.request
	change := changeOf(r, changePatience)
	r.audited = true
	change.Named = x.decoded.bytes / namedBytes
	topicName := func(id [16]byte) string {
		if t := c.s.cfg.View().Topic(id); t != nil {
			return t.Name
		}
		return record.TopicID(id).String()
	}

	// The request holds its memory while it waits, but no turn at the controller.
	c.handling.Store(time.Now().UnixNano())
	done, refusal := log.AdmitKafka(patience, change, auditlog.KafkaCall{Actor: change.Actor, Request: r.msg, TopicName: topicName})
	if refusal != nil {
		c.s.lines.Warn(c.ip, "refused a change to protect the audit log", "user", r.who.Principal, "api", x.api.name, "error", refusal)
		if !hasThrottlingError(r) {
			_ = loop.Sleep(patience, min(refusal.RetryAfter, changePatience)) // or the client would be back at once
			return nil
		}
		code := kerr.ThrottlingQuotaExceeded
		if refusal.TooLarge {
			code = kerr.PolicyViolation // clients do not retry it
		}
		r.throttled, done = refuse(code, refusal.Error()), func() {}
	}
	c.handling.Store(0)

	resp := c.handle(x, live, patience)
	c.commits.Note(r.msg, resp, time.Now())
	log.RecordAll(auditlog.KafkaEvents(auditlog.KafkaCall{Actor: change.Actor, Request: r.msg, Response: resp, TopicName: topicName}))
	done()

	wait := log.Debt(change.Actor)
	if refusal != nil {
		wait = refusal.RetryAfter
	}
	if wait > 0 && !change.Operator {
		x.slow(c.s, min(wait, changePatience))
	}
	return resp
}

// hasThrottlingError reports whether a request's version has THROTTLING_QUOTA_EXCEEDED. The
// handlers of these requests make each change through request.mutate.
func hasThrottlingError(r *request) bool {
	switch kmsg.Key(r.key) {
	case kmsg.CreateTopics:
		return r.version >= createStrictMin
	case kmsg.DeleteTopics:
		return r.version >= deleteStrictMin
	case kmsg.CreatePartitions:
		return r.version >= growStrictMin
	}
	return false
}

// repairs reports whether an API can bring back the leader of a partition or of the controller. In
// a cluster without ACLs, nothing else shows that the client is an operator.
func repairs(key int16) bool {
	switch kmsg.Key(key) {
	case kmsg.ElectLeaders, kmsg.AlterPartitionAssignments, kmsg.AlterReplicaLogDirs, kmsg.UnregisterBroker, kmsg.AddRaftVoter, kmsg.RemoveRaftVoter:
		return true
	}
	return false
}

func changeOf(r *request, patience time.Duration) auditlog.Change {
	z := r.from.s.cfg.Authorizer
	operator := z.Administers(r.who) || repairs(r.key) && (z == nil || z.Allows(z.Rules(), r.who, auth.Alter, auth.Cluster, auth.ClusterName))
	return auditlog.Change{Actor: actorOf(r), Operator: operator, Patience: patience}
}

// autoCreate creates a topic at its first use, within the client's budget, and records the attempt.
func (s *Server) autoCreate(ctx context.Context, r *request, spec cluster.TopicSpec) (*cluster.Topic, error) {
	recorded, refusal := s.cfg.Audit.Admit(ctx, changeOf(r, autoCreatePatience))
	if refusal != nil {
		s.lines.Warn(r.from.ip, "refused a change to protect the audit log", "user", r.who.Principal, "api", apiName(r.key), "error", refusal)
		return nil, refuse(kerr.LeaderNotAvailable, refusal.Error()) // all clients retry after this error
	}
	defer recorded()
	done, ok := r.from.change(ctx)
	if !ok {
		return nil, ctx.Err()
	}
	made, err := s.makeTopic(ctx, r, spec)
	done()
	// Of several clients that use a new topic at once, only one has created it.
	if s.cfg.Audit != nil && !errors.Is(err, cluster.ErrTopicExists) {
		code, _ := s.code(r, err)
		s.cfg.Audit.RecordAll(auditlog.TopicAutoCreated(actorOf(r), spec.Name, code))
	}
	return made, err
}

// The records of the schema registry's topic are changes of schemas, and the right to change
// schemas is the right to produce there. So such a Produce is admitted and recorded like any other
// change. So is a replay to a topic that hashes, because it is exempt from a part of the policy.

// admitProduced is Admit for a partition of a Produce. A request is admitted once.
func (s *Server) admitProduced(r *request, call *produceCall, p *producedPartition, topic string) error {
	if s.cfg.Audit == nil || topic != s.cfg.KeptTopic && !p.replayed {
		return nil
	}
	if call.recorded == nil {
		r.quotaUsage.stop()
		recorded, refusal := s.cfg.Audit.Admit(s.cutting, changeOf(r, changePatience))
		if r.quotaUsage.start(); refusal != nil {
			s.lines.Warn(r.from.ip, "refused a change to protect the audit log", "user", r.who.Principal, "api", apiName(r.key), "error", refusal)
			return fmt.Errorf("%w: %w", logio.ErrBusy, refusal) // producers retry after this error
		}
		call.recorded = recorded
	}
	p.audited = true
	return nil
}

// recordProduced waits for the appends of a Produce that admitProduced has admitted, and records
// them. The reader calls it, so neither acks=0 nor a closed connection avoids the event.
func (s *Server) recordProduced(r *request, call *produceCall) {
	defer call.recorded()
	ctx, stop := context.WithTimeout(s.cutting, changePatience)
	defer stop()
	select {
	case <-call.done:
	case <-ctx.Done():
	}
	for i := range call.parts {
		call.mu.Lock()
		p := call.parts[i]
		call.mu.Unlock()
		if !p.audited {
			continue
		}
		code := kerr.RequestTimedOut.Code
		if p.answered {
			code, _ = s.code(r, p.err)
		}
		if code == kerr.NotLeaderForPartition.Code && p.count > 0 {
			code = kerr.RequestTimedOut.Code // the next leader may still commit the batch
		}
		s.cfg.Audit.RecordAll(auditlog.Produced(actorOf(r), p.topic, p.partition, int64(p.base), p.count, p.replayed, code))
	}
}

// recordRefusal records the first right that a request lacks.
func (r *request) recordRefusal(err error) {
	if r.from == nil || !r.from.s.cfg.Audit.RecordsAccess() || r.audited {
		return
	}
	if own, ok := errors.AsType[*refusal](err); ok && strings.HasSuffix(own.kerr.Message, "_AUTHORIZATION_FAILED") {
		r.audited = true
		r.from.s.cfg.Audit.Refused(actorOf(r), apiName(r.key), own.reason)
	}
}

// recordLogin records that the client has logged in, with SASL or with a certificate.
func (c *conn) recordLogin() {
	c.s.cfg.Audit.LoggedIn(auditlog.Actor{Principal: string(c.who.Principal), Address: c.ip, Interface: auditlog.Kafka})
}

func actorOf(r *request) auditlog.Actor {
	if r.who.ForTransform {
		return auditlog.Actor{Principal: string(r.who.Principal), Address: r.from.ip, Interface: auditlog.Transform, ClientID: r.clientID}
	}
	if r.byProxy() {
		return auditlog.Actor{Principal: string(r.who.Principal), Address: r.from.ip, Interface: auditlog.Proxy}
	}
	if r.via == relayed {
		return auditlog.Actor{Principal: string(r.who.Principal), Address: r.from.ip, Interface: auditlog.Console}
	}
	return auditlog.Actor{Principal: string(r.who.Principal), Address: r.from.ip, Interface: auditlog.Kafka, ClientID: r.clientID}
}
