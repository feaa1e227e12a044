package guest

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidewater/internal/confine"
	"tidewater/internal/testwait"
)

const (
	wantMemory = "more than 16 MiB of memory"
	wantTime   = "of CPU time"
)

// startHostile starts code with the least memory. Only the limit that a test expects is tight.
func startHostile(t *testing.T, code []byte, want string) (*testGuest, error) {
	p := programOf(code)
	p.MemoryBytes = MemoryBytesMin
	return tryStart(t, p, func(l *limits) {
		l.StartTime, l.RecordTime = testwait.Max, testwait.Max
		if want == wantTime {
			l.StartTime, l.RecordTime = 100*time.Millisecond*confine.MemoryFactor, 100*time.Millisecond*confine.MemoryFactor
		}
	})
}

// Each guest misbehaves at the second record. The output of the first must survive, and the guest
// must work again afterwards.
func TestHostileCodeFailsAtItsRecord(t *testing.T) {
	script := func(body string) []byte { return onRecord("if (record.offset === 1) {" + body + "} return record") }
	module := func(data string, body ...code) []byte {
		return testModule{atSecond: slices.Concat(body...), data: data}.assemble()
	}
	const tiny = "\x01\x01\x00" // a record with nothing in it
	// A subscription to a clock has its time at byte 24.
	year := strings.Repeat("\x00", 24) + string(le.AppendUint64(nil, uint64(365*24*time.Hour)))
	growAndFill := slices.Concat(push(16), code{0x40, 0}, push(16), code{0x74}, push(1, 1<<20), code{0xfc, 11, 0})
	for name, c := range map[string]struct {
		code []byte
		want string
	}{
		"script loops":             {script("for (;;) try { for (;;) {} } catch {}"), wantTime},
		"script backtracks":        {script("/^(?=(a+)+$)/.test('a'.repeat(100) + 'b')"), wantTime},
		"script queues promises":   {script("(function f() { Promise.resolve().then(f) })()"), wantTime},
		"script returns holes":     {script("return new Array(2**32 - 1)"), wantTime},
		"script allocates at once": {script("'x'.repeat(2**31)"), wantMemory},
		"script allocates":         {script("const a = []; for (;;) a.push('x'.repeat(1 << 20))"), wantMemory},
		"script nests natively":    {script("const a = []; a.push(a); a.flat(Infinity)"), wantMemory},
		"script parses deep JSON":  {script("JSON.parse('['.repeat(1 << 20))"), "exceeded max depth"},
		"script writes much":       {script("return Array(100).fill({value: 'x'.repeat(1 << 20)})"), "more than 2 MiB for one record"},
		"script asks much":         {script("for (let i = 0; ; i++) registry.subject('s', i)"), "registry more than 200 times"},

		"module loops":              {module("", forever()), wantTime},
		"module recurses":           {module("", code{0x10, fnRecurse}), "recursion"},
		"module allocates":          {module("", forever(growAndFill)), wantMemory},
		"module grows its table":    {module("", forever(code{0xd0, 0x70}, push(1<<20), code{0xfc, 15, 0}, drop)), wantMemory},
		"module writes forever":     {module(tiny, forever(invoke(fnWrite, atData, 3))), "more than 2 MiB for one record"},
		"module writes garbage":     {module("\x01\x01\xfe\xff\x03", invoke(fnWrite, atData, 5)), "not a record"},
		"module writes past memory": {module("", invoke(fnWrite, 65535, 2)), "pointer outside"},
		"module wraps a pointer":    {module("", invoke(fnWrite, -1, 2)), "pointer outside"},
		"module names a topic":      {module(tiny+"\x01\x04in", invoke(fnWriteOptions, atData, 3, atData+3, 4)), `topic "in"`},
		"module invents an option":  {module(tiny+"\x02", invoke(fnWriteOptions, atData, 3, atData+3, 1)), "unknown option"},
		"module loads past memory":  {module("", push(-8), code{0x28, 2, 0}, drop), "out of bounds memory access"},
		"module sleeps":             {module(year, invoke(fnPoll, atData, 512, 1, 600)), "sleep for more than 3s"},
		"module traps":              {module("", unreachable), "crashed: unreachable"},
		"module exits":              {module("", push(exitMemory), code{0x10, fnExit}), "exited with code 11"},
		"module returns":            {module("", code{0x0f}), "must not exit"},
	} {
		t.Run(name, func(t *testing.T) {
			g, err := startHostile(t, c.code, c.want)
			if err != nil {
				t.Fatal(err)
			}
			child, in := g.child, recordsOf("a", "b", "c")
			out, done, err := g.all(in)
			if wantFailure(t, err, c.want); done != 1 || len(out) != 1 || string(out[0].Value) != "a" {
				t.Errorf("%d outputs of %d records", len(out), done)
			}
			if out, _, err = g.all(in[2:]); err != nil || len(out) != 1 || string(out[0].Value) != "c" {
				t.Errorf("afterwards: %+v, %v", out, err)
			}
			g.Close()
			wantBoundedMemory(t, child)
		})
	}
}

