package server

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// newAuditLog creates the audit log, unless it is off. It comes before the first server, and queues
// events until openAuditTopic. log is the broker's log without its limits and levels, so that
// nothing hides an event there.
func newAuditLog(b *Broker, log *slog.Logger) func(context.Context) error {
	return func(context.Context) error {
		if !b.cfg.Audits(b.cfg.LoginOption() != "") {
			return nil
		}
		// A promote replaces the topics of a read replica by those of its source.
		cfg := auditlog.Config{Node: b.cfg.NodeID, Copy: b.readsOnly(), BytesPerDay: b.cfg.AuditLogBytesPerDay, Now: time.Now}
		cfg.Fallback = func(event string) {
			line := slog.NewRecord(time.Now(), slog.LevelInfo, "audit event", 0)
			line.AddAttrs(slog.String("event", event))
			_ = log.Handler().Handle(context.Background(), line) // there is no third place for it
		}
		if !b.identity.Rehearsal { // which accepts no records
			cfg.Write = func(ctx context.Context, events []string) error { return auditTopic(b).Write(ctx, events) }
		}
		b.audit = auditlog.New(cfg)
		b.attempts.OnFailure = func(listener, user string, from netip.Addr, reason error) {
			b.audit.LoginFailed(auditlog.InterfaceOf(listener), user, from, reason)
		}
		return nil
	}
}

// openAuditTopic starts to write events. A broker whose audit log is off still appends the events
// of others, because it may lead the topic.
func openAuditTopic(b *Broker) func(context.Context) error {
	return func(context.Context) error {
		if b.network != nil {
			b.network.Handle(rpc.Audit.Answer(auditTopic(b).Answer))
		}
		if b.audit != nil {
			b.run("audit log", b.audit.Run)
		}
		return nil
	}
}

func auditTopic(b *Broker) *auditlog.Topic {
	t := &auditlog.Topic{
		Node: b.cfg.NodeID, Tiered: b.bucket != nil && !b.cfg.Replica, View: b.controller.View,
		Leader: func(t *cluster.Topic) int32 { return b.coordinators.LeaderOf(t, 0) },
		Create: func(ctx context.Context, spec cluster.TopicSpec) error {
			_, err := b.topics.CreateTopic(ctx, spec, false)
			return err
		},
		Append: func(id record.PartitionID, r logio.AppendRequest) error {
			p, err := b.Partition(id)
			if err == nil {
				p.Append(r)
			}
			return err
		},
	}
	if b.network != nil {
		t.Network = b.network
	}
	return t
}
