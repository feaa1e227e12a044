package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/ledger"
	"tidewater/internal/devenv/run"
	"tidewater/internal/loop"
)

const (
	lossRounds, lossBrokers, lossTransactional = 20, 3, 2
	// lossLoad is the shortest time of load before a kill. The rounds add equal steps up to a second,
	// so that the kills fall on all moments between two uploads.
	lossLoad = 3 * time.Second
	// lossSecondsAim bounds the mean loss. Records are uploaded once a second.
	lossSecondsAim = 1.2
)

// lossRound is the result of one kill.
type lossRound struct {
	ledger.Audit
	lostSeconds, recoverSeconds float64
	commits                     int
	// unnamed counts the torn transactions that the restore did not report.
	unnamed int
}

// loss runs the figure loss. Each round kills a new cluster under load and restores it from the
// bucket. The figure fails if a transaction is torn.
func loss(ctx context.Context, b *bench) error {
	rounds := b.scaled(lossRounds)
	var lost, recovered []float64
	var records, commits, torn, unnamed, tornRounds int
	for i := range rounds {
		one, err := loseCluster(ctx, b, lossLoad+time.Second*time.Duration(i)/time.Duration(rounds))
		if err != nil {
			return fmt.Errorf("round %d: %w", i+1, err)
		}
		say("loss: round %d: %d of %d acked records lost (%.2f s), %d of %d transactions torn, recovered in %.1f s",
			i+1, one.Lost, one.Acked, one.lostSeconds, len(one.Torn), one.commits, one.recoverSeconds)
		lost, recovered = append(lost, one.lostSeconds), append(recovered, one.recoverSeconds)
		records, commits, torn, unnamed = records+one.Lost, commits+one.commits, torn+len(one.Torn), unnamed+one.unnamed
		tornRounds += min(1, len(one.Torn))
	}
	r := newResult("loss", "%d brokers killed under load %d times", lossBrokers, rounds)
	r.add("committed", "transactions", float64(commits))
	r.addSpread("acks lost", "s", lost).add("per kill", "records", float64(records)/float64(rounds)).addSpread("to recover", "s", recovered)
	r.add("torn", "transactions", float64(torn)).add("in", "rounds", float64(tornRounds)).add("not reported by the restore", "transactions", float64(unnamed))
	r.aim(mean(lost) <= lossSecondsAim, "mean loss at most %.1f s", lossSecondsAim).aim(torn == 0, "no torn transaction")
	err := errors.Join(b.results.sample("loss", "acks lost", "s", lost), b.results.sample("loss", "to recover", "s", recovered), b.results.add(r))
	if torn > 0 {
		err = errors.Join(err, fmt.Errorf("%d transactions are torn; the restore reported %d of them", torn, torn-unnamed))
	}
	return err
}

// loseCluster runs one round.
func loseCluster(ctx context.Context, b *bench, loadFor time.Duration) (out lossRound, err error) {
	w, err := b.newWorld()
	if err != nil {
		return out, err
	}
	defer w.close(&err)
	if _, err := w.farStore(ctx); err != nil {
		return out, err
	}
	processes, brokers, err := w.startCluster(ctx, lossBrokers)
	if err != nil {
		return out, err
	}
	if err := createLedgerTopic(ctx, brokers); err != nil {
		return out, err
	}
	l := newLedgerProducer()
	stop, err := l.load(ctx, brokers, lossTransactional)
	if err != nil {
		return out, err
	}
	defer stop()
	if err := errors.Join(loop.Sleep(ctx, loadFor), l.err()); err != nil {
		return out, err
	}
	// Signal all brokers before waiting for any, so that none can take over from another.
	for _, p := range processes {
		err = errors.Join(err, p.Signal(syscall.SIGKILL))
	}
	killed := time.Now()
	for _, p := range processes {
		p.Kill()
	}
	if stop(); err != nil {
		return out, err
	}
	begin := time.Now()
	report, _, err := w.restoreTo(ctx, "restored")
	if err != nil {
		return out, err
	}
	if _, err := w.broker(ctx, "restored"); err != nil {
		return out, err
	}
	if err := l.produceOne(ctx, w.ports.kafka); err != nil {
		return out, err
	}
	out.recoverSeconds = time.Since(begin).Seconds()
	if out.Audit, err = l.check(ctx, w.ports.kafka); err != nil {
		return out, err
	}
	out.lostSeconds, out.commits = out.Audit.LostSeconds(killed), l.Commits()
	for _, t := range out.Torn {
		if !namedIn(report, t) {
			out.unnamed++
		}
	}
	return out, nil
}

// namedIn reports whether the output of a restore has the producer for each partition that lacks a
// record.
func namedIn(report []byte, t ledger.TornTransaction) bool {
	return !slices.ContainsFunc(t.Lacking, func(partition int32) bool {
		return !bytes.Contains(report, fmt.Appendf(nil, "%s-%d: a committed transaction of producer %d may lack", ledgerTopic, partition, t.ProducerID))
	})
}

// startCluster starts brokers with further flags, and returns them with their Kafka addresses.
func (w *testbed) startCluster(ctx context.Context, n int, flags ...string) ([]*run.Process, []string, error) {
	kafka, err1 := countUp(w.ports.kafka, n)
	admin, err2 := countUp(w.ports.admin, n)
	rpc, err3 := countUp(w.ports.rpc, n)
	if err := errors.Join(err1, err2, err3); err != nil {
		return nil, nil, err
	}
	var all []*run.Process
	for i := range n {
		name := fmt.Sprintf("node-%d", i+1)
		p, err := w.processes.Spawn(name, launch.Broker{Command: "broker", ID: i + 1, DataDir: filepath.Join(w.dir, name),
			Kafka: kafka[i], Admin: admin[i], RPC: rpc[i], Seeds: rpc, Flags: launch.BucketFlags(w.bucketURL())}.With(flags...))
		if err != nil {
			return nil, nil, err
		}
		all = append(all, p)
	}
	return all, kafka, awaitBrokers(ctx, all[0], kafka)
}