// wantBoundedMemory checks the limit that holds even if the parent is slow.
func wantBoundedMemory(t *testing.T, ended *process) {
	peak, l := ended.cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss<<10, ended.limits
	// Linux starts the child's peak at that of the parent.
	var parent syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &parent)
	if runtime.GOOS == "linux" && peak > max(parent.Maxrss<<10, (l.PrivateBytes+l.MemoryBytes+2*arenaBytes+runtimeBytes)*confine.MemoryFactor) {
		t.Errorf("the child had %d MiB", peak>>20)
	}
}

func TestHostileCodeFailsToStart(t *testing.T) {
	good, wantNesting := testModule{}.assemble(), "Maximum nesting depth"
	if confine.MemoryFactor > 1 { // with the race detector, the parser runs out of memory first
		wantNesting = wantMemory
	}
	for name, c := range map[string]struct {
		code []byte
		want string
	}{
		"empty script":       {nil, "no function transform"},
		"syntax":             {[]byte("\nfunction transform( {"), "valid JavaScript (Unexpected end of input at transform.js:2:"},
		"export":             {[]byte("export function transform() {}"), "without import and export"},
		"script throws":      {[]byte("throw 'early'"), "line 1: early"},
		"script loops":       {[]byte("for (;;) {}"), wantTime},
		"script nests":       {[]byte(strings.Repeat("(", 1<<18)), wantNesting},
		"cut module":         {good[:len(good)/2], "not valid WebAssembly"},
		"empty module":       {good[:8], "no function _start"},
		"unknown import":     {[]byte(strings.Replace(string(good), "fd_write", "fd_wrote", 1)), `cannot start: "fd_wrote"`},
		"module loops":       {testModule{atStart: forever()}.assemble(), wantTime},
		"module writes":      {testModule{atStart: invoke(fnWrite, 0, 3)}.assemble(), "before it read one"},
		"huge memory":        {testModule{pages: 65536}.assemble(), wantMemory},
		"huge table":         {testModule{table: 1 << 27}.assemble(), wantMemory},
		"huge locals":        {testModule{locals: 1<<32 - 2}.assemble(), wantMemory},
		"huge list of types": {append(good[:8:8], 1, 5, 0xff, 0xff, 0xff, 0xff, 0x07), "not valid WebAssembly"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := startHostile(t, c.code, c.want)
			wantFailure(t, err, c.want)
			if f, ok := errors.AsType[*Failure](err); ok && f.Index != -1 {
				t.Errorf("the index is %d", f.Index)
			}
		})
	}
}

func TestCompilingHasALimitOfTime(t *testing.T) {
	slow := testModule{atSecond: slices.Repeat(invoke(fnWrite, 0, 0), 50000)}.assemble()
	_, err := tryStart(t, programOf(slow), func(l *limits) {
		l.CompileTime, l.HeapBytes, l.PrivateBytes = 30*time.Millisecond, 1<<30, 1<<30
	})
	wantFailure(t, err, "compiling the code took more than 30ms")
}

func TestLeakBlamesNoRecord(t *testing.T) {
	g, err := startHostile(t, []byte("const kept = []; function transform(r) { kept.push('x'.repeat(2 << 20)); return r }"), "")
	if err != nil {
		t.Fatal(err)
	}
	values := strings.Split("abcdefghijklmnopqrstuvwxyz0123456789", "")
	wantEqual(t, g.values(values...), values)
	if !slices.Contains(g.lines, "err: tidewater: the code has reached its memory limit, and starts again") {
		t.Errorf("the log has %q", g.lines)
	}
}

func TestLogIsLimited(t *testing.T) {
	g := started(t, onRecord("for (let i = 0; i < 50000; i++) console.log('line')"), func(l *limits) { l.RecordTime = testwait.Max })
	began := time.Now()
	g.values("a")
	if most := int((logBurst+time.Since(began))/lineCost) * 11 / 10; len(g.lines) < 1000 || len(g.lines) > most ||
		!slices.Contains(g.lines, "err: "+droppedNotice) {
		t.Errorf("%d lines, want 1000 to %d and a notice", len(g.lines), most)
	}
}

