package guest

// This file has the child's side of the protocol, for both languages.

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"strings"
	"time"

	"tidewater/internal/confine"
)

const (
	// arenaBytes is the step in which Go reserves its heap.
	arenaBytes = 64 << 20
	// stackBytesMax limits recursion inside the engines, as in JSON.parse.
	stackBytesMax = 16 << 20
	// The child keeps the registry's answers, because Go's SDK asks for each record.
	answerTimeMax, answerBytesMax = time.Second, 4 << 20
)

// Main runs a transform's code and exits, if this process is a guest's child. Otherwise it returns.
// A program that uses Start calls it first in main, and a test in TestMain.
func Main() {
	if len(os.Args) != 2 || os.Args[1] != childFlag {
		return
	}
	c := &child{from: bufio.NewReader(os.Stdin), answers: map[string]answer{}}
	c.stdout, c.stderr = &logStream{child: c, kind: kindStdout}, &logStream{child: c, kind: kindStderr}
	c.setUp()
	sealed := c.seal()
	compile := compileScript
	code := c.expect(kindCode)
	if LanguageOf(code) == Wasm {
		compile = compileModule
	}
	var run func() error
	if err := catch(func() (err error) { run, err = compile(c, code); return err }); err != nil {
		c.fail(err)
		c.expect(0) // the parent kills the child
	}
	if len(code) > 1<<20 {
		debug.FreeOSMemory() // the compiler's
	}
	if sealed && c.CacheDir != "" {
		must(confine.Seal()) // only the compiler needs the cache
	}
	c.send(kindDone, nil)
	for {
		c.expect(kindStart)
		c.slice, c.record = slice{}, input{timestamp: time.Now().UnixMilli()}
		c.fail(catch(run))
	}
}

// child is the state of the child process. It has one goroutine. If a pipe fails, the parent is
// gone, and the child exits.
type child struct {
	settings
	from   *bufio.Reader
	shared *sharedMemory
	slice  slice
	record input

	stdout, stderr      *logStream
	logPace, noticePace rateLimiter

	answers      map[string]answer // by request
	answerBytes  int
	answersSince time.Time
}

// slice is the progress through the records in the shared memory.
type slice struct {
	partition     int32
	count, done   int
	inputAt       int
	outputAt      int
	outputsWeight int
}

// input is the record at work.
type input struct {
	active            bool // false during the start
	offset, timestamp int64
	payload           []byte
	outputsWeight     int
	slept             time.Duration
	panicParser       panicParser
}

// answer is the registry's answer, or its refusal.
type answer struct {
	body []byte
	err  error
}

// catch turns a panic into an error. The engines panic with a *fault to leave the code, and
// hostile code can make their compilers panic.
func catch(f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			if err, _ = p.(error); err == nil {
				err = fmt.Errorf("%v", p)
			}
		}
	}()
	return f()
}

func (c *child) setUp() {
	must(json.Unmarshal(c.expect(kindSettings), &c.settings))
	l := &c.Limits
	memory := os.NewFile(3, "shared memory")
	shared, err := mapSharedMemory(memory, l.RecordBytes)
	must(errors.Join(err, memory.Close()))
	c.shared = shared
	// The parent enforces the exact limit. This one stops what is too fast for the parent.
	must(confine.Self(l.PrivateBytes + l.MemoryBytes + arenaBytes))
	debug.SetMemoryLimit(l.PrivateBytes - runtimeBytes/2) // collects garbage before the parent objects
	debug.SetMaxStack(stackBytesMax)
	watchHeap(uint64(l.HeapBytes) + heapMetric("/memory/classes/heap/objects:bytes"))

	if c.Env == nil {
		c.Env = map[string]string{}
	}
	c.Env["REDPANDA_INPUT_TOPIC"] = c.Input
	for i, topic := range c.Outputs {
		c.Env["REDPANDA_OUTPUT_TOPIC_"+strconv.Itoa(i)] = topic
	}
}

// seal takes away the child's system calls before it has the code, and reports the result to the
// parent. If the system cannot limit the child to the folder of its cache, the child has no cache.
func (c *child) seal() (sealed bool) {
	var err error
	if c.CacheDir != "" {
		c.CacheDir, _ = filepath.Abs(c.CacheDir) // empty after an error
	}
	if c.CacheDir == "" || confine.SealExcept(c.CacheDir) != nil {
		if err = confine.Seal(); err == nil {
			c.CacheDir = ""
		}
	}
	var cause []byte
	if err != nil && !errors.Is(err, confine.ErrNoSeal) {
		cause = []byte(firstLine(err))
	}
	c.send(kindSealed, cause)
	return err == nil
}

// watchHeap ends the process if a garbage collection leaves more than bytesMax. It needs no timer.
func watchHeap(bytesMax uint64) {
	runtime.AddCleanup(new(*byte), func(bytesMax uint64) {
		if heapMetric("/gc/heap/live:bytes") > bytesMax {
			os.Exit(exitMemory)
		}
		watchHeap(bytesMax)
	}, bytesMax)
}

