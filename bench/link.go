package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/bench/peer"
	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
	"tidewater/internal/loop"
)

const (
	linkPartitions = 6
	// pendingBytesMax may be missing in the segments when a round of the figure copy ends.
	pendingBytesMax = 16 << 20
	// linkPatience limits each wait, and linkPoll is the pause between two requests of a wait. Faster
	// polls would add to the CPU time that is measured.
	linkPatience = 3 * time.Minute
	linkPoll     = 250 * time.Millisecond
)

// linkBench measures links from one Apache Kafka broker to one Tidewater broker without a bucket.
type linkBench struct {
	copyBytes int64
	topics    int // in the figure idle, with as many groups
	kafka     *peer.Kafka
	source    *testbed
	old       *kgo.Client // a client of the source
}

func linkCommand(ctx context.Context, args []string) (err error) {
	l := &linkBench{copyBytes: 500e6, topics: 1000}
	b := &bench{figures: []figure{
		{[]string{"copy"}, l.copyCost},
		{[]string{"lag"}, l.onTarget(l.lag)},
		{[]string{"cutover"}, l.onTarget(l.cutover)},
		{[]string{"idle"}, l.onTarget(l.idle)},
	}}
	var only string
	f := flag.NewFlagSet("bench link", flag.ExitOnError)
	f.StringVar(&b.binary, "binary", "bin/tidewater", "the tidewater binary")
	f.StringVar(&only, "only", "", "comma-separated figures: copy, lag, cutover, idle; empty runs all")
	f.IntVar(&b.seconds, "seconds", 20, "duration of the figure lag, and of each half of the figure idle")
	f.StringVar(&b.out, "out", filepath.Join("bench", "results", time.Now().UTC().Format("2006-01-02")+"-link"), "directory for the results")
	f.StringVar(&b.dir, "dir", os.TempDir(), "directory for the brokers' data, on the disk to measure")
	f.BoolVar(&b.quick, "quick", false, "runs of 5 s, with a tenth of the bytes and topics, for development")
	if err := errors.Join(f.Parse(args), b.choose(only)); err != nil {
		return err
	}
	if b.quick {
		b.seconds, l.copyBytes, l.topics = 5, l.copyBytes/10, l.topics/10
	}
	if l.source, err = b.newWorld(); err != nil {
		return err
	}
	defer l.source.close(&err)
	if err := l.startSource(ctx); err != nil {
		return err
	}
	defer l.old.Close()
	return b.run(ctx, only)
}

