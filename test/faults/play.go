package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// drainMax is how long acks may take after the last fault was healed.
	drainMax = 60 * time.Second
	// The final audit may take auditMax plus 1/auditShare of the run's duration.
	auditMax   = 2 * time.Minute
	auditShare = 10
)

// workload is a set of clients of one kind, with their own topics.
type workload interface {
	// create creates the topics.
	create(ctx context.Context, replicas int16) error
	// start starts the clients.
	start(s *stages)
	// finish compares the final state with what clients observed, and returns a sentence for the
	// report.
	finish(ctx context.Context) string
}

// stages shuts down the clients of a run in three steps. First producers stop sending. Then they
// wait for outstanding acks, for at most drainMax. Then consumers stop reading. Each step has a
// context. The contexts are in a struct because most clients use more than one.
type stages struct {
	run                                 context.Context // the whole run, including the audit
	sending, drain, reading             context.Context
	stopSending, stopDrain, stopReading context.CancelFunc
	send, read                          errgroup.Group
}

func newStages(ctx context.Context) *stages {
	s := &stages{run: ctx}
	s.sending, s.stopSending = context.WithCancel(ctx)
	s.drain, s.stopDrain = context.WithCancel(ctx)
	s.reading, s.stopReading = context.WithCancel(ctx)
	return s
}

// end goes through the stages and waits for all clients.
func (s *stages) end() error {
	defer s.stopDrain()
	s.stopSending()
	timer := time.AfterFunc(drainMax, s.stopDrain)
	defer timer.Stop()
	err := s.send.Wait()
	s.stopReading()
	return errors.Join(err, s.read.Wait())
}

// play runs the workloads and the nemesis on a ready cluster, audits the result and writes the
// report.
func play(ctx context.Context, o options, c *cluster, list []fault) (*result, error) {
	all := newClients(newTally(time.Now), c.seeds(), o.seed)
	g := &gaps{now: time.Now, begin: time.Now()}
	q := &queue{clients: all, cluster: c, rate: o.rate, length: o.time, ledger: newLedger(all.tally, queueTopic, queuePartitions), gaps: g}
	a := &appends{clients: all, cluster: c, lists: newLists(all.tally, listsTopic, listsPartitions), copiers: copiers{clients: all}}
	k := newCompacted(all, registerTopic, nil, "")
	workloads := []workload{q, a, k, newShareWorkload(all), &maintenanceWorkload{clients: all, cluster: c, length: o.time}}
	workloads = append(workloads, newLargeBatchWorkload(all, o.atLimit)...)
	if o.tables > ownTables {
		workloads = append(workloads, newManyTables(all, c, o.tables-ownTables),
			newCompacted(all, "upserts2", c, "2"), newCompacted(all, "upserts3", c, "3"))
	}
	for _, w := range workloads {
		if err := w.create(ctx, int16(min(3, o.nodes))); err != nil {
			return nil, err
		}
	}
	begin := time.Now()
	s := newStages(ctx)
	for _, w := range workloads {
		w.start(s)
	}
	n := newNemesis(c, all, o.atLimit)
	all.disturb(ctx, o.time, n, list, g)
	if err := errors.Join(s.end(), ctx.Err()); err != nil {
		return nil, err
	}
	r := &result{Nodes: o.nodes, Seed: o.seed, Begin: begin, Took: time.Since(begin), Events: n.events, Cannot: c.cannot}
	limit, stop := context.WithTimeout(ctx, auditMax+r.Took/auditShare)
	defer stop()
	for _, w := range workloads {
		r.Said = append(r.Said, w.finish(limit))
	}
	r.Said = append(r.Said, n.shared.finish(all.tally, o.time))
	if err := n.shared.checkDamage(all.tally, c); err != nil {
		return nil, err
	}
	r.Counts, r.Found = all.anomalies()
	r.Acked, r.Polled = all.acked.Load(), all.polled.Load()
	r.Gaps, r.Rate, r.Told = g.all, g.rate, all.errors
	var err error
	if r.Repairs, err = c.repairs(n.flipped); err != nil {
		return nil, err
	}
	return r, r.write(c.dir, g)
}

// disturb runs the nemesis for the given time, and prints each fault and each new anomaly.
func (c *clients) disturb(ctx context.Context, length time.Duration, n *nemesis, list []fault, g *gaps) {
	printed := 0
	faults, stop := context.WithTimeout(ctx, length)
	defer stop()
	err := n.run(faults, list, func(e event) {
		fmt.Printf("%s  %-15s %-62s %5s  longest without an ack %s\n",
			e.Begin.Format("15:04:05"), e.Fault, e.What, e.Heal.Sub(e.Begin).Round(100*time.Millisecond), orUnder(g.longest(e.Begin, time.Now())))
		_, found := c.anomalies()
		for ; printed < min(len(found), printedMax); printed++ {
			fmt.Printf("          ANOMALY %s\n", found[printed])
		}
	})
	if err != nil && ctx.Err() == nil {
		c.report(stuck, "%v", err)
	}
}
