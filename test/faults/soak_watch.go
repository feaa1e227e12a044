package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os/exec"
	"slices"
	"sync/atomic"
	"time"

	"tidewater/test/faults/timeline"
)

// lossSecondsMax is the loss that the cluster's status calls a problem. The far store lets some
// requests hang for half as long.
const lossSecondsMax = 10

type limits = map[timeline.Phase]float64

// measures has all measures, in the order of the report.
var measures []*timeline.Measure

func measure(name string, noise float64, l limits) *timeline.Measure {
	measures = append(measures, &timeline.Measure{Name: name, Limits: l, Noise: noise})
	return measures[len(measures)-1]
}

// What the soak measures, with the noise of those that must not grow, and the limits by phase.
var (
	latencyMedian = measure("median latency of acks, ms", 10, nil)
	latencyTail   = measure("p99 latency of acks, ms", 0, nil)
	ackWait       = measure("wait for an ack, s", 0, limits{calm: 5, storeAway: 5, rolling: 10, brokerDown: 15, always: 60})
	failedRecords = measure("failed records", 0, limits{always: 0})
	lossWindow    = measure("loss window, s", 0, limits{calm: lossSecondsMax})
	usualLoss     = measure("median loss window of calm phases, s", 0, limits{always: 2})
	restoreLoss   = measure("loss in the restore, s", 0, limits{always: lossSecondsMax})
	readerLag     = measure("lag of readers, s", 0, limits{calm: 20, storeAway: 20, brokerDown: 20, rolling: 20})
	replicaLag    = measure("lag of the replica, s", 0, limits{calm: 20})
	// Members leave, transactions hang, and the transform is paused, all on purpose.
	workerLag    = measure("lag of groups, transactions, transform and link, s", 0, limits{calm: 60, storeAway: 60, brokerDown: 60})
	loadGap      = measure("time without a load of a table, s", 0, limits{calm: 70})
	probeErrors  = measure("failures of a probe in a row", 0, limits{calm: 2})
	problemCount = measure("problems in the status", 0, limits{calm: 0})
	recoveryTime = measure("recovery, s", 0, limits{always: recoveryMax.Seconds()})

	resident    = measure("memory with children, MiB", 0, limits{always: soakMemoryMiB})
	otherHeap   = measure("live heap without caches, MiB", 12, nil)
	goroutines  = measure("goroutines", 25, nil)
	openFiles   = measure("open files", 0, nil)
	otherFiles  = measure("open files without segments", 15, nil)
	diskUsed    = measure("disk, MiB", 0, limits{calm: 0.9 * soakDiskBytes / (1 << 20)})
	otherDisk   = measure("disk without records, cache and journal, MiB", 32, nil)
	journalDisk = measure("journal, MiB", 0, limits{calm: soakDiskBytes / 4 / (1 << 20)})
	objects     = measure("objects", 0, nil)
	objectShare = measure("objects, % of those with a reason", 0, limits{always: 100})
	requests    = measure("requests to the store per second", 10, nil)
	ownCores    = measure("cores that the soak's processes use", 0, nil)
	idleCores   = measure("idle cores of the machine", 0, nil)
	ownMemory   = measure("memory of the harness, MiB", 0, nil)
)

// probe is a check that the soak repeats. It reports anomalies itself, and returns an error if it
// got no result, which is normal during faults.
type probe struct {
	name           string
	every          time.Duration
	run            func(ctx context.Context, round int) error
	passed, failed atomic.Int64 // failed counts since the last result
}

