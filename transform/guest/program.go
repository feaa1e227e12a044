package guest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

// Language is the kind of a transform's code.
type Language string

// The languages.
const (
	Wasm       Language = "wasm"
	JavaScript Language = "javascript"
)

// LanguageOf returns Wasm for code that begins with WebAssembly's magic bytes, or else JavaScript.
func LanguageOf(code []byte) Language {
	if bytes.HasPrefix(code, []byte("\x00asm")) {
		return Wasm
	}
	return JavaScript
}

// The limits of a Program.
const (
	MemoryBytesDefault = 64 << 20
	MemoryBytesMin     = 16 << 20
	MemoryBytesMax     = 1 << 30
	CodeBytesMax       = 16 << 20
	OutputsMax         = 8
	// EnvBytesMax limits the sum of all names and values.
	EnvBytesMax = 64 << 10
	// topicBytesMax is Kafka's limit for the name of a topic.
	topicBytesMax = 249
)

// Program is a transform's code, with its settings.
type Program struct {
	Code        []byte
	Input       string   // the topic
	Outputs     []string // the topics; the first is the default
	Env         map[string]string
	MemoryBytes int64  // 0 is the default
	CacheDir    string // a private folder for compiled code, which guests may share; empty is none
}

// Check reports whether the settings are within their limits. It does not compile the code.
func (p *Program) Check() error {
	switch memory := p.memoryBytes(); {
	case len(p.Code) > CodeBytesMax:
		return fmt.Errorf("the code has %d bytes, and may have %d MiB; build it without debug information", len(p.Code), CodeBytesMax>>20)
	case len(p.Outputs) == 0 || len(p.Outputs) > OutputsMax:
		return fmt.Errorf("the transform has %d output topics; name 1 to %d", len(p.Outputs), OutputsMax)
	case memory < MemoryBytesMin || memory > MemoryBytesMax:
		return fmt.Errorf("the memory limit is %d bytes; choose %d to %d MiB", memory, MemoryBytesMin>>20, MemoryBytesMax>>20)
	}
	// A test writes to no topic, so no other check has seen these names.
	for _, name := range p.Outputs {
		if len(name) > topicBytesMax {
			return fmt.Errorf("the name of output %.40q has %d bytes; a topic's name has at most %d", name, len(name), topicBytesMax)
		}
	}
	size := 0
	for name, value := range p.Env {
		if name == "" || strings.ContainsAny(name, "=\x00") || strings.Contains(value, "\x00") {
			return fmt.Errorf("the environment variable %.100q is not valid: it needs a name without =, and no zero bytes", name)
		}
		size += len(name) + len(value)
	}
	if size > EnvBytesMax {
		return fmt.Errorf("the environment has %d bytes; shorten it to %d", size, EnvBytesMax)
	}
	return nil
}

func (p *Program) memoryBytes() int64 {
	if p.MemoryBytes == 0 {
		return MemoryBytesDefault
	}
	return p.MemoryBytes
}

// ProcessBytes returns how much resident memory the child may have, without the pages of the binary
// that it shares with the broker. On Linux, a child that has more is killed within about 10 ms.
func ProcessBytes(p *Program) int64 {
	l := limitsOf(p)
	return l.PrivateBytes + sharedBytes(l.RecordBytes)
}

// limits are what one program may use.
type limits struct {
	MemoryBytes  int64 // a module's linear memory, or a script's data
	HeapBytes    int64 // the live data of the child's Go heap
	PrivateBytes int64 // the child's resident memory, without the shared memory
	RecordBytes  int   // the weight of an input record, and that of all its outputs

	CompileTime, StartTime, RecordTime time.Duration // CPU time
	SleepTime                          time.Duration // for the start, and for each record
	// StallTime is how long a step may take on the clock. Code that computes or sleeps reaches
	// another limit first, unless the machine is overloaded.
	StallTime time.Duration
}

const (
	// runtimeBytes is for Go's runtime, the binary's variables (about 22 MiB) and their garbage.
	runtimeBytes = 48 << 20
	// The memory for each byte of code: while it is compiled, and afterwards. Modules from Go need
	// about 18 and 6.
	compileFactor, compiledFactor = 32, 8
)

