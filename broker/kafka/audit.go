package kafka

import (
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/internal/record"
)

// audit records the changes of a request that was handled, before its response is written. resp is
// nil if there is none. Only the writer of the connection calls it.
func audit(r *request, resp kmsg.Response) {
	cfg := &r.from.s.cfg
	if cfg.Audit == nil || !auditlog.RecordsKafka(r.key) || r.from.commits.Routine(r.msg, resp, time.Now) {
		return
	}
	cfg.Audit.RecordAll(auditlog.KafkaEvents(auditlog.KafkaCall{Actor: actorOf(r), Request: r.msg, Response: resp, TopicName: func(id [16]byte) string {
		if t := cfg.View().Topic(id); t != nil {
			return t.Name
		}
		return record.TopicID(id).String()
	}}))
}

// auditAutoCreation records the attempt to create a topic at its first use. Of several clients that
// use a new topic at once, only one has created it.
func auditAutoCreation(s *Server, r *request, topic string, err error) {
	if s.cfg.Audit != nil && !errors.Is(err, cluster.ErrTopicExists) {
		code, _ := s.code(r, err)
		s.cfg.Audit.RecordAll(auditlog.TopicAutoCreated(actorOf(r), topic, code))
	}
}

func actorOf(r *request) auditlog.Actor {
	if r.via == relayed {
		return auditlog.Actor{Principal: string(r.who.Principal), Address: r.from.ip, Interface: auditlog.Console}
	}
	return auditlog.Actor{Principal: string(r.who.Principal), Address: r.from.ip, Interface: auditlog.Kafka, ClientID: r.clientID}
}
