package server

import (
	"context"
	"log/slog"
	"time"

	"tidewater/broker/admin"
	"tidewater/broker/auditlog"
	"tidewater/broker/cluster"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/logio"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/record"
)

// auditLogComponent records changes, unless the audit log is off. It comes before the first server,
// and queues events until auditTopicComponent writes them.
func (b *Broker) auditLogComponent() Component {
	return Component{
		Name: "audit log", Open: b.openAuditLog,
		Metrics:  func() metrics.Collector { return b.audit.Metrics() },
		Problems: func() []admin.Source { return []admin.Source{{Kind: admin.ProblemAuditLog, Find: b.audit.Problems}} },
	}
}

func (b *Broker) openAuditLog(context.Context) error {
	if !b.cfg.Audits(b.cfg.LoginOption() != "") {
		return nil
	}
	b.audit = auditlog.New(auditlog.Config{
		Node: b.cfg.NodeID, BytesPerDay: b.cfg.AuditLogBytesPerDay, Now: time.Now, Write: b.role.writeAudit, Access: b.cfg.AuditLogAccess,
		Copy: b.role.readOnly, // a promote replaces the topics of a read replica by those of its source
		Fallback: func(event string) {
			line := slog.NewRecord(time.Now(), slog.LevelInfo, "audit event", 0)
			line.AddAttrs(slog.String("event", event))
			_ = b.rawLog.Handle(context.Background(), line) // no limit or level hides it, and there is no third place for it
		},
	})
	b.attempts.OnFailure = b.audit.LoginFailedAt
	return nil
}

// auditTopicComponent writes the events. A broker whose audit log is off still appends the events
// of others, because it may lead the topic.
func (b *Broker) auditTopicComponent() Component {
	return Component{
		Name:  "audit topic",
		Calls: func(n *peer.Network) { n.Handle(rpc.Audit.Answer(b.auditTopic().Answer)) },
		Loops: func() []Loop {
			if b.audit == nil {
				return nil
			}
			return []Loop{{"audit log", b.audit.Run}}
		},
	}
}

func (b *Broker) writeAudit(ctx context.Context, events []string) error {
	return b.auditTopic().Write(ctx, events)
}

func (b *Broker) auditTopic() *auditlog.Topic {
	return &auditlog.Topic{
		Node: b.cfg.NodeID, Tiered: b.role.tiered, View: b.controller.View, Network: b.member.Calls(), Create: b.createTopic,
		Leader: func(t *cluster.Topic) int32 { return b.coordinators.LeaderOf(t, 0) },
		Append: func(id record.PartitionID, r logio.AppendRequest) error {
			p, err := b.Partition(id)
			if err == nil {
				p.Append(r)
			}
			return err
		},
	}
}