func limitsOf(p *Program) limits {
	memory, code := p.memoryBytes(), int64(len(p.Code))
	l := limits{
		MemoryBytes: memory, RecordBytes: int(memory / 8),
		CompileTime: 10*time.Second + 5*time.Second*time.Duration(code>>20), StartTime: 10 * time.Second, RecordTime: 3 * time.Second,
		SleepTime: 3 * time.Second, StallTime: 5 * time.Minute,
	}
	if LanguageOf(p.Code) == JavaScript {
		l.HeapBytes = memory + compileFactor*code
		l.PrivateBytes = runtimeBytes + l.HeapBytes*3/2 // with room for garbage
		return l
	}
	// The compiler's memory is free again before the module gets its own. It grows with the limit,
	// so that a module with huge functions has a remedy.
	l.HeapBytes = max(memory/2+compileFactor*code, memory+compiledFactor*code)
	l.PrivateBytes = runtimeBytes + l.HeapBytes
	return l
}

// Schema is a schema of the registry.
type Schema struct {
	Type       int32 // 0 is Avro, 1 is Protobuf, 2 is JSON
	Definition string
	References []Reference
}

// Reference names a schema that another one uses.
type Reference struct {
	Name, Subject string
	Version       int32
}

// SubjectSchema is a version of a subject.
type SubjectSchema struct {
	Schema
	ID, Version int32
}

// Registry is the schema registry, with the rights of the transform's user. The code gets each
// error, with its text, unless that wraps ErrUnavailable.
type Registry interface {
	Schema(ctx context.Context, id int32) (Schema, error)
	// Subject returns the latest version for version -1.
	Subject(ctx context.Context, subject string, version int32) (SubjectSchema, error)
	Create(ctx context.Context, subject string, s Schema) (SubjectSchema, error)
}

// ErrUnavailable is what a Registry wraps for a passing fault. Start and Run then kill the child
// and return that error, so that no record is blamed.
var ErrUnavailable = errors.New("the schema registry is unavailable")

// Host is what the code can reach. Each field may be nil. All are called on the goroutine that
// called Start or Run.
type Host struct {
	Registry Registry
	// Log gets valid UTF-8 without control characters, except tabs. Lines are limited in size and
	// rate.
	Log func(stderr bool, line string)
	// Throttle gets the time that slow code has used, and blocks for as long as the code has to
	// pause. So runaway code does not slow the rest of the machine. Start and Run return its error.
	// It is called in two cases:
	//   - About every 10 ms, once a record has used 100 ms of CPU time, or the start a second. This
	//     needs Linux.
	//   - Before the next record after crashes and broken limits, with the time that they took. An
	//     error that the code throws or returns does not count.
	Throttle func(ctx context.Context, used time.Duration) error
	// Unsealed gets the reason if Linux refuses a child its seccomp filter. The code still runs.
	Unsealed func(cause string)
}

// Header is a header of a record. The Key of an output's header is never nil.
type Header struct{ Key, Value []byte }

// Record is a record of a topic.
type Record struct {
	Key, Value []byte // nil is null
	Headers    []Header
	Offset     int64
	Timestamp  int64 // in milliseconds
}

// Output is a record that the code wrote. It has the Offset and the Timestamp of its input record.
type Output struct {
	Record
	Topic int // the index in Program.Outputs
	From  int // the index of its input record
}

// Failure is the code's fault: it does not compile, threw, returned an error, exited, reached a
// limit, or wrote to an unknown topic.
type Failure struct {
	Index  int    // the input record that the code was working on; -1 in Start
	Reason string // says what to do; it can quote the record
}

func (f *Failure) Error() string { return f.Reason }

// fault is a Failure without its index.
type fault struct {
	reason string
	memory bool // the code reached its limit of memory
	thrown bool // the code itself threw or returned the error
}

func (f *fault) Error() string { return f.reason }

func thrownf(format string, args ...any) *fault {
	return &fault{reason: fmt.Sprintf(format, args...), thrown: true}
}

func faultf(format string, args ...any) *fault { return &fault{reason: fmt.Sprintf(format, args...)} }

func (l *limits) memoryFault() *fault {
	return &fault{memory: true, reason: fmt.Sprintf(
		"the code needed more than %d MiB of memory; look for endless allocation or recursion, or raise the transform's memory", l.MemoryBytes>>20)}
}
