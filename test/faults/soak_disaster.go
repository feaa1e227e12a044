package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"tidewater/internal/loop"
)

// survive ends a soak: it loses all brokers under load, restores the cluster, audits all workloads
// there, and promotes the replica.
func (s *soak) survive(ctx context.Context, load, early running, stopMeter func()) error {
	if err := early.end(); err != nil {
		return err
	}
	s.finish(ctx, s.endingEarly())
	// The restore must bring back all that has happened up to here.
	safe, commits := s.appends.lists.auditPassed(), make([]int64, queuePartitions)
	for p := range commits {
		commits[p] = s.queue.ledger.commitOf(p)
	}
	if err := loop.Sleep(ctx, lossSecondsMax*time.Second); err != nil {
		return err
	}
	s.print("phase: %s", disaster)
	killed := time.Now()
	for _, b := range s.cluster.brokers {
		_ = b.signal(syscall.SIGKILL) // all at once; restore waits for their ends
	}
	stopMeter()
	if err := errors.Join(s.abort(load), s.appends.copiers.close()); err != nil {
		return err
	}
	began := time.Now()
	if err := s.restore(ctx); err != nil {
		return err
	}
	s.say("Three brokers were ready %s after the start of the restore.", time.Since(began).Round(time.Second))
	if err := s.checkLoss(ctx, killed, commits); err != nil {
		return err
	}
	var check sync.WaitGroup
	check.Go(func() { s.checkBucket(ctx) })
	s.appends.lists.allowAborts(safe)
	s.appends.copiers.start(ctx)
	s.finish(ctx, append(s.lasting(), s.upserts...))
	if err := retry(ctx, s.checkRestored); err != nil {
		s.report(stuck, "the restored cluster: %v", err)
	}
	check.Wait()
	return s.promote(ctx)
}

func (s *soak) auditMax() time.Duration { return auditMax + recoveryMax + s.options.time/auditShare }

// checkBucket looks for missing and damaged objects.
func (s *soak) checkBucket(ctx context.Context) {
	ctx, stop := context.WithTimeout(ctx, 2*s.auditMax())
	defer stop()
	if _, err := s.cluster.command(ctx, "bucket", "check", "--config", s.cluster.file("broker-1", "tidewater.yaml")); err != nil {
		s.report(badBucket, "%v", errors.Join(err, ctx.Err()))
	}
}

// say prints a sentence, and adds it to the report.
func (s *soak) say(format string, args ...any) {
	s.print(format, args...)
	s.said = append(s.said, fmt.Sprintf(format, args...))
}

// abort ends workloads whose records will get no answer.
func (s *soak) abort(load running) error {
	load.cancel()
	time.Sleep(3 * time.Second) // most clients close by themselves
	s.traffic.closeClients()
	return load.end()
}

func (s *soak) finish(ctx context.Context, workloads []workload) {
	ctx, stop := context.WithTimeout(ctx, s.auditMax())
	defer stop()
	said := make([]string, len(workloads))
	var audits sync.WaitGroup
	for i, w := range workloads {
		audits.Go(func() { said[i] = w.finish(ctx) })
	}
	audits.Wait()
	for _, sentence := range said {
		s.say("%s", strings.Join(strings.Fields(sentence), " "))
	}
}

// restore empties all disks, and follows docs/operations/cluster-init.md.
func (s *soak) restore(ctx context.Context) error {
	c := s.cluster
	ctx, stop := context.WithTimeout(ctx, 3*recoveryMax)
	defer stop()
	for i, b := range c.brokers {
		b.kill()
		if err := os.RemoveAll(c.dataDir(i + 1)); err != nil {
			return err
		}
	}
	out, err := c.command(ctx, append([]string{"restore", "--take-over"}, c.settings("broker-1", c.dataDir(1))...)...)
	fmt.Println(out)
	for _, b := range c.brokers {
		if err == nil {
			err = c.startAndWait(ctx, b)
		}
	}
	return err
}

// retry repeats a step until it succeeds, for at most recoveryMax.
func retry(ctx context.Context, step func(context.Context) error) error {
	for end := time.Now().Add(recoveryMax); ; {
		if err := step(ctx); err == nil || time.Now().After(end) || loop.Sleep(ctx, time.Second) != nil {
			return err
		}
	}
}

