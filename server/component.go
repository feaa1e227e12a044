package server

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"tidewater/broker/admin"
	"tidewater/broker/kafka"
	"tidewater/broker/peer"
	"tidewater/console"
	"tidewater/internal/loop"
	"tidewater/internal/observe/metrics"
	"tidewater/tiering/archive"
)

// Component is one feature of a broker, or one step of its start. roles.go lists the components.
// All fields but Name may be empty.
//
// A broker makes all its components before it opens the first. So only the functions of a component
// may use what other components open.
type Component struct {
	Name string
	// Absent is set if the broker's settings leave the component out.
	Absent bool

	// Open opens the component. The components before it in the list are open.
	Open func(context.Context) error
	// Calls registers the handlers for calls of other brokers, if there can be any.
	Calls func(*peer.Network)
	// Loops returns the background work of the component.
	Loops func() []Loop
	// Close is called when all loops have ended, in the reverse order of Open.
	Close func()

	// Metrics and Problems return what the component adds to /metrics and to the cluster's status.
	Metrics  func() metrics.Collector
	Problems func() []admin.Source
	// Kafka, Admin and Console add what the component offers to these interfaces.
	Kafka   func(*kafka.Config)
	Admin   func(*admin.Cluster)
	Console func(*console.Cluster)
}

// A Loop runs in a goroutine of its own until its context ends. If it fails before, the broker
// stops.
type Loop struct {
	Name string
	Run  func(context.Context) error
}

// periodic returns a loop that calls step after each pause.
func periodic(name string, pause time.Duration, step func()) Loop {
	return Loop{name, func(ctx context.Context) error { return loop.Every(ctx, pause, step) }}
}

// retrying returns a loop that logs the failures of its step, and goes on.
func retrying(log *slog.Logger, name string, pause time.Duration, step func(context.Context) error) Loop {
	return Loop{name, loop.Retry{Every: pause, Step: step, Outage: archive.Outage, Failed: func(err error, pause time.Duration) {
		log.Warn("background step failed; retrying", "loop", name, "wait", pause, "error", err)
	}}.Run}
}

// openComponents opens components in order. Then it lets them answer other brokers, and starts
// their loops.
func (b *Broker) openComponents(ctx context.Context, components ...Component) error {
	for _, p := range components {
		if p.Open != nil {
			if err := p.Open(ctx); err != nil {
				return err
			}
		}
		b.opened = append(b.opened, p)
	}
	for _, p := range components {
		if p.Calls != nil && !b.member.Alone() {
			p.Calls(b.member.Network)
		}
	}
	for _, p := range components {
		if p.Loops != nil {
			b.run(p.Loops()...)
		}
	}
	return nil
}

// run starts loops. Open of a component calls it for a loop that the next components need while
// they open.
func (b *Broker) run(loops ...Loop) {
	for _, l := range loops {
		b.loops.Go(func() error {
			if err := l.Run(b.done); err != nil && b.done.Err() == nil {
				return fmt.Errorf("%s: %w", l.Name, err)
			}
			return nil
		})
	}
}

// metrics returns what /metrics shows. Each package declares its own metrics.
func (b *Broker) metrics() (all metrics.Collector) {
	for _, p := range b.components {
		if p.Metrics != nil {
			all = append(all, p.Metrics()...)
		}
	}
	return all
}

// problems collects what is wrong here, and on the other brokers.
func (b *Broker) problems() *admin.Problems {
	ps := &admin.Problems{Node: b.cfg.NodeID, Network: b.member.Calls(), Others: b.member.Others}
	ps.OpenPorts = func() []string { return b.cfg.openPorts(b.directory.Addr) }
	for _, p := range b.components {
		if p.Problems != nil {
			ps.Sources = append(ps.Sources, p.Problems()...)
		}
	}
	return ps
}
