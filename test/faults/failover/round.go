package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
)

// fault is what goes wrong in a round.
type fault struct {
	name string
	// before runs before the promote, and during at a random moment of it. chosen is the broker on
	// which the promote runs. Both may be nil.
	before, during func(d *drill, chosen int)
	// takeOver says that the source cannot confirm the promote.
	takeOver bool
}

var faults = []fault{
	{name: "none"},
	{name: "replica broker down", before: func(d *drill, chosen int) { d.standby[(chosen+1)%brokersPerSite].kill() }},
	{name: "source lost", before: func(d *drill, _ int) { d.writable.kill() }, takeOver: true},
	{name: "promoting broker killed", during: func(d *drill, chosen int) { d.standby[chosen].kill() }},
	{name: "source broker killed", during: func(d *drill, chosen int) { d.writable[chosen].kill() }},
}

// duringMax is the latest moment of a fault after the start of a promote, which takes about as
// long.
const duringMax = 1500 * time.Millisecond

// drill is the two sites and the store.
type drill struct {
	store             string
	prefix            string // of the bucket that brokers start with; see bucketURL
	programs          *launch.Launcher
	rng               *rand.Rand
	ledger            *records
	writable, standby site
	incarnation       int // counts the promotes; it names the round's consumer group
}

// open starts the store and the first site, and creates the topic with further flags.
func (d *drill) open(ctx context.Context, topicFlags ...string) error {
	if err := run.FreeAddrs(&d.store); err != nil {
		return err
	}
	_, err := d.programs.StartStore(ctx, filepath.Join(d.programs.Dir, "bucket"), d.store, "--far")
	if err == nil {
		d.writable, err = newSite(d.programs.Dir, "a")
	}
	if err == nil {
		err = d.start(ctx, d.writable, "broker")
	}
	if err == nil {
		_, err = d.command(ctx,
			append([]string{"topic", "create", topic, "--tiered", "-p", fmt.Sprint(partitions), "-b", d.writable[0].kafka}, topicFlags...)...)
	}
	if err == nil {
		d.standby, err = newSite(d.programs.Dir, "b")
	}
	if err != nil {
		return err
	}
	// A replica starts only when the source's metadata is in the bucket. A rehearsal shows that.
	return run.Wait(ctx, limit, "the cluster to be in the bucket", func() (bool, error) {
		_, err := d.command(ctx, append([]string{"restore", "--rehearse", "--data-dir", filepath.Join(d.programs.Dir, "rehearsal")}, d.bucket()...)...)
		return err == nil, nil
	})
}

// promotes plays rounds of promote and failback. first is the index of the first fault.
func (d *drill) promotes(ctx context.Context, first, rounds int) error {
	if err := d.open(ctx); err != nil {
		return err
	}
	for n := range rounds {
		f := faults[(first+n)%len(faults)]
		summary, err := d.round(ctx, f)
		if err != nil {
			return fmt.Errorf("round %d (%s): %w", n+1, f.name, err)
		}
		fmt.Printf("round %d: %-24s %s\n", n+1, f.name, summary)
	}
	fmt.Printf("%d promotes and failbacks, %d records acked, none lost or doubled\n", rounds, d.ledger.Acked())
	return nil
}

// round makes the standby site the writable one, and leaves the other ready to be a read replica.
func (d *drill) round(ctx context.Context, f fault) (summary string, err error) {
	if err := d.start(ctx, d.standby, "replica"); err != nil {
		return "", err
	}
	stopProducer, err := d.ledger.produce(ctx, d.writable.kafka())
	if err != nil {
		return "", err
	}
	defer stopProducer()
	d.incarnation++
	group, chosen := fmt.Sprint("readers-", d.incarnation), d.rng.IntN(brokersPerSite)
	// The group reads and commits on the replica, also after the fault.
	var committed kadm.Offsets
	if committed, err = d.ledger.follow(ctx, d.standby.kafka(), group); err != nil {
		return "", err
	}
	if f.before != nil {
		f.before(d, chosen)
	}
	if f.before != nil && !f.takeOver {
		if committed, err = d.ledger.follow(ctx, d.standby.kafka(), group); err != nil {
			return "", err
		}
	}
	began := time.Now()
	out, err := d.promote(ctx, f, chosen)
	if err != nil {
		return "", err
	}
	took := time.Since(began)
	stopProducer()
	d.writable.kill()
	d.writable, d.standby = d.standby, d.writable
	if err := errors.Join(d.start(ctx, d.writable, "replica"), d.awaitReplicas(ctx), d.checkGroup(ctx, group, committed)); err != nil {
		return "", err
	}
	complete := strings.Contains(out, "the bucket had all acked records")
	if complete { // nothing may depend on the failback then
		if err := d.ledger.check(ctx, d.writable.kafka()); err != nil {
			return "", fmt.Errorf("after a complete promote: %w", err)
		}
	}
	replayed, err := d.failBack(ctx)
	if err == nil {
		err = d.ledger.check(ctx, d.writable.kafka())
	}
	return fmt.Sprintf("promote took %s, complete: %t; %s", took.Round(100*time.Millisecond), complete, replayed), err
}

