package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/disk"
	"tidewater/internal/loop"
	"tidewater/test/faults/timeline"
)

const (
	soakPartitions, soakTables = 500, 50
	// soakPace divides the rates of all workloads, so that half of two cores stays idle.
	soakPace = 20
	// A recovery ends when the limits of calm phases have held for healthyFor, or after recoveryMax.
	healthyFor, recoveryMax = 10 * time.Second, 3 * time.Minute
	// outageMin is well above the time for which a record may wait for its ack in an outage.
	outageMin = 25 * time.Second
)

// The phases of a soak.
const (
	calm, always                = timeline.Calm, timeline.Always
	mildFaults   timeline.Phase = "faults"
	storeAway    timeline.Phase = "store away"
	brokerDown   timeline.Phase = "broker down"
	crashes      timeline.Phase = "crashes"
	rolling      timeline.Phase = "rolling restart"
	disaster     timeline.Phase = "loss of all brokers"
)

// schedule has the phases with their percent of the run. No broker ends in the first two thirds, so
// leaks have time to show. In two hours, that is longer than the timers of an hour.
var schedule = []struct {
	phase   timeline.Phase
	percent time.Duration
}{{calm, 30}, {mildFaults, 8}, {storeAway, 2}, {calm, 27}, {brokerDown, 2}, {crashes, 8}, {calm, 8}, {rolling, 0}, {calm, 15}}

// faultsOf leaves out the clock, whose jumps would fire the timers that a soak is meant to reach.
var faultsOf = map[timeline.Phase][]string{
	mildFaults: {"kill workers", "pause", "isolate", "isolate leader", "halves", "one way", "store away", faultSlowDisk},
	crashes:    {"kill", "kill leader", "kill all", "disk full", faultDiskFails, "bit rot"},
}

// soak runs the workloads slowly and for long on a secured cluster, and measures it from outside.
type soak struct {
	*tally
	options options
	cluster *secured
	nemesis *nemesis
	begin   time.Time
	line    *timeline.Timeline
	traffic *traffic
	// app and atReplica are the clients of the cluster and of its read replica.
	app, atReplica *clients

	queue   *queue
	appends *appends
	tables  *manyTables
	wide    *stream
	masked  *masked
	linked  *linked
	shares  *shareWorkload
	upserts []workload
	// tableNames has all topics with a table.
	tableNames []string
	probes     []*probe
	said       []string
	faults     atomic.Int64 // that have begun, or begin next
}

func newSoak(o options, c *secured) *soak {
	s := &soak{tally: newTally(time.Now), options: o, cluster: c, begin: time.Now(), traffic: newTraffic(filepath.Join(c.dir, bucketFolder, bucketName))}
	s.echo = func(e anomalyEvent) { s.print("BROKEN %s: %s", e.Kind, e.What) }
	s.atReplica = newClients(s.tally, []string{at(replicaHost, kafkaPort)}, o.seed, loginOf(appUser)...)
	app := newClients(s.tally, c.seeds(), o.seed, append(loginOf(appUser), kgo.WithHooks(s.traffic))...)
	// Logs grow with the run, so each is read again a fixed number of times.
	app.pace = pace{work: soakPace, rereads: max(3, o.time/(160*time.Second))}
	app.adjust = func(props map[string]*string) {
		maps.DeleteFunc(props, func(name string, _ *string) bool { return strings.HasSuffix(name, ".ms") }) // default timers
		props["remote.storage.enable"] = new("true")
	}
	s.app, s.nemesis = app, newNemesis(c.cluster, app, false)
	s.nemesis.rest, s.nemesis.mendMax = o.time/480, recoveryMax // the default scrub reads a full disk in 90 s

	s.queue = &queue{clients: app, cluster: c.cluster, rate: 40, length: 2 * o.time, ledger: newLedger(s.tally, queueTopic, queuePartitions),
		gaps: &gaps{now: time.Now, begin: s.begin}}
	s.appends = &appends{clients: app, cluster: c.cluster, lists: newLists(s.tally, listsTopic, listsPartitions), copiers: copiers{clients: app}}
	s.masked = &masked{stream: newStream(app, "payments", tablePartitions, 50, 0), cluster: c}
	atSource := newClients(s.tally, []string{at(sourceHost, kafkaPort)}, o.seed)
	s.linked = &linked{stream: newStream(atSource, "mirrored", tablePartitions, 2, 1<<10), cluster: c.cluster, mirror: app}
	s.shares = newShareWorkload(app)
	s.upserts = []workload{newCompacted(app, "upserts2", c.cluster, "2"), newCompacted(app, "upserts3", c.cluster, "3")}
	s.tableNames = []string{queueTopic, "upserts2", listsTopic, s.masked.ledger.topic, "upserts3", transformedTopic}
	s.tables = newManyTables(app, c.cluster, soakTables-len(s.tableNames))
	for _, t := range s.tables.tables {
		s.tableNames = append(s.tableNames, t.topic)
	}
	// The wide topic has the partitions that all other topics leave.
	rest := soakPartitions - (soakTables-1)*tablePartitions - queuePartitions - listsPartitions - sharedPartitions - tablePartitions
	s.wide = newStream(app, "wide", rest, 300, 16<<10)
	return s
}

func (s *soak) print(format string, args ...any) {
	fmt.Printf("%s %8s  %s\n", time.Now().Format("15:04:05"), time.Since(s.begin).Round(time.Second), fmt.Sprintf(format, args...))
}

// lasting returns the workloads that run until all brokers are lost.
func (s *soak) lasting() []workload {
	return []workload{s.queue, s.appends, s.tables, s.wide, s.masked, s.linked}
}

