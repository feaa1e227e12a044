package filter

import (
	"bufio"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/dop251/goja"
	"github.com/dop251/goja/parser"

	"tidewater/internal/confine"
)

const (
	callDepthMax = 1000
	watchEvery   = 10 * time.Millisecond
)

// Main runs the filter and exits, if this process is a filter's child. Otherwise it returns. A
// program that uses Start calls it first in main, and a test in TestMain.
func Main() {
	if len(os.Args) != 2 || os.Args[1] != childFlag {
		return
	}
	if err := serve(os.Stdin, os.Stdout); err != nil && !errors.Is(err, io.EOF) {
		os.Exit(1)
	}
	os.Exit(0)
}

func serve(in io.Reader, out io.Writer) error {
	// Collect garbage early enough that only live data reaches the limit.
	debug.SetMemoryLimit(MemoryBytes * 3 / 4)
	debug.SetMaxStack(MemoryBytes / 4)
	if err := confine.Self(MemoryBytes); err != nil {
		return err
	}
	from := gob.NewDecoder(bufio.NewReader(in))
	var p program
	if err := from.Decode(&p); err != nil {
		return err
	}
	var steps atomic.Int64
	go watch(&steps, p.RecordTime)
	s, err := compile(p.Source)
	if werr := answer(out, true, err); werr != nil || err != nil {
		return werr
	}
	for {
		steps.Add(1)
		var records []Record
		if err := from.Decode(&records); err != nil {
			return err
		}
		for i := range records {
			steps.Add(1)
			// Each answer is written at once, so that the parent knows which record ended the
			// child.
			match, threw := s.run(&records[i])
			if err := answer(out, match, threw); err != nil {
				return err
			}
		}
	}
}

func answer(out io.Writer, match bool, threw error) error {
	line := []byte{lineNo}
	switch {
	case threw != nil:
		text := withFieldAdvice(message(threw))
		line = append([]byte{lineThrew}, strings.ReplaceAll(text[:min(len(text), messageBytesMax)], "\n", " ")...)
	case match:
		line[0] = lineYes
	}
	_, err := out.Write(append(line, '\n'))
	return err
}

// message returns the text of an exception without its stack.
func message(err error) (text string) {
	text = "an exception without a text"
	defer func() { _ = recover() }() // the thrown value's toString can throw, too
	if errors.As(err, new(*goja.StackOverflowError)) {
		return fmt.Sprintf("RangeError: more than %d nested calls", callDepthMax)
	}
	said := err.Error
	if thrown := (*goja.Exception)(nil); errors.As(err, &thrown) {
		said = thrown.Value().String
	}
	if s := said(); strings.ToValidUTF8(s[:min(len(s), messageBytesMax)], "") != "" {
		return s
	}
	return text
}

// watch ends the process when one step has used too much CPU time. Time on the clock would punish a
// filter for a busy machine. It also checks the heap, for systems where confine cannot limit it.
func watch(steps *atomic.Int64, limit time.Duration) {
	step, began := steps.Load(), cpuTime()
	heap := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	for range time.Tick(watchEvery) {
		if now := steps.Load(); now != step {
			step, began = now, cpuTime()
		} else if cpuTime()-began > limit {
			os.Exit(exitTime)
		}
		if metrics.Read(heap); heap[0].Value.Uint64() > MemoryBytes {
			os.Exit(exitMemory)
		}
	}
}

func cpuTime() time.Duration {
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
		os.Exit(1) // no script may run without its limit
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

// script is a compiled filter.
type script struct {
	vm          *goja.Runtime
	test, parse goja.Callable
}

// parameters are the names that a filter can use. partitionId is Redpanda Console's name.
const parameters = "key, value, headers, offset, partition, timestamp, partitionId"

const notJavaScript = "the filter is not valid JavaScript: "

func compile(source string) (*script, error) {
	s := &script{vm: goja.New()}
	s.vm.SetMaxCallStackSize(callDepthMax)
	// By default the parser reads the file that a comment names as the source map, also in eval.
	s.vm.SetParserOptions(parser.WithDisableSourceMaps)
	s.parse, _ = goja.AssertFunction(s.vm.Get("JSON").ToObject(s.vm).Get("parse"))
	// The source is an expression, perhaps with a semicolon, or else the body of a function.
	const head = "(function(" + parameters + ") {"
	code := head + "return (" + strings.TrimRight(source, "; \t\r\n") + "\n)})"
	made, err := s.vm.RunScript("filter", code)
	if err != nil && strings.Contains(source, "return") {
		code = head + source + "\n})"
		made, err = s.vm.RunScript("filter", code)
	}
	if err != nil {
		return nil, plainSyntaxError(source, err)
	}
	if returnsAssignment(code) {
		return nil, errAssignment
	}
	var ok bool
	if s.test, ok = goja.AssertFunction(made); !ok {
		return nil, errors.New(notJavaScript + "its brackets do not match")
	}
	return s, nil
}

// plainSyntaxError removes the position, which counts the code around the source.
func plainSyntaxError(source string, err error) error {
	text, _, _ := strings.Cut(strings.ReplaceAll(message(err), "SyntaxError: ", ""), " at filter:")
	return errors.New(notJavaScript + text + ". " + syntaxAdvice(source, text))
}

func (s *script) run(r *Record) (match bool, err error) {
	defer func() {
		if p := recover(); p != nil { // such as a length that Go cannot allocate
			err = fmt.Errorf("RangeError: %v", p)
		}
	}()
	key, err := s.part(r.Key)
	if err != nil {
		return false, err
	}
	value, err := s.part(r.Value)
	if err != nil {
		return false, err
	}
	headers := s.vm.CreateObject(nil) // without a prototype, any name is an ordinary property
	for _, h := range r.Headers {
		if err := headers.Set(h[0], h[1]); err != nil {
			return false, err
		}
	}
	partition := s.vm.ToValue(r.Partition)
	result, err := s.test(goja.Undefined(), key, value, headers, s.vm.ToValue(r.Offset), partition, s.vm.ToValue(r.Timestamp), partition)
	return err == nil && result.ToBoolean(), err
}

func (s *script) part(p Part) (goja.Value, error) {
	if p.JSON {
		return s.parse(goja.Undefined(), s.vm.ToValue(p.Text))
	}
	return s.vm.ToValue(p.Text), nil
}