// offsets returns the ends of all topics, and the commits of the queue's group.
func (c *clients) offsets(ctx context.Context) (ends kadm.ListedOffsets, commits kadm.OffsetResponses, err error) {
	k, err := c.client()
	if err != nil {
		return nil, nil, err
	}
	defer k.Close()
	err = retry(ctx, func(ctx context.Context) (err error) {
		if ends, err = kadm.NewClient(k).ListEndOffsets(ctx); err == nil {
			commits, err = kadm.NewClient(k).FetchOffsets(ctx, groupName)
		}
		return errors.Join(err, ends.Error(), commits.Error())
	})
	return ends, commits, err
}

// checkLoss measures what the restore has lost, and removes that from the ledgers.
func (s *soak) checkLoss(ctx context.Context, killed time.Time, safeCommits []int64) error {
	ends, commits, err := s.app.offsets(ctx)
	if err != nil {
		return fmt.Errorf("list the restored offsets: %w", err)
	}
	if err := s.traffic.meter.Restored(func(topic string, p int32) int64 { return ends[topic][p].Offset }); err != nil {
		s.report(lost, "%v", err)
	}
	age, _ := s.traffic.meter.Sample(killed)
	s.line.Add(restoreLoss, "restore", age.Seconds())
	s.say("The oldest ack that the restore lost was %.1f s old.", age.Seconds())
	for p, safe := range safeCommits {
		got, end := commits[queueTopic][int32(p)].At, ends[queueTopic][int32(p)].Offset
		if got < safe || got > end {
			s.report(commitLost, "partition %d was restored with the commit %d; want at least %d, and at most its end %d", p, got, safe, end)
		}
		s.queue.ledger.committed(p, got) // the audit checks that the group has read all records below it
	}
	ledgers := []*ledger{s.queue.ledger, s.wide.ledger}
	for _, t := range s.tables.tables {
		ledgers = append(ledgers, t.ledger)
	}
	for _, l := range ledgers {
		for p := range l.partitions {
			l.truncate(p, ends[l.topic][int32(p)].Offset)
		}
	}
	return nil
}

// checkRestored fails while the status has a problem, or ACLs do not hold.
func (s *soak) checkRestored(ctx context.Context) error {
	if problems := s.cluster.problems(ctx, s.cluster.brokers[0]); len(problems) > 0 {
		return fmt.Errorf("its status has problems: %q", problems)
	}
	return intrude(ctx, s.tally, brokerHost(1), queueTopic)
}

// promote fails over to the replica while a producer writes. The producer stays with the old
// cluster, so an ack after the fence counts as lost.
func (s *soak) promote(ctx context.Context) error {
	const before, after = 5 * time.Second, 3 * time.Second
	s.print("phase: promote")
	ctx, stop := context.WithTimeout(ctx, 3*recoveryMax)
	defer stop()
	w := newStream(s.app, "failover", queuePartitions, 1000, 100)
	want, _, err := s.app.offsets(ctx)
	if err := errors.Join(err, w.create(ctx, soakBrokers)); err != nil {
		return err
	}
	load := s.startLoad(ctx, w)
	_ = loop.Sleep(ctx, before)
	_, err = s.cluster.command(ctx, "replica", "promote", "--brokers", at(replicaHost, kafkaPort), "--profile", "cluster")
	if err := errors.Join(err, loop.Sleep(ctx, after), s.abort(load)); err != nil {
		return err
	}
	got, _, err := s.atReplica.offsets(ctx)
	if err != nil {
		return fmt.Errorf("list the promoted offsets: %w", err)
	}
	want.Each(func(o kadm.ListedOffset) {
		if end := got[o.Topic][o.Partition].Offset; end < o.Offset {
			s.report(lost, "%s: partition %d ended at %d before the promote, and ends at %d now", o.Topic, o.Partition, o.Offset, end)
		}
	})
	if w.ledger.seen()[0] == 0 {
		s.report(stuck, "the restored cluster has acked no record before the promote")
	}
	s.say("The replica was promoted under load. %s", w.auditAt(ctx, s.atReplica))
	return nil
}
