package trial

import (
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"syscall"
	"time"

	"tidewater/internal/confine"
	"tidewater/schema"
	"tidewater/schema/language"
	"tidewater/schema/serde"
)

const (
	childFlag = "--run-schema-trial"
	// exitTime and exitMemory are the exit codes of a child that has exceeded a limit.
	exitTime, exitMemory = 3, 4
	watchEvery           = 10 * time.Millisecond
	// addressBytesMax stops an allocation that is too large to wait for the next measurement.
	addressBytesMax = 2 * memoryBytesMax
	// reasonRunesMax limits an answer, which may repeat parts of the schema.
	reasonRunesMax = 64 << 10
)

// request is a message to the child. The answer is a string that says why the schema is invalid,
// and is empty if it has passed. The child also sends an empty string when it is ready.
type request struct {
	Trial  schema.Trial
	Limits limits
}

// limits are those of one trial. MemoryBytes is in addition to what a new child uses.
type limits struct {
	CPUTime     time.Duration
	MemoryBytes int64
}

// Main answers trials and exits, if this process is a Runner's child. Otherwise it returns. A
// program that uses a Runner calls it first in main, and a test in TestMain.
func Main() {
	if len(os.Args) != 2 || os.Args[1] != childFlag {
		return
	}
	if err := serve(gob.NewDecoder(os.Stdin), gob.NewEncoder(os.Stdout)); !errors.Is(err, io.EOF) {
		os.Exit(1)
	}
	os.Exit(0)
}

func serve(in *gob.Decoder, out *gob.Encoder) error {
	runtime.GC()
	baseBytes := usedBytes()
	// Collect garbage early enough that only live data reaches the limit.
	debug.SetMemoryLimit(baseBytes + memoryBytesMax*7/8)
	debug.SetMaxStack(memoryBytesMax)
	if err := confine.LimitMemory(addressBytesMax); err != nil {
		return err
	}
	for invalid := ""; ; {
		if err := out.Encode(invalid); err != nil {
			return err
		}
		if usedBytes() > baseBytes+memoryBytesMax/4 {
			debug.FreeOSMemory() // the next trial must not pay for this one
		}
		var r request
		if err := in.Decode(&r); err != nil {
			return err
		}
		invalid = answer(r, baseBytes)
	}
}

// answer runs a trial, and ends the process if it exceeds a limit. It measures CPU time, because
// time on the clock would refuse a schema for a busy machine.
func answer(r request, baseBytes int64) (invalid string) {
	began, result := cpuTime(), make(chan string)
	go func() { result <- whyInvalid(r.Trial) }()
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	for done := false; !done; {
		select {
		case invalid = <-result:
			done = true
		case <-tick.C:
		}
		if usedBytes()-baseBytes > r.Limits.MemoryBytes {
			os.Exit(exitMemory)
		}
		if cpuTime()-began > r.Limits.CPUTime {
			os.Exit(exitTime)
		}
	}
	return fmt.Sprintf("%.*s", reasonRunesMax, invalid)
}

// whyInvalid returns the error or the panic of work as a text.
func whyInvalid(t schema.Trial) (reason string) {
	defer func() {
		if p := recover(); p != nil {
			reason = fmt.Sprintf("it cannot be read: %v", p)
		}
	}()
	if err := work(t); err != nil {
		return err.Error()
	}
	return ""
}

// work does what the broker would do with a schema.
func work(t schema.Trial) error {
	parse := schema.Languages()[t.Language]
	if parse == nil {
		return errors.New("the type is not known: use AVRO, JSON or PROTOBUF")
	}
	// An invalid schema fails. A parser that iterates over maps could find the error at once
	// here, and a slow part first in the broker.
	parsed, err := parse(t.Text, t.References)
	if err != nil {
		return err
	}
	if t.Earlier != nil {
		earlier, err := parse(t.Earlier.Text, t.Earlier.References)
		if err == nil {
			t.Level.Compare(parsed, earlier)
		}
		return err
	}
	// Only the cost of the rest counts: the registry accepts schemas whose values it cannot read.
	_, _ = parsed.Canonical(), parsed.Normal()
	if s, ok := parsed.(language.Serialized); ok {
		_, _ = s.Serialized()
	}
	compiled := serde.NewSchema(t.Sources, serde.SchemaBytesMax)
	if _, _ = compiled.Type(nil); t.Language == language.Protobuf {
		_, _ = compiled.AnyTypes()
	}
	return nil
}

// usedBytes returns the size of the objects and stacks of this process.
func usedBytes() int64 {
	samples := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64() + samples[1].Value.Uint64())
}

func cpuTime() time.Duration {
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
		os.Exit(1) // no trial may run without its limit
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}
