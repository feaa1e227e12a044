// Package filter runs a person's JavaScript on records, in a child process of the same binary.
//
//	broker: Filter.Match ── source, then records (gob) ──▸ child: Main, with the interpreter goja
//	                     ◂── one line for each record ────
//
// The interpreter has no limits of its own: one call can allocate any amount of memory, or run for
// any time. So the child limits itself before it reads the source. It ends when it needs more than
// MemoryBytes, or more than a second of CPU time for one record, and it runs at a low priority. The
// script has no functions for files, the network or timers. See docs/decisions/0029.
//
// The child ends when its input is closed, so it does not outlive the broker. The caller limits how
// many filters run at once. A Filter has one caller at a time.
package filter

import (
	"bufio"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"time"

	"tidewater/internal/confine"
)

const (
	// SourceBytesMax limits a filter's source, which is part of a URL.
	SourceBytesMax = 4096
	// MemoryBytes is how much memory the child may reserve in addition to what it has at its start.
	MemoryBytes = 160 << 20
	// recordTimeDefault is the CPU time for one record. Parsing the largest value takes a part of
	// it.
	recordTimeDefault = time.Second
	// messageBytesMax limits the text of an exception.
	messageBytesMax = 300

	// childFlag is the child's only argument. A program that does not call Main refuses it as an
	// unknown flag.
	childFlag = "--run-console-filter"
)

// The child's exit codes for its limits.
const (
	exitTime   = 10
	exitMemory = 11
)

// The first byte of a line from the child. A message follows lineThrew.
const (
	lineNo    = '0'
	lineYes   = '1'
	lineThrew = 'E'
)

// The errors for a filter that reached a limit.
var (
	ErrTime   = errors.New("the filter ran too long on one record; look for an endless loop or a slow regular expression")
	ErrMemory = fmt.Errorf("the filter needed more than %d MiB of memory; make it build smaller strings and arrays", MemoryBytes>>20)
)

// Part is a key or a value: JSON, which the script gets parsed, or a string.
type Part struct {
	Text string
	JSON bool
}

// Record is what a script sees of a record.
type Record struct {
	Key, Value        Part
	Headers           [][2]string // name and value
	Partition         int32
	Offset, Timestamp int64
}

// Verdict is the script's answer for a record. A record for which it threw does not match.
type Verdict struct {
	Match bool
	Threw string
}

// program is the first message to the child.
type program struct {
	Source     string
	RecordTime time.Duration
}

// Filter is a running child.
type Filter struct {
	ctx   context.Context
	child *exec.Cmd
	in    *gob.Encoder
	out   *bufio.Reader
	ended bool
}

// Start starts a child and compiles source: an expression, or statements with return. The end of
// ctx kills the child. The caller must call Close.
func Start(ctx context.Context, source string) (*Filter, error) {
	return start(ctx, program{source, recordTimeDefault})
}

func start(ctx context.Context, p program) (*Filter, error) {
	if len(p.Source) > SourceBytesMax {
		return nil, fmt.Errorf("the filter has %d bytes; shorten it to %d", len(p.Source), SourceBytesMax)
	}
	f, err := spawn(ctx)
	if err != nil {
		return nil, fmt.Errorf("start a process for the filter: %w; the broker must be allowed to run its own binary", err)
	}
	_ = f.in.Encode(p) // if the child has ended, read reports why
	v, err := f.read()
	if err == nil && v.Threw != "" {
		err = errors.New(v.Threw)
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

func spawn(ctx context.Context) (*Filter, error) {
	child, err := confine.Command(ctx, childFlag)
	if err != nil {
		return nil, err
	}
	in, err := child.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := child.StdoutPipe()
	if err != nil {
		return nil, errors.Join(err, in.Close())
	}
	return &Filter{ctx: ctx, child: child, in: gob.NewEncoder(in), out: bufio.NewReader(out)}, confine.Start(child)
}

// Match returns the verdicts for records, in their order. If the time until passes, it returns
// those that it has, at least one, and closes the filter. After an error, the record that follows
// the verdicts is the one that the child was working on.
func (f *Filter) Match(records []Record, until time.Time) ([]Verdict, error) {
	if f.ended {
		return nil, errors.New("the filter is closed")
	}
	// The child reads all records before it answers, so neither side waits for the other's pipe.
	_ = f.in.Encode(records) // if the child has ended, read reports why
	verdicts := make([]Verdict, 0, len(records))
	for len(verdicts) < len(records) {
		if len(verdicts) > 0 && f.out.Buffered() == 0 && time.Now().After(until) {
			f.Close()
			break
		}
		v, err := f.read()
		if err != nil {
			return verdicts, err
		}
		verdicts = append(verdicts, v)
	}
	return verdicts, nil
}

func (f *Filter) read() (Verdict, error) {
	line, err := f.out.ReadSlice('\n')
	if err == nil {
		if line[0] == lineThrew {
			return Verdict{Threw: strings.ToValidUTF8(string(line[1:len(line)-1]), "")}, nil
		}
		return Verdict{Match: line[0] == lineYes}, nil
	}
	if !errors.Is(err, io.EOF) {
		f.Close()
		return Verdict{}, fmt.Errorf("read from the filter's process: %w", err)
	}
	f.ended = true
	err = f.child.Wait()
	switch code := f.child.ProcessState.ExitCode(); {
	case f.ctx.Err() != nil:
		return Verdict{}, f.ctx.Err()
	case code == exitTime:
		return Verdict{}, ErrTime
	case code == exitMemory || confine.OutOfMemory(code):
		return Verdict{}, ErrMemory
	}
	return Verdict{}, fmt.Errorf("the filter's process ended (%v); try again, or simplify the filter", err)
}

// Close kills the child and waits for it. It may be called again.
func (f *Filter) Close() {
	if !f.ended {
		f.ended = true
		_ = f.child.Process.Kill()
		_ = f.child.Wait() // reports the kill
	}
}
