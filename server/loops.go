package server

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/multiraft"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
)

type httpHandler = http.Handler

// againAfter is the pause before the changes of a view that failed are tried again.
const againAfter = time.Second

// wakeController makes the controller's loop check the view again. It does not block.
func (b *Broker) wakeController() { loop.Wake(b.change) }

// followController opens and removes partitions when the view changes. It reports new leaders to
// the controller and the group coordinator.
func (b *Broker) followController(ctx context.Context) error {
	applied := record.Index(0)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-b.change:
		case <-b.parts.Leads.Wake:
		}
		v := b.controller.View()
		if b.parts.Again() || v.Applied() != applied {
			applied = v.Applied()
			if err := b.parts.Sync(v); err != nil {
				b.log.Error("failed to open or remove partitions; retrying", "error", err)
				applied = 0
				time.AfterFunc(againAfter, b.wakeController)
			}
			b.topicFollower.Wake()
			if r := b.registered.Load(); r != nil && v.Lacks(r) {
				loop.Wake(b.report.Wake)
			}
		}
		for id, l := range b.parts.Leads.Take() {
			if t := v.Topic(id.Topic); t != nil {
				b.coordinators.Follow(t.Name, id, l)
			}
			if id.Partition == 0 {
				b.topicFollower.Wake() // this broker may have to start or stop writing its table
			}
			b.report.Add(id, l)
		}
		if err := b.forgetRestore(); err != nil {
			b.log.Error("failed to clean up after the restore; retrying", "error", err)
			time.AfterFunc(againAfter, b.wakeController)
		}
	}
}

// reportLeaders reports to the controller which partitions this broker leads, and parts of its
// registration that the cluster could not store before. It may wait until the controller has a
// leader, so it has a loop of its own.
func (b *Broker) reportLeaders(ctx context.Context) error {
	leads := map[record.PartitionID]multiraft.Leadership{}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-b.report.Wake:
		}
		for id, l := range b.report.Take() {
			leads[id] = l
		}
		if r := b.registered.Load(); r != nil && b.controller.View().Lacks(r) {
			if _, err := b.controller.RegisterBroker(ctx, *r); err != nil && ctx.Err() == nil {
				b.log.Warn("registration with the controller is incomplete; retrying", "error", err)
				time.AfterFunc(againAfter, func() { loop.Wake(b.report.Wake) })
			}
		}
		if err := b.tellLeaders(ctx, b.controller.View(), leads); err != nil && ctx.Err() == nil {
			b.log.Warn("failed to report leaders to the controller; retrying", "error", err)
			time.AfterFunc(againAfter, func() { loop.Wake(b.report.Wake) })
		}
	}
}

// tellLeaders reports leaderships to the controller, and drops those from leads that the controller
// knows.
func (b *Broker) tellLeaders(ctx context.Context, v *cluster.View, leads map[record.PartitionID]multiraft.Leadership) error {
	var reports []cluster.LeaderReport
	for id, l := range leads {
		if v.Topic(id.Topic) != nil && l.Leading && l.Ready {
			reports = append(reports, cluster.LeaderReport{Partition: id, Leader: b.cfg.NodeID, Epoch: record.LeaderEpoch(l.Term)})
		}
	}
	if len(reports) > 0 {
		if err := b.controller.ReportLeaders(ctx, reports); err != nil {
			return fmt.Errorf("report leaders: %w", err)
		}
	}
	clear(leads)
	return nil
}

// loop repeats a step until the broker closes.
func (b *Broker) loop(name string, every time.Duration, step func(context.Context) error) {
	b.loops.Go(func() error { return retrying(b.log, name, every, step).Run(b.done) })
}

// retrying returns a loop that logs the failures of its step.
func retrying(log *slog.Logger, name string, every time.Duration, step func(context.Context) error) loop.Retry {
	return loop.Retry{Every: every, Step: step, Outage: archive.Outage, Failed: func(err error, pause time.Duration) {
		log.Warn("background step failed; retrying", "loop", name, "wait", pause, "error", err)
	}}
}
