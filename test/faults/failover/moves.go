package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
	"tidewater/internal/objstore"
)

// Both sites are writable clusters in one bucket, and drill.writable has the topic. A round:
//
//	bucket move ✕ ▸ again ▸ restart all brokers ▸ delete the old bucket ▸ check
//	topic unmount ✕ ▸ again ▸ topic mount ✕ on the other site ▸ again ▸ check
//
// ✕ is kill -9 of the command, of a broker, or of both. A producer writes all the time, except
// between the unmount and the mount.

// moveFault says what is killed in a round.
type moveFault struct {
	// stage is the stage of the bucket move in which the kill comes.
	stage           string
	command, broker bool
}

// The lines that 'bucket move' prints when it begins a stage.
const stageCopy, stagePause = "copying", "last pass; uploads and the catalog wait"

var moveFaults = []moveFault{
	{stage: stagePause, command: true, broker: true},
	{stage: stageCopy, command: true},
	{stage: stagePause, broker: true},
	{stage: stageCopy, command: true, broker: true},
}

func (f moveFault) String() string {
	switch {
	case !f.broker:
		return "the command"
	case !f.command:
		return "a broker"
	}
	return "the command and a broker"
}

// The latest moments of a kill: after the start of a stage of the move, of an unmount, and of a
// mount. A command that ends before its kill is reported as such.
const (
	stageKillMax   = 100 * time.Millisecond
	unmountKillMax = time.Second
	mountKillMax   = 300 * time.Millisecond
)

// moveLimit bounds a bucket move, which takes longer with each round: the bucket grows.
const moveLimit = 10 * time.Minute

// moves plays rounds of bucket move, unmount and mount. first is the index of the first fault.
func (d *drill) moves(ctx context.Context, first, rounds int) error {
	// Brokers keep no segment that the bucket has, so the checks read from the bucket.
	d.prefix = "/0"
	err := d.open(ctx, "-c", "segment.ms=10000", "-c", "local.retention.bytes=0",
		"-c", "tidewater.iceberg.mode=key_value", "-c", "tidewater.iceberg.target.lag.ms=5000")
	if err == nil {
		err = d.start(ctx, d.standby, "broker")
	}
	if err != nil {
		return err
	}
	for n := range rounds {
		f := moveFaults[(first+n)%len(moveFaults)]
		fmt.Printf("round %d kills %s\n", n+1, f)
		if err := d.moveRound(ctx, f, fmt.Sprint("/", n+1)); err != nil {
			return fmt.Errorf("round %d: %w", n+1, err)
		}
	}
	fmt.Printf("%d bucket moves, unmounts and mounts, %d records acked, none lost or doubled; log and table agree\n", rounds, d.ledger.Acked())
	return nil
}

// moveRound moves the bucket to a prefix, and the topic to the other site.
func (d *drill) moveRound(ctx context.Context, f moveFault, prefix string) error {
	stopProducer, err := d.ledger.produce(ctx, d.writable.kafka())
	if err != nil {
		return err
	}
	defer stopProducer()
	if err := d.checkTopic(ctx); err != nil {
		return fmt.Errorf("before the move: %w", err)
	}
	if err := d.moveBucket(ctx, f, prefix); err != nil {
		return err
	}
	if err := d.checkTopic(ctx); err != nil {
		return fmt.Errorf("after the move: %w", err)
	}
	// The producer still writes when the topic closes: each record must be rejected or move along.
	if err := d.topicJob(ctx, f, d.writable, "unmount", unmountKillMax, "unknown topic"); err != nil {
		return err
	}
	stopProducer()
	d.writable, d.standby = d.standby, d.writable
	if err := d.topicJob(ctx, f, d.writable, "mount", mountKillMax, "mounted already"); err != nil {
		return err
	}
	if stopProducer, err = d.ledger.produce(ctx, d.writable.kafka()); err != nil {
		return err
	}
	defer stopProducer()
	if err := d.checkTopic(ctx); err != nil {
		return fmt.Errorf("after the mount: %w", err)
	}
	return nil
}

// moveBucket moves both clusters, and then follows the docs until the old bucket is gone.
func (d *drill) moveBucket(ctx context.Context, f moveFault, prefix string) error {
	args := append([]string{"bucket", "move", "--all-clusters", "--to", d.bucketURL(prefix)}, d.bucket()...)
	acked := d.ledger.Acked()
	out, outcome, err := d.interrupt(ctx, f, d.writable, d.rng.IntN(brokersPerSite), f.stage, stageKillMax, args)
	if err != nil {
		return err
	}
	if outcome != finished {
		// The catalog waits while the bucket is paused, and only the next move ends that early.
		if f.stage != stagePause {
			if err := d.checkTopic(ctx); err != nil {
				return fmt.Errorf("during the move: %w", err)
			}
		}
		if out, err = d.commandWithin(ctx, moveLimit, args...); err != nil {
			return err
		}
	}
	lines := strings.Split(out, "\n")
	result := slices.IndexFunc(lines, func(l string) bool { return strings.Contains(l, d.bucketURL(prefix)) })
	if result < 0 {
		return fmt.Errorf("the move does not name the new bucket: %s", out)
	}
	fmt.Printf("  move:    %s in %q; %s; %d records acked meanwhile\n", outcome, f.stage,
		strings.Replace(lines[result], d.bucketURL(prefix), prefix, 1), d.ledger.Acked()-acked)
	// Brokers follow without a restart.
	if err := d.checkTopic(ctx); err != nil {
		return fmt.Errorf("after the switch: %w", err)
	}
	old := d.prefix
	d.prefix = prefix
	for _, s := range []site{d.writable, d.standby} {
		for _, b := range s {
			b.kill()
			if err := d.start(ctx, s, "broker"); err != nil {
				return err
			}
		}
	}
	return d.emptyBucket(ctx, old)
}