// watch starts the readers, probes and samplers. stop ends all but the readers.
func (s *soak) watch(ctx context.Context, load *stages) (stop func()) {
	backlogs, hosts := s.startFollowers(load), s.cluster.watched()
	s.probes = []*probe{
		{name: "compare a table with its log", every: 15 * time.Second, run: s.verifyNext},
		{name: "read a partition from its start", every: 10 * time.Second, run: func(ctx context.Context, round int) error {
			return []*clients{s.app, s.atReplica}[round%2].reread(ctx, s.wide.ledger, rand.IntN(len(s.wide.ledger.partitions)))
		}},
		{name: "use a topic and its table without a right", every: 10 * time.Second, run: func(ctx context.Context, round int) error {
			return intrude(ctx, s.tally, hosts[round%len(hosts)].host, queueTopic)
		}},
	}
	// A run has about as many samples of resources as a plot has columns.
	sampleEvery, machine := max(5*time.Second, s.options.time/240), &machineSampler{soak: s}
	stops := []func(){
		// This pause is no multiple of the uploads' interval, so samples meet each part of it.
		repeat(ctx, 730*time.Millisecond, func(context.Context) { s.sampleClients(backlogs) }),
		repeat(ctx, sampleEvery, machine.sample),
		repeat(ctx, 2*sampleEvery, func(context.Context) { s.countObjects() }),
		repeat(ctx, 3*time.Second, s.statusWatcher(s.cluster.brokers[0], "cluster")),
		repeat(ctx, 3*time.Second, s.statusWatcher(s.cluster.replica, "read replica")),
	}
	for _, p := range hosts {
		stops = append(stops, repeat(ctx, sampleEvery, (&brokerSampler{soak: s, process: p}).sample), repeat(ctx, time.Second, s.memoryWatcher(p)))
	}
	for _, p := range s.probes {
		stops = append(stops, repeat(ctx, p.every, func(ctx context.Context) {
			limit, cancel := context.WithTimeout(ctx, recoveryMax)
			defer cancel()
			if err := p.run(limit, int(p.passed.Load())); err == nil {
				p.passed.Add(1)
				p.failed.Store(0)
			} else if ctx.Err() == nil && p.failed.Add(1) <= 3 {
				s.print("    no result: %s: %.300q", p.name, err)
			}
		}))
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

// startFollowers starts readers that check each new record, and returns all that must keep up.
func (s *soak) startFollowers(load *stages) map[*timeline.Measure][]*backlog {
	copies := &agreement{tally: s.tally}
	return map[*timeline.Measure][]*backlog{
		readerLag: {s.app.followLedger(load, "wide", s.wide.ledger, keyInValue), s.app.followLedger(load, "masked", s.masked.ledger, s.masked.identify)},
		replicaLag: {s.atReplica.followLedger(load, "wide at the replica", s.wide.ledger, keyInValue),
			copies.follow(load, s.atReplica, "lists at the replica", listsTopic)},
		workerLag: {
			{name: "group", ends: s.queue.ledger.seen, next: s.queue.ledger.commitOf},
			mustAdvance("transactions", func() int64 { return slices.Min(copies.lengths()) }),
			mustAdvance("share group", s.shares.shares.delivered.Load),
			copies.follow(load, s.app, "lists", listsTopic), copies.follow(load, s.app, "copiers", copiesTopic),
			copies.follow(load, s.app, "transform", transformedTopic), s.app.followLedger(load, "link", s.linked.ledger, keyInValue),
		},
		loadGap: {mustAdvance("readers", func() int64 { return s.tables.loads.Load() - s.tables.refused.Load() })},
	}
}

func (s *soak) sampleClients(backlogs map[*timeline.Measure][]*backlog) {
	now := time.Now()
	age, _ := s.traffic.meter.Sample(now)
	s.line.Add(lossWindow, "oldest missing ack", age.Seconds())
	s.line.Add(ackWait, "producers", s.traffic.longestWait().Seconds())
	for m, list := range backlogs {
		for _, b := range list {
			s.line.Add(m, b.name, b.age(now).Seconds())
		}
	}
	for _, p := range s.probes {
		s.line.Add(probeErrors, p.name, float64(p.failed.Load()))
	}
	s.appends.lists.auditPassed()
}

// verifyNext compares the tables with their logs in turn.
func (s *soak) verifyNext(ctx context.Context, round int) error {
	const exitDiffers = 3
	_, err := s.cluster.command(ctx, "verify", s.tableNames[round%len(s.tableNames)])
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == exitDiffers {
		s.report(tableDiffers, "%v", err)
		return nil
	}
	return err
}

// statusWatcher returns a step that counts the problems of a cluster, and prints new ones.
func (s *soak) statusWatcher(p *process, name string) func(context.Context) {
	known := 0
	return func(ctx context.Context) {
		problems := s.cluster.problems(ctx, p)
		if ctx.Err() != nil {
			return
		}
		if len(problems) > known {
			s.print("    status of the %s: %.200q", name, problems[:min(3, len(problems))])
		}
		known = len(problems)
		s.line.Add(problemCount, name, float64(known))
	}
}

// problems returns what is wrong by a broker's status of its cluster.
func (c *secured) problems(ctx context.Context, p *process) (all []string) {
	var status struct {
		UnderReplicated int `json:"under_replicated"`
		Problems        []struct{ Cause string }
	}
	raw, err := callJSON(ctx, http.MethodGet, c.url(p.host, adminPort)+"/v1/cluster", c.token, nil)
	if err == nil {
		err = json.Unmarshal(raw, &status)
	}
	if err != nil {
		return []string{err.Error()}
	}
	for _, p := range status.Problems {
		all = append(all, p.Cause)
	}
	if status.UnderReplicated > 0 {
		all = append(all, fmt.Sprint(status.UnderReplicated, " partitions lack a replica"))
	}
	return all
}