func (l *linkBench) startSource(ctx context.Context) error {
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	if l.kafka, err = peer.GatherWithMirrorMaker(ctx, filepath.Join(cache, "tidewater-bench")); err != nil {
		return err
	}
	cluster, err := startKafka(ctx, &kafkaComparison{kafka: l.kafka}, l.source, 1, false)
	if err != nil {
		return err
	}
	l.source.ports.kafka = cluster.brokers[0]
	l.old, err = l.source.client(kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	return err
}

// linkTarget is the receiving broker of one measurement.
type linkTarget struct {
	*testbed
	process *run.Process
	k       *kgo.Client
	source  string // the address of the source
}

// onTarget makes a figure of a measurement that needs a new receiving broker.
func (l *linkBench) onTarget(measure func(context.Context, *linkTarget) error) func(context.Context, *bench) error {
	return onTestbed(func(ctx context.Context, w *testbed) (err error) {
		t := &linkTarget{testbed: w, source: l.source.ports.kafka}
		if t.process, err = w.processes.StartBroker(ctx, "broker", w.withoutBucket("data")); err != nil {
			return err
		}
		if t.k, err = w.client(); err != nil {
			return err
		}
		defer t.k.Close()
		return measure(ctx, t)
	})
}

// link runs a `tidewater link` command for the link "old".
func (t *linkTarget) link(ctx context.Context, verb string, args ...string) error {
	out, err := exec.CommandContext(ctx, t.b.binary, append([]string{"link", verb, "old", "-b", t.ports.kafka}, args...)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("link %s: %w: %s", verb, err, out)
	}
	return nil
}

func (t *linkTarget) createLink(ctx context.Context, prefix string) error {
	return t.link(ctx, "create", "--source", t.source, "--topic-prefix", prefix)
}

// awaitRecords waits until a topic has used a number of offsets. MirrorMaker's markers count, too,
// which ends its measurement a little early.
func (t *linkTarget) awaitRecords(ctx context.Context, topic string, want int64) error {
	return run.Wait(ctx, linkPatience, "the records of "+topic, func() (bool, error) {
		if have, err := records(ctx, t.k, topic); err == nil && have >= want {
			return true, nil
		}
		return false, loop.Sleep(ctx, linkPoll)
	})
}

func (l *linkBench) history(topic string) load {
	return load{topic: topic, batchBytes: 128 << 10, limit: linkPatience, bytesMax: l.copyBytes}
}

// copyCost compares the CPU time for a GB: produced directly, copied by a link, and copied by
// MirrorMaker 2. It counts the receiving broker and MirrorMaker, and not the source.
func (l *linkBench) copyCost(ctx context.Context, b *bench) error {
	var direct, link, mirrorMaker float64
	err := errors.Join(
		l.onTarget(func(ctx context.Context, t *linkTarget) (err error) {
			if err := launch.CreateTopic(ctx, t.k, "direct", linkPartitions); err != nil {
				return err
			}
			direct, err = l.warmCost(ctx, t, "direct", func() (loadResult, error) { return t.produce(ctx, l.history("direct")) })
			return err
		})(ctx, b),
		l.onTarget(func(ctx context.Context, t *linkTarget) (err error) {
			if err := errors.Join(launch.CreateTopic(ctx, l.old, "link", linkPartitions), t.createLink(ctx, "link")); err != nil {
				return err
			}
			link, err = l.warmCost(ctx, t, "link", func() (loadResult, error) { return l.backlog(ctx, "link", t.process) })
			return err
		})(ctx, b),
		l.onTarget(func(ctx context.Context, t *linkTarget) error {
			cmd, err := l.kafka.MirrorMaker(t.dir, t.source, t.ports.kafka, t.ports.catalog, "mirror-maker")
			if err = errors.Join(err, launch.CreateTopic(ctx, l.old, "mirror-maker", linkPartitions)); err != nil {
				return err
			}
			p, err := t.processes.Start("mirror-maker", cmd)
			if err != nil {
				return err
			}
			defer p.Kill()
			mirrorMaker, err = l.warmCost(ctx, t, "mirror-maker", func() (loadResult, error) { return l.backlog(ctx, "mirror-maker", p) })
			return err
		})(ctx, b))
	if err != nil {
		return err
	}
	r := newResult("copy", "CPU of a link").add("next to MirrorMaker "+l.kafka.Version, "times", link/mirrorMaker).add("next to direct", "times", link/direct)
	return b.results.add(r.aim(link <= mirrorMaker/5, "a fifth of MirrorMaker").aim(link <= 1.5*direct, "1.5 times a direct producer"))
}

// backlog writes to the source while the process that copies is suspended.
func (l *linkBench) backlog(ctx context.Context, topic string, copier *run.Process) (loadResult, error) {
	if err := copier.Signal(syscall.SIGSTOP); err != nil {
		return loadResult{}, err
	}
	written, err := l.source.produce(ctx, l.history(topic))
	return written, errors.Join(err, copier.Signal(syscall.SIGCONT))
}

// warmCost calls write twice, and waits until the records are in the target's segments. It returns
// the CPU seconds per GB of the second round, so the start of a JVM does not count.
func (l *linkBench) warmCost(ctx context.Context, t *linkTarget, topic string, write func() (loadResult, error)) (perGB float64, _ error) {
	r, processes := newResult("copy", "%s, twice %d MB", topic, l.copyBytes/1e6), t.processes.Running()
	var total int64
	for _, round := range []string{"cold", "warm"} {
		m := startMeter(processes...)
		written, err := write()
		if err != nil {
			return 0, err
		}
		total += written.acked
		if err := t.awaitRecords(ctx, topic, total); err != nil {
			return 0, err
		}
		// MirrorMaker's heartbeats never let the pending bytes reach 0.
		err = run.Wait(ctx, linkPatience, "the records to be in segments", func() (bool, error) {
			metrics, err := launch.Metrics(ctx, t.ports.admin)
			if err != nil || metrics["tidewater_log_pending_bytes"] < pendingBytesMax {
				return true, err
			}
			return false, loop.Sleep(ctx, linkPoll)
		})
		if err != nil {
			return 0, err
		}
		perGB = 0
		for i, seconds := range m.stop().cpu {
			cost := seconds / written.mb() * 1000
			r.add(round+" "+processes[i].Name, "CPU-s per GB", cost)
			perGB += cost
		}
	}
	return perGB, t.b.results.add(r)
}

// idle measures a link with many quiet topics and groups, and then the same link paused.
func (l *linkBench) idle(ctx context.Context, t *linkTarget) error {
	names, err := l.createIdle(ctx)
	if err != nil {
		return err
	}
	started := time.Now()
	if err := t.createLink(ctx, "idle-"); err != nil {
		return err
	}
	admin := kadm.NewClient(t.k)
	err = run.Wait(ctx, linkPatience, "all topics and groups", func() (bool, error) {
		ends, _ := admin.ListEndOffsets(ctx, names...) // a failed request leaves names out
		groups, _ := admin.ListGroups(ctx)
		for _, name := range names {
			if _, copied := groups[name]; !copied || ends[name][0].Offset != 1 {
				return false, loop.Sleep(ctx, linkPoll)
			}
		}
		return true, nil
	})
	if err != nil {
		return err
	}
	r := newResult("idle", "%d topics and as many groups", l.topics).add("until all follow", "s", time.Since(started).Seconds())
	with, err := t.idleCPU(ctx)
	if err = errors.Join(err, t.link(ctx, "pause")); err != nil {
		return err
	}
	without, err := t.idleCPU(ctx)
	if err != nil {
		return err
	}
	r.add("with the link", "% of a core", with).add("paused", "% of a core", without)
	return t.b.results.add(r.aim(with-without < 5, "under 5 %% of a core more"))
}

// createIdle creates topics with one record at the source, each with a group of the same name.
func (l *linkBench) createIdle(ctx context.Context) (names []string, _ error) {
	var firsts []*kgo.Record
	for i := range l.topics {
		names = append(names, fmt.Sprintf("idle-%d", i))
		firsts = append(firsts, &kgo.Record{Topic: names[i]})
	}
	admin := kadm.NewClient(l.old)
	created, err := admin.CreateTopics(ctx, 1, 1, nil, names...)
	if err = errors.Join(err, created.Error(), l.old.ProduceSync(ctx, firsts...).FirstErr()); err != nil {
		return nil, err
	}
	for _, r := range firsts {
		if err := admin.CommitAllOffsets(ctx, r.Topic, kadm.OffsetsFromRecords(*r)); err != nil {
			return nil, err
		}
	}
	return names, nil
}

// idleCPU lets the broker settle, and returns its CPU use in percent of a core.
func (t *linkTarget) idleCPU(ctx context.Context) (float64, error) {
	if err := loop.Sleep(ctx, t.b.runFor()/2); err != nil {
		return 0, err
	}
	m := startMeter(t.process)
	err := loop.Sleep(ctx, t.b.runFor())
	u := m.stop()
	return 100 * u.cpu[0] / u.took.Seconds(), err
}