// emptyBucket deletes all objects below a prefix, so that a path which still leads there fails.
func (d *drill) emptyBucket(ctx context.Context, prefix string) error {
	cfg, err := objstore.Parse(d.bucketURL(prefix))
	if err != nil {
		return err
	}
	cfg.AccessKey, cfg.SecretKey = launch.AccessKey, launch.SecretKey
	store, err := objstore.Open(cfg)
	if err != nil {
		return err
	}
	for {
		page, err := store.List(ctx, "", "", 0)
		if err != nil || len(page.Objects) == 0 {
			return err
		}
		var keys []string
		for _, o := range page.Objects {
			keys = append(keys, o.Key)
		}
		if err := store.Delete(ctx, keys...); err != nil {
			return err
		}
	}
}

// topicJob runs 'topic unmount' or 'topic mount' with a fault, and then again on another broker, as
// the docs say. done is in the error of a second run if the first one had nothing left to do.
func (d *drill) topicJob(ctx context.Context, f moveFault, s site, action string, killMax time.Duration, done string) error {
	chosen := d.rng.IntN(brokersPerSite)
	_, outcome, err := d.interrupt(ctx, f, s, chosen, "", killMax, []string{"topic", action, topic, "--admin", s[chosen].admin})
	if err != nil {
		return err
	}
	rest := "nothing was left to do"
	if outcome != finished {
		_, err = d.command(ctx, "topic", action, topic, "--admin", s[(chosen+1)%brokersPerSite].admin)
		if err == nil {
			rest = "the second run finished it"
		} else if !strings.Contains(err.Error(), done) {
			return err
		}
	}
	fmt.Printf("  %-8s %s; %s\n", action+":", outcome, rest)
	return nil
}

// outcome is how a command has ended that ran under a fault.
type outcome string

const (
	finished outcome = "ran to its end"
	killed   outcome = "was killed"
	failed   outcome = "failed"
)

// interrupt runs a command, and strikes up to killMax after it has printed a line, or after its
// start if line is empty. The victim is s[chosen], which runs again when interrupt returns.
func (d *drill) interrupt(ctx context.Context, f moveFault, s site, chosen int, line string, killMax time.Duration, args []string) (string, outcome, error) {
	running, kill := context.WithTimeout(ctx, moveLimit)
	defer kill()
	cmd := d.newCommand(running, args...)
	pipe, err := cmd.StdoutPipe()
	if cmd.Stderr = cmd.Stdout; err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return "", failed, err
	}
	var out strings.Builder
	lines, reached := bufio.NewScanner(pipe), line == ""
	for !reached && lines.Scan() {
		fmt.Fprintln(&out, lines.Text())
		reached = lines.Text() == line
	}
	if !reached {
		return "", failed, errors.Join(fmt.Errorf("tidewater %s ended before %q: %s", strings.Join(args[:2], " "), line, &out), cmd.Wait())
	}
	time.Sleep(time.Duration(d.rng.Int64N(int64(killMax))))
	if f.command {
		kill()
	}
	if f.broker {
		s[chosen].kill()
	}
	err = d.start(ctx, s, "broker")
	for lines.Scan() {
		fmt.Fprintln(&out, lines.Text())
	}
	_ = cmd.Wait() // the state of the process says more
	switch {
	case cmd.ProcessState.Success():
		return out.String(), finished, err
	case cmd.ProcessState.Exited():
		return out.String(), failed, err
	}
	return out.String(), killed, err
}

// checkTopic waits for more acks. Then the log must have each acked record once, and the table must
// catch up with these records and match the log.
func (d *drill) checkTopic(ctx context.Context) error {
	goal := d.ledger.Acked() + moreAcks
	if err := run.Wait(ctx, limit, "more acks", func() (bool, error) { return d.ledger.Acked() >= goal, nil }); err != nil {
		return err
	}
	if err := d.ledger.check(ctx, d.writable.kafka()); err != nil {
		return err
	}
	var last error
	err := run.Wait(ctx, limit, "the table to have the acked records", func() (bool, error) {
		b := d.writable[0]
		cmd := d.newCommand(ctx, "verify", topic, "-b", b.kafka, "--catalog", "http://"+b.catalog, "--format", "json")
		var stderr strings.Builder
		cmd.Stderr = &stderr
		out, err := cmd.Output()
		var report struct{ Partitions []struct{ Rows int } }
		if json.Unmarshal(out, &report) != nil {
			// A new table does not exist yet, or a leader is moving.
			last = fmt.Errorf("tidewater verify: %v: %s", err, &stderr)
			return false, nil
		}
		if err != nil {
			return false, fmt.Errorf("tidewater verify: %w: %s", err, out)
		}
		rows := 0
		for _, p := range report.Partitions {
			rows += p.Rows
		}
		last = fmt.Errorf("it has %d rows, want %d", rows, goal)
		return rows >= goal, nil
	})
	if err != nil {
		return errors.Join(err, last)
	}
	return nil
}
