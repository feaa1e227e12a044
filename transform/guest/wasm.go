package guest

// This file runs a WebAssembly module. Only the child uses it.

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/experimental"
	"github.com/tetratelabs/wazero/imports/wasi_snapshot_preview1"
	"github.com/tetratelabs/wazero/sys"
)

const buildAdvice = "build it with Redpanda's SDK for Go or Rust, version 1.1, as a command for WASI preview 1"

// module is a compiled module, and the state of its instance.
type module struct {
	*child
	runtime  wazero.Runtime
	compiled wazero.CompiledModule

	mapping []byte // has room for the largest memory, so that growing copies nothing
	memory  []byte // the part that the instance has
	refused bool   // the instance has asked for more than the mapping
	unread  bool   // the instance has not read the record at work
}

// compileModule returns a function that runs a new instance until that fails.
func compileModule(c *child, code []byte) (run func() error, err error) {
	m := &module{child: c}
	if c.CacheDir != "" {
		if err = catch(func() error { return m.compile(code, c.CacheDir) }); err == nil {
			return m.run, nil
		}
		// The entry may be damaged, or the disk full. Neither is the code's fault.
		entries, _ := os.ReadDir(c.CacheDir) // the child may not remove the folder itself
		for _, e := range entries {
			_ = os.RemoveAll(filepath.Join(c.CacheDir, e.Name()))
		}
	}
	if err = catch(func() error { return m.compile(code, "") }); err != nil {
		return nil, faultf("the module is not valid WebAssembly: %s; %s", firstLine(err), buildAdvice)
	}
	return m.run, nil
}

func (m *module) compile(code []byte, cacheDir string) (err error) {
	ctx := context.Background()
	config := wazero.NewRuntimeConfig().WithDebugInfoEnabled(false)
	if cacheDir != "" {
		cache, err := wazero.NewCompilationCacheWithDir(cacheDir)
		if err != nil {
			return err
		}
		config = config.WithCompilationCache(cache)
	}
	m.runtime = wazero.NewRuntimeWithConfig(ctx, config)
	if m.compiled, err = m.runtime.CompileModule(ctx, code); err != nil {
		return err
	}
	if _, err := wasi_snapshot_preview1.Instantiate(ctx, m.runtime); err != nil {
		return err
	}
	return m.exportABI(ctx)
}

// config gives the instance no files, no sockets and an empty standard input.
func (m *module) config() wazero.ModuleConfig {
	config := wazero.NewModuleConfig().WithName("").WithStartFunctions().WithArgs("transform").
		WithStdout(m.stdout).WithStderr(m.stderr).WithRandSource(rand.Reader).
		WithWalltime(m.walltime, sys.ClockResolution(time.Millisecond)).WithSysNanotime().WithNanosleep(m.sleep).
		// Without it, Go lets garbage grow to twice the live data, whatever the limit is.
		WithEnv("GOMEMLIMIT", fmt.Sprint(m.Limits.MemoryBytes*3/4))
	for name, value := range m.Env {
		config = config.WithEnv(name, value)
	}
	return config
}

func (m *module) run() error {
	m.refused, m.unread = false, false
	defer m.Free()
	ctx := experimental.WithMemoryAllocator(context.Background(), m)
	instance, err := m.runtime.InstantiateModule(ctx, m.compiled, m.config())
	if f, ok := errors.AsType[*fault](err); ok {
		return f
	} else if err != nil {
		return faultf("the module cannot start: %s; %s", firstLine(err), buildAdvice)
	}
	defer instance.Close(ctx)
	entry := instance.ExportedFunction("_start")
	if entry == nil {
		return faultf("the module has no function _start; %s", buildAdvice)
	}
	_, err = entry.Call(ctx)
	return m.explain(err)
}

// explain says why an instance has ended. err is nil if its main function returned.
func (m *module) explain(err error) *fault {
	m.flushLog()
	if f, ok := errors.AsType[*fault](err); ok {
		return f
	}
	complaint := &m.record.panicParser
	if text, ok := complaint.returned(); ok {
		return thrownf("the code returned an error: %s", text)
	}
	exit, exited := errors.AsType[*sys.ExitError](err)
	said := ""
	if complaint.text != "" {
		said = fmt.Sprintf(" after it logged %q", shorten(complaint.text))
	}
	switch {
	case m.refused:
		return m.Limits.memoryFault()
	case complaint.panicked:
		return faultf("the code crashed: %s; see the transform's log", shorten(complaint.text))
	case err == nil || exited && exit.ExitCode() == 0:
		return faultf("the code ended%s; its main function must call OnRecordWritten or on_record_written, and must not exit", said)
	case exited:
		return faultf("the code exited with code %d%s; see the transform's log", exit.ExitCode(), said)
	case strings.Contains(firstLine(err), "stack overflow"):
		return faultf("the code has too many nested calls; look for endless recursion")
	}
	return faultf("the code crashed%s: %s; see the transform's log", said, strings.TrimPrefix(firstLine(err), "wasm error: "))
}

func (m *module) walltime() (seconds int64, nanoseconds int32) {
	ms := max(m.record.timestamp, 0)
	return ms / 1000, int32(ms%1000) * 1e6
}

func (m *module) sleep(nanoseconds int64) {
	d := time.Duration(nanoseconds)
	if d > m.Limits.SleepTime-m.record.slept {
		panic(faultf("the code wanted to sleep for more than %v in one step; remove the wait", m.Limits.SleepTime))
	}
	m.record.slept += d
	time.Sleep(d)
}

// Allocate implements experimental.MemoryAllocator. A module has at most one memory.
func (m *module) Allocate(first, _ uint64) experimental.LinearMemory {
	if first > uint64(m.Limits.MemoryBytes) {
		panic(m.Limits.memoryFault())
	}
	var err error
	if m.mapping, err = syscall.Mmap(-1, 0, int(m.Limits.MemoryBytes), syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE); err != nil {
		panic(m.Limits.memoryFault())
	}
	return m
}

// Reallocate implements experimental.LinearMemory.
func (m *module) Reallocate(size uint64) []byte {
	if size > uint64(len(m.mapping)) {
		m.refused = true
		return nil
	}
	m.memory = m.mapping[:size:size]
	return m.memory
}

// Free implements experimental.LinearMemory. wazero calls it in proc_exit, so the mapping must not
// be in use afterwards.
func (m *module) Free() {
	if m.mapping != nil {
		_ = syscall.Munmap(m.mapping)
		m.mapping, m.memory = nil, nil
	}
}
