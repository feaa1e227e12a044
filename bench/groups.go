package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
	"tidewater/internal/loop"
)

const (
	manyGroups   = 1000
	groupMembers = 10
	groupsTopic  = "read"
	// groupsBeat is the heartbeat interval. With the defaults of 3 s and 5 s, a rebalance would spend
	// most of its time waiting for heartbeats.
	groupsBeat    = time.Second
	groupsTimeout = 5 * time.Minute
	// groupsRetry is the pause before a member retries a request to a coordinator that is not ready.
	groupsRetry = 20 * time.Millisecond
)

// groups runs the figure groups. One member joins each of 1,000 groups of 10, so that all groups
// rebalance at once. It measures the time until all are stable, and the CPU and memory used.
func groups(ctx context.Context, b *bench) error {
	for _, protocol := range []string{"classic", "consumer"} {
		if err := groupsOf(ctx, b, protocol); err != nil {
			return fmt.Errorf("%s protocol: %w", protocol, err)
		}
	}
	return nil
}

func groupsOf(ctx context.Context, b *bench, protocol string) (err error) {
	w, err := b.newWorld()
	if err != nil {
		return err
	}
	defer w.close(&err)
	p, err := w.processes.StartBroker(ctx, "broker", w.withoutBucket("groups").With(
		"--kafka-properties", "group.consumer.min.heartbeat.interval.ms=500,group.consumer.heartbeat.interval.ms="+fmt.Sprint(groupsBeat.Milliseconds())))
	if err != nil {
		return err
	}
	k, err := w.client()
	if err != nil {
		return err
	}
	defer k.Close()
	if err := launch.CreateTopic(ctx, k, groupsTopic, groupMembers+1); err != nil {
		return err
	}
	err = run.Wait(ctx, readyTimeout, "a coordinator", func() (bool, error) {
		at := kadm.NewClient(k).FindGroupCoordinators(ctx, "group-0") // the first request creates the offsets topic
		return at["group-0"].Err == nil, nil
	})
	if err != nil {
		return err
	}
	ctx, stop := context.WithTimeout(ctx, groupsTimeout)
	c := &memberPool{w: w, protocol: protocol, stop: stop}
	defer func() { stop(); c.running.Wait() }()

	rounds := []struct {
		name string
		more int
	}{{"all members come", groupMembers}, {"one more comes to each", 1}}
	for _, round := range rounds {
		if err := c.round(ctx, k, p, round.name, round.more); err != nil {
			return errors.Join(err, c.failed())
		}
	}
	return c.rest(ctx, p)
}

// memberPool holds the members of all groups.
type memberPool struct {
	w        *testbed
	protocol string
	stop     context.CancelFunc
	running  sync.WaitGroup
	members  []*trackedMember
	err      atomic.Pointer[error]
	slowest  atomic.Int64 // highest heartbeat latency, in nanoseconds
	beats    atomic.Int64
}

// trackedMember is a member with a flag that other goroutines may read. settled is true while the
// member has joined and owns a partition.
type trackedMember struct {
	member
	settled atomic.Bool
}

func (c *memberPool) failed() error {
	if err := c.err.Load(); err != nil {
		return *err
	}
	return nil
}

// round adds more members to each group. It measures the time until all groups are stable and each
// new member owns a partition.
func (c *memberPool) round(ctx context.Context, k *kgo.Client, p *run.Process, name string, more int) error {
	c.slowest.Store(0)
	m := startMeter(p)
	came := len(c.members)
	for range more {
		for g := range manyGroups {
			if err := c.come(ctx, fmt.Sprint("group-", g)); err != nil {
				return err
			}
		}
	}
	dialed := time.Since(m.at)
	err := run.Wait(ctx, groupsTimeout, "all groups to be stable", func() (bool, error) {
		if slices.ContainsFunc(c.members[came:], func(a *trackedMember) bool { return !a.settled.Load() }) {
			return false, c.failed()
		}
		return stableGroups(ctx, k) == manyGroups, c.failed()
	})
	if err != nil {
		return err
	}
	u := m.stop()
	mem, err := memory(p.PID())
	if err != nil {
		return err
	}
	r := newResult("groups", "%s protocol, %d groups: %s", c.protocol, manyGroups, name)
	r.add("all stable after", "s", u.took.Seconds()).add("of it until all had come", "s", dialed.Seconds())
	r.add("broker", "CPU-s", u.cpu[0]).add("members", "CPU-s", u.own)
	r.add("slowest heartbeat", "ms", float64(c.slowest.Load())/1e6).add("resident", "MB", mem["VmRSS"]/1e6)
	return c.w.b.results.add(u.addOther(r))
}

func stableGroups(ctx context.Context, k *kgo.Client) int {
	listed, err := kadm.NewClient(k).ListGroups(ctx, "Stable")
	if err != nil {
		return 0 // the caller retries
	}
	return len(listed)
}

// rest measures the CPU cost of stable groups that only send heartbeats.
func (c *memberPool) rest(ctx context.Context, p *run.Process) error {
	c.beats.Store(0)
	m := startMeter(p)
	if err := loop.Sleep(ctx, idleFor); err != nil {
		return errors.Join(err, c.failed())
	}
	u := m.stop()
	r := newResult("groups", "%s protocol, %d stable groups of %d", c.protocol, manyGroups, groupMembers+1)
	r.add("heartbeats", "a second", float64(c.beats.Load())/u.took.Seconds()).add("broker", "% of a core", 100*u.cpu[0]/u.took.Seconds())
	return c.w.b.results.add(u.addOther(r))
}

// come starts a new member of a group. The member stays until ctx ends.
func (c *memberPool) come(ctx context.Context, group string) error {
	conn, err := dialKafkaConn(c.w.ports.kafka)
	if err != nil {
		return err
	}
	a := &trackedMember{}
	if c.protocol == "classic" {
		a.member = &classicMember{kafkaConn: conn, group: group, every: groupsBeat}
	} else {
		a.member = &consumerMember{kafkaConn: conn, group: group, id: fmt.Sprintf("%s-%d", group, len(c.members))}
	}
	c.members = append(c.members, a)
	c.running.Go(func() {
		defer conn.Close()
		cut := context.AfterFunc(ctx, func() { conn.Close() })
		defer cut()
		if err := c.attend(ctx, a); err != nil && ctx.Err() == nil {
			err = fmt.Errorf("member of %s: %w", group, err)
			c.err.CompareAndSwap(nil, &err)
		}
	})
	return nil
}

func (c *memberPool) attend(ctx context.Context, a *trackedMember) error {
	for ctx.Err() == nil {
		at, settled := time.Now(), a.settled.Load()
		rest, err := a.step()
		if errors.Is(err, kerr.NotCoordinator) || errors.Is(err, kerr.CoordinatorLoadInProgress) { // the coordinator is still starting
			rest, err = groupsRetry, nil
		}
		if err != nil {
			return err
		}
		if took := time.Since(at).Nanoseconds(); settled { // do not time joins: they wait for other members
			c.beats.Add(1)
			for old := c.slowest.Load(); took > old && !c.slowest.CompareAndSwap(old, took); old = c.slowest.Load() {
			}
		}
		a.settled.Store(a.place() > 0 && a.count() > 0)
		if err := loop.Sleep(ctx, rest); err != nil {
			return nil // ctx has ended
		}
	}
	return nil
}