// promote runs the command, and after a fault runs it again as the docs say.
func (d *drill) promote(ctx context.Context, f fault, chosen int) (string, error) {
	args := []string{"replica", "promote", "--admin", d.standby[chosen].admin}
	if f.takeOver {
		args = append(args, "--take-over")
	}
	if f.during == nil {
		return d.command(ctx, args...)
	}
	interrupted, stop := context.WithTimeout(ctx, time.Duration(d.rng.Int64N(int64(duringMax))))
	defer stop()
	_, _ = d.command(interrupted, args...) // the promote goes on without its command
	f.during(d, chosen)
	if err := d.start(ctx, d.standby, "replica"); err != nil {
		return "", err
	}
	return d.command(ctx, args...)
}

// awaitReplicas waits until all brokers have joined the promoted one, and have every partition.
func (d *drill) awaitReplicas(ctx context.Context) error {
	return run.Wait(ctx, limit, "three replicas of each partition", func() (bool, error) {
		k, err := kgo.NewClient(kgo.SeedBrokers(d.writable.kafka()...))
		if err != nil {
			return false, err
		}
		defer k.Close()
		m, errTopics := kadm.NewClient(k).Metadata(ctx)
		moves, errMoves := kadm.NewClient(k).ListPartitionReassignments(ctx, m.Topics.TopicsSet())
		done := errTopics == nil && errMoves == nil && len(moves.Sorted()) == 0 && len(m.Topics[topic].Partitions) == partitions
		m.Topics.EachPartition(func(p kadm.PartitionDetail) { done = done && len(p.ISR) == brokersPerSite })
		return done, nil
	})
}

// checkGroup checks that a group of the read replica has kept its offsets.
func (d *drill) checkGroup(ctx context.Context, group string, want kadm.Offsets) error {
	k, err := kgo.NewClient(kgo.SeedBrokers(d.writable.kafka()...))
	if err != nil {
		return err
	}
	defer k.Close()
	got, err := kadm.NewClient(k).FetchOffsets(ctx, group)
	want.Each(func(o kadm.Offset) {
		if has, _ := got.Lookup(o.Topic, o.Partition); has.At != o.At {
			err = errors.Join(err, fmt.Errorf("group %s had committed offset %d of partition %d, and has %d", group, o.At, o.Partition, has.At))
		}
	})
	return err
}

// failBack frees the directories of the old site, and replays what they have saved.
func (d *drill) failBack(ctx context.Context) (summary string, err error) {
	var files []string
	for _, b := range d.standby {
		pattern := filepath.Join(b.dir, "failback-*", "records", "*.jsonl")
		earlier, _ := filepath.Glob(pattern) // the pattern is valid
		if _, err := d.command(ctx, append([]string{"replica", "failback"}, d.settings(d.standby, b, "").Settings()...)...); err != nil {
			return "", err
		}
		all, _ := filepath.Glob(pattern)
		files = append(files, slices.DeleteFunc(all, func(f string) bool { return slices.Contains(earlier, f) })...)
	}
	if len(files) == 0 {
		return "nothing to replay", nil
	}
	out, err := d.command(ctx, append([]string{"replica", "replay", "-b", strings.Join(d.writable.kafka(), ",")}, files...)...)
	return "replay: " + strings.TrimSpace(out), err
}
