package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"syscall"
	"time"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
	"tidewater/internal/loop"
)

const (
	failoverRounds = 5
	// failoverLoad is how long the load runs before a promote or a kill.
	failoverLoad = 2 * time.Second
)

// failoverSite is one of two places with one broker, which is either writable or a read replica.
type failoverSite struct {
	name, kafka, admin string
	process            *run.Process
}

// drill runs the steps of docs/operations/failover.md.
type drill struct {
	w    *testbed
	a, b *failoverSite
	l    *ledgerProducer
}

// failover runs the figure failover: the writes move from site a to b and back, under load. The
// figure fails if that loses an acked record. At the end, site a is killed before the promote.
func failover(ctx context.Context, w *testbed) error {
	if _, err := w.farStore(ctx); err != nil {
		return err
	}
	d := &drill{w: w, l: newLedgerProducer(), a: &failoverSite{name: "a", kafka: w.ports.kafka, admin: w.ports.admin},
		b: &failoverSite{name: "b", kafka: w.ports.replicaKafka, admin: w.ports.replicaAdmin}}
	if err := d.start(ctx, d.a, "broker"); err != nil {
		return err
	}
	if err := createLedgerTopic(ctx, []string{d.a.kafka}); err != nil {
		return err
	}
	if err := d.start(ctx, d.b, "replica"); err != nil {
		return err
	}
	var promote, standby, failback []float64
	for range w.b.scaled(failoverRounds) {
		there, toStandby, err := d.move(ctx, d.a, d.b)
		if err != nil {
			return err
		}
		back, _, err := d.move(ctx, d.b, d.a)
		if err != nil {
			return err
		}
		promote, standby, failback = append(promote, there, back), append(standby, toStandby), append(failback, toStandby+back)
	}
	a, err := d.l.check(ctx, d.a.kafka)
	if err != nil {
		return err
	}
	r := newResult("failover", "%d promotes under load, source reachable, %d acked records", len(promote), a.Acked)
	r.addSpread("promote to first ack", "s", promote).addSpread("old source to read replica", "s", standby)
	r.addSpread("whole failback to first ack", "s", failback).add("lost", "records", float64(a.Lost))
	err = errors.Join(w.b.results.sample("failover", "promote", "s", promote), w.b.results.sample("failover", "failback", "s", failback), w.b.results.add(r))
	return errors.Join(err, d.takeOver(ctx))
}

// start runs `tidewater broker` or `tidewater replica` on a site.
func (d *drill) start(ctx context.Context, s *failoverSite, command string) (err error) {
	s.process, err = d.w.processes.StartBroker(ctx, "site-"+s.name, launch.Broker{Command: command, DataDir: filepath.Join(d.w.dir, s.name),
		Kafka: s.kafka, Admin: s.admin, Flags: launch.BucketFlags(d.w.bucketURL())})
	return err
}

// loadOn starts the load on a site, and lets it run for a while.
func (d *drill) loadOn(ctx context.Context, s *failoverSite) (stop func(), err error) {
	if stop, err = d.l.load(ctx, []string{s.kafka}, 0); err != nil {
		return nil, err
	}
	if err := errors.Join(loop.Sleep(ctx, failoverLoad), d.l.err()); err != nil {
		stop()
		return nil, err
	}
	return stop, nil
}

// promote returns the seconds from the start of the command to the first ack of the site.
func (d *drill) promote(ctx context.Context, s *failoverSite, flags ...string) (float64, error) {
	begin := time.Now()
	if _, _, err := d.w.command(ctx, append([]string{"replica", "promote", "--admin", s.admin}, flags...)...); err != nil {
		return 0, err
	}
	err := d.l.produceOne(ctx, s.kafka)
	return time.Since(begin).Seconds(), err
}

func (d *drill) failback(ctx context.Context, s *failoverSite) error {
	_, _, err := d.w.command(ctx, append([]string{"replica", "failback"}, d.w.onBucket(s.name)...)...)
	return err
}

// move promotes one site while clients write to the other, and then makes that a read replica. It
// returns the seconds of both steps.
func (d *drill) move(ctx context.Context, from, to *failoverSite) (promote, standby float64, err error) {
	stop, err := d.loadOn(ctx, from)
	if err != nil {
		return 0, 0, err
	}
	promote, err = d.promote(ctx, to)
	if stop(); err != nil {
		return 0, 0, err
	}
	a, err := d.l.check(ctx, to.kafka)
	if err == nil && a.Lost > 0 {
		err = fmt.Errorf("site %s lacks %d of %d acked records, although its source was reachable", to.name, a.Lost, a.Acked)
	}
	if err != nil {
		return 0, 0, err
	}
	begin := time.Now()
	if err := from.process.Stop(syscall.SIGTERM, endTimeout); err != nil {
		return 0, 0, err
	}
	if err := d.failback(ctx, from); err != nil {
		return 0, 0, err
	}
	err = d.start(ctx, from, "replica")
	return promote, time.Since(begin).Seconds(), err
}

// takeOver kills site a and promotes b. The failback of a must then save every record that b lacks.
func (d *drill) takeOver(ctx context.Context) error {
	stop, err := d.loadOn(ctx, d.a)
	if err != nil {
		return err
	}
	killed := time.Now()
	d.a.process.Kill()
	stop()
	promote, err := d.promote(ctx, d.b, "--take-over")
	if err != nil {
		return err
	}
	before, err := d.l.check(ctx, d.b.kafka)
	if err != nil {
		return err
	}
	if err := errors.Join(d.failback(ctx, d.a), d.replay(ctx)); err != nil {
		return err
	}
	d.l.ForgetOffsets()
	after, err := d.l.check(ctx, d.b.kafka)
	if err != nil {
		return err
	}
	r := newResult("failover", "one promote with --take-over, source killed under load").add("promote to first ack", "s", promote)
	r.add("acks lost", "s", before.LostSeconds(killed)).add("lost", "records", float64(before.Lost))
	if err := d.w.b.results.add(r.add("after failback and replay", "records", float64(after.Lost))); err != nil || after.Lost == 0 {
		return err
	}
	return fmt.Errorf("%d acked records are missing after the failback and its replay", after.Lost)
}

// replay produces to site b what the last failback of site a has saved.
func (d *drill) replay(ctx context.Context) error {
	incarnation := 1 + 2*d.w.b.scaled(failoverRounds)
	files, err := filepath.Glob(filepath.Join(d.w.dir, d.a.name, fmt.Sprintf("failback-%d", incarnation), "records", "*.jsonl"))
	if err != nil || len(files) == 0 {
		return err
	}
	_, _, err = d.w.command(ctx, append([]string{"replica", "replay", "--brokers", d.b.kafka}, files...)...)
	return err
}