// A child that has escaped from its engine can write any progress. The test does it in its place.
func TestFalseProgressGainsNoTime(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs the child's CPU time")
	}
	g := started(t, onRecord("for (;;) {}"), func(l *limits) { l.RecordTime = 100 * time.Millisecond })
	p, claimed := g.child, uint64(0)
	p.begin(t.Context(), stepRecords, 10000)
	err := writeMessage(p, kindSlice, appendInts(nil, 0, int32(p.shared.putInputs(recordsOf("a")))))
	for ; err == nil && claimed < 10000; claimed++ {
		p.shared.progress.Store(claimed << 32)
		time.Sleep(checkEvery)
		err = p.check()
	}
	if err == nil || !strings.Contains(err.Error(), wantTime) {
		t.Errorf("after %d records: %v", claimed, err)
	}
}

func TestStoppedChildBlamesNoRecord(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs the child's CPU time")
	}
	g := started(t, onRecord("for (;;) {}"))
	g.limits.StallTime = 50 * time.Millisecond
	_ = g.child.cmd.Process.Signal(syscall.SIGSTOP)
	_, done, err := g.Run(t.Context(), 0, recordsOf("a"), nil)
	wantNoBlame(t, done, err)
}

func TestIdleChildUsesNoCPU(t *testing.T) {
	g := started(t, testModule{}.assemble())
	g.values("a")
	pid := g.child.cmd.Process.Pid
	// The runtime needs a moment to come to rest. A timer would never let it.
	for deadline := time.Now().Add(20 * time.Second); time.Now().Before(deadline); {
		before, _ := confine.CPUTime(pid)
		time.Sleep(200 * time.Millisecond)
		if after, _ := confine.CPUTime(pid); after == before {
			return
		}
	}
	t.Error("the child never rests")
}

// Memory and table are each within their own limit. Only the parent sees their sum.
func TestProcessHasALimitOfMemory(t *testing.T) {
	if runtime.GOOS != "linux" || confine.MemoryFactor > 1 {
		t.Skip("needs the child's resident memory")
	}
	const entries = 60 << 20 / 8
	fill := slices.Concat(push(0, 1, MemoryBytesDefault), code{0xfc, 11, 0}, push(0), code{0xd0, 0x70}, push(entries), code{0xfc, 17, 0})
	_, err := tryStart(t, programOf(testModule{pages: MemoryBytesDefault >> 16, table: entries, atStart: fill}.assemble()))
	wantFailure(t, err, "more than 64 MiB of memory")
}

func TestChildIsConfined(t *testing.T) {
	if runtime.GOOS != "linux" || confine.MemoryFactor > 1 {
		t.Skip("needs seccomp filters")
	}
	pid := started(t, testModule{}.assemble()).child.cmd.Process.Pid
	filters := func(pid int) (n int) {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		_, rest, _ := strings.Cut(string(status), "Seccomp_filters:")
		if _, err := fmt.Sscan(rest, &n); err != nil {
			t.Skip("the kernel does not report seccomp filters")
		}
		return n
	}
	wantEqual(t, filters(pid), filters(os.Getpid())+1)
	// A child has its filter before it gets the code, also if it has a cache.
	l := limitsOf(programOf(nil))
	early, err := spawn(&l, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer early.close()
	early.begin(t.Context(), stepCompile, 0)
	body, _ := json.Marshal(settings{Limits: l, CacheDir: t.TempDir()})
	err = writeMessage(early, kindSettings, body)
	if kind, cause, errRead := readMessage(early.messages, lineBytesMax); kind != kindSealed || len(cause) > 0 {
		t.Fatalf("the child answers %d, %q: %v, %v", kind, cause, err, errRead)
	}
	wantEqual(t, filters(early.cmd.Process.Pid), filters(os.Getpid())+1)
	// The system call returns 20 minus the niceness.
	if priority, err := syscall.Getpriority(syscall.PRIO_PROCESS, pid); priority > 10 || err != nil {
		t.Errorf("the niceness is %d, %v", 20-priority, err)
	}
}

func TestModuleHasNoFolders(t *testing.T) {
	// WASI reaches files only through folders, which begin at descriptor 3. 8 is EBADF.
	body := slices.Concat(push(3, 0), code{0x10, fnPrestat}, push(8), code{0x47, 0x04, 0x40}, unreachable, code{0x0b})
	wantEqual(t, started(t, testModule{atSecond: body}.assemble()).values("a", "b"), []string{"a", "b"})
}
