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
	"sync"
	"syscall"
	"time"
)

type options struct {
	binary, tools, only string
	quick, list         bool
	parallel            int
}

func main() {
	var o options
	flag.StringVar(&o.binary, "binary", "bin/tidewater", "the tidewater binary")
	flag.StringVar(&o.tools, "tools", ".docs-test", "directory for the programs that pages need")
	flag.StringVar(&o.only, "only", "", "pages to run, such as README,restore; empty runs all")
	flag.BoolVar(&o.quick, "quick", false, "run only a few chosen pages")
	flag.BoolVar(&o.list, "list", false, "print what is left out and why, and run nothing")
	flag.IntVar(&o.parallel, "parallel", 3, "how many pages run at a time")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	var err error
	if flag.NArg() > 0 {
		err = runFixture(ctx, flag.Args())
	} else {
		err = test(ctx, o)
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "docs:", err)
		os.Exit(1)
	}
}

// test runs the selected pages. The working directory is the root of the repository.
func test(ctx context.Context, o options) error {
	plans, err := readPlans(os.DirFS("."))
	if err != nil {
		return err
	}
	if plans, err = selectPlans(plans, o); err != nil {
		return err
	}
	if o.list {
		listLeftOut(plans)
		return nil
	}
	whyNot, err := exec.CommandContext(ctx, "test/e2e/docs/can-isolate").Output()
	isolated := err == nil
	if !isolated && len(whyNot) == 0 {
		return fmt.Errorf("run test/e2e/docs/can-isolate: %w", err)
	}
	var runnable []*plan
	var needs []string
	var total counts
	for _, p := range plans {
		total.addLeftOut(p)
		switch {
		case p.runs() == 0:
		case isolated || p.portable:
			runnable, needs = append(runnable, p), append(needs, p.needs...)
		default:
			total.skipped++
			fmt.Printf("skip %s: %s\n", p.page.Path, strings.Join(strings.Fields(string(whyNot)), " "))
		}
	}
	work, err := os.MkdirTemp("", "docs-test-")
	if err != nil {
		return err
	}
	env, err := prepare(ctx, o, work, needs)
	if err != nil {
		return errors.Join(err, os.RemoveAll(work))
	}
	if !isolated {
		o.parallel = 1 // they use the same ports
	}
	runPages(ctx, runnable, o.parallel, &total, func(p *plan) error {
		dir := filepath.Join(work, strings.ReplaceAll(strings.TrimSuffix(p.page.Path, ".md"), "/", "-"))
		if err := runPage(ctx, p, dir, env, isolated); err != nil {
			return fmt.Errorf("%w\nAll output is in %s/logs", err, dir)
		}
		return os.RemoveAll(dir)
	})
	total.printCode()
	fmt.Printf("pages: %d passed, %d failed, %d skipped\n", total.passed, total.failed, total.skipped)
	if total.failed > 0 {
		return errors.New("pages have failed")
	}
	return os.RemoveAll(work)
}

func selectPlans(plans []*plan, o options) ([]*plan, error) {
	if o.only == "" {
		if o.quick {
			plans = slices.DeleteFunc(plans, func(p *plan) bool { return !p.quick })
			for _, p := range plans {
				p.dropEnd()
			}
		}
		return plans, nil
	}
	var selected []*plan
	for name := range strings.SplitSeq(o.only, ",") {
		name = strings.TrimSuffix(name, ".md") + ".md"
		i := slices.IndexFunc(plans, func(p *plan) bool {
			return slices.Contains([]string{name, "docs/" + name, "docs/operations/" + name}, p.page.Path)
		})
		if i < 0 {
			return nil, fmt.Errorf("there is no page %s in the repository, in docs or in docs/operations", name)
		}
		selected = append(selected, plans[i])
	}
	return selected, nil
}

// prepare installs what the pages need, and returns their environment. It has nothing of this
// process's environment but PATH and Go's settings, so that no profile or key of the user applies.
func prepare(ctx context.Context, o options, work string, needs []string) ([]string, error) {
	repository, repositoryErr := os.Getwd()
	binary, binaryErr := filepath.Abs(o.binary)
	tools, toolsErr := filepath.Abs(o.tools)
	self, selfErr := os.Executable()
	goNames := []string{"GOROOT", "GOCACHE", "GOMODCACHE", "GOFLAGS", "CGO_ENABLED"}
	goValues, goErr := exec.CommandContext(ctx, "go", append([]string{"env"}, goNames...)...).Output()
	if err := errors.Join(repositoryErr, binaryErr, toolsErr, selfErr, goErr); err != nil {
		return nil, err
	}
	// Other users must be able to run the binary, so the pages get a copy.
	bin := filepath.Join(work, "bin")
	install := exec.CommandContext(ctx, "test/e2e/docs/install",
		append([]string{tools, binary, bin}, slices.Compact(slices.Sorted(slices.Values(needs)))...)...)
	install.Stdout, install.Stderr = os.Stdout, os.Stderr
	if err := errors.Join(os.Chmod(work, 0o755), install.Run()); err != nil {
		return nil, fmt.Errorf("install what the pages need: %w", err)
	}
	values := strings.Split(string(goValues), "\n")
	path := strings.Join([]string{bin, filepath.Join(values[0], "bin"), os.Getenv("PATH"), "/usr/sbin", "/sbin"}, ":")
	env := []string{"REPO=" + repository, "TOOLS=" + tools, "RUNNER=" + self, "PATH=" + path, "LANG=C.UTF-8", "TZ=UTC"}
	for i, name := range goNames {
		env = append(env, name+"="+values[i])
	}
	return env, nil
}

// counts is the summary of a run.
type counts struct {
	run, elsewhere, notRun  int // commands and programs; run counts only pages that passed
	passed, failed, skipped int // pages
}

func (c *counts) addLeftOut(p *plan) {
	for _, left := range p.left {
		if left.mark.Target != "" {
			c.elsewhere++
		} else {
			c.notRun++
		}
	}
}

func (c *counts) printCode() {
	fmt.Printf("\ncommands and programs: %d run, %d run by other make targets, %d marked as not run\n", c.run, c.elsewhere, c.notRun)
}

// runPages calls run for each plan, for parallel plans at a time. It prints and counts the results.
func runPages(ctx context.Context, plans []*plan, parallel int, total *counts, run func(*plan) error) {
	var mu sync.Mutex // guards total and the output
	var running sync.WaitGroup
	slots := make(chan struct{}, max(1, parallel))
	for _, p := range plans {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			begin, err := time.Now(), ctx.Err()
			if err == nil {
				err = run(p)
			}
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				total.failed++
				fmt.Printf("FAIL %v\n", err)
				return
			}
			total.passed++
			total.run += p.runs()
			fmt.Printf("ok   %-38s %2d run in %.0f s\n", p.page.Path, p.runs(), time.Since(begin).Seconds())
		})
	}
	running.Wait()
}

// listLeftOut prints the code that this test does not run, and the counts of a run in which every
// page passes.
func listLeftOut(plans []*plan) {
	var total counts
	for _, p := range plans {
		total.run += p.runs()
		total.addLeftOut(p)
		for _, left := range p.left {
			why := "not run: " + left.mark.Reason
			if left.mark.Target != "" {
				why = "run by make " + left.mark.Target
			}
			first, _, _ := strings.Cut(left.text, "\n")
			first, _, _ = strings.Cut(first, " #")
			fmt.Printf("%s:%d: %s\n    %s\n", p.page.Path, left.line, strings.TrimSpace(first), why)
		}
	}
	total.printCode()
}