// endingEarly returns the workloads that end just before, because their ledgers allow for no loss.
func (s *soak) endingEarly() []workload { return append([]workload{s.shares}, s.upserts...) }

// runSoak starts the cluster, runs the soak, and writes its report, also after an interrupt.
func runSoak(ctx context.Context, o options, plain *cluster, list []fault) (*result, error) {
	c, err := secure(ctx, plain)
	if err != nil {
		return nil, err
	}
	ctx, interrupt := context.WithCancelCause(ctx)
	defer interrupt(nil)
	defer repeat(ctx, 5*time.Second, func(context.Context) {
		if free, err := disk.FreeBytes(c.dir); err == nil && free < 1<<30 {
			interrupt(fmt.Errorf("%s has less than 1 GiB free; choose a larger disk with OUT", c.dir))
		}
	})()
	s := newSoak(o, c)
	stopMeter := repeat(ctx, 100*time.Millisecond, func(context.Context) {
		if err := s.traffic.meter.Poll(); err != nil {
			s.report(unchecked, "the loss window is unknown: %v", err)
		}
	})
	defer stopMeter()
	if err := s.create(ctx); err != nil {
		return nil, err
	}
	s.begin = time.Now()
	s.line = timeline.New(measures, func() time.Duration { return time.Since(s.begin) },
		func(m *timeline.Measure, what string) { s.report(anomaly(m.Name), "%s", what) })
	load, early := s.startLoad(ctx, s.lasting()...), s.startLoad(ctx, s.endingEarly()...)
	stopWatching := s.watch(ctx, load.stages)
	s.awaitRecovery(ctx)
	for _, step := range schedule {
		if ctx.Err() == nil {
			s.runPhase(ctx, step.phase, o.time*step.percent/100, list)
		}
	}
	stopWatching()
	s.line.Enter(disaster)
	took := time.Since(s.begin)
	if err = context.Cause(ctx); err == nil {
		err = s.survive(ctx, load, early, stopMeter)
	}
	if err != nil {
		s.report(stuck, "the soak has not reached its end: %v", err)
	}
	return s.writeReport(took)
}

func (s *soak) create(ctx context.Context) error {
	if err := s.cluster.openAll(ctx); err != nil {
		return err
	}
	for _, w := range append(s.lasting(), s.endingEarly()...) {
		if err := w.create(ctx, soakBrokers); err != nil {
			return err
		}
	}
	return s.cluster.startAndWait(ctx, s.cluster.replica)
}

// running is a set of workloads that have started.
type running struct {
	*stages
	cancel context.CancelFunc
}

func (s *soak) startLoad(ctx context.Context, workloads ...workload) running {
	ctx, cancel := context.WithCancel(ctx)
	r := running{newStages(ctx), cancel}
	for _, w := range workloads {
		w.start(r.stages)
	}
	return r
}

// runPhase reports what goes wrong, and leaves the cluster without a fault.
func (s *soak) runPhase(ctx context.Context, phase timeline.Phase, length time.Duration, list []fault) {
	s.line.Enter(phase)
	s.print("phase: %s", phase)
	if phase != calm {
		s.faults.Add(1)
	}
	if phase == storeAway || phase == brokerDown {
		length = max(length, outageMin)
	}
	during, stop := context.WithTimeout(ctx, length)
	defer stop()
	n, err := s.nemesis, error(nil)
	single := map[timeline.Phase]func(context.Context) (string, error){storeAway: n.storeAway, brokerDown: n.killLeader, rolling: n.restart}
	if inject := single[phase]; inject != nil {
		e := event{Fault: string(phase), Begin: time.Now()}
		e.What, err = inject(ctx)
		<-during.Done()
		e.Heal = time.Now()
		n.events = append(n.events, e)
	}
	if list = slices.DeleteFunc(slices.Clone(list), func(f fault) bool { return !slices.Contains(faultsOf[phase], f.name) }); len(list) > 0 {
		err = n.run(during, list, func(e event) {
			s.faults.Add(1)
			s.print("  %s, for %s", e.What, e.Heal.Sub(e.Begin).Round(time.Second))
		})
	}
	for err == nil && loop.Sleep(during, time.Second) == nil {
		err = n.ended()
	}
	if phase == calm {
		s.line.CheckGrowth()
		s.saveProfiles(ctx)
		s.line.Enter(timeline.Recovery) // the search keeps the disks busy
		s.masked.search(ctx)
	} else {
		err = errors.Join(err, n.ended(), n.healNetwork(ctx), n.startAll(ctx))
		defer s.awaitRecovery(ctx)
	}
	if err = errors.Join(err, s.writePlots()); err != nil && ctx.Err() == nil {
		s.report(stuck, "%s: %v", phase, err)
	}
}

// awaitRecovery waits until the limits of calm phases hold.
func (s *soak) awaitRecovery(ctx context.Context) {
	s.line.Enter(timeline.Recovery)
	began := time.Now()
	for s.line.HealthyFor() < healthyFor && time.Since(began) < recoveryMax+2*healthyFor && loop.Sleep(ctx, time.Second) == nil {
	}
	s.line.Add(recoveryTime, "cluster", (time.Since(began) - s.line.HealthyFor()).Seconds())
}

// repeat calls step after each pause, in a goroutine. stop ends that, and waits for it.
func repeat(ctx context.Context, pause time.Duration, step func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var done sync.WaitGroup
	done.Go(func() {
		for loop.Sleep(ctx, pause) == nil {
			step(ctx)
		}
	})
	return func() { cancel(); done.Wait() }
}