func heapMetric(name string) uint64 {
	sample := []metrics.Sample{{Name: name}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

func must(err error) {
	if err != nil {
		os.Exit(1)
	}
}

func (c *child) send(kind byte, body []byte) { must(writeMessage(os.Stdout, kind, body)) }

func (c *child) receive() (kind byte, body []byte) {
	kind, body, err := readMessage(c.from, math.MaxInt32)
	must(err)
	return kind, body
}

func (c *child) expect(want byte) []byte {
	kind, body := c.receive()
	if kind != want {
		must(errProtocol)
	}
	return body
}

func (c *child) fail(err error) {
	c.flushLog()
	f, ok := errors.AsType[*fault](err)
	if !ok {
		f = faultf("the code failed: %s", firstLine(err))
	}
	kind := byte(kindFailed)
	if f.memory {
		kind = kindFailedMemory
	} else if f.thrown {
		kind = kindThrown
	}
	c.send(kind, []byte(f.reason[:min(len(f.reason), lineBytesMax)]))
}

func firstLine(err error) string {
	line, _, _ := strings.Cut(err.Error(), "\n")
	return shorten(line)
}

// shorten leaves room in a reason for the advice that follows a quote.
func shorten(quote string) string { return quote[:min(len(quote), lineBytesMax/2)] }

// next publishes the outputs of the record at work, and waits for the next record.
func (c *child) next() {
	s := &c.slice
	if c.record.active {
		s.done++
		s.outputsWeight += c.record.outputsWeight
		c.shared.progress.Store(uint64(s.done)<<32 | uint64(s.outputAt))
	}
	if s.done == s.count || s.outputsWeight >= sliceOutputBytes || c.shared.stop.Load() != 0 {
		c.flushLog()
		c.send(kindDone, nil)
		d := decoder{rest: c.expect(kindSlice)}
		*s = slice{partition: d.int32(), count: int(d.int32())}
		if len(c.answers) > 0 && time.Since(c.answersSince) > answerTimeMax {
			c.forgetAnswers()
		}
	}
	b := c.shared.inputs[s.inputAt:]
	end := inputHeadBytes + int(le.Uint32(b[16:]))
	c.record = input{active: true, offset: int64(le.Uint64(b)), timestamp: int64(le.Uint64(b[8:])), payload: b[inputHeadBytes:end]}
	s.inputAt += end
}

// topicIndex panics with a fault for a topic that is not an output.
func (c *child) topicIndex(name []byte) int {
	for i, topic := range c.Outputs {
		if topic == string(name) {
			return i
		}
	}
	panic(faultf("the code wrote to the topic %q, which is not an output of the transform; add it, or write to %s",
		name[:min(len(name), 250)], strings.Join(c.Outputs, " or ")))
}

// write adds an output to the record at work. It panics with a fault if the code may not write it.
func (c *child) write(topic int, payload []byte) {
	if !c.record.active {
		panic(faultf("the code wrote a record before it read one; write only in the callback"))
	}
	weight, ok := payloadWeight(payload)
	if !ok {
		panic(faultf("the code wrote bytes that are not a record; build it with Redpanda's SDK"))
	}
	// Only lengths with needless bytes make a payload larger than its weight.
	if c.record.outputsWeight += max(weight, outputHeadBytes+len(payload)); c.record.outputsWeight > c.Limits.RecordBytes {
		panic(faultf("the code wrote more than %d MiB for one record; look for an endless loop, or raise the transform's memory",
			c.Limits.RecordBytes>>20))
	}
	s := &c.slice
	b := c.shared.outputs[s.outputAt:]
	le.PutUint32(b, uint32(s.done))
	b[4] = byte(topic)
	le.PutUint32(b[5:], uint32(len(payload)))
	s.outputAt += outputHeadBytes + copy(b[outputHeadBytes:], payload)
}

// ask returns the registry's answer: id, version and schema. Two equal calls in a row get the same
// answer, which the ABI needs: a module asks for the size first.
func (c *child) ask(kind byte, request []byte) ([]byte, error) {
	if len(request) > messageBytesMax {
		return nil, fmt.Errorf("the request has more than %d MiB", messageBytesMax>>20)
	}
	key := string(kind) + string(request)
	if a, ok := c.answers[key]; ok {
		return a.body, a.err
	}
	c.send(kind, request)
	answered, body := c.receive()
	a := answer{body: body}
	if answered != kindAnswer {
		a = answer{err: errors.New(string(body))}
	}
	if len(c.answers) == 0 || c.answerBytes > answerBytesMax {
		c.forgetAnswers()
	}
	if kind == kindCreate { // it can change the answer to a lookup
		maps.DeleteFunc(c.answers, func(key string, _ answer) bool { return key[0] != kindCreate })
	}
	c.answers[key] = a
	c.answerBytes += len(key) + len(body) + recordWeight
	return a.body, a.err
}

func (c *child) forgetAnswers() {
	clear(c.answers)
	c.answerBytes, c.answersSince = 0, time.Now()
}
