package run

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"
)

// Group is the programs of one demo, benchmark or test. The zero value with a Dir is ready for use.
type Group struct {
	Dir string // for the log files

	all []*Process
}

// Start starts a command with its log in the file NAME.log. A second program of the same name
// appends to the same file.
func (g *Group) Start(name string, cmd *exec.Cmd) (*Process, error) {
	p, err := Start(name, filepath.Join(g.Dir, name+".log"), cmd)
	if err == nil {
		g.all = append(g.all, p)
	}
	return p, err
}

// Running returns the programs that were not stopped, in the order of their start. A program that
// ended by itself is among them.
func (g *Group) Running() []*Process {
	g.all = slices.DeleteFunc(g.all, func(p *Process) bool { return p.stopped.Load() })
	return slices.Clone(g.all)
}

// Stop sends a signal to all running programs, the newest first, and then waits for each of them. A
// program that does not end within the limit is killed.
func (g *Group) Stop(s os.Signal, limit time.Duration) error {
	running := g.Running()
	slices.Reverse(running)
	for _, p := range running {
		_ = p.Signal(s) // fails only if the program has ended
	}
	var errs []error
	for _, p := range running {
		errs = append(errs, p.await(limit))
	}
	return errors.Join(errs...)
}

// PrintLogs writes the last lines of each running program's log.
func (g *Group) PrintLogs(w io.Writer, lines int) {
	for _, p := range g.Running() {
		fmt.Fprintf(w, "\n-- last lines of %s\n%s\n", p.Name, p.Tail(lines))
	}
}
