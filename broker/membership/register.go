package membership

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net"
	"strconv"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/multiraft"
	"tidewater/internal/featurelevel"
	"tidewater/internal/loop"
	"tidewater/internal/record"
)

// againAfter is the pause before a request that the controller has not accepted is sent again.
const againAfter = time.Second

// limitIfAlone limits a wait for the controller. With other brokers, it lasts as long as they need.
func (m *Member) limitIfAlone(ctx context.Context) (context.Context, context.CancelFunc) {
	if m.Alone() {
		return context.WithTimeout(ctx, 30*time.Second)
	}
	return ctx, func() {}
}

// registration returns the broker's registration, without its addresses for clients.
func (m *Member) registration() cluster.Registration {
	return cluster.Registration{
		ID: m.cfg.Node, Rack: m.cfg.Rack, Disk: m.cfg.Identity.Disk, Session: m.cfg.Identity.Session, RPCAddr: m.Addr(),
		FeatureMin: featurelevel.Min, FeatureMax: featurelevel.Max, Build: m.cfg.Build, Defaults: m.cfg.Defaults,
	}
}

// Register registers this broker, with its addresses for clients: the configured ones, or else
// those at which it listens. listens is nil before it does.
func (m *Member) Register(ctx context.Context, listens []net.Addr) error {
	r := m.registration()
	for i, l := range m.cfg.Listeners {
		advertised := l.Advertised
		if advertised == "" {
			if advertised = l.Addr; i < len(listens) {
				advertised = listens[i].String()
			}
		}
		host, port, err := net.SplitHostPort(advertised)
		if err != nil {
			return fmt.Errorf("address of listener %s: %w", l.Name, err)
		}
		n, err := strconv.ParseInt(port, 10, 32)
		if err != nil {
			return fmt.Errorf("address of listener %s: port %q: %w", l.Name, port, err)
		}
		r.Listeners = append(r.Listeners, cluster.Listener{Name: l.Name, Host: host, Port: int32(n)})
	}
	if _, err := rand.Read(r.Boot[:]); err != nil {
		return err
	}
	ctx, stop := m.limitIfAlone(ctx)
	defer stop()
	for {
		_, err := m.Controller.RegisterBroker(ctx, r)
		if err == nil {
			m.Registered.Store(&r)
			return nil
		}
		if m.Alone() || ctx.Err() != nil || errors.Is(err, cluster.ErrFenced) || errors.Is(err, cluster.ErrInvalidRequest) {
			return fmt.Errorf("register broker: %w", err)
		}
		m.cfg.Log.Warn("the controller does not accept this broker's registration yet; retrying", "error", err)
		_ = loop.Sleep(ctx, againAfter)
	}
}

// CheckRegistration has Report register the broker again if a view lacks parts of its registration.
func (m *Member) CheckRegistration(v *cluster.View) {
	if r := m.Registered.Load(); r != nil && v.Lacks(r) {
		loop.Wake(m.leads.Wake)
	}
}

// LeadershipChanged has Report tell the controller if this broker now leads a partition.
func (m *Member) LeadershipChanged(id record.PartitionID, l multiraft.Leadership) { m.leads.Add(id, l) }

// Report reports to the controller which partitions this broker leads, and parts of its
// registration that the cluster could not store before. It may wait until the controller has a
// leader, so it has a loop of its own.
func (m *Member) Report(ctx context.Context) error {
	leads := map[record.PartitionID]multiraft.Leadership{}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-m.leads.Wake:
		}
		maps.Copy(leads, m.leads.Take())
		if r := m.Registered.Load(); r != nil && m.Controller.View().Lacks(r) {
			if _, err := m.Controller.RegisterBroker(ctx, *r); err != nil && ctx.Err() == nil {
				m.cfg.Log.Warn("registration with the controller is incomplete; retrying", "error", err)
				time.AfterFunc(againAfter, func() { loop.Wake(m.leads.Wake) })
			}
		}
		if err := m.tellLeaders(ctx, m.Controller.View(), leads); err != nil && ctx.Err() == nil {
			m.cfg.Log.Warn("failed to report leaders to the controller; retrying", "error", err)
			time.AfterFunc(againAfter, func() { loop.Wake(m.leads.Wake) })
		}
	}
}

// tellLeaders reports leaderships to the controller, and drops those from leads that the controller
// knows.
func (m *Member) tellLeaders(ctx context.Context, v *cluster.View, leads map[record.PartitionID]multiraft.Leadership) error {
	var reports []cluster.LeaderReport
	for id, l := range leads {
		if v.Topic(id.Topic) != nil && l.Leading && l.Ready {
			reports = append(reports, cluster.LeaderReport{Partition: id, Leader: m.cfg.Node, Epoch: record.LeaderEpoch(l.Term)})
		}
	}
	if len(reports) > 0 {
		if err := m.Controller.ReportLeaders(ctx, reports); err != nil {
			return fmt.Errorf("report leaders: %w", err)
		}
	}
	clear(leads)
	return nil
}
