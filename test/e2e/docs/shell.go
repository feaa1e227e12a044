package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

const (
	// stepTimeMax is generous, because it only ends a test that fails.
	stepTimeMax = 4 * time.Minute
	// outputWaitMax is how long a server may need to print the shown lines once it is ready, and how
	// long a command is repeated.
	outputWaitMax = 45 * time.Second
	pollInterval  = 100 * time.Millisecond
)

var (
	// isolate starts a program in namespaces of its own. All processes in them end with it.
	isolate = []string{"unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"}

	serverCommand = regexp.MustCompile(`^(bin/)?tidewater (dev|broker|s3|replica -|restore .*--every)`)
	serverReady   = regexp.MustCompile(`is ready|Press Ctrl-C|object store on|saved the report`)
)

// shell is the bash process in which the commands of one page run. It reads code from its standard
// input, and reports each exit code on its standard output.
type shell struct {
	dir   string // has the working directory "page", and the output of each piece of code in "logs"
	code  io.Writer
	exits *bufio.Scanner
	kill  func() // ends the shell and all that it has started
}

// runPage runs the steps of a plan in the directory dir, and returns the first failure.
func runPage(ctx context.Context, p *plan, dir string, env []string, isolated bool) error {
	for _, sub := range []string{"page", "logs", "home"} {
		if err := os.MkdirAll(filepath.Join(dir, sub), 0o755); err != nil {
			return err
		}
	}
	words, begin := []string{"bash"}, ""
	if isolated {
		words, begin = append(slices.Clone(isolate), "bash"), "sandbox\n"
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	bash := exec.CommandContext(ctx, words[0], words[1:]...)
	bash.Dir, bash.Stderr = filepath.Join(dir, "page"), io.Discard
	bash.Env = append(slices.Clone(env), "WORK="+dir, "HOME="+filepath.Join(dir, "home"), "PAGE="+p.page.Path)
	bash.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	bash.Cancel = func() error { return syscall.Kill(-bash.Process.Pid, syscall.SIGKILL) }
	bash.WaitDelay = 10 * time.Second
	code, codeErr := bash.StdinPipe()
	exits, exitsErr := bash.StdoutPipe()
	if err := errors.Join(codeErr, exitsErr); err != nil {
		return err
	}
	if err := bash.Start(); err != nil {
		return err
	}
	defer func() {
		cancel()
		_ = bash.Wait() // it was killed
	}()
	sh := &shell{dir: dir, code: code, exits: bufio.NewScanner(exits), kill: cancel}

	if err := sh.script("setup", `source "$REPO/test/e2e/docs/fixtures.sh"`+"\n"+begin+p.setup); err != nil {
		return fmt.Errorf("%s: the scenario's setup: %w", p.page.Path, err)
	}
	for _, s := range p.steps {
		if err := sh.step(s, p.ignored); err != nil {
			return fmt.Errorf("%s:%d: %s\n%w", p.page.Path, s.Line, s.Text, err)
		}
	}
	if err := sh.script("end", p.end); err != nil {
		return fmt.Errorf("%s: the scenario's end: %w", p.page.Path, err)
	}
	started, _ := os.ReadFile(filepath.Join(dir, "logs", "inline")) // missing if it has started none
	for _, command := range p.inline {
		if !slices.Contains(strings.Split(string(started), "\n"), command) {
			return fmt.Errorf("%s: the scenario never came to inline '%s'", p.page.Path, command)
		}
	}
	return nil
}

func (sh *shell) step(s *step, ignored []string) error {
	name := fmt.Sprint("line-", s.Line)
	if err := sh.script(name+"-before", s.before); err != nil {
		return fmt.Errorf("the scenario before it: %w", err)
	}
	run := sh.command
	if serverCommand.MatchString(s.Text) {
		run = sh.server
	}
	err := run(name, s, ignored)
	for begin := time.Now(); err != nil && s.retry && time.Since(begin) < outputWaitMax; {
		time.Sleep(5 * pollInterval)
		err = run(name, s, ignored)
	}
	if err != nil {
		return err
	}
	if err := sh.script(name+"-after", s.after); err != nil {
		return fmt.Errorf("the scenario after it: %w", err)
	}
	return nil
}

// command runs a step to its end, and checks its exit code and output.
func (sh *shell) command(name string, s *step, ignored []string) error {
	exit, err := sh.run(name, s.Text)
	output := sh.output(name)
	if err != nil {
		return fmt.Errorf("%w\n%s", err, lastLines(output))
	}
	mustFail := slices.ContainsFunc(s.Output, func(line string) bool { return strings.HasPrefix(line, "tidewater: ") })
	if mustFail == (exit == "0") {
		return fmt.Errorf("its exit code is %s\n%s", exit, lastLines(output))
	}
	return outputError(missingLines(s, ignored, output), output)
}

// server starts a step in the background, and waits until it is ready and has printed the shown
// lines.
func (sh *shell) server(name string, s *step, ignored []string) error {
	if _, err := sh.run(name, "exec "+s.Text+" &\nserver=$! && servers+=($!)"); err != nil {
		return err
	}
	deadline, ready := time.Now().Add(stepTimeMax), false
	for {
		output := sh.output(name)
		if !ready && serverReady.MatchString(output) {
			deadline, ready = time.Now().Add(outputWaitMax), true
		}
		missing := outputError(missingLines(s, ignored, output), output)
		if ready && (missing == nil || time.Now().After(deadline)) {
			return missing
		}
		if exit, err := sh.run("alive", "kill -0 $server"); err != nil || exit != "0" || time.Now().After(deadline) {
			return fmt.Errorf("the server has ended, or does not get ready\n%s", lastLines(sh.output(name)))
		}
		time.Sleep(pollInterval)
	}
}

// script runs code of the scenario, in which every command must succeed.
func (sh *shell) script(name, code string) error {
	if strings.TrimSpace(code) == "" {
		return nil
	}
	// The page's commands do not run under "set -e": a failure must not end the shell there.
	_, err := sh.run(name, "set -eE -o pipefail\ntrap 'echo \"failed: $BASH_COMMAND\" >&2' ERR\n"+code+"\ntrap - ERR\nset +eE")
	if err != nil {
		return fmt.Errorf("%w\n%s", err, lastLines(sh.output(name)))
	}
	return nil
}

// run runs code in the shell itself, so that its variables stay, and returns its exit code.
func (sh *shell) run(name, code string) (exit string, err error) {
	file := filepath.Join(sh.dir, "logs", name)
	if err := os.WriteFile(file+".sh", []byte(code+"\n"), 0o644); err != nil {
		return "", err
	}
	timeout := time.AfterFunc(stepTimeMax, sh.kill)
	_, err = fmt.Fprintf(sh.code, "source %q </dev/null >%q 2>&1; echo $?\n", file+".sh", file+".log")
	ended := err != nil || !sh.exits.Scan()
	if !timeout.Stop() {
		return "", fmt.Errorf("no end after %v", stepTimeMax)
	}
	if ended {
		return "", errors.New("the shell has ended")
	}
	return sh.exits.Text(), nil
}

// output returns what the code of this name has printed so far.
func (sh *shell) output(name string) string {
	text, _ := os.ReadFile(filepath.Join(sh.dir, "logs", name+".log")) // missing if the shell never ran it
	return string(text)
}

func outputError(missing []string, output string) error {
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("the page shows these lines:\n%s\nbut the output is:\n%s", lastLines(strings.Join(missing, "\n")), lastLines(output))
}

// lastLines returns the end of a text, indented.
func lastLines(text string) string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	return "    " + strings.Join(lines[max(0, len(lines)-50):], "\n    ")
}
