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
	"slices"
	"strings"
	"syscall"
	"time"
)

// plan is what was asked for.
type plan struct {
	binary string // the tidewater binary
	tools  string // clients and built suites, kept from run to run
	out    string // a log for each suite and broker
	suites []suite
	kinds  []clusterKind
	kept   bool     // results that are in out already are not made again
	brief  bool     // Apache Kafka runs only what has failed on Tidewater
	tests  []string // arguments for the suites: which of their tests
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := compat(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "compat:", err)
		stop()
		os.Exit(1)
	}
}

func compat(ctx context.Context, args []string) error {
	cache, err := os.UserCacheDir()
	if err != nil {
		return err
	}
	r := &plan{}
	var only, brokers string
	var prepare bool
	f := flag.NewFlagSet("compat", flag.ContinueOnError)
	f.StringVar(&r.binary, "binary", "bin/tidewater", "the tidewater binary")
	f.StringVar(&only, "only", "", "suites to run, separated by commas; all if empty: "+strings.Join(names(suites()), ", "))
	f.StringVar(&brokers, "brokers", "", "brokers to run them on; all if empty: "+strings.Join(names(contenders()), ", "))
	f.StringVar(&r.tools, "tools", filepath.Join(cache, "tidewater-compat"), "where clients and suites are kept")
	f.BoolVar(&r.kept, "kept", false, "take what earlier runs left in the logs, run only what is missing")
	f.BoolVar(&r.brief, "brief", false, "run on Apache Kafka only what has failed on Tidewater; a skipped test then goes unnoticed")
	f.BoolVar(&prepare, "prepare", false, "only install the clients of the suites")
	f.StringVar(&r.out, "out", filepath.Join(os.TempDir(), "tidewater-compat"), "where logs go")
	if err := f.Parse(args); err != nil {
		return err
	}
	if r.suites, err = choose(suites(), only); err != nil {
		return err
	}
	if r.kinds, err = choose(contenders(), brokers); err != nil {
		return err
	}
	r.tests = f.Args()
	if r.binary, err = filepath.Abs(r.binary); err != nil {
		return err
	}
	for _, dir := range []string{r.tools, r.out} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
	}
	if prepare {
		for _, s := range r.suites {
			if _, err := s.prepare(ctx, r.tools); err != nil {
				return fmt.Errorf("prepare %s: %w", s.name, err)
			}
		}
		return nil
	}
	t := table{kinds: r.kinds}
	for _, s := range r.suites {
		if err := r.suite(ctx, s, &t); err != nil {
			return err
		}
	}
	t.print(os.Stdout)
	if n := t.differences(os.Stdout); n > 0 {
		return fmt.Errorf("%d tests pass on Apache Kafka only; logs are in %s", n, r.out)
	}
	return nil
}

// suite runs one suite on every broker. One that cannot be had is a row that
// says so.
func (r *plan) suite(ctx context.Context, s suite, t *table) error {
	row := row{suite: s.name, known: s.known, results: make([]results, len(r.kinds))}
	var cmd []string
	for i, kind := range r.kinds {
		if kind.nodes < s.nodesMin || r.brief && kind.name == reference && r.passedOn(s, r.kinds[:i]) {
			continue
		}
		var err error
		if r.kept {
			if row.results[i], err = readResults(r.log(s, kind)); err == nil {
				continue
			}
		}
		if cmd == nil {
			say("%s: prepare", s.name)
			if cmd, err = s.prepare(ctx, r.tools); err != nil {
				return fmt.Errorf("prepare %s: %w", s.name, err)
			}
		}
		args := cmd
		if failed := row.failed(); r.brief && kind.name == reference && s.only != nil && len(failed) > 0 {
			args = slices.Concat(cmd, s.only(failed))
		}
		if row.results[i], err = r.one(ctx, s, kind, args); err != nil {
			return fmt.Errorf("%s on %s: %w", s.name, kind.name, err)
		}
		say("%s on %s: %s", s.name, kind.name, row.results[i].counts())
	}
	t.rows = append(t.rows, row)
	return ctx.Err()
}

// endedBadly is in the log of a suite whose exit code was not 0.
const endedBadly = "the suite ended:"

// passedOn reports whether a suite has run to its end with known failures at most, on at least one
// of the brokers and on all that it fits.
func (r *plan) passedOn(s suite, kinds []clusterKind) (passed bool) {
	for _, kind := range kinds {
		if kind.nodes < s.nodesMin {
			continue
		}
		text, err := os.ReadFile(r.log(s, kind))
		if passed = err == nil && onlyKnownFailures(string(text), s.known); !passed {
			return false
		}
	}
	return passed
}

// onlyKnownFailures reports whether a log has no other failure, and no bad end without one.
func onlyKnownFailures(log string, known []string) bool {
	failed := false
	for _, m := range resultLine.FindAllStringSubmatch(log, -1) {
		if m[1] == "FAIL" && !slices.Contains(known, m[2]) {
			return false
		}
		failed = failed || m[1] == "FAIL"
	}
	// A failed test makes the exit code 1. A panic or a timeout has another one.
	return !strings.Contains(log, endedBadly) || failed && strings.Contains(log, endedBadly+" exit status 1\n")
}

func (r *plan) log(s suite, kind clusterKind) string {
	return filepath.Join(r.out, s.name+"-"+kind.name+".log")
}

// suiteMax bounds a suite that hangs; the tests it had ended by then count.
const suiteMax = 30 * time.Minute

// one starts a broker, runs a suite on it, and ends it.
func (r *plan) one(ctx context.Context, s suite, kind clusterKind, command []string) (_ results, err error) {
	w, err := newTestbed(r, s, kind)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, w.close()) }()
	if err := kind.start(ctx, w); err != nil {
		return nil, err
	}
	if s.replica && w.bucket != "" {
		if err := w.startReplica(ctx); err != nil {
			return nil, err
		}
	}
	if s.second {
		if w.second, err = newTestbed(r, s, clusterKind{name: kind.name, nodes: 1}); err != nil {
			return nil, err
		}
		if err := kind.start(ctx, w.second); err != nil {
			return nil, err
		}
	}
	limit, cancel := context.WithTimeout(ctx, suiteMax)
	defer cancel()
	log, err := os.Create(r.log(s, kind))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	env, err := s.environment(limit, w)
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(limit, command[0], slices.Concat(command[1:], r.tests)...)
	cmd.Env, cmd.Dir, cmd.Stdout, cmd.Stderr = append(os.Environ(), env...), w.dir, log, log
	if err := cmd.Run(); err != nil && ctx.Err() == nil {
		fmt.Fprintln(log, endedBadly, err) // its tests say what failed
	}
	return readResults(log.Name())
}

type labeler interface{ label() string }

func (s suite) label() string       { return s.name }
func (c clusterKind) label() string { return c.name }

func names[T labeler](all []T) []string {
	var out []string
	for _, one := range all {
		out = append(out, one.label())
	}
	return out
}

// choose takes those of a list that are asked for.
func choose[T labeler](all []T, only string) ([]T, error) {
	if only == "" {
		return all, nil
	}
	var out []T
	for _, name := range strings.Split(only, ",") {
		i := slices.Index(names(all), name)
		if i < 0 {
			return nil, fmt.Errorf("no %q; there are %s", name, strings.Join(names(all), ", "))
		}
		out = append(out, all[i])
	}
	return out, nil
}

func say(format string, a ...any) {
	fmt.Fprintf(os.Stderr, "%s "+format+"\n", append([]any{time.Now().Format(time.TimeOnly)}, a...)...)
}
