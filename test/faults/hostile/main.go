// Command hostile attacks a secured broker and checks that its other clients do not suffer.
//
// The attacker is an ordinary user with a few rights. It sends requests with a valid structure and
// hostile contents to every Kafka API, every HTTP endpoint and the port between brokers: huge and
// repeated lists, extreme numbers, batches that claim more than they hold, nested schemas. It does
// not read all responses. It connects with TLS again and again, holds connections to the HTTP
// servers, and loads a table with large metadata many times at once. It also has tables of its
// own, and attacks through their metadata and their files (writer.go). At the HTTP proxy it
// creates consumers without end, sends records that grow, and stalls requests (proxy.go).
// It floods the Kerberos login with valid, forged and replayed tickets (kerberos.go).
//
// No list here names the entrances. The broker announces its Kafka APIs, and its source code has
// the HTTP routes (routes.go). With -sweep, each entrance gets input that amplifies, and no request
// may allocate more than a limit (entrances.go, sweep.go).
//
//	hostile ─┬─ tidewater s3, tidewater broker     the target, with logins and ACLs
//	         ├─ nice -n 19 hostile -attack …       the attacker
//	         └─ witness                            another client, which keeps producing and requesting metadata
//
// The run fails if the broker exits, uses too much memory, or answers the witness late or not at
// all. It also fails if another user's table has lost a file or is no longer written.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"
	"time"
)

type options struct {
	binary    string
	time      time.Duration
	seed      uint64
	sweep     bool
	only      string
	memoryMiB int64
	features  bool
}

func main() {
	var o options
	flag.StringVar(&o.binary, "binary", "bin/tidewater", "the tidewater binary")
	flag.DurationVar(&o.time, "time", time.Minute, "how long to attack")
	flag.Uint64Var(&o.seed, "seed", 1, "seed of the random requests")
	flag.BoolVar(&o.sweep, "sweep", false, "instead of the attack, measure what single requests allocate at each entrance")
	flag.StringVar(&o.only, "only", "", "sweep only the entrances with this text in their names")
	flag.Int64Var(&o.memoryMiB, "memory", 1024, "the broker's --memory in MiB, which it must not exceed with its children")
	flag.BoolVar(&o.features, "features", false, "another user loads tables, transforms, policies, groups and the bucket meanwhile")
	attack := flag.String("attack", "", "internal: run as the attacker of the target in this directory")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := error(nil)
	if *attack != "" {
		err = runAttacker(ctx, *attack, o)
	} else {
		err = attackAndWatch(ctx, o)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "hostile:", err)
		os.Exit(1)
	}
}

// attackAndWatch starts the target, the attacker and the witness, and returns what went wrong.
func attackAndWatch(ctx context.Context, o options) error {
	dir, err := os.MkdirTemp("", "tidewater-hostile-")
	if err != nil {
		return err
	}
	target, err := startTarget(ctx, o, dir)
	defer target.stop()
	if err == nil && o.sweep {
		if err = target.sweep(ctx, o.only); err == nil {
			return errors.Join(target.stop(), os.RemoveAll(dir))
		}
	}
	if err != nil {
		return fmt.Errorf("%w; the logs are in %s", err, dir)
	}
	witness, err := newCanaryClient(ctx, target)
	if err != nil {
		return fmt.Errorf("%w; the logs are in %s", err, dir)
	}
	defer witness.close()
	load := &featureLoad{target: target}
	defer load.close()
	if o.features {
		if err := load.prepare(ctx); err != nil {
			return fmt.Errorf("%w; the logs are in %s", err, dir)
		}
	}

	self, err := os.Executable()
	if err != nil {
		return err
	}
	attacking, end := context.WithTimeout(ctx, o.time+time.Minute)
	defer end()
	attacker := exec.CommandContext(attacking, "nice", "-n", "19", self, "-attack", dir, "-time", o.time.String(), "-seed", strconv.FormatUint(o.seed, 10))
	attacker.Stdout, attacker.Stderr = os.Stdout, os.Stderr
	if err := attacker.Start(); err != nil {
		return fmt.Errorf("start the attacker: %w", err)
	}
	watching, done := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- attacker.Wait(); done() }()
	checks := make(chan error, 2)
	go func() { checks <- target.watchMemory(watching) }()
	go func() { checks <- load.run(watching) }()
	faults := witness.watch(watching)
	if err := errors.Join(<-checks, <-checks); err != nil {
		faults = append(faults, err)
	}
	if err := <-ended; err != nil && ctx.Err() == nil {
		faults = append(faults, fmt.Errorf("the attacker failed: %w", err))
	}
	if len(faults) == 0 && ctx.Err() == nil {
		if err := target.checkTables(ctx); err != nil {
			faults = append(faults, fmt.Errorf("after the attack: %w", err))
		}
	}
	if len(faults) == 0 && ctx.Err() == nil {
		if err := target.checkKerberos(ctx); err != nil {
			faults = append(faults, fmt.Errorf("log in with Kerberos after the attack: %w", err))
		}
	}
	witness.report()
	if len(faults) > 0 {
		return fmt.Errorf("seed %d: %w; the logs are in %s", o.seed, errors.Join(faults...), dir)
	}
	return errors.Join(target.stop(), os.RemoveAll(filepath.Clean(dir)))
}
