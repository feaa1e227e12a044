// Command failover moves the writes back and forth between two sites of real broker processes, and
// checks that no acked record is lost or doubled.
//
//	site a   3 writable brokers ── killed ── failback, replay ── 3 replica brokers ── promote ─▸ …
//	site b   3 replica brokers ── promote ── 3 writable brokers ── killed ── failback, replay ─▸ …
//
// A producer writes to the writable site all the time, and a consumer group reads from the read
// replica. Each round has one fault; see faults. The processes use loopback addresses, so the
// command needs no root.
//
// With -moves, both sites are writable clusters in one bucket. Each round moves that bucket, and
// then moves the topic to the other site; see moves.go.
package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"tidewater/internal/devenv/launch"
)

// limit bounds each wait. It is far longer than any step takes.
const limit = time.Minute

func main() {
	binary := flag.String("binary", "bin/tidewater", "path of the tidewater binary")
	rounds := flag.Int("rounds", 2*len(faults), "number of rounds")
	moves := flag.Bool("moves", false, "move the bucket and mount the topic, instead of promotes and failbacks")
	first := flag.Int("first", 0, "number of the first round's fault; the others follow in turn")
	seed := flag.Uint64("seed", 1, "seed of the choice of brokers and of the moments of kills")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := play(*binary, *seed, func(d *drill) error {
		if *moves {
			return d.moves(ctx, *first, *rounds)
		}
		return d.promotes(ctx, *first, *rounds)
	})
	if stop(); err != nil {
		fmt.Fprintln(os.Stderr, "failover:", err)
		os.Exit(1)
	}
}

// play runs a scenario. It keeps the directory with logs and data if that fails.
func play(binary string, seed uint64, scenario func(*drill) error) (err error) {
	if binary, err = filepath.Abs(binary); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "tidewater-failover-")
	if err != nil {
		return err
	}
	d := &drill{programs: launch.New(binary, dir, limit), rng: rand.New(rand.NewPCG(seed, 0)), ledger: newRecords()}
	defer func() {
		_ = d.programs.Stop(syscall.SIGKILL, limit) // killed programs report an error
		if err != nil {
			err = fmt.Errorf("%w; logs are in %s", err, dir)
		} else {
			err = os.RemoveAll(dir)
		}
	}()
	return scenario(d)
}
