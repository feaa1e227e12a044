// Package testalloc makes a fuzzer fail if an input allocates far more memory than its size. Such
// an input can stop a broker, although its decoder returns the right result. test/lint checks that
// each fuzzer uses the package. Texts shows which parts of an input stay in memory.
package testalloc

import (
	"reflect"
	"runtime"
	"runtime/debug"
	"testing"
)

const (
	// baseBytes is what any input may allocate: the buffers of the decoder, and the test's own checks.
	baseBytes = 16 << 20
	// perByte is what each byte of the input may add. One byte can stand for an empty struct of some
	// hundred bytes, a growing slice copies it several times, and tests decode more than once.
	perByte = 4096
)

// Bounded returns a fuzz target that also checks the allocations of target.
func Bounded[F any](target F) F { return Within(0, target) }

// Within is Bounded for a target that may allocate extraBytes more, such as the fixed limit of a
// decompression.
func Within[F any](extraBytes uint64, target F) F {
	return reflect.MakeFunc(reflect.TypeOf(target), func(args []reflect.Value) []reflect.Value {
		var size uint64
		for _, arg := range args[1:] {
			if arg.Kind() == reflect.Slice || arg.Kind() == reflect.String {
				size += uint64(arg.Len())
			}
		}
		before := allocated()
		defer func() { // also after Skip
			if got, most := allocated()-before, baseBytes+extraBytes+perByte*size; got > most {
				args[0].Interface().(testing.TB).Errorf("an input of %d bytes allocates %d bytes; at most %d are allowed", size, got, most)
			}
		}()
		return reflect.ValueOf(target).Call(args)
	}).Interface().(F)
}

// Allocated returns how many bytes the process allocates during work.
func Allocated(work func()) uint64 {
	before := allocated()
	work()
	return allocated() - before
}

func allocated() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.TotalAlloc
}

// KeptStack returns by how many bytes the stacks of all goroutines are larger after work than
// before. No collection shrinks them meanwhile, so the test must not run in parallel.
func KeptStack(work func()) int64 {
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	work()
	runtime.ReadMemStats(&after)
	return int64(after.StackInuse) - int64(before.StackInuse)
}
