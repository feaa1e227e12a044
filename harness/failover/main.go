// Command failover moves the writes back and forth between two sites of real broker processes, and
// checks that no acked record is lost or doubled.
//
//	site a   3 writable brokers ── killed ── failback, replay ── 3 replica brokers ── promote ─▸ …
//	site b   3 replica brokers ── promote ── 3 writable brokers ── killed ── failback, replay ─▸ …
//
// A producer writes to the writable site all the time, and a consumer group reads from the read
// replica. Each round has one fault; see faults. The processes use loopback addresses, so the
// command needs no root.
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

	"tidewater/internal/devenv/run"
)

// limit bounds each wait. It is far longer than any step takes.
const limit = time.Minute

func main() {
	binary := flag.String("binary", "bin/tidewater", "path of the tidewater binary")
	rounds := flag.Int("rounds", 2*len(faults), "number of promotes")
	first := flag.Int("first", 0, "number of the first round's fault; the others follow in turn")
	seed := flag.Uint64("seed", 1, "seed of the choice of brokers and of the moments of kills")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := play(ctx, *binary, *first, *rounds, *seed)
	if stop(); err != nil {
		fmt.Fprintln(os.Stderr, "failover:", err)
		os.Exit(1)
	}
}

// play runs the rounds. It keeps the directory with logs and data if one fails.
func play(ctx context.Context, binary string, first, rounds int, seed uint64) (err error) {
	dir, err := os.MkdirTemp("", "tidewater-failover-")
	if err != nil {
		return err
	}
	d := &drill{programs: &run.Group{Dir: dir}, rng: rand.New(rand.NewPCG(seed, 0)), ledger: newLedger()}
	defer func() {
		_ = d.programs.Stop(syscall.SIGKILL, limit) // killed programs report an error
		if err != nil {
			err = fmt.Errorf("%w; logs are in %s", err, dir)
		} else {
			err = os.RemoveAll(dir)
		}
	}()
	if d.binary, err = filepath.Abs(binary); err != nil {
		return err
	}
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
	fmt.Printf("%d promotes and failbacks, %d records acked, none lost or doubled\n", rounds, d.ledger.count())
	return nil
}
